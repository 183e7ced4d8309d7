//! Checks what a request or a file asks of a stream, and fills in the defaults.

use mainstay_core::{
    ids::SpaceId,
    state::{
        replica::{FeatureLevel, Replica},
        streams::StreamSettings,
    },
};
use mainstay_proto::mainstay::v1::CreateStreamRequest;
use tonic::Status;

use crate::services::integrations::settings::{check_size, filters, require_level};

const DAY_SECS: u32 = 86_400;
const DEFAULT_AGE_SECS: u32 = 7 * DAY_SECS;
const MAX_AGE_SECS: u32 = 3_650 * DAY_SECS;

/// Refuses while a node of an earlier release may be in the cluster.
pub(in crate::services) fn check_level(state: &Replica) -> Result<(), Status> {
    require_level(state.level(), FeatureLevel::RELEASE_0_5, "streams need")
}

/// `spool_bytes` is the setting `limits.spool_bytes`. The limits that `.proto` options state were checked before.
pub(in crate::services) fn read(
    space: SpaceId,
    asked: &CreateStreamRequest,
    spool_bytes: u64,
) -> Result<StreamSettings, Status> {
    if asked.mqtt_topics.is_empty() {
        return Err(Status::invalid_argument(
            "mqtt_topics: the stream would keep nothing; expected a filter such as \"#\"",
        ));
    }
    let max_age_secs = match asked.max_age {
        None => DEFAULT_AGE_SECS,
        Some(age) => u32::try_from(age.seconds)
            .ok()
            .filter(|seconds| age.nanos == 0 && (1..=MAX_AGE_SECS).contains(seconds))
            .ok_or_else(|| {
                Status::invalid_argument(format!(
                    "max_age: expected whole seconds from 1s to {MAX_AGE_SECS}s (3650 days), found {age}"
                ))
            })?,
    };
    let max_bytes = match asked.max_bytes {
        0 => StreamSettings::UNLIMITED,
        bytes => check_size("max_bytes", bytes, spool_bytes)?,
    };
    Ok(StreamSettings {
        description: asked.description.as_str().into(),
        filters: filters(&asked.mqtt_topics, space)?,
        max_age_secs,
        max_bytes,
    })
}

/// The limit that a stream has of its own, as a request gives it: 0 without one.
pub(in crate::services) fn own_max_bytes(settings: &StreamSettings) -> i64 {
    match settings.max_bytes {
        StreamSettings::UNLIMITED => 0,
        bytes => crate::context::to_proto::signed(bytes),
    }
}

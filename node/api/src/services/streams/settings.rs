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

use crate::services::integrations::settings::{MIN_BACKLOG_BYTES, filters, require_level};

const DAY_SECS: u32 = 86_400;
const DEFAULT_AGE_SECS: u32 = 7 * DAY_SECS;
const MAX_AGE_SECS: u32 = 3_650 * DAY_SECS;
const DEFAULT_BYTES: u64 = 256 << 20;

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
        0 => DEFAULT_BYTES.min(spool_bytes),
        bytes => u64::try_from(bytes)
            .ok()
            .filter(|bytes| (MIN_BACKLOG_BYTES..=spool_bytes).contains(bytes))
            .ok_or_else(|| {
                Status::invalid_argument(format!(
                    "max_bytes: expected {MIN_BACKLOG_BYTES} (1 MiB) to {spool_bytes} (limits.spool_bytes), found {bytes}"
                ))
            })?,
    };
    Ok(StreamSettings {
        description: asked.description.as_str().into(),
        filters: filters(&asked.mqtt_topics, space)?,
        max_age_secs,
        max_bytes,
    })
}

//! The catalog's types as messages, and back where both ways are the same for registries and brokers.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mainstay_core::{
    state::catalog::{LogDestination, LogOptions, Operation},
    time::WallTime,
};
use mainstay_proto::yandex::cloud::{
    iot::{broker::v1 as broker, devices::v1 as devices},
    logging::v1::log_level::Level,
    operation,
};
use prost::{Message, Name};
use prost_types::{Any, Timestamp};
use tonic::Status;

const SECOND: i64 = 1_000_000_000;

pub(crate) fn time(wall: WallTime) -> Timestamp {
    Timestamp {
        seconds: wall.0.div_euclid(SECOND),
        nanos: i32::try_from(wall.0.rem_euclid(SECOND)).unwrap_or_default(),
    }
}

/// The time of a message; nothing if it is outside of what can be kept.
pub(crate) fn wall(time: &Timestamp) -> Option<WallTime> {
    let nanos = time.seconds.checked_mul(SECOND)?;
    (0..1_000_000_000).contains(&time.nanos).then_some(())?;
    Some(WallTime(nanos.checked_add(i64::from(time.nanos))?))
}

/// A message with its name.
pub(crate) fn any(message: &impl Name) -> Any {
    Any {
        type_url: type_url_of(message),
        value: message.encode_to_vec(),
    }
}

fn type_url_of<T: Name>(_: &T) -> String {
    T::type_url()
}

/// Labels as messages have them.
pub(crate) fn labels(labels: &BTreeMap<Arc<str>, Arc<str>>) -> BTreeMap<String, String> {
    labels
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

/// The response of an operation that returns nothing.
pub(crate) fn empty() -> Any {
    Any {
        type_url: "type.googleapis.com/google.protobuf.Empty".to_owned(),
        value: Vec::new(),
    }
}

pub(crate) fn encoded(any: &Any) -> Bytes {
    any.encode_to_vec().into()
}

/// An operation; it is done.
pub(crate) fn operation(kept: &Operation) -> Result<operation::Operation, Status> {
    let any = |bytes: &Bytes| {
        Any::decode(&bytes[..]).map_err(|_| Status::internal("a stored operation is malformed"))
    };
    Ok(operation::Operation {
        id: kept.id.to_string(),
        description: kept.description.to_string(),
        created_at: Some(time(kept.created_at)),
        created_by: kept.created_by.to_string(),
        modified_at: Some(time(kept.created_at)),
        done: true,
        metadata: Some(any(&kept.metadata)?),
        result: Some(operation::operation::Result::Response(any(&kept.response)?)),
    })
}

pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A text of a client as error messages show it: quoted, escaped, cut.
pub(crate) fn quoted(text: &str) -> String {
    const MOST: usize = 100;
    let cut: String = text.chars().take(MOST).collect();
    let dots = if cut.len() < text.len() { "…" } else { "" };
    format!("{cut:?}{dots}")
}

/// Log options as a message.
pub(crate) trait ShownLog {
    /// Those that are kept.
    fn shown(kept: &LogOptions) -> Self;
}

/// Both packages have log options of their own, with the same fields.
macro_rules! log_options {
    ($package:ident) => {
        impl ShownLog for $package::LogOptions {
            fn shown(kept: &LogOptions) -> Self {
                use $package::log_options::Destination;
                Self {
                    disabled: kept.disabled,
                    min_level: i32::from(kept.min_level),
                    destination: kept
                        .destination
                        .as_ref()
                        .map(|destination| match destination {
                            LogDestination::Group(id) => Destination::LogGroupId(id.to_string()),
                            LogDestination::Folder(id) => Destination::FolderId(id.to_string()),
                        }),
                }
            }
        }

        impl From<&$package::LogOptions> for Log {
            fn from(asked: &$package::LogOptions) -> Self {
                use $package::log_options::Destination;
                Self {
                    disabled: asked.disabled,
                    min_level: asked.min_level,
                    destination: asked
                        .destination
                        .as_ref()
                        .map(|destination| match destination {
                            Destination::LogGroupId(id) => {
                                LogDestination::Group(id.as_str().into())
                            }
                            Destination::FolderId(id) => LogDestination::Folder(id.as_str().into()),
                        }),
                }
            }
        }
    };
}

log_options!(broker);
log_options!(devices);

/// Log options as they were asked for, of either package.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    disabled: bool,
    min_level: i32,
    destination: Option<LogDestination>,
}

impl Log {
    /// Whether a field is the same in both; false if there is no such field.
    pub(crate) fn has_same(&self, field: &str, other: &Self) -> bool {
        match field {
            "disabled" => self.disabled == other.disabled,
            "min_level" => self.min_level == other.min_level,
            "log_group_id" | "folder_id" => self.destination == other.destination,
            _ => false,
        }
    }

    /// As they are kept.
    pub(crate) fn checked(self) -> Result<Box<LogOptions>, Status> {
        let level = Level::try_from(self.min_level)
            .ok()
            .and_then(|level| u8::try_from(level as i32).ok());
        let min_level = level.ok_or_else(|| {
            Status::invalid_argument(format!(
                "log_options.min_level: expected a level from 0 to 6, found {}",
                self.min_level
            ))
        })?;
        Ok(Box::new(LogOptions {
            disabled: self.disabled,
            destination: self.destination,
            min_level,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_and_after_1970_go_both_ways() {
        for nanos in [0, 1, -1, 1_600_000_000_123_456_789, -5_000_000_001] {
            assert_eq!(wall(&time(WallTime(nanos))), Some(WallTime(nanos)));
        }
        let far = Timestamp {
            seconds: i64::MAX,
            nanos: 0,
        };
        assert_eq!(wall(&far), None);
    }

    #[test]
    fn texts_of_clients_are_cut_and_escaped() {
        assert_eq!(quoted("a\nb"), "\"a\\nb\"");
        assert!(quoted(&"x".repeat(101)).ends_with("x\"…"));
    }
}

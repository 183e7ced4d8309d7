//! Classifies krafka's errors, and describes them for the user.

use krafka::{KrafkaError, error::ErrorCode};

/// Why Kafka will never store a record, if the error is about its content.
pub(super) fn rejection(error: &KrafkaError) -> Option<&'static str> {
    match code(error)? {
        ErrorCode::MessageTooLarge => {
            Some("the record is too large for the Kafka topic; raise its max.message.bytes")
        }
        ErrorCode::RecordListTooLarge => {
            Some("the record is too large for the Kafka topic; raise its segment.bytes")
        }
        ErrorCode::InvalidRecord => Some("the record failed the validation of the Kafka topic"),
        _ => None,
    }
}

/// Whether the error is about the time of a record, which later records may not share.
pub(super) fn is_about_time(error: &KrafkaError) -> bool {
    code(error) == Some(ErrorCode::InvalidTimestamp)
}

/// Describes a fault of the cluster or of the settings.
pub(super) fn describe(error: &KrafkaError, topic: &str) -> String {
    match (error, code(error)) {
        (_, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)) => {
            format!("the Kafka topic {topic} does not exist; create it")
        }
        (_, Some(ErrorCode::TopicAuthorizationFailed)) => {
            format!("no permission to write to the Kafka topic {topic}; grant Write on it")
        }
        (_, Some(ErrorCode::InvalidTimestamp)) => format!(
            "the Kafka topic {topic} refused the time of a message; check the clocks, and its \
             message.timestamp.before.max.ms and message.timestamp.after.max.ms"
        ),
        (KrafkaError::Broker { message, .. } | KrafkaError::Protocol { message, .. }, _)
            if message.contains("InitProducerId") =>
        {
            "Kafka does not allow an idempotent producer; grant IdempotentWrite, or use --no-idempotence".into()
        }
        (KrafkaError::Auth { message, .. }, _) if message.contains("TLS") => {
            format!("TLS with Kafka failed; check the CA and the client certificate: {message}")
        }
        (KrafkaError::Auth { message, .. }, _) => {
            format!("Kafka refused the login; check the username, password and SASL mechanism: {message}")
        }
        (KrafkaError::Network(_) | KrafkaError::Timeout { .. }, _) => format!(
            "cannot reach Kafka; check the address, and whether its listener needs TLS, SASL or a client \
             certificate: {error}"
        ),
        _ => format!("Kafka failed: {error}"),
    }
}

fn code(error: &KrafkaError) -> Option<ErrorCode> {
    match error {
        KrafkaError::Broker { code, .. } => Some(*code),
        _ => None,
    }
}

//! Converts Kafka's error codes to error kinds and messages.

use crate::Error;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use millstream_types::ErrorKind;

/// Checks the error code of a response. `action` completes "can't", as in `read topic "orders"`.
pub fn check(code: i16, message: Option<&StrBytes>, action: &str) -> Result<(), Error> {
    let Some(code) = Code::try_from_code(code) else {
        return Ok(());
    };
    let reason = match (advice(code), message.filter(|message| !message.is_empty())) {
        (Some(advice), _) => format!("{advice} ({code})"),
        (None, Some(message)) => format!("{} ({code})", message.trim_end_matches('.')),
        (None, None) => format!("the broker answers {code}"),
    };
    Err(Error::new(kind(code), format!("can't {action}: {reason}")))
}

pub fn no_topic(name: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("topic {name:?} does not exist; `millstream topic list` shows all topics"),
    )
}

pub fn no_group(name: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("group {name:?} does not exist; `millstream group list` shows all groups"),
    )
}

/// Error for a response without the requested item.
pub fn missing_result(action: &str) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("can't {action}: the broker's response has no result"),
    )
}

fn kind(code: Code) -> ErrorKind {
    match code {
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed => ErrorKind::Unauthorized,
        Code::GroupIdNotFound => ErrorKind::NotFound,
        Code::TopicAlreadyExists | Code::NonEmptyGroup | Code::UnknownMemberId => {
            ErrorKind::Conflict
        }
        Code::UnknownProducerId | Code::OutOfOrderSequenceNumber | Code::InvalidProducerEpoch => {
            ErrorKind::Fenced
        }
        Code::RequestTimedOut | Code::NotEnoughReplicasAfterAppend => ErrorKind::Timeout,
        Code::UnknownServerError => ErrorKind::Internal,
        // Kafka calls this code retriable, but the same bytes get the same answer.
        Code::CorruptMessage => ErrorKind::Invalid,
        // This includes unknown topics: the retry reads the metadata, which decides whether the
        // topic exists.
        _ if code.is_retriable() => ErrorKind::Unavailable,
        _ => ErrorKind::Invalid,
    }
}

fn advice(code: Code) -> Option<&'static str> {
    Some(match code {
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed => {
            "the user lacks the permission; log in as another user, or ask the cluster's administrator for an ACL"
        }
        Code::MessageTooLarge | Code::RecordListTooLarge => {
            "the record is larger than the topic's max.message.bytes"
        }
        Code::NonEmptyGroup | Code::UnknownMemberId => {
            "the group is not empty; stop its members first"
        }
        Code::NotEnoughReplicas => {
            "fewer replicas are in sync than the topic's min.insync.replicas"
        }
        _ => return None,
    })
}

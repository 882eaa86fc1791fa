//! Shapes of Kafka's messages, and the check of a frame against them before it is decoded.
//!
//! The table (`shape/kafka.shapes`) is generated from Kafka's schemas by `cargo xtask shapes`.
//! After the check, enough bytes follow every length and count in the frame, so a decoder can
//! safely reserve memory for them.

mod table;
mod walk;

pub use walk::Fault;

use crate::Malformed;
use table::TABLE;

/// Maximum total number of array elements in a frame. The limit allows a full fetch of a million
/// partitions. A decoded element takes up to about 100 bytes.
pub const ELEMENTS_MAX: usize = 1 << 20;
/// Maximum total number of unknown tagged fields in a request. Each costs the decoder a few hundred
/// bytes.
pub const UNKNOWN_TAGS_MAX: usize = 1_024;
/// The same limit for a response. Brokers of other makers add their own fields to each partition.
const RESPONSE_UNKNOWN_TAGS_MAX: usize = 1 << 18;

/// Checks every length, count and marker in the body of a request against the remaining bytes. Like
/// Kafka, it ignores bytes after the body.
///
/// # Errors
/// Returns [`Malformed::Field`], which names the first invalid field.
pub fn check_request(api_key: i16, version: i16, body: &[u8]) -> Result<(), Malformed> {
    let unknown = || Malformed::Field {
        message: "request",
        version,
        path: format!("ApiKey {api_key}"),
        fault: Fault::UnknownMessage,
    };
    let message = TABLE.request(api_key).ok_or_else(unknown)?;
    walk::message(message, version, body, UNKNOWN_TAGS_MAX).map(|_| ())
}

/// Checks the body of a response as [`check_request`] checks that of a request.
pub(crate) fn check_response(api_key: i16, version: i16, body: &[u8]) -> Result<(), Malformed> {
    let unknown = || Malformed::Field {
        message: "response",
        version,
        path: format!("ApiKey {api_key}"),
        fault: Fault::UnknownMessage,
    };
    let message = TABLE.response(api_key).ok_or_else(unknown)?;
    walk::message(message, version, body, RESPONSE_UNKNOWN_TAGS_MAX).map(|_| ())
}

/// Checks a blob of Kafka's consumer protocol (`ConsumerProtocolSubscription`,
/// `ConsumerProtocolAssignment`), without its version.
///
/// # Errors
/// Returns [`Malformed::Field`], which names the first invalid field.
pub fn check_blob(name: &str, version: i16, body: &[u8]) -> Result<(), Malformed> {
    let unknown = || Malformed::Field {
        message: "blob",
        version,
        path: name.to_owned(),
        fault: Fault::UnknownMessage,
    };
    let message = TABLE.blob(name).ok_or_else(unknown)?;
    walk::message(message, version, body, UNKNOWN_TAGS_MAX).map(|_| ())
}

/// Returns the length in bytes of a header's tagged fields, all of which are unknown.
pub(crate) fn header_tags_len(version: i16, rest: &[u8]) -> Result<usize, Malformed> {
    walk::unknown_tags("RequestHeader", version, rest)
}

//! Decodes a frame into a request after a shape check. No input causes a panic or allocates more
//! than a multiple of its own size.

use crate::{ApiKey, Malformed, Refused, RequestKind, StrBytes, shape, supported};
use bytes::{Buf, Bytes};

/// Length in bytes of API key, version and correlation id.
const FIXED_HEADER: usize = 8;

/// A decoded request.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub api: ApiKey,
    /// Version of the request and its response.
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
    /// Decoded body.
    pub body: RequestKind,
}

/// Decodes a frame without its length prefix. The strings and records of the request are slices of
/// the frame and keep it in memory.
///
/// # Errors
/// Returns [`Refused`] with the reason and, if the connection stays open, the response.
pub fn decode(frame: Bytes) -> Result<Request, Refused> {
    if frame.len() < FIXED_HEADER {
        return Err(Malformed::ShortHeader { len: frame.len() }.into());
    }
    let mut rest = frame;
    let key = rest.get_i16();
    let version = rest.get_i16();
    let correlation_id = rest.get_i32();
    let Some((api, versions)) = ApiKey::try_from(key)
        .ok()
        .and_then(|api| Some((api, supported(api)?)))
    else {
        return Err(Refused::UnknownApi {
            key,
            version,
            correlation_id,
        });
    };
    if !versions.contains(&version) {
        let client_id = client_id(api, version, &mut rest).ok().flatten();
        return Err(Refused::UnsupportedVersion {
            api,
            version,
            correlation_id,
            client_id,
        });
    }
    let client_id = client_id(api, version, &mut rest)?;
    if api.request_header_version(version) >= 2 {
        let tags = shape::header_tags_len(version, &rest)?;
        rest.advance(tags);
    }
    shape::check_request(api as i16, version, &rest)?;
    let body = RequestKind::decode(api, version, &mut rest)?;
    Ok(Request {
        api,
        version,
        correlation_id,
        client_id,
        body,
    })
}

/// Returns whether the frame is a Produce request without a transactional id. Only the first fields
/// are read, and the rest may be malformed.
#[must_use]
pub fn is_plain_produce(frame: &[u8]) -> bool {
    let transactional_id_is_null = || {
        let (head, rest) = frame.split_first_chunk::<FIXED_HEADER>()?;
        let key = i16::from_be_bytes([head[0], head[1]]);
        let version = i16::from_be_bytes([head[2], head[3]]);
        if key != ApiKey::Produce as i16 || !supported(ApiKey::Produce)?.contains(&version) {
            return None;
        }
        let (client_id_len, rest) = rest.split_first_chunk()?;
        let rest = rest.get(usize::try_from(i16::from_be_bytes(*client_id_len)).unwrap_or(0)..)?;
        if ApiKey::Produce.request_header_version(version) >= 2 {
            // The header's tagged fields are empty, as with every known client. They are followed
            // by a compact string, where 0 is null.
            return Some(rest.starts_with(&[0, 0]));
        }
        Some(rest.starts_with(&(-1_i16).to_be_bytes()))
    };
    transactional_id_is_null().unwrap_or(false)
}

/// Returns whether the response to this kind of request may take long, because it waits for records
/// or group members.
#[must_use]
pub fn may_wait(frame: &[u8]) -> bool {
    const WAIT: [ApiKey; 4] = [
        ApiKey::Fetch,
        ApiKey::JoinGroup,
        ApiKey::SyncGroup,
        ApiKey::ShareFetch,
    ];
    frame.first_chunk().is_some_and(|key| {
        WAIT.iter()
            .any(|api| *api as i16 == i16::from_be_bytes(*key))
    })
}

/// Reads the client id. Its length has two bytes in every header version, so it can be read from
/// unknown versions too.
fn client_id(api: ApiKey, version: i16, rest: &mut Bytes) -> Result<Option<StrBytes>, Malformed> {
    let fault = |fault| Malformed::Field {
        message: "RequestHeader",
        version,
        path: "ClientId".to_owned(),
        fault,
    };
    let remaining = rest.remaining();
    let len = rest.try_get_i16().map_err(|_| {
        fault(shape::Fault::Truncated {
            needed: 2,
            remaining,
        })
    })?;
    if len == -1 {
        return Ok(None);
    }
    let needed = usize::try_from(len).map_err(|_| {
        fault(shape::Fault::Negative {
            value: i64::from(len),
        })
    })?;
    let remaining = rest.remaining();
    if needed > remaining {
        return Err(fault(shape::Fault::Truncated { needed, remaining }));
    }
    StrBytes::from_utf8(rest.split_to(needed))
        .map(Some)
        .map_err(|error| Malformed::Content {
            api,
            version,
            reason: format!("the client id is not UTF-8: {error}"),
        })
}

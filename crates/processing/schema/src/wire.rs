//! Prefix that registry-aware serializers write before a value.
//!
//! ```text
//! byte 0    bytes 1..5            bytes 5..
//! 0 (magic) schema id, big endian the value in the schema's format
//! ```

/// Size of the prefix.
pub const PREFIX_BYTES: usize = 5;
const MAGIC: u8 = 0;
/// Id that stands for a GUID in a header that the registry does not have.
pub(crate) const UNKNOWN_GUID: i32 = i32::MIN;

/// Returns an id as an error shows it.
#[must_use]
pub fn shown(id: i32) -> String {
    match id {
        UNKNOWN_GUID => "(a GUID in a header)".to_owned(),
        id => id.to_string(),
    }
}

/// Value with its writer's schema id, if known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Framed<'a> {
    /// Schema id, or `None` if the value has no prefix.
    pub id: Option<i32>,
    /// Value without the prefix.
    pub payload: &'a [u8],
}

/// Splits a value with an optional prefix. A JSON text cannot start with a zero byte, but an Avro
/// value can. Callers that read Avro must also check whether the id is known.
#[must_use]
pub fn split(value: &[u8]) -> Framed<'_> {
    match value {
        [MAGIC, a, b, c, d, payload @ ..] => Framed {
            id: Some(i32::from_be_bytes([*a, *b, *c, *d])),
            payload,
        },
        _ => Framed {
            id: None,
            payload: value,
        },
    }
}

/// Returns the prefix for values of schema `id`.
#[must_use]
pub fn prefix(id: i32) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC, a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_split_off() {
        let value = [&prefix(258)[..], b"{}"].concat();
        assert_eq!(value[..5], [0, 0, 0, 1, 2]);
        assert_eq!(
            split(&value),
            Framed {
                id: Some(258),
                payload: b"{}"
            }
        );
    }

    #[test]
    fn a_value_without_a_prefix_is_unchanged() {
        assert_eq!(
            split(b"{\"a\":1}"),
            Framed {
                id: None,
                payload: b"{\"a\":1}"
            }
        );
        assert_eq!(
            split(&[0, 1, 2]),
            Framed {
                id: None,
                payload: &[0, 1, 2]
            }
        );
        assert_eq!(
            split(b""),
            Framed {
                id: None,
                payload: b""
            }
        );
    }
}

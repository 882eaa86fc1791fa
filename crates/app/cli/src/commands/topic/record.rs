//! The JSON form of records, which `topic consume -o json` prints and `topic produce --json` reads.

use millstream_operations::{Headers, RequestContent};
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

#[derive(Debug, Deserialize)]
pub struct Record {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    pub key: Content,
    pub value: Content,
    pub headers: Vec<(String, Content)>,
}

/// The bytes of a key, a value or a header. `None` is null.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Content(pub Option<Vec<u8>>);

impl Content {
    pub fn text(text: &str) -> Self {
        Self(Some(text.as_bytes().to_vec()))
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        RequestContent::parse(&json)
            .map(|given| Self(given.into_bytes()))
            .map_err(D::Error::custom)
    }
}

/// A record in the request format of the node's API.
#[derive(Debug, Serialize)]
pub struct NewRecord {
    pub key: Option<Box<RawValue>>,
    pub value: Box<RawValue>,
    pub headers: Headers,
    /// The partition. The node chooses it by the key if it is absent.
    pub partition: Option<i32>,
    /// Milliseconds since the epoch. The node uses the current time if it is absent.
    pub timestamp: Option<i64>,
}

/// A line of `topic produce --json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(default)]
    key: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "deserialize_present")]
    value: Option<Box<RawValue>>,
    #[serde(default)]
    headers: Headers,
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default)]
    offset: Option<IgnoredAny>,
    #[serde(default)]
    timestamp: Option<i64>,
}

/// Distinguishes a null value from a missing field.
fn deserialize_present<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

impl NewRecord {
    /// Parses a line. A line with an offset was consumed from another topic, so its partition is
    /// ignored.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        let expected = r#"expected a line in the format of `topic consume -o json`, such as {"key":"ada","value":"text"}"#;
        let line: Line =
            serde_json::from_slice(line).map_err(|error| format!("{error}; {expected}"))?;
        let value = line.value.ok_or_else(|| {
            format!("the field \"value\" is missing (null is a tombstone); {expected}")
        })?;
        let partition = line.partition.filter(|_| line.offset.is_none());
        Ok(Self {
            key: line.key,
            value,
            headers: line.headers,
            partition,
            timestamp: line.timestamp,
        })
    }

    /// Refuses a dead letter that was too large to have its value, because it would replace the
    /// record by an empty one.
    pub fn check_not_truncated(&self) -> Result<(), String> {
        if self
            .headers
            .0
            .iter()
            .all(|(name, _)| name != "millstream.omitted")
        {
            return Ok(());
        }
        Err("this dead letter was stored without its value: its headers millstream.source.* say where the record is; --raw appends it as it is".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_goes_to_the_partition_of_its_key() {
        let line = br#"{"partition":7,"offset":3,"timestamp":5,"key":"a","value":null,"headers":[["h",null]]}"#;
        let copy = NewRecord::parse(line).unwrap();
        assert_eq!(
            (copy.partition, copy.timestamp, copy.value.get()),
            (None, Some(5), "null")
        );
        assert_eq!(
            NewRecord::parse(br#"{"partition":7,"value":"x","headers":{"h":"v"}}"#)
                .unwrap()
                .partition,
            Some(7)
        );
    }

    #[test]
    fn a_malformed_line_is_refused_with_the_expected_format() {
        for (line, words) in [
            ("{", "EOF"),
            ("{\"vlue\":1}", "vlue"),
            ("{\"key\":\"a\"}", "\"value\" is missing"),
            ("7", "expected"),
        ] {
            let error = NewRecord::parse(line.as_bytes()).unwrap_err();
            assert!(
                error.contains(words) && error.contains("consume -o json"),
                "{line}: {error}"
            );
        }
    }

    #[test]
    fn a_truncated_dead_letter_is_refused() {
        let letter = |header: &str| {
            NewRecord::parse(format!(r#"{{"value":"","headers":{{"{header}":"x"}}}}"#).as_bytes())
        };
        assert!(
            letter("millstream.error")
                .unwrap()
                .check_not_truncated()
                .is_ok()
        );
        assert!(
            letter("millstream.omitted")
                .unwrap()
                .check_not_truncated()
                .is_err()
        );
    }
}

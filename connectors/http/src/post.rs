//! Builds the requests of the http sink and interprets the responses.

use crate::settings::{PostFormat, SinkSettings};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millstream_connect::Failure;
use millstream_record::Columns;
use millstream_types::TopicId;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// One request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Post {
    /// Idempotency key. It depends only on the records and their partition, and is unique to them.
    pub key: String,
    /// Offset of the last record.
    pub last: i64,
    pub body: Bytes,
    /// Indexes of the records in the batch.
    pub indexes: Vec<u32>,
}

/// The partition whose records are sent.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub connector: String,
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: i32,
}

/// Results of earlier records, and the handling of failures.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Records before this offset were accepted or rejected by the receiver.
    pub sent_to: i64,
    /// Rejected offsets with their reasons.
    pub refused: BTreeMap<i64, String>,
    /// Set if the connector stops at a failure. Records after it are then sent later.
    pub stops_at_failure: bool,
}

/// Splits a batch into requests. The split depends only on the batch, so that a retry sends the
/// same request. Records that cannot be sent, or that the receiver has rejected before, are
/// failures.
pub(crate) fn posts(
    settings: &SinkSettings,
    origin: &Origin,
    input: &Columns,
    progress: &Progress,
) -> (Vec<Post>, Vec<Failure>) {
    let mut posts = Vec::new();
    let mut failures = Vec::new();
    let mut open: Vec<(usize, Vec<u8>)> = Vec::new();
    let batch_max = request_records_max(settings);
    for at in 0..input.len() {
        let content = match progress.refused.get(&input.offsets[at]) {
            Some(message) => Err(message.clone()),
            None => content(settings, origin, input, at),
        };
        match content {
            Ok(_) if input.offsets[at] < progress.sent_to => {}
            Ok(content) => open.push((at, content)),
            Err(message) => {
                failures.push(Failure {
                    input: record_index(at),
                    message,
                });
                if progress.stops_at_failure {
                    break;
                }
            }
        }
        if open.len() == batch_max {
            posts.push(post(settings, origin, input, std::mem::take(&mut open)));
        }
    }
    if !open.is_empty() {
        posts.push(post(settings, origin, input, open));
    }
    (posts, failures)
}

pub(crate) fn request_records_max(settings: &SinkSettings) -> usize {
    if settings.format == PostFormat::Single {
        1
    } else {
        settings.batch_max
    }
}

fn record_index(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

fn post(
    settings: &SinkSettings,
    origin: &Origin,
    input: &Columns,
    records: Vec<(usize, Vec<u8>)>,
) -> Post {
    let offset = |record: Option<&(usize, Vec<u8>)>| record.map_or(0, |(at, _)| input.offsets[*at]);
    let first = offset(records.first());
    let last = offset(records.last());
    let indexes = records.iter().map(|(at, _)| record_index(*at)).collect();
    let contents: Vec<Vec<u8>> = records.into_iter().map(|(_, content)| content).collect();
    let body = match settings.format {
        PostFormat::JsonArray => [&b"["[..], &contents.join(&b','), b"]"].concat(),
        PostFormat::JsonLines => [&contents.join(&b'\n')[..], b"\n"].concat(),
        PostFormat::Single => contents.concat(),
    };
    // The key needs more than offsets: they repeat after a topic is recreated, and changed settings
    // change the body.
    let named = format!("{}/{}/", origin.connector, origin.topic_id);
    let hash = named
        .as_bytes()
        .iter()
        .chain(&body)
        .fold(0xcbf2_9ce4_8422_2325_u64, fnv1a);
    let key = format!(
        "{}-{}-{first}-{last}-{hash:016x}",
        origin.topic, origin.partition
    );
    Post {
        key,
        last,
        body: body.into(),
        indexes,
    }
}

const fn fnv1a(hash: u64, byte: &u8) -> u64 {
    (hash ^ *byte as u64).wrapping_mul(0x0100_0000_01b3)
}

/// Encodes one record for the body.
fn content(
    settings: &SinkSettings,
    origin: &Origin,
    input: &Columns,
    at: usize,
) -> Result<Vec<u8>, String> {
    if settings.format == PostFormat::Single {
        return Ok(input.values.get(at).unwrap_or_default().to_vec());
    }
    text(settings, origin, input, at).map(String::into_bytes)
}

fn text(
    settings: &SinkSettings,
    origin: &Origin,
    input: &Columns,
    at: usize,
) -> Result<String, String> {
    let value = input.values.get(at).unwrap_or(b"null");
    let raw: &RawValue = serde_json::from_slice(value).map_err(|error| {
        format!("its value is not JSON, which the sink's format needs: {error}")
    })?;
    // A line break within a value would end its line.
    let value = if settings.format == PostFormat::JsonLines {
        raw.get().replace(['\n', '\r'], " ")
    } else {
        raw.get().to_owned()
    };
    if !settings.envelope {
        return Ok(value);
    }
    let envelope = json!({
        "topic": origin.topic,
        "partition": origin.partition,
        "offset": input.offsets[at],
        "timestamp": input.timestamps[at],
        "key": bytes(input.keys.get(at)),
        "headers": headers(input, at),
    });
    // The value is inserted as text, because parsing would round its numbers.
    let mut fields = envelope.to_string();
    fields.pop();
    Ok(format!("{fields},\"value\":{value}}}"))
}

/// Returns the headers of a record by name. A name that occurs several times has an array of
/// values.
fn headers(input: &Columns, at: usize) -> Map<String, Value> {
    let mut all: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    input
        .headers
        .get(at)
        .for_each(|(name, value)| all.entry(name).or_default().push(bytes(value)));
    let field = |mut values: Vec<Value>| {
        if values.len() == 1 {
            values.remove(0)
        } else {
            Value::Array(values)
        }
    };
    all.into_iter()
        .map(|(name, values)| (name.to_owned(), field(values)))
        .collect()
}

/// Converts bytes to a JSON string, or to `{"base64": "..."}` if they are not UTF-8.
fn bytes(value: Option<&[u8]>) -> Value {
    let Some(value) = value else {
        return Value::Null;
    };
    std::str::from_utf8(value)
        .map_or_else(|_| json!({"base64": STANDARD.encode(value)}), Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(more: Value) -> SinkSettings {
        let mut all = json!({"url": "http://127.0.0.1/"});
        all.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        serde_json::from_value(all).unwrap()
    }

    fn input(values: &[Option<&str>]) -> Columns {
        let mut columns = Columns::default();
        values.iter().for_each(|value| {
            columns.push(
                5,
                Some(b"k"),
                value.map(str::as_bytes),
                [("h", Some(&b"1"[..]))],
            )
        });
        columns.offsets.iter_mut().for_each(|offset| *offset += 10);
        columns
    }

    fn origin() -> Origin {
        Origin {
            connector: "c".into(),
            topic: "t".into(),
            topic_id: TopicId::ZERO,
            partition: 3,
        }
    }

    fn made(
        more: Value,
        values: &[Option<&str>],
        progress: &Progress,
    ) -> (Vec<(String, i64)>, Vec<u32>) {
        let (posts, failures) = posts(&settings(more), &origin(), &input(values), progress);
        let posts = posts
            .into_iter()
            .map(|post| (String::from_utf8(post.body.to_vec()).unwrap(), post.last))
            .collect();
        (
            posts,
            failures.into_iter().map(|failure| failure.input).collect(),
        )
    }

    #[test]
    fn a_batch_is_split_into_requests_without_invalid_json() {
        let values = [Some("{\"a\": 1}"), Some("oops"), None, Some("2")];
        let all = Progress::default();
        let stops = Progress {
            stops_at_failure: true,
            ..Progress::default()
        };
        let array = made(json!({"batch_max": 2}), &values, &all);
        assert_eq!(
            array,
            (
                vec![("[{\"a\": 1},null]".into(), 12), ("[2]".into(), 13)],
                vec![1]
            )
        );
        assert_eq!(
            made(json!({"batch_max": 2}), &values, &stops),
            (vec![("[{\"a\": 1}]".into(), 10)], vec![1])
        );
        let lines = made(
            json!({"format": "json-lines"}),
            &[Some("{\"a\":\n1}"), Some("2")],
            &all,
        );
        assert_eq!(lines.0, [("{\"a\": 1}\n2\n".into(), 11)]);
        let single = made(json!({"format": "single"}), &[Some("oops"), None], &all);
        assert_eq!(
            single,
            (vec![("oops".into(), 10), (String::new(), 11)], vec![])
        );
    }

    #[test]
    fn an_envelope_has_the_origin_of_its_record() {
        let (posts, _) = made(
            json!({"envelope": true}),
            &[Some("{}")],
            &Progress::default(),
        );
        let sent: Value = serde_json::from_str(&posts[0].0).unwrap();
        let expected = json!({"topic": "t", "partition": 3, "offset": 10, "timestamp": 5, "key": "k", "headers": {"h": "1"}, "value": {}});
        assert_eq!(sent[0], expected);
    }

    #[test]
    fn an_envelope_keeps_binary_keys_and_repeated_headers() {
        let mut records = Columns::default();
        records.push(
            5,
            Some(&[0xff, 0]),
            Some(b"1"),
            [("h", Some(&b"1"[..])), ("h", Some(&b"\xff"[..]))],
        );
        let sent = text(&settings(json!({"envelope": true})), &origin(), &records, 0).unwrap();
        let sent: Value = serde_json::from_str(&sent).unwrap();
        assert_eq!(sent["key"], json!({"base64": "/wA="}));
        assert_eq!(sent["headers"], json!({"h": ["1", {"base64": "/w=="}]}));
    }

    #[test]
    fn accepted_and_rejected_records_are_not_resent() {
        let progress = Progress {
            sent_to: 11,
            refused: BTreeMap::from([(12, "no".to_owned())]),
            ..Progress::default()
        };
        let made = made(
            json!({"batch_max": 2}),
            &[Some("1"), Some("2"), Some("3"), Some("4")],
            &progress,
        );
        assert_eq!(made, (vec![("[2,4]".into(), 13)], vec![2]));
    }

    #[test]
    fn a_key_belongs_to_one_body_of_one_topic() {
        let key = |origin: &Origin, value: &str| {
            posts(
                &settings(json!({})),
                origin,
                &input(&[Some(value)]),
                &Progress::default(),
            )
            .0[0]
                .key
                .clone()
        };
        let again = Origin {
            topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap(),
            ..origin()
        };
        assert!(key(&origin(), "1").starts_with("t-3-10-10-"));
        assert_eq!(key(&origin(), "1"), key(&origin(), "1"));
        assert_ne!(key(&origin(), "1"), key(&origin(), "2"));
        assert_ne!(key(&origin(), "1"), key(&again, "1"));
    }
}

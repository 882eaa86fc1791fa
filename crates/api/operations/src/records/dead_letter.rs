//! Finds the headers that the node has added to a dead letter.
//!
//! Tasks and share groups append their headers after those of the record. Only the last such block
//! describes this dead letter: earlier ones, and single headers with the same names, belong to the
//! record. Anyone who can write to the topic can forge a block, so its origin is only a claim.

use crate::MESSAGE_SOURCE_HEADER;
use millstream_record::Columns;
use serde::Serialize;

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// First header of the block of a task, and the prefix of all its names.
const TASK: (&str, &str) = ("millstream.error", "millstream.");
/// The same for a share group (KIP-1191).
const SHARE_GROUP: (&str, &str) = ("__dlq.errors.topic", "__dlq.errors.");

/// Cause and origin of a dead letter.
#[derive(Debug, Serialize)]
pub struct DeadLetter {
    /// The deployment, such as `function/enrich`, `share-group/NAME` or `queue/NAME`.
    by: String,
    error: String,
    /// `None` for the dead letter of a source connector or a queue, which has a `place` instead.
    pub origin: Option<Origin>,
    place: Option<String>,
    /// Number of headers before those of the node.
    pub own_headers: usize,
    /// False if the dead letter lacks its record or a part of it.
    pub is_whole: bool,
}

/// Position of the record that failed.
#[derive(Debug, Serialize)]
pub struct Origin {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// Prints the form that a dead letter gets as its key if its topic requires one.
impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}@{}", self.topic, self.partition, self.offset)
    }
}

impl DeadLetter {
    /// Returns the rule that has written the dead letter, if a rule has.
    pub fn rule(&self) -> Option<&str> {
        self.by.strip_prefix("rule/")
    }

    /// Returns the queue that the dead letter has left, if it is a message.
    pub fn queue(&self) -> Option<&str> {
        self.by.strip_prefix("queue/")
    }

    /// Parses the headers of record `at` of `topic`. Returns `None` if it is not a dead letter.
    pub fn of(topic: &str, records: &Columns, at: usize) -> Option<Self> {
        let headers: Vec<Header<'_>> = records.headers.get(at).collect();
        if let Some((MESSAGE_SOURCE_HEADER, Some(queue))) = headers.last().copied() {
            let queue = String::from_utf8_lossy(queue);
            return Some(Self {
                by: format!("queue/{queue}"),
                error: "the message was received maxReceiveCount times and not deleted".to_owned(),
                origin: None,
                place: Some(format!("queue {queue}")),
                own_headers: headers.len() - 1,
                is_whole: true,
            });
        }
        let (own_headers, (first, prefix)) =
            headers
                .iter()
                .enumerate()
                .rev()
                .find_map(|(index, (name, _))| {
                    let writer = [TASK, SHARE_GROUP]
                        .into_iter()
                        .find(|(first, _)| first == name)?;
                    Some((index, writer))
                })?;
        let block = &headers[own_headers..];
        if !block.iter().all(|(name, _)| name.starts_with(prefix)) {
            return None;
        }
        let text = |name: &str| {
            let (_, value) = block
                .iter()
                .find(|(full, _)| full[prefix.len()..] == *name)?;
            Some(String::from_utf8_lossy((*value)?).into_owned())
        };
        let (by, error, source) = if first == TASK.0 {
            (text("deployment")?, text("error")?, "source.")
        } else {
            (
                format!("share-group/{}", text("group")?),
                text("message")?,
                "",
            )
        };
        let part = |name: &str| text(&format!("{source}{name}"));
        let origin = part("topic").and_then(|topic| {
            Some(Origin {
                topic,
                partition: part("partition")?.parse().ok()?,
                offset: part("offset")?.parse().ok()?,
            })
        });
        let place = part("place").filter(|_| origin.is_none());
        // A copy of a dead letter in the topic of its origin is an ordinary record.
        if origin
            .as_ref()
            .map_or(place.is_none(), |origin| origin.topic == topic)
        {
            return None;
        }
        let mut letter = Self {
            by,
            error,
            origin,
            place,
            own_headers,
            is_whole: false,
        };
        let is_bare = own_headers == 0
            && records.values.get(at).is_none()
            && letter.own_key(records.keys.get(at)).is_none();
        letter.is_whole = !is_bare && text("omitted").is_none();
        Some(letter)
    }

    /// Returns the key of the record, given that of the dead letter.
    pub fn own_key<'a>(&self, key: Option<&'a [u8]>) -> Option<&'a [u8]> {
        let origin = self.origin.as_ref().map(Origin::to_string);
        let added = origin.as_ref().or(self.place.as_ref());
        key.filter(|key| Some(*key) != added.map(String::as_bytes))
    }
}

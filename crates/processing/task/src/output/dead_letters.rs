//! Writes dead letters. If the topic refuses one, it is written again without its largest parts, so
//! that none is lost. That needs a topic which still has the record, so the task of a source waits
//! instead.
//!
//! A dead-letter topic that a task creates has no retention. A limit of bytes stops its writers
//! instead, until its dead letters are sent again or deleted.

use crate::context::{Context, Halt};
use crate::input::start;
use crate::output::writer::{Refusal, Write, Writer};
use crate::{Error, State, TopicView};
use millstream_record::Columns;
use millstream_types::ErrorKind;
use std::collections::BTreeMap;

/// Header with the reason why a record became a dead letter.
pub(crate) const ERROR: &str = "millstream.error";
/// Header with the timestamp of the record. The dead letter has the time of the failure, because
/// retention would delete that of an old record at once.
pub(crate) const TIMESTAMP: &str = "millstream.timestamp";
/// Headers with the reason and origin of a dead letter. They are never omitted.
pub(crate) const CAUSE_HEADERS: [&str; 9] = [
    ERROR,
    TIMESTAMP,
    crate::TARGET_HEADER,
    "millstream.deployment",
    "millstream.generation",
    "millstream.source.topic",
    "millstream.source.partition",
    "millstream.source.offset",
    "millstream.source.place",
];
/// Header that lists the parts omitted because the dead-letter topic refused the full record.
const OMITTED: &str = "millstream.omitted";
/// Header with the size of an omitted value.
const VALUE_BYTES: &str = "millstream.value.bytes";
/// Maximum length of a header in `CAUSE_HEADERS` when a dead letter is reduced to these headers.
const CAUSE_BYTES_MAX: usize = 1 << 10;

/// Dead-letter topic of a deployment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeadLetterTopic<'a> {
    /// Topic name, or `None` if the deployment has no dead-letter topic.
    pub name: Option<&'a str>,
    /// Number of partitions if the topic must be created.
    pub partitions: i32,
    /// Partition for dead letters without a key.
    pub keyless_partition: i32,
    /// Unset for a task that sends the dead letters of this topic again. It must not wait for
    /// room, because only its end makes some.
    pub is_limited: bool,
    /// Set if an input topic has the records. Otherwise a dead letter is the only copy.
    pub has_origin: bool,
}

/// Returns the options of a new dead-letter topic, which keeps its records whatever the node's
/// defaults are. The log frees the space of deleted records by segments, so these are small.
#[must_use]
pub fn dead_letter_options() -> BTreeMap<String, String> {
    let options = [
        ("cleanup.policy", "delete"),
        // A record often fails because it is too large for its output.
        ("max.message.bytes", "33554432"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "67108864"),
    ];
    BTreeMap::from(options.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

/// Creates the dead-letter topic of a deployment, if it has one that does not exist.
pub(crate) async fn create(
    context: &Context,
    name: Option<&str>,
    partitions: i32,
) -> Result<(), Error> {
    let Some(name) = name else { return Ok(()) };
    let topics = context.topics.as_ref();
    topics.check_writable(name)?;
    start::create_topic(topics, name, partitions, &dead_letter_options()).await
}

/// Returns a retriable error while a dead-letter topic is at its limit.
pub(crate) async fn check_room(context: &Context, name: &str) -> Result<(), Error> {
    let Some(topic) = context.topics.topic(name).filter(TopicView::never_expires) else {
        return Ok(());
    };
    let bytes = context.topics.readable_bytes(&topic).await;
    let bytes_max = context.config.dead_letter_bytes_max;
    if bytes < bytes_max {
        return Ok(());
    }
    let message = format!(
        "the dead-letter topic {name:?} is full: it has {bytes} bytes, and task.dead.letters.bytes is {bytes_max}; send its dead letters again with `millstream topic resend {name} --all` (those of a rule with `rule redeliver`), or drop them with `millstream topic empty {name} --yes`, and the task continues automatically"
    );
    Err(Error::new(ErrorKind::Unavailable, message))
}

/// Parts omitted from a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omitted {
    /// Nothing. A dead letter without a key gets its origin as the key, because compacted topics
    /// require one. Its error is truncated, because it may quote the value.
    Nothing,
    Value,
    /// Key, value, and every header outside of `CAUSE_HEADERS`.
    AllButCauseHeaders,
}

impl Writer<'_> {
    /// Writes dead letters. If the topic refuses one that has an origin, it is written again without
    /// its value, and then with only its reason and origin. If the topic was deleted, it is created
    /// again. If the topic is full or still refuses one, the task retries and shows the error.
    pub async fn write_dead_letters(
        &self,
        topic: DeadLetterTopic<'_>,
        dead_letters: &Columns,
    ) -> Result<(), Halt> {
        let Some(name) = topic.name else {
            let message = "the error policy is dead-letter, but no dead-letter topic is set";
            return Err(Error::new(ErrorKind::Internal, message).into());
        };
        let mut backoff = self.context.backoff();
        let mut left: Option<Columns> = None;
        while let Some((unwritten, error)) = self
            .write_with_fallback(name, topic, left.as_ref().unwrap_or(dead_letters))
            .await?
        {
            if let Some(transaction) = self.transaction {
                transaction.mark_failed(error.clone());
                return Err(Halt::Aborted(error));
            }
            self.progress
                .error(State::Retrying, &error, self.context.runtime.clock.now());
            self.context.back_off(&mut backoff, self.shutdown).await?;
            left = Some(unwritten);
        }
        if left.is_some() {
            self.progress.recovered();
        }
        self.progress
            .update(|task| task.counts.dead_letters += dead_letters.len() as u64);
        Ok(())
    }

    /// Writes dead letters, shortened if necessary. Returns those that could not be written now,
    /// with the error.
    async fn write_with_fallback(
        &self,
        name: &str,
        topic: DeadLetterTopic<'_>,
        dead_letters: &Columns,
    ) -> Result<Option<(Columns, Error)>, Halt> {
        let mut prepared = create(self.context, Some(name), topic.partitions).await;
        if prepared.is_ok() && topic.is_limited {
            prepared = check_room(self.context, name).await;
        }
        match prepared {
            Ok(()) => {}
            Err(error) if error.kind.is_retriable() => {
                return Ok(Some((dead_letters.clone(), error)));
            }
            Err(error) => return Err(error.into()),
        }
        let mut refused = self
            .append_dead_letters(name, topic.keyless_partition, dead_letters)
            .await?;
        for omitted in [
            Omitted::Nothing,
            Omitted::Value,
            Omitted::AllButCauseHeaders,
        ] {
            if refused.is_empty() {
                return Ok(None);
            }
            if omitted != Omitted::Nothing && !topic.has_origin {
                break;
            }
            let mut shorter = Columns::default();
            refused.iter().for_each(|(at, _)| {
                push_without(&mut shorter, dead_letters, *at as usize, omitted)
            });
            let again = self
                .append_dead_letters(name, topic.keyless_partition, &shorter)
                .await?;
            refused = again
                .into_iter()
                .map(|(at, message)| (refused[at as usize].0, message))
                .collect();
        }
        let Some((_, message)) = refused.first() else {
            return Ok(None);
        };
        let letter = if topic.has_origin {
            "even a dead letter without the record"
        } else {
            "a dead letter whose record no other topic has"
        };
        let message = format!(
            "the dead-letter topic {name:?} rejects {letter}: {message}; correct its options, as with `millstream topic alter {name} --config max.message.bytes=BYTES`, and the task continues automatically"
        );
        let mut unwritten = Columns::default();
        refused
            .iter()
            .for_each(|(at, _)| unwritten.push_from(dead_letters, *at as usize));
        Ok(Some((
            unwritten,
            Error::new(ErrorKind::Unavailable, message),
        )))
    }

    async fn append_dead_letters(
        &self,
        topic: &str,
        keyless_partition: i32,
        dead_letters: &Columns,
    ) -> Result<Vec<Refusal>, Halt> {
        let now = self.context.runtime.clock.now().0;
        self.write(&Write {
            topic,
            records: dead_letters,
            keyless_partition: &|_| keyless_partition,
            timestamp: &|_| now,
        })
        .await
    }
}

/// Returns the timestamp that the record of a dead letter had.
pub(crate) fn original_time(dead_letters: &Columns, at: usize) -> Option<i64> {
    let text = std::str::from_utf8(cause(dead_letters, at, TIMESTAMP)?).ok()?;
    text.parse().ok()
}

/// Adds dead letter `at` of `dead_letters` without the `omitted` parts. An omitted value becomes
/// empty rather than null: if someone sends the record back to a compacted topic, a null would
/// delete the key.
fn push_without(shorter: &mut Columns, dead_letters: &Columns, at: usize, omitted: Omitted) {
    let key = dead_letters.keys.get(at);
    let value = dead_letters.values.get(at);
    let origin = origin(dead_letters, at);
    let key = key
        .filter(|_| omitted != Omitted::AllButCauseHeaders)
        .unwrap_or(origin.as_bytes());
    // An error message may quote the value that was too large.
    let short = |(name, value)| {
        (
            name,
            if name == ERROR {
                Option::map(value, truncate)
            } else {
                value
            },
        )
    };
    if omitted == Omitted::Nothing {
        return shorter.push(
            dead_letters.timestamps[at],
            Some(key),
            value,
            dead_letters.headers.get(at).map(short),
        );
    }
    let bytes = value.map_or(0, <[u8]>::len).to_string();
    let what = if omitted == Omitted::Value {
        "value"
    } else {
        "key, value, headers"
    };
    let notes = [
        (OMITTED, Some(what.as_bytes())),
        (VALUE_BYTES, Some(bytes.as_bytes())),
    ];
    let value = value.map(|_| &b""[..]);
    if omitted == Omitted::Value {
        return shorter.push(
            dead_letters.timestamps[at],
            Some(key),
            value,
            dead_letters.headers.get(at).map(short).chain(notes),
        );
    }
    let causes = CAUSE_HEADERS
        .iter()
        .filter_map(|name| Some((*name, Some(truncate(cause(dead_letters, at, name)?)))));
    shorter.push(
        dead_letters.timestamps[at],
        Some(key),
        value,
        causes.chain(notes),
    );
}

/// Returns the last header with that name. A record that was a dead letter before has several.
pub(crate) fn cause<'a>(dead_letters: &'a Columns, at: usize, name: &str) -> Option<&'a [u8]> {
    dead_letters
        .headers
        .get(at)
        .filter(|(header, _)| *header == name)
        .last()?
        .1
}

/// Returns the origin of a dead letter: `orders-0@41`, or a source's own description.
fn origin(dead_letters: &Columns, at: usize) -> String {
    let text = |name: &str| {
        cause(dead_letters, at, name)
            .map(|cause| String::from_utf8_lossy(truncate(cause)).into_owned())
    };
    let [topic, partition, offset] =
        ["topic", "partition", "offset"].map(|part| text(&format!("millstream.source.{part}")));
    match (topic, partition, offset) {
        (Some(topic), Some(partition), Some(offset)) => format!("{topic}-{partition}@{offset}"),
        _ => text("millstream.source.place").unwrap_or_default(),
    }
}

fn truncate(cause: &[u8]) -> &[u8] {
    match std::str::from_utf8(cause) {
        Ok(text) => &cause[..text.floor_char_boundary(CAUSE_BYTES_MAX)],
        Err(_) => &cause[..cause.len().min(CAUSE_BYTES_MAX)],
    }
}

//! Writes stored records again: dead letters to their origin, other records to their own topic.
//!
//! The node follows the origin in the headers of a dead letter only if that very record is there.
//! Otherwise a writer of the dead-letter topic could choose what the caller writes, and where.

mod content;
mod history;
mod keys;
mod messages;
mod origins;
mod plan;

pub use self::history::{ResendHistory, Sent, SentRanges};
pub use self::messages::MessageCopier;

use self::content::Edit;
use self::history::Resent;
use self::origins::SentOrigins;
use self::plan::{Planned, Planner};
use super::dead_letter::DeadLetter;
use super::select::{Selection, Source};
use super::{READ_BYTES, Records, partition};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{Error, TopicView};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Maximum number of records that a request names.
const SELECTED_MAX: usize = 10_000;
/// Maximum number of failures that a response describes.
const FAILURES_MAX: usize = 100;
/// Size and number of records at which a transaction is committed.
const TRANSACTION_BYTES: usize = 512 << 10;
const TRANSACTION_RECORDS: usize = 2_000;

/// Request to write records again.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Resend {
    /// Records to send.
    #[serde(default)]
    records: Vec<RecordPosition>,
    /// Selects all dead letters of the topic, instead of `records`.
    #[serde(default)]
    all: bool,
    /// With `all`: only the dead letters that contain this text.
    #[serde(default)]
    text: Option<String>,
    /// Topic to write to. By default a dead letter goes to its origin, and any other record to its
    /// own topic.
    #[serde(default)]
    to: Option<String>,
    /// Also sends dead letters that were sent before.
    #[serde(default)]
    again: bool,
    /// Returns the outcome without writing anything.
    #[serde(default)]
    dry_run: bool,
    /// Changes to the only record of `records`.
    #[serde(default)]
    edit: Option<Edit>,
}

/// Position of a record in its topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RecordPosition {
    partition: i32,
    offset: i64,
}

/// Result of a [`Resend`].
#[derive(Default, Serialize, ToSchema)]
pub struct ResendOutcome {
    /// False for a dry run.
    applied: bool,
    /// Number of records that were written.
    sent: usize,
    /// Number of dead letters that were left out, because they were sent before.
    already_sent: usize,
    /// Number of dead letters that were left out, because another one of the same record was sent.
    duplicates: usize,
    /// Number of records that could not be sent.
    failed: usize,
    /// Partitions that were written.
    targets: Vec<ResendTarget>,
    /// The first 100 records that could not be sent.
    failures: Vec<ResendFailure>,
}

#[derive(Serialize, ToSchema)]
struct ResendTarget {
    topic: String,
    partition: i32,
    records: usize,
    /// Offset of the last record written; null in a dry run.
    last_offset: Option<i64>,
}

#[derive(Serialize, ToSchema)]
struct ResendFailure {
    partition: i32,
    offset: i64,
    #[schema(value_type = String)]
    kind: ErrorKind,
    message: String,
    /// True if the record can be sent with a topic in `to`.
    needs_to: bool,
}

/// The user who sends records again.
#[async_trait]
pub trait Sender: Send + Sync {
    fn name(&self) -> &str;
    fn may_read(&self, topic: &str) -> bool;
    fn may_write(&self, topic: &str) -> bool;
    /// Checks the right to write to a topic, and audits a refusal.
    fn require_write(&self, topic: &str) -> Result<(), Error>;
    /// Returns the size of a topic from which its dead letters are deleted once they are sent, or
    /// `None` if this user may not delete them.
    fn deletes_from_bytes(&self, _topic: &str) -> Option<u64> {
        None
    }
    /// Audits committed records.
    fn audit(&self, from: &str, to: &str, records: usize);
    /// Waits until the user's quota admits records of this size. Fails if its login ends.
    async fn pace(&self, _bytes: usize) -> Result<(), Error> {
        Ok(())
    }
}

/// Reason why one record is not sent.
#[derive(Clone)]
enum Refusal {
    /// The node cannot choose the topic. The text is the reason.
    NeedsTarget(String),
    Other(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// One request in progress.
struct Job<'a> {
    log: &'a Records,
    history: &'a ResendHistory,
    sender: &'a dyn Sender,
    request: &'a Resend,
    source: Source,
    planner: Planner<'a>,
    sent_before: SentRanges,
    origins: SentOrigins,
    outcome: ResendOutcome,
}

impl Records {
    /// Writes records of the topic `name` again. The caller has checked the right to read it. If the
    /// future is dropped, a transaction can stay open until its timeout.
    ///
    /// # Errors
    /// The request is invalid, the sender may write to none of the targets, or the log fails.
    pub async fn resend(
        &self,
        name: &str,
        request: &Resend,
        history: &ResendHistory,
        sender: &dyn Sender,
    ) -> Result<ResendOutcome, Error> {
        let topic = self.topic(name)?;
        let selected = request.select(&topic)?;
        let condition = request
            .text
            .as_ref()
            .map(|text| self.search(name, text, None, None));
        let mut job = Job {
            log: self,
            history,
            sender,
            request,
            source: Source {
                topics: self.topics.clone(),
                name: name.to_owned(),
                selection: Selection {
                    condition,
                    ..Selection::default()
                },
                read_bytes: READ_BYTES,
            },
            planner: Planner::new(self, name, request, sender)?,
            sent_before: history.sent(self, &topic).await?,
            origins: SentOrigins::default(),
            outcome: ResendOutcome {
                applied: !request.dry_run,
                ..ResendOutcome::default()
            },
        };
        if request.all && !request.again && request.to.is_none() {
            job.origins = SentOrigins::read(&self.unfiltered(name), &job.sent_before).await?;
        }
        // The ends are fixed first, so that a record that fails again is not sent again.
        let mut ranges = Vec::new();
        for (partition, offsets) in selected {
            let bounds = self.topics.bounds(partition).await?;
            ranges.push((partition, bounds.log_start..bounds.high_watermark, offsets));
        }
        for (partition, range, offsets) in ranges {
            let sent = job.send_partition(partition, range, offsets).await;
            sent.map_err(|error| job.outcome.with_progress(error))?;
        }
        // A smaller topic keeps them, so that they can be looked at and sent once more.
        if !request.dry_run
            && topic.never_expires()
            && let Some(bytes_min) = sender.deletes_from_bytes(name)
            && self.topics.readable_bytes(&topic).await >= bytes_min
        {
            let deleted = history.delete_sent(self, &topic).await;
            deleted.map_err(|error| job.outcome.with_progress(error))?;
        }
        job.outcome.or_unauthorized()
    }

    fn unfiltered(&self, name: &str) -> Source {
        Source {
            topics: self.topics.clone(),
            name: name.to_owned(),
            selection: Selection::default(),
            read_bytes: READ_BYTES,
        }
    }
}

/// The selected offsets of a partition, or `None` for all its dead letters.
type Offsets = Option<BTreeSet<i64>>;

impl Resend {
    fn select(&self, topic: &TopicView) -> Result<BTreeMap<TopicPartition, Offsets>, Error> {
        let invalid = |message: &str| Err(Error::new(ErrorKind::Invalid, message));
        if self.records.is_empty() != self.all {
            return invalid(
                "name the records to send, as in \"records\": [{\"partition\": 0, \"offset\": 41}], or set \"all\": true",
            );
        }
        if self.records.len() > SELECTED_MAX {
            return invalid(&format!(
                "the request names {} records, expected at most {SELECTED_MAX}: send fewer at once, or all",
                self.records.len()
            ));
        }
        if self.edit.is_some() && self.records.len() != 1 {
            return invalid("an edit changes one record: name exactly one");
        }
        if self.all {
            return Ok(topic.topic_partitions().map(|one| (one, None)).collect());
        }
        if self.text.is_some() {
            return invalid("a text selects among all dead letters: leave it out, or send all");
        }
        let mut selected: BTreeMap<TopicPartition, Offsets> = BTreeMap::new();
        for record in &self.records {
            let offsets = selected
                .entry(partition(topic, record.partition)?)
                .or_default();
            offsets.get_or_insert_default().insert(record.offset);
        }
        Ok(selected)
    }
}

impl Job<'_> {
    async fn send_partition(
        &mut self,
        from: TopicPartition,
        range: std::ops::Range<Offset>,
        mut wanted: Offsets,
    ) -> Result<(), Error> {
        let mut pending: Vec<Planned> = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;
        loop {
            if let Some(wanted) = &wanted {
                next = wanted
                    .range(next.0..)
                    .next()
                    .map_or(range.end, |at| Offset(*at));
            }
            if next >= range.end {
                break;
            }
            let chunk = self.source.read(from, next, range.end).await?;
            next = chunk.next;
            for at in chunk.selected.iter().map(|at| *at as usize) {
                let offset = chunk.records.offsets[at];
                if wanted
                    .as_mut()
                    .is_some_and(|wanted| !wanted.remove(&offset))
                {
                    continue;
                }
                let Some(planned) = self.plan(from, &chunk.records, at).await else {
                    continue;
                };
                bytes += planned.content.bytes();
                pending.push(planned);
                if bytes >= TRANSACTION_BYTES || pending.len() >= TRANSACTION_RECORDS {
                    self.write(from, std::mem::take(&mut pending)).await?;
                    bytes = 0;
                }
            }
        }
        for offset in wanted.into_iter().flatten() {
            let message = format!(
                "topic {:?} has no committed record at offset {offset} of partition {}",
                self.source.name, from.partition
            );
            let missing = Error::new(ErrorKind::NotFound, message);
            self.outcome.add_failure(from, offset, missing.into());
        }
        self.write(from, pending).await
    }

    /// Returns the record to write for record `at`, or counts the reason why there is none.
    async fn plan(
        &mut self,
        from: TopicPartition,
        records: &Columns,
        at: usize,
    ) -> Option<Planned> {
        let offset = records.offsets[at];
        let letter = DeadLetter::of(&self.source.name, records, at);
        if self.request.all && letter.is_none() {
            return None;
        }
        let letter = letter.filter(|_| self.request.to.as_ref() != Some(&self.source.name));
        if letter.is_some() && !self.request.again && self.sent_before.get(from, offset).is_some() {
            self.outcome.already_sent += 1;
            return None;
        }
        let planned = self
            .planner
            .plan(from, (records, at), letter.as_ref())
            .await;
        planned
            .map_err(|refusal| self.outcome.add_failure(from, offset, refusal))
            .ok()
    }

    async fn write(
        &mut self,
        from: TopicPartition,
        mut waiting: Vec<Planned>,
    ) -> Result<(), Error> {
        while !waiting.is_empty() {
            let mut next = self.origins.take_next(&mut waiting);
            let superseded = keys::superseded(self.log, &next).await?;
            next.retain(|one| !superseded.contains_key(&one.offset));
            for (offset, newer) in superseded {
                let reason = format!(
                    "the dead letter would replace the newer record of its key at offset {newer} of its compacted origin"
                );
                self.outcome
                    .add_failure(from, offset, Refusal::NeedsTarget(reason));
            }
            self.commit(from, &next).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, from: TopicPartition, planned: &[Planned]) -> Result<(), Error> {
        if self.request.dry_run || planned.is_empty() {
            planned.iter().for_each(|one| self.add_sent(one, None));
            return Ok(());
        }
        let bytes = planned.iter().map(|one| one.content.bytes()).sum();
        self.sender.pace(bytes).await?;
        let user = self.sender.name();
        let results = self
            .history
            .send(self.log, (from, planned), user, self.request.again)
            .await?;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (one, result) in planned.iter().zip(results) {
            match result {
                Resent::At(offset) => {
                    *counts.entry(&one.topic).or_default() += 1;
                    self.add_sent(one, Some(offset));
                }
                Resent::Before if one.is_duplicate => self.add_sent(one, None),
                Resent::Before => self.outcome.already_sent += 1,
                Resent::Refused(error) => self.outcome.add_failure(from, one.offset, error.into()),
            }
        }
        for (topic, count) in counts {
            self.sender.audit(&self.source.name, topic, count);
        }
        Ok(())
    }

    fn add_sent(&mut self, planned: &Planned, offset: Option<Offset>) {
        if planned.is_duplicate {
            self.outcome.duplicates += 1;
            return;
        }
        if let Some(origin) = planned.origin {
            self.origins.add(origin);
        }
        self.outcome.add_sent(planned, offset);
    }
}

impl ResendOutcome {
    fn add_sent(&mut self, planned: &Planned, offset: Option<Offset>) {
        self.sent += 1;
        let key = (planned.topic.as_str(), planned.to.partition.0);
        let found = self
            .targets
            .binary_search_by(|known| (known.topic.as_str(), known.partition).cmp(&key));
        let at = found.unwrap_or_else(|at| {
            let target = ResendTarget {
                topic: planned.topic.clone(),
                partition: key.1,
                records: 0,
                last_offset: None,
            };
            self.targets.insert(at, target);
            at
        });
        self.targets[at].records += 1;
        self.targets[at].last_offset = offset.map(|offset| offset.0);
    }

    fn add_failure(&mut self, from: TopicPartition, offset: i64, refusal: Refusal) {
        self.failed += 1;
        let (kind, message, needs_to) = match refusal {
            Refusal::NeedsTarget(reason) => {
                let message =
                    format!("{reason}; to send it all the same, name the topic with --to (\"to\")");
                (ErrorKind::Conflict, message, true)
            }
            Refusal::Other(error) => (error.kind, error.message, false),
        };
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(ResendFailure {
                partition: from.partition.0,
                offset,
                kind,
                message,
                needs_to,
            });
        }
    }

    fn with_progress(&self, error: Error) -> Error {
        if !self.applied || self.sent == 0 {
            return error;
        }
        let message = format!(
            "{}; {} records were sent before that",
            error.message, self.sent
        );
        Error::new(error.kind, message)
    }

    /// Returns an error if missing rights are the reason why nothing was sent.
    fn or_unauthorized(self) -> Result<Self, Error> {
        let is_denied = |failure: &ResendFailure| failure.kind == ErrorKind::Unauthorized;
        match self.failures.first() {
            Some(first)
                if self.sent + self.already_sent == 0 && self.failures.iter().all(is_denied) =>
            {
                Err(Error::new(first.kind, first.message.clone()))
            }
            _ => Ok(self),
        }
    }
}

#[cfg(test)]
#[path = "resend_tests.rs"]
mod tests;

//! Finds out what has become of an event. Only failures are stored: an event was delivered if it
//! matches, its target is past it, and it is neither a retry nor a dead letter.

use super::{DISABLED_SPANS_MAX, PATTERN_SPAN, REDELIVERY, Rules, disabled_spans, mismatches};
use crate::attempts::{self, FailedAttempt};
use crate::operator::has_passed;
use crate::retry_topic::RulePartition;
use crate::rule::{Identity, Rule, RuleTarget};
use crate::selector::{failed_target, header};
use crate::spec::RuleSpec;
use millstream_record::{Columns, Limits, split};
use millstream_task::{Deployment, DeploymentKey, Error, Host, Span, TaskStatus, TopicView};
use millstream_types::internal_topics::RULE_ATTEMPTS_TOPIC;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Longest search in one topic.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(20);
/// Number of offsets of a partition that a search reads before it goes further back.
const WINDOW: i64 = 20_000;
const READ_BYTES_MAX: usize = 1 << 20;
/// Size of the found records at which a search ends.
const FOUND_BYTES_MAX: usize = 16 << 20;
/// Allowance for the difference between the clocks of nodes.
const CLOCK_SKEW_MS: i64 = 60_000;

pub(super) type Wanted = Arc<dyn Fn(&Columns, usize) -> bool + Send + Sync>;
/// A record with its partition.
type Found = (TopicPartition, Columns);

/// Facts about one event and one rule.
struct Evidence<'a> {
    event: &'a Found,
    rule: &'a Rule,
    spans: &'a [Span],
    tasks: Vec<TaskStatus>,
    waiting: Vec<(RulePartition, Vec<i64>)>,
}

impl Rules {
    /// Returns the newest event of a bus with this id, and its delivery to each target of the
    /// rules that match it or have failed attempts. The rule `only` is listed in any case.
    ///
    /// # Errors
    /// `NotFound` for an unknown bus or event, `Timeout`, and errors of the log.
    pub async fn trace(
        &self,
        host: &Host,
        bus: &str,
        id: &str,
        only: Option<&str>,
    ) -> Result<Value, Error> {
        let event = self.find(&self.bus(bus)?, id).await?;
        let value = event.1.values.get(0).unwrap_or_default();
        let time = TimestampMs(event.1.timestamps[0]);
        let attempts = self.failed_attempts(bus, id, time).await?;
        let mut dead_letters: BTreeMap<String, Vec<Found>> = BTreeMap::new();
        let mut deliveries = Vec::new();
        for (key, reasons) in self.test_all(host, (bus, only), value).await? {
            let is_listed = reasons.is_empty()
                || only.is_some()
                || attempts.iter().any(|one| one.rule == key.name);
            let Some(stored) = is_listed.then(|| host.deployment(&key)).flatten() else {
                continue;
            };
            let rule = Rule::parse(&key.name, &stored.spec)?;
            let evidence = Evidence {
                event: &event,
                rule: &rule,
                spans: &stored.spans,
                tasks: host
                    .cluster_status_of(&key)
                    .await
                    .map(|status| status.tasks)
                    .unwrap_or_default(),
                waiting: self.0.retries.waiting(&key.name).await?,
            };
            if rule.targets.is_empty() {
                deliveries.push(
                    json!({"rule": rule.name, "target": null, "state": "skipped",
                    "detail": "the rule has no target", "attempts": []}),
                );
            }
            for target in &rule.targets {
                let topic = &target.dead_letter_topic;
                if !dead_letters.contains_key(topic) {
                    let found = self
                        .search_since(topic, time, dead_letter_of(bus, &event))
                        .await?;
                    dead_letters.insert(topic.clone(), found);
                }
                let (state, detail) = evidence
                    .failure(target, &dead_letters[topic])
                    .unwrap_or_else(|| evidence.progress(target, &reasons));
                let own: Vec<_> = attempts
                    .iter()
                    .filter(|one| one.rule == rule.name && one.target == target.id)
                    .collect();
                deliveries.push(
                    json!({"rule": rule.name, "target": target.id, "state": state,
                    "detail": detail, "attempts": own}),
                );
            }
        }
        Ok(json!({
            "event": serde_json::from_slice::<Value>(value).unwrap_or_default(),
            "time": attempts::format_time(time.0),
            "partition": event.0.partition,
            "offset": event.1.offsets[0],
            "deliveries": deliveries,
        }))
    }

    /// Returns the newest record with an event id.
    pub(super) async fn find(&self, topic: &TopicView, id: &str) -> Result<Found, Error> {
        let deadline = self.0.ports.runtime.clock.elapsed() + SEARCH_TIME_MAX;
        let owned = id.to_owned();
        let wanted: Wanted =
            Arc::new(move |records, at| Identity::of(records.values.get(at)).id == owned);
        let all = Span::of(self.0.ports.topics.as_ref(), topic).await?;
        let mut left: Vec<_> = topic
            .topic_partitions()
            .map(|one| (one, all.range(one)))
            .collect();
        while !left.is_empty() {
            let mut found: Vec<Found> = Vec::new();
            for (partition, offsets) in &mut left {
                let start = offsets.start.max(offsets.end + -WINDOW);
                found.extend(
                    self.search(*partition, start..offsets.end, &wanted, deadline)
                        .await?
                        .pop(),
                );
                offsets.end = start;
            }
            if let Some(newest) = found
                .into_iter()
                .max_by_key(|(_, record)| record.timestamps[0])
            {
                return Ok(newest);
            }
            left.retain(|(_, offsets)| !offsets.is_empty());
        }
        let message = format!(
            "{:?} has no event with the id {id:?}: it was not accepted, or retention has deleted it",
            topic.name
        );
        Err(Error::new(ErrorKind::NotFound, message))
    }

    /// Returns the rules of a bus, each with the reasons why it does not match.
    async fn test_all(
        &self,
        host: &Host,
        (bus, only): (&str, Option<&str>),
        event: &[u8],
    ) -> Result<Vec<(DeploymentKey, Vec<String>)>, Error> {
        let is_wanted = |one: &&Deployment| {
            RuleSpec::bus_of(one) == Some(bus) && only.is_none_or(|only| only == one.key.name)
        };
        let keys: Vec<_> = host
            .watch()
            .borrow()
            .iter()
            .filter(is_wanted)
            .map(|one| one.key.clone())
            .collect();
        let host = host.clone();
        let event = event.to_vec();
        self.compute(async move {
            let mut all = Vec::new();
            for key in keys {
                let Some(stored) = host.deployment(&key) else {
                    continue;
                };
                // A disabled rule matches too. Its spans tell its state at the event's arrival.
                let spec = RuleSpec::parse(&key.name, &stored.spec);
                let reasons = spec.and_then(|spec| mismatches(spec, &event));
                let reasons = reasons.unwrap_or_else(|error| vec![error.to_string()]);
                all.push((key, reasons));
                tokio::task::yield_now().await;
            }
            all
        })
        .await
    }

    async fn failed_attempts(
        &self,
        bus: &str,
        id: &str,
        since: TimestampMs,
    ) -> Result<Vec<FailedAttempt>, Error> {
        let key = attempts::key(bus, id);
        let wanted: Wanted =
            Arc::new(move |records, at| records.keys.get(at) == Some(key.as_bytes()));
        let found = self
            .search_since(RULE_ATTEMPTS_TOPIC, since, wanted)
            .await?;
        let parse = |(_, record): Found| serde_json::from_slice(record.values.get(0)?).ok();
        Ok(found.into_iter().filter_map(parse).collect())
    }

    async fn search_since(
        &self,
        topic: &str,
        since: TimestampMs,
        wanted: Wanted,
    ) -> Result<Vec<Found>, Error> {
        let topics = &self.0.ports.topics;
        let deadline = self.0.ports.runtime.clock.elapsed() + SEARCH_TIME_MAX;
        let since = TimestampMs(since.0.saturating_sub(CLOCK_SKEW_MS).max(0));
        let mut found = Vec::new();
        let Some(topic) = topics.topic(topic) else {
            return Ok(found);
        };
        for partition in topic.topic_partitions() {
            if let Some(start) = topics.offset_for_time(partition, since).await? {
                let end = topics.bounds(partition).await?.high_watermark;
                found.extend(
                    self.search(partition, start..end, &wanted, deadline)
                        .await?,
                );
            }
        }
        Ok(found)
    }

    pub(super) async fn search(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
        wanted: &Wanted,
        deadline: Duration,
    ) -> Result<Vec<Found>, Error> {
        let mut found = Columns::default();
        let mut from = offsets.start;
        while from < offsets.end && found.payload_bytes() < FOUND_BYTES_MAX {
            if self.0.ports.runtime.clock.elapsed() > deadline {
                let message = format!(
                    "the search did not end within {SEARCH_TIME_MAX:?}: look for older events with SQL or `millstream topic consume`"
                );
                return Err(Error::new(ErrorKind::Timeout, message));
            }
            let batches = match self
                .0
                .ports
                .topics
                .read(partition, from, READ_BYTES_MAX)
                .await
            {
                Err(Error {
                    damaged: Some(damaged),
                    ..
                }) => {
                    from = damaged.end.max(from + 1);
                    continue;
                }
                fetched => fetched?.batches,
            };
            let wanted = wanted.clone();
            let read = self.compute(async move {
                filter(batches, from, &wanted, &mut found).map(|next| (next, found))
            });
            (from, found) = read
                .await?
                .map_err(|error| Error::new(ErrorKind::Corrupt, error.to_string()))?;
        }
        let single = |at| {
            let mut record = Columns::default();
            record.push_from(&found, at);
            (partition, record)
        };
        Ok((0..found.len()).map(single).collect())
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        let done = self.0.ports.runtime.compute.run(work).await;
        done.map_err(|lost| Error::new(ErrorKind::Unavailable, lost.to_string()))
    }
}

impl Evidence<'_> {
    /// Returns the state of an event that has become a dead letter of the target.
    fn failure(
        &self,
        target: &RuleTarget,
        dead_letters: &[Found],
    ) -> Option<(&'static str, String)> {
        let owner = Some((self.rule.name.clone(), target.id.clone()));
        let lane = format!("{}{REDELIVERY}", target.id);
        let mut state = None;
        for letter in dead_letters
            .iter()
            .filter(|(_, record)| failed_target(record, 0) == owner)
        {
            if self.is_retried(&lane, letter) || self.is_past(&lane, letter) != Some(true) {
                let error = header(&letter.1, 0, "millstream.error").unwrap_or_default();
                let state = if self.is_in(&lane, letter) == Some(true) {
                    "pending"
                } else {
                    "failed"
                };
                return Some((state, error.to_owned()));
            }
            state = Some(("delivered", "by a redelivery".to_owned()));
        }
        state
    }

    fn progress(&self, target: &RuleTarget, reasons: &[String]) -> (&'static str, String) {
        let is_past = self.is_past(&target.id, self.event);
        let offset = Offset(self.event.1.offsets[0]);
        let spans = disabled_spans(self.spans);
        let disabled = Vec::from_iter(spans.iter().map(|span| span.range(self.event.0)));
        let is_forgotten = disabled.len() >= DISABLED_SPANS_MAX && offset < disabled[0].start;
        let (state, detail) = if self.is_retried(&target.id, self.event) {
            (
                "pending",
                "it waits for a retry, or for an earlier event of its subject",
            )
        } else if !reasons.is_empty() {
            return ("no-match", reasons.join("; "));
        } else if disabled.iter().any(|offsets| offsets.contains(&offset)) {
            ("skipped", "the rule was disabled when the event arrived")
        } else if target
            .to
            .topic()
            .is_some_and(|topic| has_passed(&self.event.1, 0, &topic))
        {
            ("skipped", "it has come from that bus")
        } else if is_past == Some(false) {
            (
                "pending",
                "the target has not finished the events up to this one",
            )
        } else if self.is_in(&target.id, self.event) == Some(false) {
            ("skipped", "the target was added after the event")
        } else if is_past.is_none() {
            ("unknown", "the rule does not run")
        } else if is_forgotten || self.is_in(PATTERN_SPAN, self.event) == Some(false) {
            ("unknown", "the rule was changed after the event")
        } else {
            ("delivered", "")
        };
        (state, detail.to_owned())
    }

    fn is_in(&self, span: &str, (partition, record): &Found) -> Option<bool> {
        let span = self.spans.iter().find(|known| known.lane == span)?;
        Some(span.range(*partition).contains(&Offset(record.offsets[0])))
    }

    fn is_past(&self, lane: &str, (partition, record): &Found) -> Option<bool> {
        let suffix = format!("-{}", partition.partition);
        let task = self.tasks.iter().find(|task| {
            // The tasks of a rule with one lane do not name it.
            let is_of_lane = task
                .task
                .split_once('/')
                .map_or(!lane.contains(':'), |(known, _)| known == lane);
            is_of_lane && task.task.ends_with(&suffix)
        })?;
        Some(task.committed?.0 > record.offsets[0])
    }

    fn is_retried(&self, lane: &str, (partition, record): &Found) -> bool {
        let owner = RulePartition::new(&self.rule.name, lane, *partition);
        let mut waiting = self.waiting.iter();
        waiting.any(|(known, offsets)| *known == owner && offsets.contains(&record.offsets[0]))
    }
}

/// Recognizes the dead letters of an event by their value, or by their origin if they have none.
fn dead_letter_of(bus: &str, (partition, record): &Found) -> Wanted {
    let value = record.values.get(0).unwrap_or_default().to_vec();
    let origin = [
        ("millstream.source.topic", crate::Buses::topic(bus)),
        (
            "millstream.source.partition",
            partition.partition.to_string(),
        ),
        ("millstream.source.offset", record.offsets[0].to_string()),
    ];
    Arc::new(move |records, at| match records.values.get(at) {
        Some(found) => found == value,
        None => origin
            .iter()
            .all(|(name, part)| header(records, at, name) == Some(part)),
    })
}

/// Adds the wanted records of batches to `found`, and returns the next offset to read.
fn filter(
    batches: Vec<bytes::Bytes>,
    from: Offset,
    wanted: &Wanted,
    found: &mut Columns,
) -> Result<Offset, millstream_record::Error> {
    let mut next = Offset(i64::MAX);
    for bytes in batches {
        for batch in split(bytes)? {
            let mut records = Columns::default();
            if !batch.is_control() {
                records.append_batch(&batch, from, &Limits::default())?;
            }
            (0..records.len())
                .filter(|at| wanted(&records, *at))
                .for_each(|at| found.push_from(&records, at));
            next = batch.next_offset();
        }
    }
    Ok(next)
}

//! Sends events to the targets of one rule again, beside its new events.

use super::{LetterCounts, REDELIVERY, Rules, UNCHECKED_SPAN};
use crate::route::{Route, Source};
use crate::rule::{Rule, RuleTarget};
use millstream_task::{Deployment, DeploymentState, Error, Host, Span, TopicView};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::sync::Arc;

/// Events to send again.
#[derive(Debug, Clone)]
pub enum Repeat {
    /// The dead letters that were not sent again yet.
    DeadLetters {
        /// Set to send also those whose origin is gone, which a writer of the topic can forge.
        is_unchecked: bool,
    },
    /// The matching events from the first time until before the second one, or until now.
    Times(TimestampMs, Option<TimestampMs>),
    /// The newest event with this id, if it matches.
    Event(String),
}

impl Rules {
    /// Starts to send events again to one target of a rule, or to all, and returns their ids with
    /// the numbers of dead letters. This node must own the rule.
    ///
    /// # Errors
    /// `NotFound` for an unknown target or event, and `Conflict` during another replay or for dead
    /// letters that would not be sent.
    pub async fn repeat(
        &self,
        host: &Host,
        stored: &Deployment,
        only: Option<&str>,
        what: &Repeat,
    ) -> Result<(Vec<String>, LetterCounts), Error> {
        let rule = Arc::new(Rule::parse(&stored.key.name, &stored.spec)?);
        let mut counts = LetterCounts::default();
        let mut spans = stored.spans.clone();
        let mut ids = Vec::new();
        for (number, target) in rule.targets.iter().enumerate() {
            if only.is_some_and(|only| only != target.id) {
                continue;
            }
            let mut span = self.span(&rule, target, what).await?;
            if let Repeat::DeadLetters { is_unchecked } = *what {
                // The lane keeps its name, and so continues after the last redelivery.
                span.lane = format!("{}{REDELIVERY}", target.id);
                let at = spans.iter().position(|known| known.lane == span.lane);
                let last = at.map(|at| spans.remove(at));
                let route = Route::new(self.0.clone(), rule.clone(), number, Source::DeadLetters);
                counts = self.count_letters(route, (last, &span), counts).await?;
                if is_unchecked {
                    spans.retain(|known| known.lane != UNCHECKED_SPAN || known.topic != span.topic);
                    spans.push(Span {
                        lane: UNCHECKED_SPAN.to_owned(),
                        ..span.clone()
                    });
                } else if counts.without_origin > 0 {
                    return Err(unverifiable(&rule, target, counts.without_origin));
                }
            } else {
                let prefix = format!("{}:replay-", target.id);
                if let Some(at) = spans
                    .iter()
                    .position(|known| known.lane.starts_with(&prefix))
                {
                    self.require_finished(host, stored, &spans.remove(at).lane)
                        .await?;
                }
                span.lane = format!("{prefix}{}", stored.restarts + 1);
            }
            spans.push(span);
            ids.push(target.id.clone());
        }
        if ids.is_empty() {
            let known: Vec<_> = rule.targets.iter().map(|target| &target.id).collect();
            let message = format!(
                "rule {:?} has no target {:?}: its targets are {known:?}",
                rule.name,
                only.unwrap_or_default()
            );
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        if counts.sendable > 0 && stored.state == DeploymentState::Paused {
            let name = &rule.name;
            let message = format!(
                "rule {name:?} is paused, so it would send nothing: run `millstream rule resume {name}` first"
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        if counts.sendable > 0 || !matches!(what, Repeat::DeadLetters { .. }) {
            host.set_spans(stored, spans).await?;
        }
        Ok((ids, counts))
    }

    async fn span(&self, rule: &Rule, target: &RuleTarget, what: &Repeat) -> Result<Span, Error> {
        let topics = self.0.ports.topics.as_ref();
        let name = match what {
            Repeat::DeadLetters { .. } => target.dead_letter_topic.clone(),
            Repeat::Times(..) | Repeat::Event(_) => rule.input.topic(),
        };
        let missing = || {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {name:?} does not exist, so there is nothing to send"),
            )
        };
        let topic = topics.topic(&name).ok_or_else(missing)?;
        let mut span = Span::of(topics, &topic).await?;
        let mut end = span.end.take().unwrap_or_default();
        match what {
            Repeat::DeadLetters { .. } => {}
            Repeat::Times(from, to) => {
                if let Some(to) = to {
                    end = self.offsets_at(&topic, *to, end).await?;
                }
                span.start = self.offsets_at(&topic, *from, end.clone()).await?;
            }
            Repeat::Event(id) => {
                let (partition, record) = self.find(&topic, id).await?;
                let at = usize::try_from(partition.partition.0).unwrap_or_default();
                span.start.clone_from(&end);
                span.start[at] = Offset(record.offsets[0]);
                end[at] = span.start[at] + 1;
            }
        }
        span.end = Some(end);
        Ok(span)
    }

    /// Lowers the offset of each partition to that of a time.
    async fn offsets_at(
        &self,
        topic: &TopicView,
        time: TimestampMs,
        mut offsets: Vec<Offset>,
    ) -> Result<Vec<Offset>, Error> {
        for (partition, offset) in topic.topic_partitions().zip(&mut offsets) {
            if let Some(found) = self.0.ports.topics.offset_for_time(partition, time).await? {
                *offset = found.min(*offset);
            }
        }
        Ok(offsets)
    }

    async fn require_finished(
        &self,
        host: &Host,
        stored: &Deployment,
        lane: &str,
    ) -> Result<(), Error> {
        let name = &stored.key.name;
        let waiting = self.0.retries.waiting(name).await?;
        let mut tasks = host
            .deployment_status(&stored.key)
            .map(|status| status.tasks)
            .unwrap_or_default();
        tasks.retain(|task| task.task.split('/').next() == Some(lane));
        let is_read = !tasks.is_empty()
            && tasks
                .iter()
                .all(|task| task.limit.is_some() && task.committed >= task.limit);
        if is_read && waiting.iter().all(|(owner, _)| owner.lane() != lane) {
            return Ok(());
        }
        let message = format!(
            "rule {name:?} has not finished {lane:?}: wait until `millstream rule describe {name}` shows no lag for it, or end it with a reset"
        );
        Err(Error::new(ErrorKind::Conflict, message))
    }
}

fn unverifiable(rule: &Rule, target: &RuleTarget, count: u64) -> Error {
    let name = &rule.name;
    let input = rule.input.topic();
    let letters = &target.dead_letter_topic;
    let message = format!(
        "rule {name:?} has sent nothing: {input:?} no longer has the events of {count} of its dead letters, so a writer of {letters:?} could have forged them; look at them with `millstream topic consume {letters}`, and send them with `millstream rule redeliver {name} --unchecked` (\"unchecked\": true)"
    );
    Error::new(ErrorKind::Conflict, message)
}

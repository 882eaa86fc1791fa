//! Counts the dead letters of a target before a redelivery, so that its answer is true, and
//! before a change after which no redelivery would find them.

use super::Rules;
use super::trace::{SEARCH_TIME_MAX, Wanted};
use crate::route::{Route, Source};
use crate::rule::Rule;
use crate::selector::{failed_target, origin_of};
use millstream_record::Columns;
use millstream_task::{Deployment, Error, Span, TopicView};
use millstream_types::{ErrorKind, Offset};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;

/// Numbers of the dead letters that no earlier redelivery covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LetterCounts {
    /// Dead letters that go to their target.
    pub sendable: u64,
    /// Those among them whose origin the input no longer has.
    pub without_origin: u64,
    /// Dead letters that the rule cannot read, or that do not match its pattern.
    pub unsendable: u64,
}

impl Rules {
    /// Refuses another input or dead-letter topic while a topic without retention has dead letters
    /// of the previous generation. They would stay for ever, and keep those of other rules too.
    pub(super) async fn check_stranded(&self, rule: &Rule, next: &Deployment) -> Result<(), Error> {
        let name = &rule.name;
        let Some((_, spec)) = next.history.last() else {
            return Ok(());
        };
        let Ok(old) = Rule::parse(name, spec).map(Arc::new) else {
            return Ok(());
        };
        let topics = self.0.ports.topics.as_ref();
        for (number, target) in old.targets.iter().enumerate() {
            let letters = &target.dead_letter_topic;
            let kept = rule.targets.iter().find(|one| one.id == target.id);
            let is_moved = old.input.topic() != rule.input.topic()
                || kept.is_some_and(|one| one.dead_letter_topic != *letters);
            let Some(topic) = topics.topic(letters) else {
                continue;
            };
            if !is_moved || !topic.never_expires() {
                continue;
            }
            let span = Span::of(topics, &topic).await?;
            let route = Route::new(self.0.clone(), old.clone(), number, Source::DeadLetters);
            let counts = self.count_letters(route, (None, &span), LetterCounts::default());
            let counts = counts.await?;
            let count = counts.sendable + counts.unsendable;
            if count > 0 {
                let message = format!(
                    "rule {name:?} can't get another input or dead-letter topic, because {letters:?} has {count} of its dead letters, which it could then not send: run `millstream rule redeliver` for it and for the other rules of that topic, or drop those of all with `millstream topic empty {letters} --yes`, or create a rule with another name"
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
        }
        Ok(())
    }

    /// Adds the dead letters of a route in the span `next` to `counts`, except for those in `last`,
    /// which is the span of the previous redelivery.
    pub(super) async fn count_letters(
        &self,
        route: Route,
        (last, next): (Option<Span>, &Span),
        counts: LetterCounts,
    ) -> Result<LetterCounts, Error> {
        let ports = &self.0.ports;
        let deadline = ports.runtime.clock.elapsed() + SEARCH_TIME_MAX;
        let topic = ports.topics.topic(&route.target().dead_letter_topic);
        let partitions = Vec::from_iter(topic.iter().flat_map(TopicView::topic_partitions));
        let counter = Arc::new(Counter {
            stored: self.stored_offsets(&route.rule.input.topic()).await?,
            owner: Some((route.rule.name.clone(), route.target().id.clone())),
            route,
            counts: Mutex::new(counts),
        });
        for partition in partitions {
            let Range { start, end } = next.range(partition);
            let start = last
                .as_ref()
                .map_or(start, |it| it.range(partition).end.max(start));
            let counter = counter.clone();
            let wanted: Wanted = Arc::new(move |letters, at| {
                if letters.offsets[at] < end.0 {
                    counter.add(letters, at);
                }
                false
            });
            self.search(partition, start..end, &wanted, deadline)
                .await?;
        }
        let counts = *counter.counts.lock();
        Ok(counts)
    }

    /// Returns for each partition of a topic the offsets from which nothing was removed.
    async fn stored_offsets(&self, name: &str) -> Result<Vec<Range<Offset>>, Error> {
        let topics = &self.0.ports.topics;
        let Some(topic) = topics.topic(name) else {
            return Ok(Vec::new());
        };
        let mut all = Vec::new();
        for partition in topic.topic_partitions() {
            let bounds = topics.bounds(partition).await?;
            let compaction = topics.compaction(partition).await?;
            let compacted = compaction.map_or(Offset::ZERO, |it| it.target);
            all.push(bounds.log_start.max(compacted)..bounds.high_watermark);
        }
        Ok(all)
    }
}

struct Counter {
    route: Route,
    /// Rule and target of the route.
    owner: Option<(String, String)>,
    /// Offsets that the rule's input has, by partition.
    stored: Vec<Range<Offset>>,
    counts: Mutex<LetterCounts>,
}

impl Counter {
    fn add(&self, letters: &Columns, at: usize) {
        if failed_target(letters, at) != self.owner {
            return;
        }
        let has_origin = origin_of(letters, at)
            .and_then(|(index, offset)| Some(self.stored.get(index)?.contains(&offset)));
        let is_accepted = self.route.accepted(letters, at).is_ok();
        let mut counts = self.counts.lock();
        match has_origin {
            Some(has_origin) if is_accepted => {
                counts.sendable += 1;
                counts.without_origin += u64::from(!has_origin);
            }
            _ => counts.unsendable += 1,
        }
    }
}

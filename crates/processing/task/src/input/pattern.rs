//! Inputs of a deployment: topics by name, and patterns in which `*` stands for any text.

use crate::context::Context;
use crate::input::start;
use crate::{Error, Kind, Plan, TopicView, Topics};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use millstream_runtime::next_change;
use millstream_types::internal_topics::is_hidden;
use std::time::Duration;

/// Pause before a search for matching topics. It reads all topics, so a series of new ones shares it.
const MATCH_PAUSE: Duration = Duration::from_millis(500);

/// Returns whether an input is a pattern. The name of a topic cannot contain `*`.
#[must_use]
pub fn is_pattern(input: &str) -> bool {
    input.contains('*')
}

/// Returns whether a topic matches a pattern. Internal topics, which start with `__`, never do.
#[must_use]
pub fn matches_pattern(pattern: &str, topic: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == topic;
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = topic
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let after_parts = between.and_then(|between| {
        middle
            .split('*')
            .try_fold(between, |left, part| Some(left.split_once(part)?.1))
    });
    after_parts.is_some() && !is_hidden(topic)
}

/// Returns the existing topics that match a pattern. A name stands for itself.
#[must_use]
pub fn expand_pattern(name: &str, topics: &dyn Topics) -> Vec<String> {
    if !is_pattern(name) {
        return vec![name.to_owned()];
    }
    let all = topics.topics().into_iter().map(|topic| topic.name);
    all.filter(|topic| matches_pattern(name, topic)).collect()
}

/// Inputs of a plan.
pub(crate) struct Subscription {
    /// Topics that are named in full.
    pub names: Vec<String>,
    patterns: Vec<String>,
    /// Topics that the deployment writes. Reading them would be an endless loop.
    written: Vec<String>,
}

impl Subscription {
    pub fn of(plan: &Plan, kind: &dyn Kind) -> Self {
        let (patterns, names) = plan
            .inputs
            .iter()
            .cloned()
            .partition(|input| kind.reads_patterns() && is_pattern(input));
        let written = plan.outputs.iter().chain(&plan.dead_letter_topic);
        Self {
            names,
            patterns,
            written: written.cloned().collect(),
        }
    }

    pub const fn of_names(names: Vec<String>) -> Self {
        Self {
            names,
            patterns: Vec::new(),
            written: Vec::new(),
        }
    }

    pub const fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Returns the names and the patterns.
    pub fn entries(&self) -> impl Iterator<Item = &String> {
        self.names.iter().chain(&self.patterns)
    }

    /// Returns the existing topics of one name or pattern.
    pub fn topics_of(&self, topics: &dyn Topics, entry: &str) -> Vec<TopicView> {
        let mut found = self.matching(topics);
        found.retain(|topic| matches_pattern(entry, &topic.name));
        found.extend(topics.topic(entry));
        found
    }

    /// Returns all input topics. A named topic that is missing is a retriable error.
    pub fn topics(&self, topics: &dyn Topics) -> Result<Vec<TopicView>, Error> {
        let mut all = start::inputs(topics, &self.names)?;
        all.extend(self.matching(topics));
        Ok(all)
    }

    /// Subscribes to the changes of `inputs`, and of the topics that match a pattern.
    pub fn watch<'a>(&self, context: &'a Context, inputs: &[TopicView]) -> BoxFuture<'a, ()> {
        let topics = context.topics.as_ref();
        if self.has_patterns() {
            let mut changes = topics.watch_topics();
            return Box::pin(async move {
                next_change(&mut changes).await;
                context.runtime.clock.sleep(MATCH_PAUSE).await;
            });
        }
        let changed = |input: &TopicView| {
            let name = input.name.clone();
            let known = topics.topic(&name);
            async move { topics.changed(&name, known.as_ref()).await }
        };
        let mut changes = FuturesUnordered::from_iter(inputs.iter().map(changed));
        Box::pin(async move {
            if changes.next().await.is_none() {
                std::future::pending::<()>().await;
            }
        })
    }

    /// Returns the topics that match a pattern and are not named in full.
    pub fn matching(&self, topics: &dyn Topics) -> Vec<TopicView> {
        if !self.has_patterns() {
            return Vec::new();
        }
        let mut all = topics.topics();
        all.retain(|TopicView { name, .. }| {
            let matches = |pattern: &String| matches_pattern(pattern, name);
            self.patterns.iter().any(matches)
                && !self.written.contains(name)
                && !self.names.contains(name)
        });
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, topic, expected) in [
            ("shop.*", "shop.public.orders", true),
            ("shop.*", "shop.", true),
            ("shop.*", "shopping", false),
            ("*.orders", "shop.public.orders", true),
            ("a*b*c", "a-c-b-c", true),
            ("a*b*c", "a-c", false),
            ("ab*bc", "abc", false),
            ("*", "orders", true),
            ("*", "__consumer_offsets", false),
            ("__*", "__millstream_positions", false),
        ] {
            assert_eq!(
                matches_pattern(pattern, topic),
                expected,
                "{pattern} {topic}"
            );
        }
    }
}

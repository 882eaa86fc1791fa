//! Subscriptions by topic pattern. The server matches them against all topic names, outside of
//! decisions, and stores the result.

use super::Consumer;
use super::stored::{ConsumerChange, Resolved};
use crate::Error;
use crate::context::Context;
use millstream_re2::compile;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Minimum interval between two matches.
const REFRESH_INTERVAL_MS_MIN: i64 = 10_000;

/// Patterns to match. [`crate::Shard::resolved`] takes the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolve {
    pub group: Arc<str>,
    pub patterns: BTreeSet<Arc<str>>,
    pub visible: TopicFilter,
}

type Predicate = dyn Fn(&str) -> bool + Send + Sync;

/// Topics that a member has the permission to see. The default is all.
#[derive(Clone, Default)]
pub struct TopicFilter(Option<Arc<Predicate>>);

impl TopicFilter {
    pub fn new(contains: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(contains)))
    }

    #[must_use]
    pub fn contains(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|contains| contains(topic))
    }
}

impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for TopicFilter {}

impl std::fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() {
            "some topics"
        } else {
            "all topics"
        })
    }
}

/// Result of matching patterns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegexMatches {
    /// Version of the cluster state that was used ([`crate::Cluster::version`]).
    pub version: u64,
    /// Topic names by pattern.
    pub topics: BTreeMap<Arc<str>, BTreeSet<String>>,
}

/// Returns the matching names of each pattern. Invalid patterns are left out.
#[must_use]
pub fn resolve(
    patterns: &BTreeSet<Arc<str>>,
    names: &[String],
) -> BTreeMap<Arc<str>, BTreeSet<String>> {
    patterns
        .iter()
        .filter_map(|pattern| {
            let compiled = compile(pattern)?;
            let matched = names
                .iter()
                .filter(|name| compiled.is_match(name))
                .cloned()
                .collect();
            Some((pattern.clone(), matched))
        })
        .collect()
}

/// Effect of a member's changed pattern on the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RegexChange {
    pub(super) changed: bool,
    /// Set if the topics of the new pattern are known, so that a new assignment is needed.
    pub(super) bumps: bool,
}

impl Consumer {
    /// Replaces a member's pattern and requests a match if one is due.
    pub(super) fn update_regex(
        &mut self,
        old: Option<&str>,
        new: Option<&str>,
        context: &mut Context<'_>,
    ) -> Result<RegexChange, Error> {
        let mut change = RegexChange {
            changed: old != new,
            bumps: false,
        };
        let mut is_due = false;
        if change.changed {
            if let Some(old) = old.filter(|old| {
                self.stored.subscribers_of(old) == 0 && self.stored.resolved(old).is_some()
            }) {
                self.change(ConsumerChange::Regex(Arc::from(old), None));
            }
            match new {
                None => change.bumps = true,
                Some(new) if self.stored.resolved(new).is_some() => change.bumps = true,
                Some(new) => {
                    compile(new).ok_or_else(|| Error::InvalidRegularExpression {
                        regex: new.to_owned(),
                    })?;
                    is_due = true;
                }
            }
        }
        self.maybe_resolve(is_due, context);
        Ok(change)
    }

    fn maybe_resolve(&mut self, is_due: bool, context: &mut Context<'_>) {
        if self.resolving || self.stored.patterns().next().is_none() {
            return;
        }
        let Some(visible) = self.visible.clone() else {
            return;
        };
        // The first match does not wait for the interval.
        let last = self
            .stored
            .last_resolved()
            .map(|stored| self.resolved.unwrap_or(stored));
        let elapsed_ms = last.map_or(i64::MAX, |(at, _)| context.now.wall.0.saturating_sub(at.0));
        // A clock that was set back must not block matches.
        if (0..=REFRESH_INTERVAL_MS_MIN).contains(&elapsed_ms) {
            return;
        }
        let is_unknown = self
            .stored
            .patterns()
            .any(|regex| self.stored.resolved(regex).is_none());
        let is_old = last.is_none_or(|(_, version)| version != context.cluster.version());
        if is_due
            || is_unknown
            || is_old
            || elapsed_ms > context.config.consumer.regex_refresh_interval_ms
        {
            self.resolving = true;
            let patterns = self.stored.patterns().cloned().collect();
            context.effects.resolve.push(Resolve {
                group: self.id.clone(),
                patterns,
                visible,
            });
        }
    }

    /// Stores the result of a match.
    pub(crate) fn resolved(&mut self, matched: &RegexMatches, context: &mut Context<'_>) {
        self.resolving = false;
        let version = matched.version;
        let at = context.now.wall;
        self.resolved = Some((at, version));
        let mut changed = false;
        for (regex, topics) in &matched.topics {
            if self.stored.subscribers_of(regex) == 0 {
                continue;
            }
            let before = self.stored.resolved(regex);
            if before.is_some_and(|before| before.topics == *topics) {
                continue;
            }
            changed |= before.is_some() || !topics.is_empty();
            let resolved = Resolved {
                topics: topics.clone(),
                version: to_stored_version(version),
                at,
            };
            self.change(ConsumerChange::Regex(
                regex.clone(),
                Some(Arc::new(resolved)),
            ));
        }
        self.update_group_epoch(changed, context);
    }
}

/// Version in the signed type of Kafka's layout.
fn to_stored_version(version: u64) -> i64 {
    i64::try_from(version).unwrap_or(i64::MAX)
}

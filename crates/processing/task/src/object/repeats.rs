//! Decides which readers get *repeats*: the unchanged rows that a new snapshot of a captured table
//! writes to its topic again. A reader that counts events must skip them, and one that keeps the
//! current rows needs them. The decision uses only the footprints of the readers.

use super::Footprint;
use crate::matches_pattern;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Handling of the unchanged rows that a snapshot of a captured table writes again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RepeatPolicy {
    /// They only keep tables up to date, and are no events.
    Skip,
    /// They are processed like all other records.
    Process,
}

/// Effect of a repeat on a reader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repeats {
    /// It takes the records as they are, like a Kafka consumer, and needs no repeats.
    #[default]
    Unfiltered,
    /// It reads events, and leaves repeats out.
    Skip,
    /// It has neither state nor external effects, and passes repeats to the outputs that need them.
    Pass,
    /// It needs repeats.
    Apply,
}

impl Repeats {
    /// Returns `Apply` instead if the field `repeats` of a spec asks for it.
    #[must_use]
    pub fn unless_processed(self, policy: Option<RepeatPolicy>) -> Self {
        match policy {
            Some(RepeatPolicy::Process) => Self::Apply,
            _ => self,
        }
    }
}

/// The paths of repeats through a set of objects.
pub struct RepeatFlow<'a> {
    /// Footprints of all objects.
    pub footprints: Vec<&'a Footprint>,
    /// Returns whether the topic of this name is compacted.
    pub is_compacted: &'a dyn Fn(&str) -> bool,
}

impl RepeatFlow<'_> {
    /// Returns the effect of the repeats in `topic` on one of its readers.
    #[must_use]
    pub fn treatment(&self, reader: &Footprint, topic: &str) -> Repeats {
        match reader.repeats {
            _ if reader.reads_by_key(topic, false) => Repeats::Apply,
            Repeats::Pass if self.passed_to(reader).is_empty() => Repeats::Skip,
            other => other,
        }
    }

    /// Returns the indexes of the footprints that skip the repeats of these topics for any of their
    /// targets, also behind steps that pass them on.
    #[must_use]
    pub fn skipping(&self, topics: &[String]) -> BTreeSet<usize> {
        let mut open = topics.to_vec();
        let mut seen = BTreeSet::from_iter(topics.iter().cloned());
        let mut found = BTreeSet::new();
        while let Some(topic) = open.pop() {
            for (at, reader) in self.readers(&topic) {
                let passed = self.passed_to(reader);
                let skips = match self.treatment(reader, &topic) {
                    Repeats::Pass => passed != reader.outputs || !reader.behavior.is_pure,
                    other => other == Repeats::Skip,
                };
                found.extend(skips.then_some(at));
                open.extend(passed.into_iter().filter(|it| seen.insert(it.clone())));
            }
        }
        found
    }

    /// Returns the outputs to which a step passes repeats.
    pub(crate) fn passed_to(&self, step: &Footprint) -> Vec<String> {
        let outputs = step.outputs.iter().filter(|_| self.can_pass(step));
        let needed = outputs.filter(|topic| self.needs(topic, &mut BTreeSet::new()));
        needed.cloned().collect()
    }

    fn needs(&self, topic: &str, seen: &mut BTreeSet<String>) -> bool {
        let is_new = seen.insert(topic.to_owned());
        (self.is_compacted)(topic)
            || is_new
                && self.readers(topic).any(|(_, reader)| {
                    reader.repeats == Repeats::Apply
                        || (reader.by_key.iter().chain(&reader.also_by_key)).any(|it| it == topic)
                        || self.can_pass(reader)
                            && reader.outputs.iter().any(|it| self.needs(it, seen))
                })
    }

    /// A step has the external effects of the functions that it calls.
    fn can_pass(&self, step: &Footprint) -> bool {
        let sends = |name: &str| {
            (self.footprints.iter()).any(|it| it.acl_name == name && it.addresses == ["/http"])
        };
        step.repeats == Repeats::Pass && !step.functions.iter().any(|it| sends(&it.name))
    }

    fn readers(&self, topic: &str) -> impl Iterator<Item = (usize, &Footprint)> {
        let all = self.footprints.iter().map(|it| &**it).enumerate();
        all.filter(move |(_, it)| it.inputs.iter().any(|input| matches_pattern(input, topic)))
    }
}

/// Returns the sentence that names the readers which skip the rows of a snapshot, if there are any.
#[must_use]
pub fn skip_notice(readers: &[String]) -> Option<String> {
    (!readers.is_empty()).then(|| format!(
        "these readers of events skip the rows that a snapshot repeats: {}; with repeats = \"process\" a reader gets them again",
        readers.join(", ")
    ))
}

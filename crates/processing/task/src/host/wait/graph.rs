//! The steps of a pipeline, and the order in which a wait visits them. It decides without I/O.

use crate::object::Footprint;
use crate::{DeploymentKey, is_pattern, matches_pattern};
use std::collections::BTreeSet;

/// A deployment with the topics that its spec names, which are known even if it has never run.
#[derive(Debug, Clone)]
pub struct Step {
    /// Key of the deployment.
    pub key: DeploymentKey,
    /// Name in messages, such as `view/revenue`; `None` if the caller may not see the deployment.
    pub name: Option<String>,
    /// Names and patterns of its inputs.
    pub reads: Vec<String>,
    /// Names and patterns of its outputs and dead-letter topics.
    pub writes: Vec<String>,
}

impl Step {
    /// Creates the step of a deployment, without a name for messages.
    #[must_use]
    pub fn new(key: DeploymentKey, footprint: &Footprint) -> Self {
        Self {
            key,
            name: None,
            reads: footprint.inputs.clone(),
            writes: [footprint.all_outputs(), footprint.dead_letters.clone()].concat(),
        }
    }

    pub(super) fn subject(&self) -> &str {
        let hidden = "a deployment upstream that you may not see";
        self.name.as_deref().unwrap_or(hidden)
    }

    /// Completes a sentence about work that is left. It may quote records and topics.
    pub(super) fn describe(&self, left: &str) -> String {
        let left = self.name.as_ref().map_or("is not done", |_| left);
        format!("{} {left}", self.subject())
    }
}

/// Steps that are awaited together.
pub(super) struct Stage<'a> {
    pub steps: Vec<&'a Step>,
    /// Set if the steps feed each other. Otherwise none reads an output of another.
    pub is_cycle: bool,
}

impl Stage<'_> {
    pub fn writes(&self, topic: &str) -> bool {
        let mut writes = self.steps.iter().flat_map(|step| &step.writes);
        writes.any(|written| matches_pattern(written, topic))
    }
}

/// A set of topics, by names and patterns.
#[derive(Default)]
struct Names<'a> {
    exact: BTreeSet<&'a str>,
    patterns: BTreeSet<&'a str>,
}

impl<'a> Names<'a> {
    fn of(names: impl Iterator<Item = &'a String>) -> Self {
        let (patterns, exact) = names.map(String::as_str).partition(|name| is_pattern(name));
        Self { exact, patterns }
    }

    /// Returns whether a topic can be in the set and among `names`.
    fn meets(&self, names: &[String]) -> bool {
        names.iter().any(|name| {
            let mut patterns = self.patterns.iter();
            if is_pattern(name) {
                self.exact.iter().any(|topic| matches_pattern(name, topic))
                    || patterns.any(|pattern| overlap(pattern, name))
            } else {
                self.exact.contains(name.as_str())
                    || patterns.any(|pattern| matches_pattern(pattern, name))
            }
        })
    }
}

/// Returns the steps with these keys, the writers of these topics, and all that feed them.
pub(crate) fn upstream<'a>(
    all: impl IntoIterator<Item = &'a Step>,
    keys: &BTreeSet<DeploymentKey>,
    topics: &[String],
) -> Vec<&'a Step> {
    let (mut found, mut rest): (Vec<&Step>, Vec<&Step>) =
        all.into_iter().partition(|step| keys.contains(&step.key));
    loop {
        let read = Names::of(found.iter().flat_map(|step| &step.reads).chain(topics));
        let writers = Vec::from_iter(rest.extract_if(.., |step| read.meets(&step.writes)));
        if writers.is_empty() {
            return found;
        }
        found.extend(writers);
    }
}

/// Orders steps so that each follows the writers of its inputs. All cycles, and the steps between
/// them, are one stage.
pub(super) fn stages(mut steps: Vec<&Step>) -> Vec<Stage<'_>> {
    let mut stages = Vec::new();
    let plain = |steps| Stage {
        steps,
        is_cycle: false,
    };
    loop {
        let written = Names::of(steps.iter().copied().flat_map(|step| &step.writes));
        let first = Vec::from_iter(steps.extract_if(.., |step| !written.meets(&step.reads)));
        if first.is_empty() {
            break;
        }
        stages.push(plain(first));
    }
    let middle = stages.len();
    loop {
        let read = Names::of(steps.iter().copied().flat_map(|step| &step.reads));
        let last = Vec::from_iter(steps.extract_if(.., |step| !read.meets(&step.writes)));
        if last.is_empty() {
            break;
        }
        stages.insert(middle, plain(last));
    }
    if !steps.is_empty() {
        let is_cycle = true;
        stages.insert(middle, Stage { steps, is_cycle });
    }
    stages
}

/// Returns whether a name can match two patterns.
fn overlap(a: &str, b: &str) -> bool {
    let is_same = |(a, b): (u8, u8)| a == b;
    let is_literal = |(a, b): &(u8, u8)| *a != b'*' && *b != b'*';
    let starts = a.bytes().zip(b.bytes());
    let ends = a.bytes().rev().zip(b.bytes().rev());
    starts.take_while(is_literal).all(is_same) && ends.take_while(is_literal).all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DeploymentKind;

    /// Returns the stages for a topic. A step is `NAME:READS:WRITES`, and a cycle is in brackets.
    fn order(steps: &str, topic: &str) -> String {
        let step = |text: &str| {
            let parts = Vec::from_iter(text.split(':'));
            let list = |at: usize| parts[at].split_terminator(',').map(String::from).collect();
            Step {
                key: DeploymentKey {
                    kind: DeploymentKind::Function,
                    name: parts[0].to_owned(),
                },
                name: None,
                reads: list(1),
                writes: list(2),
            }
        };
        let all = Vec::from_iter(steps.split(' ').map(step));
        let stages = stages(upstream(&all, &BTreeSet::new(), &[topic.to_owned()]));
        let text = |stage: &Stage<'_>| {
            let names = BTreeSet::from_iter(stage.steps.iter().map(|step| step.key.name.as_str()));
            let names = String::from_iter(names);
            if stage.is_cycle {
                format!("[{names}]")
            } else {
                names
            }
        };
        Vec::from_iter(stages.iter().map(text)).join(" ")
    }

    #[test]
    fn writers_come_before_their_readers() {
        for (steps, expected) in [
            ("a:in:other", ""),
            ("a:in:out b:out:later", "a"),
            ("j:x,z:out a:in:x c:y:z b:x:y", "a b c j"),
            ("j:y,z:out b:x:y c:x:z a:in:x", "a bc j"),
            ("k:shop.*:out s::shop.* t::crm.* f:in:shop.x", "fs k"),
            ("k:*.orders:out s::shop.* t::*.users", "s k"),
            ("v:shop.public.t:out s::shop.* t::crm.*", "s v"),
            ("e:z:out d:y:z b:x:y c:y:x a:in:x", "a [bc] d e"),
            ("a:out:out", "[a]"),
        ] {
            assert_eq!(order(steps, "out"), expected, "{steps}");
        }
    }
}

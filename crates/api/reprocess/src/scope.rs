//! Finds the deployments and topics that the reprocessing of one step reaches. No I/O.
//!
//! The topics of a member that *reruns* are *replaced*, except for two kinds. A view with a key
//! writes only its difference, so its topic is *changed*. A topic that also has other origins or
//! fires effects by itself is *kept*: the replay writes nothing to it.

use millstream_task::object::{Footprint, TopicNeed};
use millstream_task::{DeploymentKey, DeploymentKind, matches_pattern};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An object of the cluster.
pub struct Part<'a> {
    /// `KIND/NAME`.
    pub id: String,
    pub key: Option<&'a DeploymentKey>,
    pub footprint: &'a Footprint,
}

/// A deployment that a run stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `KIND/NAME`.
    pub id: String,
    pub key: DeploymentKey,
    /// The writers of its inputs have lower stages.
    pub stage: usize,
    pub reruns: bool,
    /// Inputs in which it moves past the replay.
    pub skipped: Vec<String>,
    /// Inputs from which a sink fills its tables again.
    pub refilled: Vec<String>,
    /// Outputs that do not get the replay.
    pub kept: Vec<String>,
    /// Set if it leads to something that leaves out the replay. That would never get the results of
    /// the records which this member has not read before the cut.
    pub has_effects: bool,
    /// Set if it follows the event time of an input that goes on during the drain.
    pub has_open_windows: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// In the order of their stages.
    pub members: Vec<Member>,
    pub replaced: Vec<String>,
    pub changed: Vec<String>,
}

/// The objects of the cluster, and the choices of the user.
pub struct Pipeline<'a> {
    pub parts: Vec<Part<'a>>,
    /// Topics of `--keep`.
    pub kept: Vec<String>,
    /// Set if a consumer group skips the replay.
    pub keeps_groups: bool,
    pub is_compacted: &'a (dyn Fn(&str) -> bool + Sync),
}

impl Part<'_> {
    /// Returns whether it is a function, stream or view that makes its results from topics.
    pub fn is_step(&self) -> bool {
        let kinds = [DeploymentKind::Function, DeploymentKind::Stream];
        self.key.is_some_and(|key| kinds.contains(&key.kind))
            && (self.footprint.inputs.iter()).any(|input| !self.looks_up(input))
    }

    /// Returns whether the records of an input cause no results by themselves.
    pub fn looks_up(&self, input: &str) -> bool {
        !self.footprint.behavior.replaces && self.footprint.by_key.iter().any(|it| it == input)
    }

    pub fn has_state(&self) -> bool {
        let flow = &self.footprint.behavior;
        !self.footprint.state_inputs.is_empty() || !flow.is_pure && !flow.sends_stored
    }

    pub fn writes(&self, topic: &str) -> bool {
        let mut written = self.footprint.writes().chain(&self.footprint.chosen);
        written.any(|name| matches_pattern(name, topic))
    }

    fn is_function(&self) -> bool {
        self.key
            .is_some_and(|key| key.kind == DeploymentKind::Function)
    }

    /// A function that only sends its records is a sink.
    fn has_results(&self) -> bool {
        let has_outputs = !self.footprint.outputs.is_empty();
        self.is_step() && (has_outputs || self.has_state() && !self.footprint.behavior.sends_stored)
    }

    fn has_table_for(&self, topic: &str) -> bool {
        let mut inputs = self.footprint.behavior.targets.keys();
        inputs.any(|input| matches_pattern(input, topic))
    }

    fn view_topic(&self) -> Option<&String> {
        let first = self.footprint.outputs.first();
        first.filter(|_| self.footprint.behavior.replaces)
    }

    fn is_keyed_view(&self, topic: &str) -> bool {
        let mut needs = self.footprint.needs.iter();
        needs.any(|(name, needs)| name == topic && needs.contains(&TopicNeed::Compacted))
    }
}

impl<'a> Pipeline<'a> {
    pub fn part(&self, id: &str) -> Option<&Part<'a>> {
        self.parts.iter().find(|part| part.id == id)
    }

    /// Returns the scope of the step `root`. Only [`Self::refusal`] tells whether it can run.
    pub fn scope(&self, root: &str) -> Scope {
        let mut rerun = BTreeSet::from([root]);
        let mut scope = loop {
            let scope = self.topics_of(&rerun);
            let count = rerun.len();
            let joins = |part: &&Part<'_>| {
                let is_writer = scope.replaced.iter().any(|topic| part.writes(topic));
                let mut read = scope.written().filter(|topic| part.footprint.reads(topic));
                is_writer
                    || part.has_results()
                        && read.any(|topic| self.is_hit(part, topic, &rerun, &scope))
            };
            let joining = Vec::from_iter(self.parts.iter().filter(joins));
            rerun.extend(joining.into_iter().map(|part| part.id.as_str()));
            if rerun.len() == count {
                break scope;
            }
        };
        let members = (self.parts.iter()).filter_map(|part| self.member(part, &rerun, &scope));
        scope.members = Vec::from_iter(members);
        self.order(&mut scope.members);
        scope
    }

    /// Returns the reason why a scope cannot be reprocessed. It names only members and their topics.
    pub fn refusal(&self, scope: &Scope) -> Option<String> {
        for member in &scope.members {
            let part = self.part(&member.id)?;
            let id = &member.id;
            if let Some(prefix) = part.footprint.prefixes().next() {
                return Some(format!(
                    "{id} writes to the prefix {prefix:?}, so the topics of its replay are not known: deploy it with their names, or add --keep for its input"
                ));
            }
            if member.stage >= scope.members.len() {
                return Some(format!(
                    "{id} is part of a cycle, or behind one, so its replay would have no end"
                ));
            }
            if let Some(topic) = part.view_topic().filter(|it| member.kept.contains(it)) {
                return Some(format!(
                    "topic/{topic} must have the rows of its view, so it can't be kept, for --keep or for a queue that reads it"
                ));
            }
            if let Some(topic) = member
                .skipped
                .iter()
                .find(|it| part.is_function() && part.looks_up(it))
            {
                return Some(format!(
                    "{id} looks up rows in topic/{topic}, and can't run again: delete it first, or add --keep topic/{topic}"
                ));
            }
        }
        let is_used = |topic: &String| scope.members.iter().any(|it| it.kept.contains(topic));
        let unused = self.kept.iter().find(|topic| !is_used(topic))?;
        Some(format!(
            "topic/{unused} can't be kept, because the replay does not write to it"
        ))
    }

    fn topics_of(&self, rerun: &BTreeSet<&str>) -> Scope {
        let mut replaced = BTreeSet::new();
        let mut changed = BTreeSet::new();
        for part in self
            .parts
            .iter()
            .filter(|it| rerun.contains(it.id.as_str()))
        {
            for topic in part.footprint.writes().filter(|it| !self.is_kept(it)) {
                if part.is_keyed_view(topic) {
                    changed.insert(topic.clone());
                } else {
                    replaced.insert(topic.clone());
                }
            }
        }
        Scope {
            members: Vec::new(),
            replaced: Vec::from_iter(replaced),
            changed: Vec::from_iter(changed),
        }
    }

    fn is_kept(&self, topic: &str) -> bool {
        let keeps = |part: &Part<'_>| {
            let is_queue = part.key.is_none() && part.footprint.behavior.sends_stored;
            let is_owner = part.footprint.owned.iter().any(|name| name == topic);
            !part.is_step() && (is_owner || part.writes(topic))
                || is_queue && part.footprint.reads(topic)
        };
        self.kept.iter().any(|name| name == topic) || self.parts.iter().any(keeps)
    }

    /// Returns whether the replay in one of its inputs makes a reader a member.
    fn is_hit(
        &self,
        reader: &Part<'_>,
        topic: &str,
        rerun: &BTreeSet<&str>,
        scope: &Scope,
    ) -> bool {
        scope.replaced.iter().any(|name| name == topic) || !self.can_follow(reader, topic, rerun, 0)
    }

    /// Returns whether a reader can take the difference of a view like any other change. That
    /// holds if the difference reaches no effect, no closed window and no member.
    fn can_follow(
        &self,
        reader: &Part<'_>,
        topic: &str,
        rerun: &BTreeSet<&str>,
        depth: usize,
    ) -> bool {
        let footprint = reader.footprint;
        if reader.has_table_for(topic) {
            return footprint.reads_by_key(topic, (self.is_compacted)(topic));
        }
        let is_timed = footprint.timed_inputs.iter().any(|name| name == topic);
        if (reader.is_step() || reader.is_function()) && reader.looks_up(topic) && !is_timed {
            return true;
        }
        let passes_on = |output: &String| {
            let mut readers = self.readers(output);
            !self.is_kept(output) && readers.all(|it| self.can_follow(it, output, rerun, depth + 1))
        };
        reader.has_results()
            && !(is_timed || footprint.behavior.sends_stored || rerun.contains(reader.id.as_str()))
            // Only a cycle is that long.
            && depth < self.parts.len()
            && footprint.outputs.iter().all(passes_on)
    }

    fn readers<'s>(&'s self, topic: &'s str) -> impl Iterator<Item = &'s Part<'a>> {
        (self.parts.iter()).filter(move |part| part.key.is_some() && part.footprint.reads(topic))
    }

    fn member(&self, part: &Part<'_>, rerun: &BTreeSet<&str>, scope: &Scope) -> Option<Member> {
        let mut member = Member {
            id: part.id.clone(),
            key: part.key?.clone(),
            stage: 0,
            reruns: rerun.contains(part.id.as_str()),
            skipped: Vec::new(),
            refilled: Vec::new(),
            kept: Vec::new(),
            has_effects: false,
            has_open_windows: false,
        };
        if member.reruns {
            let kept = part.footprint.writes().filter(|topic| self.is_kept(topic));
            member.kept = kept.cloned().collect();
            member.has_effects = self.keeps_groups || !member.kept.is_empty();
            let mut timed = part.footprint.timed_inputs.iter();
            member.has_open_windows = timed.any(|input| scope.written().all(|it| it != input));
            return Some(member);
        }
        for topic in scope.written().filter(|topic| part.footprint.reads(topic)) {
            if part.has_table_for(topic) && scope.replaced.contains(topic) {
                member.refilled.push(topic.clone());
            } else if self.is_hit(part, topic, rerun, scope) {
                member.skipped.push(topic.clone());
            }
        }
        member.has_effects = !member.skipped.is_empty();
        (member.has_effects || !member.refilled.is_empty()).then_some(member)
    }

    /// Sets the stages, and carries `has_effects` upstream. In and behind a cycle, the stages grow
    /// to the number of members.
    fn order(&self, members: &mut [Member]) {
        let parts = Vec::from_iter(members.iter().filter_map(|member| self.part(&member.id)));
        let mut edges = Vec::new();
        for (from, writer) in parts.iter().enumerate() {
            for topic in writer.footprint.writes() {
                let readers = (0..parts.len()).filter(|to| parts[*to].footprint.reads(topic));
                edges.extend(readers.map(|to| (from, to)));
            }
        }
        let mut is_moving = true;
        while std::mem::take(&mut is_moving) {
            for &(from, to) in &edges {
                let stage = members.len().min(members[from].stage + 1);
                let gets_effects = members[to].has_effects && !members[from].has_effects;
                is_moving |= gets_effects || stage > members[to].stage;
                members[from].has_effects |= gets_effects;
                members[to].stage = members[to].stage.max(stage);
            }
        }
        members.sort_by_key(|member| member.stage);
    }
}

impl Scope {
    /// Returns the topics that get the replay.
    pub fn written(&self) -> impl Iterator<Item = &String> {
        self.replaced.iter().chain(&self.changed)
    }

    pub fn reruns(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.reruns)
    }
}

//! The graph of the stored deployments, as tasks need it: the writers upstream of a topic, and the
//! topics from which its records come.

use crate::host::upstream;
use crate::object::Footprint;
use crate::{Deployment, DeploymentKey, Step, Topics, expand_pattern, matches_pattern};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The deployments at one time.
#[derive(Default)]
pub(crate) struct Pipeline {
    /// Each footprint has the hash of its spec, so that a deploy parses only one spec.
    footprints: BTreeMap<DeploymentKey, (u64, Arc<Footprint>)>,
    /// All deployments, without the tables in which they only look up rows.
    steps: Vec<Step>,
    /// For each output, the names and patterns of the topics whose origins its records keep.
    parents: BTreeMap<String, BTreeSet<String>>,
    /// Names and patterns of the topics whose origins a reader with event time needs.
    timed: BTreeSet<String>,
}

/// The deployments upstream of some inputs of a reader, without that reader.
#[derive(Default)]
pub(crate) struct Writers {
    pub steps: Vec<Step>,
    /// Names and patterns of these inputs, and of those of the steps.
    pub topics: Vec<String>,
    /// Set if the reader is upstream of itself.
    pub is_cycle: bool,
}

impl Pipeline {
    /// Returns the pipeline after a change of the stored deployments.
    pub fn updated(
        &self,
        stored: &[Deployment],
        parse: impl Fn(&Deployment) -> Option<Footprint>,
    ) -> Self {
        let mut next = Self::default();
        for one in stored {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&one.spec);
            let known = self.footprints.get(&one.key).filter(|it| it.0 == hash);
            let parsed = || Some((hash, Arc::new(parse(one)?)));
            if let Some(entry) = known.cloned().or_else(parsed) {
                next.add(&one.key, &entry.1);
                next.footprints.insert(one.key.clone(), entry);
            }
        }
        let mut left = Vec::from_iter(next.footprints().flat_map(|it| it.timed_inputs.clone()));
        while let Some(name) = left.pop() {
            if next.timed.insert(name.clone()) {
                let matching = next
                    .parents
                    .iter()
                    .filter(|it| matches_pattern(&name, it.0) || matches_pattern(it.0, &name));
                left.extend(matching.flat_map(|(_, parents)| parents.clone()));
            }
        }
        next
    }

    pub fn footprints(&self) -> impl Iterator<Item = &Footprint> {
        self.footprints.values().map(|(_, one)| one.as_ref())
    }

    pub fn deployments(&self) -> impl Iterator<Item = (&DeploymentKey, &Footprint)> {
        let all = self.footprints.iter();
        all.map(|(key, (_, one))| (key, one.as_ref()))
    }

    pub fn needs_origins(&self, topic: &str) -> bool {
        self.timed.iter().any(|name| matches_pattern(name, topic))
    }

    /// Returns whether a writer of a topic keeps the origins of its records.
    pub fn has_origins(&self, topic: &str) -> bool {
        self.parents_of(topic).next().is_some()
    }

    /// Returns whether a topic has the results of a deployment with event time.
    pub fn has_watermark(&self, topic: &str) -> bool {
        let mut timed = self.footprints().filter(|it| !it.timed_inputs.is_empty());
        timed.any(|it| it.outputs.first().is_some_and(|name| name == topic))
    }

    pub fn has_event_time(&self, step: &DeploymentKey) -> bool {
        let found = self.footprints.get(step);
        found.is_some_and(|(_, it)| !it.timed_inputs.is_empty())
    }

    /// Returns those of `steps` that set timestamps, or are upstream of one that does. The delay
    /// of the others shows only in columns: the result of a window has the time of its commit.
    pub fn up_to_new_timestamps(&self, steps: &[DeploymentKey]) -> Vec<DeploymentKey> {
        let mut setting = BTreeSet::from_iter(steps.iter().cloned());
        setting.retain(|key| {
            self.footprints
                .get(key)
                .is_some_and(|it| it.1.sets_timestamps)
        });
        let all = self.steps.iter().filter(|step| steps.contains(&step.key));
        let found = upstream(all, &setting, &[]);
        found.into_iter().map(|step| step.key.clone()).collect()
    }

    /// Returns whether a topic belongs to a materialized view.
    pub fn is_view(&self, topic: &str) -> bool {
        let mut views = self.footprints().filter(|it| it.behavior.replaces);
        views.any(|it| it.owned.iter().any(|name| name == topic))
    }

    /// Returns whether records are known to enter the cluster at a topic. Clients can also write to
    /// any other.
    pub fn is_entry(&self, topic: &str) -> bool {
        let starting = self.footprints().filter(|it| it.origin_inputs.is_empty());
        let mut outputs = starting.flat_map(|it| &it.outputs);
        !self.has_origins(topic) || outputs.any(|name| matches_pattern(name, topic))
    }

    /// Returns the topics whose records can reach `topic` with their origins.
    pub fn ancestors(&self, topic: &str, topics: &dyn Topics) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut left = Vec::from_iter(self.parents_of(topic).cloned());
        while let Some(name) = left.pop() {
            for name in expand_pattern(&name, topics) {
                if found.insert(name.clone()) {
                    left.extend(self.parents_of(&name).cloned());
                }
            }
        }
        found
    }

    pub fn writers(&self, reader: &DeploymentKey, inputs: &[String], log: &dyn Topics) -> Writers {
        let others = self.steps.iter().filter(|step| step.key != *reader);
        let found = upstream(others, &BTreeSet::new(), inputs);
        let mut steps = Vec::from_iter(found.into_iter().cloned());
        let read = steps.iter().flat_map(|step| &step.reads).chain(inputs);
        let topics = Vec::from_iter(read.cloned());
        // The spec of a link does not name its topics.
        let mut links: BTreeMap<DeploymentKey, Vec<String>> = BTreeMap::new();
        for topic in topics.iter().flat_map(|name| expand_pattern(name, log)) {
            if let Some(link) = log.link_of(&topic) {
                links.entry(link).or_default().push(topic);
            }
        }
        steps.extend(links.into_iter().map(|(key, writes)| Step {
            key,
            name: None,
            reads: Vec::new(),
            writes,
        }));
        Writers {
            steps,
            topics,
            is_cycle: is_upstream(&self.steps, reader, inputs),
        }
    }

    /// Returns whether a reader's results reach these inputs of it, also through lookups.
    pub fn feeds(&self, reader: &DeploymentKey, inputs: &[String]) -> bool {
        let all = self.footprints.iter();
        let steps = all.map(|(key, (_, footprint))| Step::new(key.clone(), footprint));
        is_upstream(&Vec::from_iter(steps), reader, inputs)
    }

    fn parents_of(&self, topic: &str) -> impl Iterator<Item = &String> {
        let all = self.parents.iter();
        all.filter(move |(output, _)| matches_pattern(output, topic))
            .flat_map(|(_, parents)| parents)
    }

    fn add(&mut self, key: &DeploymentKey, footprint: &Footprint) {
        let mut step = Step::new(key.clone(), footprint);
        if !footprint.origin_inputs.is_empty() {
            step.reads.clone_from(&footprint.origin_inputs);
            for output in &footprint.outputs {
                let parents = self.parents.entry(output.clone()).or_default();
                parents.extend(step.reads.iter().cloned());
            }
        }
        self.steps.push(step);
    }
}

fn is_upstream(steps: &[Step], key: &DeploymentKey, topics: &[String]) -> bool {
    let found = upstream(steps, &BTreeSet::new(), topics);
    found.iter().any(|step| step.key == *key)
}

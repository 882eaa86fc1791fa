//! Adds the harm that the steps do downstream to a plan, and the work that avoids it.

use super::{Id, Kind, Plan, Step, meet};
use crate::topics::Declared;
use millstream_operations::{Action, ExportedObject};
use millstream_task::check_partitions;
use millstream_task::object::{Effect, Refill, TopicFact, TopicFacts, Transition, carry};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the member of a project that stands for a refill until that is done. Without it, the
/// apply after a kill would find an equal sink, and leave the old rows in its table.
pub fn refill_marker(sink: &str, topic: &str) -> String {
    format!("refill {sink} {topic}")
}

impl Plan {
    /// Adds losses, warnings, problems and refills. `stored` are all objects of the cluster, and
    /// `members` those of the project's last apply.
    pub fn add_effects(
        &mut self,
        stored: &[ExportedObject],
        members: &BTreeSet<String>,
    ) -> Vec<Refill> {
        let facts =
            TopicFacts::from_iter(self.steps.iter().flat_map(|one| one.change.facts.clone()));
        let transitions = transitions(&self.steps, stored, members);
        for one in &transitions {
            self.check_shards(one, &facts);
        }
        let forecast = carry(&transitions, &facts);
        for step in self.steps.iter_mut().filter(|one| !one.is_deletion()) {
            let id = step.id.to_string();
            for (found, texts) in [
                (&forecast.conflicts, &mut self.problems),
                (&forecast.warnings, &mut self.warnings),
            ] {
                let own = found.iter().filter(|one| one.cause == id);
                texts.extend(own.map(|one| step.problem(&one.to_string())));
            }
            step.harms.extend(
                forecast
                    .losses
                    .iter()
                    .filter(|one| one.cause == id)
                    .cloned(),
            );
            for topic in step.change.flow.targets.keys() {
                if forecast
                    .refills
                    .iter()
                    .any(|one| one.sink == id && one.topic == *topic)
                {
                    step.refills.push(topic.clone());
                } else if members.contains(&refill_marker(&step.id.name, topic)) {
                    step.refills.push(topic.clone());
                    let text = format!(
                        "the rows of its table, which an earlier apply has yet to fill from topic/{topic}"
                    );
                    step.harms
                        .push(super::Loss::new([&id, &id], super::Harm::Refill, text));
                }
            }
        }
        forecast.refills
    }

    /// Finds the new topics and the blockers of views that only the temporary node could compile.
    /// Returns whether there are new blockers.
    pub fn add_late_blockers(&mut self, stored: &[ExportedObject]) -> bool {
        let mut has_found = false;
        for Step {
            id,
            change,
            pending,
            ..
        } in &mut self.steps
        {
            let new = &change.flow;
            let is_late = new.replaces
                && !new.columns.is_empty()
                && !pending.is_empty()
                && change.action != Action::Create;
            let old = stored
                .iter()
                .find(|one| one.flow.replaces && one.name == id.name);
            let Some(old) = old.filter(|_| is_late && change.impact == [Effect::Recompute]) else {
                continue;
            };
            let is_renewed =
                new.key.is_empty() || new.key != old.flow.key || new.retypes(&old.flow);
            if is_renewed
                && new.inputs == old.flow.inputs
                && change
                    .facts
                    .contains(&(id.name.clone(), TopicFact::Irreplaceable))
            {
                self.problems.push(format!("{id} must be computed again, but an input has lost records: accept that with WITH (allow_history_loss = true), or declare a view with another name"));
                return false;
            }
            if is_renewed {
                change.impact.push(Effect::NewTopic(id.name.clone()));
                change.losses.push(format!("the topic {} with its records, because its key or a type changes, or it has no key", id.name));
            }
            let removed = &old.flow.columns - &new.columns;
            for reader in stored
                .iter()
                .filter(|one| one.flow.inputs.contains(&id.name))
            {
                let read = reader.flow.read_columns.get(&id.name);
                if is_renewed || read.is_some_and(|read| !read.is_disjoint(&removed)) {
                    change.blockers.push(reader.id());
                    has_found = true;
                }
            }
        }
        has_found
    }

    /// Adds a problem for each input whose partitions will not fit the shards of its reader. A topic
    /// grows before its reader changes, so its new count must also fit the running shards.
    fn check_shards(&mut self, reader: &Transition, facts: &TopicFacts) {
        let planned = reader.after.iter().flat_map(|flow| &flow.shards);
        let kept = reader.before.iter().filter(|_| reader.after.is_some());
        let running = kept.flat_map(|flow| &flow.shards);
        for (topic, shards) in BTreeSet::from_iter(planned.clone().chain(running)) {
            let id = Id::new(Kind::Topic, topic);
            let mut steps = self.steps.iter().filter(|step| step.id == id);
            let declared = steps.find_map(|step| Declared::parse(&step.object.as_ref()?.spec).ok());
            let stored = facts.iter().find_map(|(name, fact)| match fact {
                TopicFact::Partitions(count) if name == topic => Some(*count),
                _ => None,
            });
            if let Some(count) = declared.and_then(|topic| topic.partitions).or(stored)
                && let Err(error) = check_partitions(topic, count, *shards)
            {
                if planned.clone().any(|one| one == (topic, shards)) {
                    self.problems.push(format!("{}: {error}", reader.id));
                } else if stored != Some(count) {
                    self.problems.push(format!("{} still runs as {shards} shards when topic {topic:?} gets {count} partitions: choose a multiple of {shards}, or delete the function first", reader.id));
                }
            }
        }
    }
}

impl Step {
    /// Replaces the blockers that read a view only through other views by the views directly above
    /// it. The deletions of those find the rest again, each in its order.
    pub fn keep_direct_blockers(&mut self, stored: &[ExportedObject]) {
        let name = &self.id.name;
        if self.is_deletion() || !self.change.impact.contains(&Effect::NewTopic(name.clone())) {
            return;
        }
        let (direct, others): (Vec<_>, Vec<_>) = stored.iter().partition(|one| {
            meet(&one.reads, &self.change.writes) || one.flow.inputs.contains(name)
        });
        let blockers = &mut self.change.blockers;
        let count = blockers.len();
        blockers.retain(|id| others.iter().all(|one| one.id() != *id));
        if blockers.len() < count {
            blockers.extend(
                direct
                    .iter()
                    .filter(|one| one.flow.replaces)
                    .map(|one| one.id()),
            );
        }
    }
}

fn transitions(
    steps: &[Step],
    stored: &[ExportedObject],
    members: &BTreeSet<String>,
) -> Vec<Transition> {
    let mut all = BTreeMap::new();
    for one in stored {
        let mut transition = Transition::unchanged(one.id(), one.flow.clone());
        let id = one.id();
        let declares = |step: &Step| {
            !step.is_deletion() && step.id.name == one.name && step.id.to_string() == id
        };
        if members.contains(&id) && !steps.iter().any(declares) {
            transition.effects.push(Effect::Retire);
        }
        all.insert(id, transition);
    }
    for step in steps {
        let one = all.entry(step.id.to_string()).or_default();
        one.id = step.id.to_string();
        one.effects.extend(step.change.impact.iter().cloned());
        if step.is_deletion() || step.change.recreate {
            one.effects.push(Effect::Restart);
        }
        one.after = (!step.is_deletion()).then(|| step.change.flow.clone());
    }
    all.into_values().collect()
}

//! Carries the effects of changes through the graph of objects. No I/O.
//!
//! An object *replays* an input if it reads the records that the input has already. That repeats
//! its results in outputs that have them, and gives wrong ones if the input lacks records or columns.
//! The *predecessor* of an object is its stored generation, or the object that it seems to rename.

use super::{Effect, Flow, TopicFact, TopicFacts};
use crate::matches_pattern;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// Start of a direct command's warning about a loss.
pub const HARM_PREFIX: &str = "this harms ";

/// An object before and after a set of changes.
#[derive(Debug, Clone, Default)]
pub struct Transition {
    /// `KIND/NAME`.
    pub id: String,
    /// `None` for a new object.
    pub before: Option<Flow>,
    /// `None` for an object that is deleted.
    pub after: Option<Flow>,
    /// Effects of its own change.
    pub effects: Vec<Effect>,
}

/// Kind of a [`Loss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Harm {
    /// Records, state or progress of the changed object are deleted.
    Deleted,
    /// Old rows are written, counted or sent again.
    Duplicates,
    /// Results come from a history that lacks records or a column.
    History,
    /// The table of a sink is emptied and written again.
    Refill,
    /// An input loses its last writer.
    NoInput,
    /// New records lack a column. This is a warning or a conflict, and never accepted as a loss.
    Column,
}

/// Harm that the change of one object does to itself or to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Loss {
    /// The changed object, as `KIND/NAME`.
    pub cause: String,
    /// The harmed object.
    pub object: String,
    /// Kind of the harm.
    pub effect: Harm,
    /// The harm in words.
    pub message: String,
}

impl Loss {
    /// Creates the loss that the first object causes to the second.
    pub fn new([cause, object]: [&str; 2], effect: Harm, message: impl Into<String>) -> Self {
        Self {
            cause: cause.to_owned(),
            object: object.to_owned(),
            effect,
            message: message.into(),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.object != self.cause {
            write!(out, "{}: ", self.object)?;
        }
        out.write_str(&self.message)
    }
}

/// The result of [`carry`].
#[derive(Debug, Default)]
pub struct Forecast {
    /// Harm that the user can accept.
    pub losses: BTreeSet<Loss>,
    /// Harm that is possible, or that replaces no result.
    pub warnings: BTreeSet<Loss>,
    /// Harm that blocks the changes.
    pub conflicts: BTreeSet<Loss>,
    /// Tables to write again.
    pub refills: Vec<Refill>,
}

/// A table that a sink must empty and write again.
#[derive(Debug)]
pub struct Refill {
    /// The sink, as `KIND/NAME`.
    pub sink: String,
    /// Topic that fills the table.
    pub topic: String,
    /// The stored sink and the table's name, if that sink writes the table today.
    pub stored: Option<(String, String)>,
}

/// Predicts the harm of changes. `objects` includes the unchanged ones.
#[must_use]
pub fn carry(objects: &[Transition], facts: &TopicFacts) -> Forecast {
    let graph = Changes { objects, facts };
    let mut forecast = Forecast::default();
    for (one, flow) in graph.staying().filter(|(one, _)| !one.is_retired()) {
        if one.before != one.after || !one.effects.is_empty() {
            let refills = graph.find_refills(one, flow, &mut forecast);
            graph.find_duplicates(one, flow, &mut forecast);
            graph.find_twins(one, flow, &mut forecast);
            graph.find_gaps(one, flow, refills, &mut forecast);
            graph.find_removed_columns(one, flow, &mut forecast);
        }
    }
    forecast
}

const START_LATER: &str =
    "to process only new records, give it from = \"latest\" (in SQL: start = 'latest')";

impl Transition {
    /// Creates the transition of an object that stays as it is.
    #[must_use]
    pub fn unchanged(id: String, flow: Flow) -> Self {
        Self {
            id,
            before: Some(flow.clone()),
            after: Some(flow),
            effects: Vec::new(),
        }
    }

    fn is_retired(&self) -> bool {
        self.effects.contains(&Effect::Retire)
    }

    /// Returns the stored generation if its progress stays.
    fn continued(&self) -> Option<&Flow> {
        let restarts = |one: &Effect| matches!(one, Effect::Restart | Effect::Recompute);
        (self.before.as_ref()).filter(|_| !self.effects.iter().any(restarts))
    }

    /// Returns the inputs that it replays. The table of a join causes no results by itself.
    fn replayed<'a>(&self, flow: &'a Flow) -> Vec<&'a String> {
        let known = self.continued().map_or(&[][..], |old| &old.inputs);
        let joins = !flow.replaces && flow.inputs.iter().any(|it| !flow.by_key.contains(it));
        let inputs = flow.inputs.iter();
        let inputs = inputs.filter(|input| !(joins && flow.by_key.contains(input)));
        let (kept, mut new): (Vec<_>, Vec<_>) = inputs.partition(|input| known.contains(input));
        // A task that has offsets reads each further input from its start.
        if !flow.reads_stored && kept.is_empty() {
            new.retain(|input| self.effects.contains(&Effect::Resume((*input).clone())));
        }
        new
    }
}

struct Changes<'a> {
    objects: &'a [Transition],
    facts: &'a TopicFacts,
}

impl Changes<'_> {
    fn find_refills(&self, sink: &Transition, flow: &Flow, forecast: &mut Forecast) -> bool {
        let Some((former, old)) = self.predecessor(sink, flow) else {
            return false;
        };
        let mut left = old.targets.clone();
        left.retain(|input, table| flow.targets.get(input) != Some(&*table));
        let mut tables = BTreeSet::from_iter(left.values());
        for (input, table) in &flow.targets {
            if self.is_dropped(input) || !left.is_empty() && old.targets.get(input) != Some(table) {
                tables.insert(table);
            }
        }
        let count = forecast.refills.len();
        for (topic, table) in &flow.targets {
            if !tables.contains(table) {
                continue;
            }
            if !self.is_copied(flow, topic) {
                if left.contains_key(topic)
                    && sink.continued().is_some()
                    && self.keeps(topic, TopicFact::Written)
                {
                    let text = format!(
                        "{table:?} gets only the new records of topic/{topic}; a sink with a new name writes all"
                    );
                    forecast
                        .losses
                        .insert(Loss::new([&sink.id, &sink.id], Harm::History, text));
                }
                continue;
            }
            let loss = |text: String| Loss::new([&sink.id, &sink.id], Harm::Refill, text);
            if self.keeps(topic, TopicFact::Truncated) {
                forecast.conflicts.insert(loss(format!(
                    "topic/{topic} has lost records, so it can't fill the table again: declare a new sink with another table"
                )));
            }
            forecast.losses.insert(loss(format!(
                "the rows of {table:?}, which is emptied and filled from topic/{topic}. If the sink has created it and its key or types change, it is dropped with its indexes and grants"
            )));
            let is_stored = !topic.contains('*') && old.targets.values().any(|one| one == table);
            forecast.refills.push(Refill {
                sink: sink.id.clone(),
                topic: topic.clone(),
                stored: is_stored.then(|| (former.id.clone(), table.clone())),
            });
        }
        forecast.refills.len() > count
    }

    fn find_duplicates(&self, one: &Transition, flow: &Flow, forecast: &mut Forecast) {
        let old = self.predecessor(one, flow).map(|(_, old)| old);
        let mut replayed = one.replayed(flow);
        // Only a rule that starts at new records skips a snapshot that is yet to come.
        let mut early = Vec::from_iter(flow.inputs.iter().filter(|it| self.awaits_snapshot(it)));
        early.retain(|it| {
            old.is_some_and(|old| !old.inputs.contains(it))
                && !flow.by_key.contains(it)
                && !one.id.starts_with("rule/")
        });
        replayed.extend(early.iter().copied());
        replayed.retain(|input| self.gets_old_rows(input));
        let is_fresh = one.continued().is_none();
        let rereads = flow.inputs.is_empty() && flow.reads_stored && is_fresh && old.is_some();
        let is_repeated = |topic: &&String| {
            let has_new_target = one.effects.contains(&Effect::Replay((*topic).clone()));
            (rereads || has_new_target || !replayed.is_empty())
                && self.keeps(topic, TopicFact::Written)
        };
        let loss =
            |object: &str, text: String| Loss::new([&one.id, object], Harm::Duplicates, text);
        let advice = if !early.is_empty() {
            "to avoid that, apply the change of the source first, and then start at the latest records"
        } else if flow.reads_stored && !rereads {
            START_LATER
        } else {
            "another output avoids that"
        };
        for topic in flow.outputs.iter().filter(is_repeated) {
            if !flow.replaces && !self.has(topic, TopicFact::Compacted) {
                let text =
                    format!("it has records, and gets the results of old ones again; {advice}");
                forecast
                    .losses
                    .insert(loss(&format!("topic/{topic}"), text));
            }
            for object in self.downstream(topic, false) {
                let text = format!("old rows of topic/{topic} count as new ones");
                forecast.losses.insert(loss(&object, text));
            }
        }
        let repeats = |old: &Flow| {
            let moves = old.inputs.iter().any(|input| !flow.inputs.contains(input));
            let is_sent = |input: &&String| match flow.targets.get(*input) {
                Some(table) => {
                    !self.is_copied(flow, input) && old.targets.values().any(|it| it == table)
                }
                None => true,
            };
            let sends = flow.sends_stored || !flow.reads_stored && !flow.is_pure;
            sends && (is_fresh || moves) && replayed.iter().any(is_sent)
        };
        if old.is_some_and(repeats) {
            let text = format!("it sends old records again; {advice}");
            forecast.losses.insert(loss(&one.id, text));
        }
    }

    /// Finds the old copy of a renamed object that is not deleted.
    fn find_twins(&self, one: &Transition, flow: &Flow, forecast: &mut Forecast) {
        // Schedules, webhooks and alerts share their buses.
        if one.before.is_some() || flow.inputs.is_empty() && !flow.reads_stored {
            return;
        }
        for (twin, its) in self.staying().filter(|(it, _)| it.is_retired()) {
            let mut harmed = BTreeSet::from_iter(sends_alike(its, flow).then(|| one.id.clone()));
            for topic in flow.outputs.iter().filter(|it| its.outputs.contains(it)) {
                harmed.insert(format!("topic/{topic}"));
                harmed.extend(self.downstream(topic, false));
            }
            let text = format!(
                "each new record can count twice, because {} still runs; --prune deletes it",
                twin.id
            );
            for object in harmed {
                forecast
                    .losses
                    .insert(Loss::new([&one.id, &object], Harm::Duplicates, &text));
            }
        }
    }

    fn find_gaps(&self, one: &Transition, flow: &Flow, refills: bool, forecast: &mut Forecast) {
        let Some(gap) = self.gap(one, flow, &mut BTreeSet::new()) else {
            return;
        };
        let loss = |object: &str, text: String| Loss::new([&one.id, object], Harm::History, text);
        let own = loss(
            &one.id,
            format!("its results are incomplete, because {gap}"),
        );
        if !refills && (!flow.replaces || self.predecessor(one, flow).is_none()) {
            forecast.warnings.insert(own);
            return;
        }
        forecast.losses.insert(own);
        for object in flow
            .outputs
            .iter()
            .flat_map(|topic| self.downstream(topic, true))
        {
            let text = format!("it gets the incomplete results of {}", one.id);
            forecast.losses.insert(loss(&object, text));
        }
    }

    fn find_removed_columns(&self, one: &Transition, flow: &Flow, forecast: &mut Forecast) {
        let [added, removed] = column_changes(self.former_writer(one, flow), flow);
        let own = removed
            .into_iter()
            .filter_map(|column| Some((flow.outputs.first()?, column)));
        let reported = one.effects.iter().filter_map(|effect| match effect {
            Effect::RemovedColumn { topic, column } => Some((topic, column)),
            _ => None,
        });
        for (topic, column) in own.chain(reported) {
            for (reader, its, input) in self.readers(topic) {
                let loss = |text: &str| {
                    let text = format!("topic/{input} loses the column {column:?}, {text}");
                    Loss::new([&one.id, &reader.id], Harm::Column, text)
                };
                match its.read_columns.get(input) {
                    None => forecast.warnings.insert(loss("which it may read")),
                    // A query that names both columns of a rename handles both kinds of records.
                    Some(read)
                        if !read.contains(column) || added.iter().any(|it| read.contains(*it)) =>
                    {
                        false
                    }
                    Some(_) => forecast
                        .conflicts
                        .insert(loss("which its query reads: change that query too")),
                };
            }
        }
    }

    /// Describes the records or the column that a replayed input lacks.
    fn gap(&self, one: &Transition, flow: &Flow, seen: &mut BTreeSet<String>) -> Option<String> {
        for effect in &one.effects {
            if let Effect::LostHistory(gap) = effect {
                return Some(gap.clone());
            }
        }
        if !seen.insert(one.id.clone()) {
            return None;
        }
        one.replayed(flow).into_iter().find_map(|input| {
            let is_checked = one.effects.contains(&Effect::Recompute)
                && one.before.iter().any(|old| old.inputs.contains(input));
            let has_lost = self.keeps(input, TopicFact::Truncated)
                || self.keeps(input, TopicFact::Cleaned) && !self.is_by_key(flow, input);
            if has_lost && !is_checked && !flow.history.contains(input) {
                return Some(format!("topic/{input} has lost records"));
            }
            let mut writers = self
                .staying()
                .filter(|(_, its)| its.outputs.contains(input));
            writers.find_map(|(writer, its)| {
                if self.keeps(input, TopicFact::Written) {
                    let old = self.predecessor(one, flow).map(|(_, old)| old);
                    return lacking_column(
                        (self.former_writer(writer, its), its),
                        input,
                        flow,
                        old,
                    );
                }
                let was_writer = writer
                    .continued()
                    .is_some_and(|old| old.outputs.contains(input));
                let skips = writer.replayed(its).is_empty()
                    && its.inputs.iter().any(|it| self.gets_old_rows(it));
                if skips && !was_writer {
                    return Some(format!(
                        "{} writes only new records to topic/{input}",
                        writer.id
                    ));
                }
                self.gap(writer, its, seen)
            })
        })
    }

    /// Returns the objects and topics that repeated records in a topic harm. If its rows are wrong
    /// too, that includes the readers by key.
    fn downstream(&self, topic: &str, is_wrong: bool) -> BTreeSet<String> {
        let mut harmed = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut open = vec![(topic, is_wrong)];
        // The new rows of a view differ from the old ones, so the views above it write theirs too.
        let is_view =
            (self.staying()).any(|(_, it)| it.replaces && it.outputs.iter().any(|it| it == topic));
        while let Some((topic, is_wrong)) = open.pop() {
            for (reader, flow, _) in self.readers(topic) {
                let absorbs = !is_wrong && self.is_by_key(flow, topic);
                let passes = !absorbs || is_view && flow.replaces;
                if !passes || !seen.insert((&reader.id, is_wrong, absorbs)) {
                    continue;
                }
                let is_wrong = is_wrong || !flow.is_pure && !absorbs;
                harmed.extend(is_wrong.then(|| reader.id.clone()));
                for output in &flow.outputs {
                    if !flow.replaces && (is_wrong || !self.has(output, TopicFact::Compacted)) {
                        harmed.extend([reader.id.clone(), format!("topic/{output}")]);
                    }
                    open.push((output.as_str(), is_wrong));
                }
            }
        }
        harmed
    }

    fn predecessor<'a>(
        &'a self,
        one: &'a Transition,
        flow: &Flow,
    ) -> Option<(&'a Transition, &'a Flow)> {
        if let Some(stored) = &one.before {
            return Some((one, stored));
        }
        let is_alike = |(other, old): &(&Transition, &Flow)| {
            let has_same_kind = other.id.split('/').next() == one.id.split('/').next();
            sends_alike(old, flow)
                || has_same_kind
                    && old.inputs.is_empty() == flow.inputs.is_empty()
                    && shares_table(old, flow)
        };
        let retired = self.objects.iter().filter(|it| it.is_retired());
        retired
            .filter_map(|it| Some((it, it.before.as_ref()?)))
            .filter(is_alike)
            .max_by_key(|(_, old)| old.inputs == flow.inputs)
    }

    /// Returns the stored query whose output a query continues, or else that query itself.
    fn former_writer<'a>(&'a self, one: &Transition, flow: &'a Flow) -> &'a Flow {
        let replaced = self
            .objects
            .iter()
            .filter(|it| it.id == one.id || it.is_retired());
        let mut stored = replaced.filter_map(|it| it.before.as_ref());
        let found = stored
            .find(|old| !old.columns.is_empty() && old.outputs.first() == flow.outputs.first());
        found.unwrap_or(flow)
    }

    fn staying(&self) -> impl Iterator<Item = (&Transition, &Flow)> {
        (self.objects.iter()).filter_map(|one| Some((one, one.after.as_ref()?)))
    }

    fn readers(&self, topic: &str) -> Vec<(&Transition, &Flow, &String)> {
        let mut readers = Vec::new();
        for (one, flow) in self.staying() {
            let inputs = flow.inputs.iter().filter(|input| overlaps(input, topic));
            readers.extend(inputs.map(|input| (one, flow, input)));
        }
        readers
    }

    fn is_by_key(&self, flow: &Flow, topic: &str) -> bool {
        let upserts =
            !flow.targets.is_empty() && !flow.appends && self.has(topic, TopicFact::Compacted);
        upserts || flow.by_key.iter().any(|input| overlaps(input, topic))
    }

    /// Returns whether a sink's table is meant to equal a topic, which may not exist yet.
    fn is_copied(&self, sink: &Flow, topic: &str) -> bool {
        let is_table = |flow: &Flow| {
            (flow.replaces || !flow.options.is_empty())
                && flow.outputs.iter().any(|it| overlaps(it, topic))
        };
        self.is_by_key(sink, topic)
            || !sink.appends && self.staying().any(|(_, flow)| is_table(flow))
    }

    fn gets_old_rows(&self, topic: &str) -> bool {
        let fills = |(one, flow): (&Transition, &Flow)| {
            let is_new_source =
                flow.inputs.is_empty() && one.before.iter().all(|old| old.outputs != flow.outputs);
            flow.outputs.iter().any(|it| overlaps(it, topic))
                && (is_new_source || !one.replayed(flow).is_empty())
        };
        self.has(topic, TopicFact::Written)
            || self.awaits_snapshot(topic)
            || self.staying().any(fills)
    }

    /// Returns whether a topic without records is that of a table in a database source.
    fn awaits_snapshot(&self, topic: &str) -> bool {
        let mut sources = self.staying().filter(|(_, flow)| !flow.options.is_empty());
        !self.has(topic, TopicFact::Written)
            && sources.any(|(_, flow)| flow.outputs.iter().any(|it| overlaps(it, topic)))
    }

    fn has(&self, topic: &str, fact: TopicFact) -> bool {
        self.facts.contains(&(topic.to_owned(), fact))
    }

    /// Returns whether a fact still holds after the changes.
    fn keeps(&self, topic: &str, fact: TopicFact) -> bool {
        self.has(topic, fact) && !self.is_dropped(topic)
    }

    fn is_dropped(&self, topic: &str) -> bool {
        let mut effects = self.objects.iter().flat_map(|one| &one.effects);
        effects.any(|effect| matches!(effect, Effect::NewTopic(name) if overlaps(name, topic)))
    }
}

/// Describes a column that `reader` reads, unlike its predecessor `old`, and that only some records
/// of a stream have.
fn lacking_column(
    (stored, flow): (&Flow, &Flow),
    topic: &str,
    reader: &Flow,
    old: Option<&Flow>,
) -> Option<String> {
    if flow.replaces {
        return None;
    }
    let changed = column_changes(stored, flow).concat();
    let partial = BTreeSet::from_iter(changed.into_iter().chain(&stored.partial_columns));
    let lacking = |query: &Flow| {
        let read = query.read_columns.get(topic);
        let mut lacking = partial.clone();
        lacking.retain(|column| read.map_or(query.replaces, |read| read.contains(*column)));
        // A query that names both columns of a rename handles both kinds of records.
        let kinds = BTreeSet::from_iter(lacking.iter().map(|it| flow.columns.contains(*it)));
        lacking.retain(|_| read.is_none() || kinds.len() < 2);
        lacking
    };
    let old = old.filter(|old| old.read_columns.contains_key(topic));
    let known = old.map(&lacking).unwrap_or_default();
    let column = lacking(reader).into_iter().find(|it| !known.contains(it))?;
    Some(format!(
        "some records of topic/{topic} lack the column {column:?}; after a rename, read coalesce(NEW, OLD), or give the stream a new name"
    ))
}

/// Returns the columns that an output gains, and those that it loses, as far as they are known.
fn column_changes<'a>(old: &'a Flow, new: &'a Flow) -> [Vec<&'a String>; 2] {
    let new = if new.columns.is_empty() { old } else { new };
    [(new, old), (old, new)].map(|(a, b)| a.columns.difference(&b.columns).collect())
}

/// Returns whether two objects can send the same records to the same external system.
fn sends_alike(old: &Flow, new: &Flow) -> bool {
    let has_same_input = old.inputs.iter().any(|it| new.inputs.contains(it));
    old.outputs.is_empty()
        && new.outputs.is_empty()
        && shares_table(old, new)
        && (has_same_input || !new.targets.is_empty())
}

/// Returns whether two objects write to the same table, or both to none.
fn shares_table(old: &Flow, new: &Flow) -> bool {
    let [old, new] = [old, new].map(|it| BTreeSet::from_iter(it.targets.values()));
    old == new || !old.is_disjoint(&new)
}

pub(super) fn overlaps(one: &str, other: &str) -> bool {
    one == other || matches_pattern(one, other) || matches_pattern(other, one)
}

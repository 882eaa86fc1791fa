//! The plan of a reprocessing: its scope in words, with the losses that the user must accept.

use super::erasures;
use super::history::{self, has_table};
use super::scope::{Member, Part, Pipeline, Scope};
use crate::Node;
use millstream_access::{Caller, Intent, Right};
use millstream_operations::GroupDetail;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::object::{Graph, Harm, Loss};
use millstream_task::{DeploymentKey, DeploymentSpec, DeploymentState, Error, RecordCount, State};
use millstream_types::ErrorKind;
use std::collections::{BTreeMap, BTreeSet};

/// The choices of the user.
pub struct Request<'a> {
    /// The named step, as `KIND/NAME`.
    pub root: &'a str,
    /// Each is `topic/NAME` or `group/NAME`.
    pub keep: &'a [String],
    /// Set for a run that has made its cut, and so has drained its members.
    pub is_cut: bool,
}

#[derive(Default)]
pub struct Plan {
    pub scope: Scope,
    /// The effect on each object, in the order of the stages.
    pub lines: Vec<Line>,
    pub losses: BTreeSet<Loss>,
    pub warnings: BTreeSet<String>,
    /// Members that are paused or have failed.
    pub stopped: BTreeSet<String>,
    /// Members that run again although they are paused.
    pub paused: BTreeSet<String>,
}

pub struct Line {
    pub object: String,
    pub changes: bool,
    pub effect: String,
}

/// The state of the members and of their topics.
#[derive(Default)]
pub struct Facts {
    /// Records in the log of each topic that exists.
    pub records: BTreeMap<String, RecordCount>,
    /// Topics with an Iceberg table.
    pub tables: BTreeSet<String>,
    /// Visible consumer groups that read a replaced topic.
    pub groups: Vec<String>,
    pub stopped: BTreeSet<String>,
    /// Members with timers that can follow the clock.
    pub clocked: BTreeSet<String>,
    /// Losses that the records of the members show.
    pub losses: BTreeSet<Loss>,
}

/// Makes the plan of a request. With a caller, it also checks the rights.
///
/// # Errors
/// `Invalid` or `Unauthorized` for a refusal, and errors of the log.
pub async fn make(
    node: &Node,
    caller: Option<&Caller>,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let refuse = |reason: String| {
        let message = format!("{} can't be reprocessed: {reason}", request.root);
        Error::new(ErrorKind::Invalid, message)
    };
    let graph = node.access.graph();
    let is_compacted = |name: &str| node.topics.topic(name).is_some_and(|it| it.is_compacted());
    let pipeline = Pipeline {
        parts: parts(&graph),
        kept: request.kept("topic/").map(str::to_owned).collect(),
        keeps_groups: request.kept("group/").next().is_some(),
        is_compacted: &is_compacted,
    };
    if !pipeline.part(request.root).is_some_and(Part::is_step) {
        return Err(refuse("only a function, stream or view that reads topics has inputs to run again; for a rule or sink, name the step before it; for a source, use `snapshot` or `reset`".to_owned()));
    }
    let scope = pipeline.scope(request.root);
    if let Some(caller) = caller {
        check_rights(caller, &scope, request)?;
    }
    if let Some(reason) = pipeline.refusal(&scope) {
        return Err(refuse(reason));
    }
    if let Some(reason) = history::refusal(node, &pipeline, &scope).await? {
        return Err(refuse(reason));
    }
    let erased = erasures::check(node, &pipeline, &scope)
        .await?
        .map_err(refuse)?;
    let mut groups = groups_of(node, &scope).await?;
    for name in request.kept("group/") {
        let group = groups.iter().find(|group| group.row.group == name);
        if let Some(reason) = unmovable(group).filter(|_| !request.is_cut) {
            return Err(refuse(format!(
                "group/{name} can't be kept, because {reason}"
            )));
        }
    }
    groups.retain(|one| caller.is_none_or(|it| it.may(Right::DescribeGroup(&one.row.group))));
    let mut facts = Facts {
        groups: groups.into_iter().map(|group| group.row.group).collect(),
        ..Facts::default()
    };
    facts.add_members(node, &graph, &scope, request).await?;
    // Only a user reads the numbers. The run also has no need to ask the targets of sinks again.
    if caller.is_some() {
        facts.add_topics(node, &pipeline, &scope).await?;
        facts.losses = history::losses(node, &pipeline, &scope).await?;
        facts.losses.extend(erased);
        for sink in scope.members.iter().filter(|it| !it.refilled.is_empty()) {
            let tables = Vec::from_iter(sink.refilled.iter().map(|name| format!("topic/{name}")));
            let checked = node.host.check_refill(&sink.key, &tables, &[]).await;
            checked.map_err(|error| {
                refuse(format!("{} can't fill its table again: {error}", sink.id))
            })?;
        }
    }
    let paused = scope.reruns().filter(|it| is_paused(node, &it.key));
    Ok(Plan {
        paused: paused.map(|member| member.id.clone()).collect(),
        ..Plan::describe(&pipeline, scope, &facts, request)
    })
}

pub fn is_paused(node: &Node, key: &DeploymentKey) -> bool {
    let stored = node.host.deployment(key);
    stored.is_some_and(|stored| stored.state == DeploymentState::Paused)
}

impl Request<'_> {
    pub fn kept(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        self.keep.iter().filter_map(move |id| id.strip_prefix(kind))
    }
}

impl Plan {
    /// Describes a scope. No I/O.
    pub fn describe(
        pipeline: &Pipeline<'_>,
        scope: Scope,
        facts: &Facts,
        request: &Request<'_>,
    ) -> Self {
        let mut plan = Self {
            stopped: facts.stopped.clone(),
            losses: facts.losses.clone(),
            ..Self::default()
        };
        for member in &scope.members {
            let Some(part) = pipeline.part(&member.id) else {
                continue;
            };
            if member.reruns {
                plan.add_rerun(member, part, &scope, facts);
                plan.add_warnings(pipeline, part, &scope);
            } else {
                plan.add_reader(member);
            }
            let is_behind = scope.written().any(|topic| part.footprint.reads(topic));
            if member.has_effects && is_behind && facts.stopped.contains(&member.id) {
                let text = "it is paused or has failed, so the records that it has not read yet will never fire their effects";
                plan.lose(&member.id, Harm::Deleted, text);
            }
        }
        for group in &facts.groups {
            let id = format!("group/{group}");
            if request.keep.contains(&id) {
                plan.add(&id, false, "skips the replay");
            } else {
                plan.add(&id, false, "");
                plan.lose(
                    &id,
                    Harm::Duplicates,
                    "it gets the corrected records as new ones, unless --keep names it",
                );
            }
        }
        if !scope.replaced.is_empty() {
            let text = "consumers that are not listed, such as those without a group, also get the corrected records as new ones";
            plan.warnings.insert(text.to_owned());
        }
        for topic in &scope.changed {
            let mut readers = pipeline.parts.iter().filter(|part| part.looks_up(topic));
            if readers.any(|part| part.is_step() && scope.reruns().all(|it| it.id != part.id)) {
                plan.warnings.insert(format!(
                    "functions and streams that only look up rows in topic/{topic} keep their past results; reprocess them afterwards"
                ));
            }
        }
        plan.scope = scope;
        plan
    }

    fn add_rerun(&mut self, member: &Member, part: &Part<'_>, scope: &Scope, facts: &Facts) {
        let footprint = part.footprint;
        let inputs = Vec::from_iter(footprint.inputs.iter().filter(|it| !part.looks_up(it)));
        let effect = if scope.changed.iter().any(|topic| part.writes(topic)) {
            "is computed again; keeps its rows until then".to_owned()
        } else if inputs
            .iter()
            .any(|input| scope.written().any(|it| it == *input))
        {
            "runs again".to_owned()
        } else {
            let has_table = inputs.iter().any(|it| facts.tables.contains(*it));
            let older = if has_table {
                ", and older ones in the table"
            } else {
                ""
            };
            format!("runs again over {}{older}", facts.count(&inputs))
        };
        self.add(&member.id, true, &effect);
        if footprint.behavior.sends_stored {
            self.lose(
                &member.id,
                Harm::Duplicates,
                "it sends its HTTP requests again",
            );
        }
        if member.has_effects && facts.clocked.contains(&member.id) {
            let text =
                "its timers can follow the clock, so their effects can fire again after the replay";
            self.lose(&member.id, Harm::Duplicates, text);
        }
        for topic in footprint.writes() {
            let id = format!("topic/{topic}");
            if member.kept.contains(topic) {
                self.add(&id, false, "is kept, and gets nothing of the replay");
            } else if scope.replaced.contains(topic) && facts.records.contains_key(topic) {
                self.add(&id, true, "");
                let table = facts.tables.get(topic);
                let also = table.map_or("", |_| ", also in its table");
                let text = format!(
                    "it has {}, which the replay replaces{also}",
                    facts.count(&[topic])
                );
                self.lose(&id, Harm::Deleted, &text);
            }
        }
    }

    fn add_warnings(&mut self, pipeline: &Pipeline<'_>, part: &Part<'_>, scope: &Scope) {
        let Part { id, footprint, .. } = part;
        for input in &footprint.inputs {
            let is_state = footprint.behavior.replaces && footprint.by_key.contains(input);
            let lacks_records = (pipeline.is_compacted)(input) && !scope.replaced.contains(input);
            if part.looks_up(input) || lacks_records && !is_state {
                self.warnings.insert(format!(
                    "{id} can get the rows that topic/{input} has today, and not those of the past"
                ));
            }
        }
        if !footprint.behavior.reads_stored && !footprint.behavior.replaces {
            self.warnings.insert(format!(
                "{id} has started at the latest records, and now also gets the earlier ones"
            ));
        }
    }

    fn add_reader(&mut self, member: &Member) {
        let effect = if member.skipped.is_empty() {
            ""
        } else {
            "skips the replay"
        };
        self.add(&member.id, !member.refilled.is_empty(), effect);
        for topic in &member.refilled {
            let text = format!(
                "its table is emptied and filled from topic/{topic}. If the sink has created it and its key or types change, it is dropped with its indexes and grants"
            );
            self.lose(&member.id, Harm::Refill, &text);
        }
    }

    fn add(&mut self, object: &str, changes: bool, effect: &str) {
        if self.lines.iter().all(|line| line.object != object) {
            self.lines.push(Line {
                object: object.to_owned(),
                changes,
                effect: effect.to_owned(),
            });
        }
    }

    fn lose(&mut self, object: &str, harm: Harm, text: &str) {
        self.losses.insert(Loss::new([object, object], harm, text));
    }
}

impl Facts {
    fn count(&self, topics: &[&String]) -> String {
        let mut sum = RecordCount::default();
        for count in topics.iter().filter_map(|topic| self.records.get(*topic)) {
            sum += *count;
        }
        let about = if sum.is_estimate { "about " } else { "" };
        let plural = if sum.records == 1 { "" } else { "s" };
        format!("{about}{} record{plural}", sum.records)
    }

    async fn add_members(
        &mut self,
        node: &Node,
        graph: &Graph,
        scope: &Scope,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        let keys = scope.members.iter().map(|it| it.key.clone()).collect();
        let statuses = node.host.counted_status_of(keys).await;
        for Member {
            id, key, reruns, ..
        } in &scope.members
        {
            let status = statuses.iter().find(|status| status.key == *key);
            let object = graph.find(key.kind.as_str(), &key.name);
            let (Some(stored), Some(status), Some(object)) =
                (node.host.deployment(key), status, object)
            else {
                return Err(Error::new(
                    ErrorKind::Unavailable,
                    format!("{id} has just been deleted: try again"),
                ));
            };
            stored.check_not_deleting()?;
            if stored
                .replay
                .iter()
                .any(|replay| replay.run != request.root)
            {
                stored.check_not_member()?;
            }
            // Only the status of a function that runs shows whether it has timers.
            let may_have_timers = status.state != State::Running
                && FunctionSpec::of(&stored).is_some_and(|spec| spec.state.is_some());
            if let Some(reason) = stored.pause_reason.filter(|_| *reruns) {
                let message =
                    format!("{id} can't run again until you take it over: it is {reason}");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            let has_failed = stored.failure.is_some() || status.state == State::Failed;
            if !request.is_cut && (has_failed || stored.state == DeploymentState::Paused) {
                self.stopped.insert(id.clone());
            }
            // The event time of a function goes on with the clock while its inputs are idle.
            let follows_clock =
                object.id.kind == "function" || object.footprint.timed_inputs.is_empty();
            if may_have_timers || follows_clock && object.kind.kind.stored_time(status).is_some() {
                self.clocked.insert(id.clone());
            }
        }
        Ok(())
    }

    async fn add_topics(
        &mut self,
        node: &Node,
        pipeline: &Pipeline<'_>,
        scope: &Scope,
    ) -> Result<(), Error> {
        let parts = scope.reruns().filter_map(|it| pipeline.part(&it.id));
        let inputs = parts.flat_map(|part| &part.footprint.inputs);
        let names = BTreeSet::from_iter(inputs.chain(&scope.replaced));
        for topic in Vec::from_iter(names.into_iter().filter_map(|name| node.topics.topic(name))) {
            let mut count = RecordCount::default();
            for partition in topic.topic_partitions() {
                let bounds = node.topics.bounds(partition).await?;
                count += node
                    .topics
                    .count(partition, bounds.log_start..bounds.high_watermark)
                    .await?;
            }
            if has_table(&topic) {
                self.tables.insert(topic.name.clone());
            }
            self.records.insert(topic.name, count);
        }
        Ok(())
    }
}

/// Checks the rights for a scope, or for the end of its run.
pub fn check_rights(caller: &Caller, scope: &Scope, request: &Request<'_>) -> Result<(), Error> {
    if !scope.members.iter().all(|it| caller.may_list_id(&it.id)) {
        let message = format!(
            "{} can't be reprocessed by you: it reaches a deployment that you may not see",
            request.root
        );
        return Err(Error::new(ErrorKind::Unauthorized, message));
    }
    for member in &scope.members {
        caller.require_for(Intent::Control, &member.key)?;
    }
    let groups = request.kept("group/").map(Right::ChangeGroup);
    let topics = scope.replaced.iter().map(|topic| Right::Delete(topic));
    topics
        .chain(groups)
        .try_for_each(|right| caller.require(right))
}

/// Returns the groups of clients that read replaced topics, with their offsets in these.
pub async fn groups_of(node: &Node, scope: &Scope) -> Result<Vec<GroupDetail>, Error> {
    let mut groups = node.groups.describe_all().await?;
    let own = BTreeSet::from_iter(node.host.watch().borrow().iter().map(|it| it.key.group()));
    groups.retain_mut(|group| {
        group
            .offsets
            .retain(|one| scope.replaced.contains(&one.topic));
        !group.offsets.is_empty() && !own.contains(&group.row.group)
    });
    Ok(groups)
}

fn unmovable(group: Option<&GroupDetail>) -> Option<&'static str> {
    match group {
        None => Some("it has no offsets in a replaced topic"),
        Some(group) if group.row.members > 0 => Some("it has members: stop them"),
        Some(group) if group.offsets.iter().any(|one| one.lag != Some(0)) => {
            Some("it would miss the records that it has not read yet: let it read them")
        }
        Some(_) => None,
    }
}

/// The writer of a table follows the beginning of its topic by itself.
fn parts(graph: &Graph) -> Vec<Part<'_>> {
    let objects = graph.objects();
    let objects = objects.filter(|it| !it.key.iter().any(|key| key.kind.is_part_of_topic()));
    Vec::from_iter(objects.map(|object| Part {
        id: object.id.to_string(),
        key: object.key.as_ref(),
        footprint: &object.footprint,
    }))
}

//! The two versions of a pipeline, and the parts of the cluster around them.

use crate::plan::{Plan, meet};
use crate::survey::{Survey, in_parallel, typed};
use crate::{Code, Id, Kind, Object, export, lease, take_component};
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_operations::Export;
use millstream_task::function_spec::FunctionSpec;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Before,
    After,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Before => "before the change",
            Self::After => "after the change",
        })
    }
}

/// An object with the names that it reads and writes, such as `topic/orders`.
#[derive(Clone)]
pub struct Part {
    pub object: Object,
    pub reads: Vec<String>,
    pub writes: Vec<String>,
}

impl Part {
    pub const fn id(&self) -> &Id {
        &self.object.id
    }

    /// Returns whether the object computes only from records, unlike a source or a sink.
    fn is_step(&self) -> bool {
        let function = self.object.spec_as::<FunctionSpec>();
        match self.id().kind {
            Kind::Function => function.is_none_or(|spec| !spec.is_source()),
            Kind::Index => false,
            kind => kind.is_sql() || kind == Kind::Rule,
        }
    }
}

#[derive(Default)]
pub struct Sides {
    /// The affected steps and those that they need, as they are deployed.
    pub before: Vec<Part>,
    /// The same after an apply.
    pub after: Vec<Part>,
    /// Sources, sinks and the steps of others.
    pub others: Vec<Part>,
    /// Declared topics, buses and schemas.
    pub storage: Vec<Part>,
    /// Descriptions of the existing topics that the steps use, by their names.
    pub topics: BTreeMap<String, Value>,
    /// Objects that the plan changes or may change.
    pub changed: BTreeSet<Id>,
    /// Steps whose results the plan can alter.
    pub affected: BTreeSet<Id>,
    /// Changes that no output shows, with the reason.
    pub unseen: BTreeMap<String, String>,
}

impl Sides {
    pub async fn gather(cluster: &Client, project: &str, plan: &Plan) -> Result<Self, Error> {
        let members = lease::document(&lease::projects(cluster).await?, project).members;
        let stored: Export = typed(cluster.get("/v1/export").await?)?;
        let mut sides = Self::default();
        for one in stored.objects {
            let Some(kind) = Kind::named(&one.kind).filter(|kind| !kind.is_storage()) else {
                continue;
            };
            let mut part = Part {
                object: Object::new(kind, &one.name, one.spec),
                reads: one.reads,
                writes: one.writes,
            };
            let is_own = members.contains(&part.id().to_string())
                || plan.steps.iter().any(|step| step.id == *part.id());
            if !is_own || !part.is_step() {
                sides.others.push(part);
                continue;
            }
            if let Some(hash) = take_component(&mut part.object.spec) {
                let content = export::component(cluster, &hash).await?;
                part.object.code = Some(Code::Stored(content.into()));
            }
            sides.before.push(part);
        }
        sides.add_plan(plan);
        sides.narrow();
        let steps = sides.all();
        let used = steps.flat_map(|step| topics(&step.reads).chain(topics(&step.writes)));
        let used: BTreeSet<String> = used.map(str::to_owned).collect();
        let survey = Survey::new(cluster).await?;
        let found =
            in_parallel(used.iter().map(|name| survey.stored_topic(name)).collect()).await?;
        for (name, topic) in used.into_iter().zip(found) {
            sides.topics.extend(topic.map(|topic| (name, topic)));
        }
        Ok(sides)
    }

    pub fn steps(&self, side: Side) -> &[Part] {
        match side {
            Side::Before => &self.before,
            Side::After => &self.after,
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Part> {
        self.before.iter().chain(&self.after)
    }

    /// Returns the steps that `is_start` accepts, and all that depend on them.
    pub fn downstream(&self, is_start: impl Fn(&Part) -> bool) -> BTreeSet<Id> {
        self.closure(|step, found| {
            is_start(step) || found.iter().any(|one| meet(&step.reads, &one.writes))
        })
    }

    /// Removes the steps that need not run, so that their stored records become inputs. No copy of
    /// a topic can stand for a view, for called code, or for one of several writers.
    pub fn narrow(&mut self) {
        let is_changed = |part: &&Part| self.changed.contains(part.id());
        let affected = self.downstream(|step| {
            let uses =
                |one: &Part| meet(&one.writes, &step.reads) || meet(&one.writes, &step.writes);
            is_changed(&step) || self.storage.iter().filter(is_changed).any(uses)
        });
        let needed = self.closure(|step, found| {
            let is_needed = |name: &String| {
                let can_copy = name.starts_with("topic/")
                    && step.id().kind != Kind::View
                    && !found.iter().any(|one| one.writes.contains(name));
                !can_copy && found.iter().any(|one| one.reads.contains(name))
            };
            affected.contains(step.id()) || step.writes.iter().any(is_needed)
        });
        self.before.retain(|step| needed.contains(step.id()));
        self.after.retain(|step| needed.contains(step.id()));
        self.affected = affected;
    }

    /// Collects steps, each with both its versions, until `joins` accepts no further one.
    fn closure(&self, joins: impl Fn(&Part, &[&Part]) -> bool) -> BTreeSet<Id> {
        let mut ids: BTreeSet<Id> = BTreeSet::new();
        let mut found: Vec<&Part> = Vec::new();
        while let Some(next) = self
            .all()
            .find(|one| !ids.contains(one.id()) && joins(one, &found))
        {
            ids.insert(next.id().clone());
            found.extend(self.all().filter(|one| one.id() == next.id()));
        }
        ids
    }

    /// Returns the declaration of a topic or of its bus.
    pub fn declared(&self, topic: &str) -> Option<&Value> {
        let declares = |one: &&Part| {
            one.id().kind != Kind::Schema && topics(&one.writes).any(|name| name == topic)
        };
        Some(&self.storage.iter().find(declares)?.object.spec)
    }

    /// Derives `after`. A member that is neither declared nor pruned stays as it is.
    fn add_plan(&mut self, plan: &Plan) {
        self.changed
            .extend(plan.changes().map(|step| step.id.clone()));
        let stays = |part: &&Part| !self.changed.contains(part.id());
        self.after = self.before.iter().filter(stays).cloned().collect();
        for step in &plan.steps {
            let fields = step.change.fields.iter().map(|field| field.path.as_str());
            let reason = unseen(step.id.kind, step.is_change(), &Vec::from_iter(fields));
            let reason = reason.map(|reason| (step.id.to_string(), reason.to_owned()));
            self.unseen.extend(reason);
            let Some(mut object) = step.object.clone() else {
                continue;
            };
            take_component(&mut object.spec);
            let part = Part {
                object,
                reads: step.change.reads.clone(),
                writes: step.change.writes.clone(),
            };
            if step.id.kind.is_storage() {
                self.storage.push(part);
            } else if !part.is_step() {
                if step.id.kind == Kind::Function {
                    self.unseen.insert(step.id.to_string(), SOURCE.to_owned());
                }
                self.others.push(part);
            } else if step.is_change() {
                self.after.push(part);
            }
        }
    }
}

const SOURCE: &str = "it does not run; its readers get the records that it has written";

/// Returns the reason why the outputs do not show an object, or these changed fields of it.
fn unseen(kind: Kind, is_changed: bool, fields: &[&str]) -> Option<&'static str> {
    let changes = |words: [&str; 2]| {
        let has_word = |path: &&str| words.iter().any(|word| path.contains(word));
        fields.iter().any(has_word)
    };
    match kind {
        Kind::Connector => Some("connectors do not run; the stored records of a source are used"),
        Kind::Schedule | Kind::Webhook | Kind::Delay if is_changed => Some(SOURCE),
        Kind::Alert
        | Kind::Acl
        | Kind::Lake
        | Kind::Queue
        | Kind::Connection
        | Kind::Destination
            if is_changed =>
        {
            Some("it changes no record")
        }
        Kind::Rule if changes(["http", "destination"]) => {
            Some("the addresses and headers of its requests; only their bodies are compared")
        }
        Kind::Topic if changes(["produce.", "validation"]) => {
            Some("its checks; stored records are not checked again")
        }
        _ => None,
    }
}

/// Returns the names of the topics and views among `names`.
pub fn topics(names: &[String]) -> impl Iterator<Item = &str> {
    names.iter().filter_map(|name| name.strip_prefix("topic/"))
}

//! The stored objects at one moment, and their dependencies.

use super::{Footprint, Registered};
use crate::{Author, DeploymentKey, matches_pattern};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Identity of an object, written as `KIND/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// Noun of its kind.
    pub kind: &'static str,
    /// Name, which is unique for that noun.
    pub name: String,
}

impl ObjectId {
    /// Creates an id.
    #[must_use]
    pub fn new(kind: &'static str, name: &str) -> Self {
        let name = name.to_owned();
        Self { kind, name }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.kind, self.name)
    }
}

/// One generation of a stored object, without its spec.
pub struct Object {
    /// Its identity.
    pub id: ObjectId,
    /// Its kind.
    pub kind: Arc<Registered>,
    /// Set if it has tasks.
    pub key: Option<DeploymentKey>,
    /// Number of times that a spec was stored under its name.
    pub generation: u32,
    /// User who has stored it.
    pub author: Option<Author>,
    /// Set while its tasks must not run.
    pub is_paused: bool,
    /// Set while it is paused because its author's rights have ended.
    pub has_lost_rights: bool,
    /// All that its spec lets it touch.
    pub footprint: Footprint,
    /// Names in [`Footprint::query`], once a worker has parsed it. Their kinds are `topic`, also for
    /// views, and `sql-function`.
    pub query_names: OnceLock<Vec<ObjectId>>,
}

impl Object {
    /// Returns the subject of its problems, such as `rule big`.
    #[must_use]
    pub fn subject(&self) -> String {
        let key = self.key.as_ref();
        let kind = key.map_or(self.id.kind, |key| key.kind.as_str());
        let kind = if kind == "lake" { "table" } else { kind };
        format!("{kind} {}", self.id.name)
    }

    /// Returns its inputs, with the tables of its query.
    #[must_use]
    pub fn inputs(&self) -> Vec<String> {
        let queried = self.query_names.get().into_iter().flatten();
        let tables = queried.filter(|id| id.kind == "topic").map(|id| &id.name);
        (self.footprint.inputs.iter().chain(tables).cloned()).collect()
    }
}

/// All objects of a cluster.
#[derive(Default)]
pub struct Graph {
    objects: Vec<Arc<Object>>,
    projects: BTreeMap<String, String>,
}

impl Graph {
    /// `projects` has the name of the project for the id of each member.
    #[must_use]
    pub fn new(mut objects: Vec<Arc<Object>>, projects: BTreeMap<String, String>) -> Self {
        objects.sort_by(|a, b| a.id.cmp(&b.id));
        Self { objects, projects }
    }

    /// Returns the objects in the order of their ids.
    pub fn objects(&self) -> std::slice::Iter<'_, Arc<Object>> {
        self.objects.iter()
    }

    /// Returns an object by its id.
    #[must_use]
    pub fn get(&self, id: &ObjectId) -> Option<&Arc<Object>> {
        self.find(id.kind, &id.name)
    }

    /// Returns an object by its noun and name. A materialized view is a `stream` too.
    #[must_use]
    pub fn find(&self, kind: &str, name: &str) -> Option<&Arc<Object>> {
        let exact = |kind: &str| {
            let order = |one: &Arc<Object>| (one.id.kind, one.id.name.as_str()).cmp(&(kind, name));
            self.objects.get(self.objects.binary_search_by(order).ok()?)
        };
        exact(kind).or_else(|| exact("view").filter(|view| view.kind.about.stored_as == kind))
    }

    /// Returns the project that has an object as a member.
    #[must_use]
    pub fn project_of(&self, id: &ObjectId) -> Option<&str> {
        self.projects.get(&id.to_string()).map(String::as_str)
    }

    /// Returns the objects that can keep others from being deleted. One without rights cannot,
    /// because the owner of its input may be unable to remove it.
    pub fn dependents(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.objects().filter(|one| !one.has_lost_rights)
    }

    /// Returns the dependents whose specs refer to an object.
    #[must_use]
    pub fn users(&self, id: &ObjectId) -> Vec<&Arc<Object>> {
        let all = self.dependents();
        all.filter(|one| one.footprint.uses.contains(id)).collect()
    }

    /// Describes the shortest path on which an output of `start` returns to it, through the objects
    /// that `is_step` accepts.
    pub fn cycle(&self, start: &Object, is_step: impl Fn(&Object) -> bool) -> Option<String> {
        let name = |one: &Object| format!("{} {:?}", one.id.kind, one.id.name);
        let mut seen = BTreeSet::new();
        let mut paths = VecDeque::from([(start, name(start))]);
        while let Some((step, path)) = paths.pop_front() {
            for topic in step.footprint.writes().filter(|topic| seen.insert(*topic)) {
                let path = format!("{path} -> topic {topic:?}");
                let reads = |one: &Object| {
                    let mut inputs = one.footprint.inputs.iter();
                    inputs.any(|input| matches_pattern(topic, input))
                };
                if reads(start) {
                    return Some(path);
                }
                for next in self.objects() {
                    let next: &Object = next;
                    if reads(next) && is_step(next) {
                        paths.push_back((next, format!("{path} -> {}", name(next))));
                    }
                }
            }
        }
        None
    }
}

//! Objects: everything with a name that users create, except topics, schemas and ACLs.
//!
//! Each kind describes itself as an [`ObjectKind`], and the node has one [`Registry`] of them. The
//! [`Footprint`] of an object is all that its spec lets it touch. The [`Graph`] has the stored
//! objects with their footprints, so that other features need no list of kinds.

mod effects;
mod erased;
mod flow;
mod footprint;
mod graph;
mod health;
mod keys;
mod needs;
mod parse;
mod repeats;

pub use effects::{Forecast, HARM_PREFIX, Harm, Loss, Refill, Transition, carry};
pub use erased::AnyKind;
pub use flow::{Effect, Flow, TopicFact, TopicFacts};
pub use footprint::{Footprint, texts};
pub use graph::{Graph, Object, ObjectId};
pub use health::{Finding, FindingKind, Health, Probe};
pub(crate) use keys::key_of;
pub use keys::{Keys, Passage, Surroundings, Written};
pub use needs::TopicNeed;
pub use parse::{did_you_mean, parse_spec, with_nearest_field};
pub use repeats::{RepeatFlow, RepeatPolicy, Repeats, skip_notice};

use crate::{DeploymentKind, DeploymentStatus, Error};
use async_trait::async_trait;
use millstream_types::TimestampMs;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;

/// Distance from which a stored time counts as the future. A failover between trusted clocks stays
/// below it.
pub const STORED_TIME_AHEAD_MS_MAX: i64 = 300_000;

/// Describes one kind of objects, such as functions or queues, to the rest of the node.
///
/// Only [`Self::health`] may do I/O. The other methods also get specs that were never validated,
/// and must not panic on them.
#[async_trait]
pub trait ObjectKind: Send + Sync + 'static {
    /// Type of its specs. It must parse both what users send and what the node stores.
    type Spec: DeserializeOwned;

    /// Describes the kind.
    fn about(&self) -> About;

    /// Returns everything that an object with this spec can touch. The rights that its author needs
    /// follow from the result, so no ACL is checked for a topic that is missing here.
    fn footprint(&self, name: &str, spec: &Self::Spec) -> Footprint;

    /// Like [`Self::footprint`], for JSON. A spec that does not parse may touch anything.
    fn footprint_of(&self, name: &str, spec: &Value) -> Footprint {
        match parse_spec::<Self::Spec>(spec) {
            Ok(spec) => self.footprint(name, &spec),
            Err(_) => Footprint::unknown(&self.acl_name(name)),
        }
    }

    /// Returns the [`Footprint::acl_name`] of an object, which need not exist.
    fn acl_name(&self, name: &str) -> String {
        name.to_owned()
    }

    /// Returns whether a spec that is stored under [`About::stored_as`] is an object of this kind.
    fn has(&self, spec: &Self::Spec) -> bool {
        let _ = spec;
        true
    }

    /// Returns the JSON Schema of the kind's section in `project.toml`, if projects can declare it.
    fn schema(&self) -> Option<Value> {
        None
    }

    /// Returns the problems of an object that the status of its tasks shows.
    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding> {
        Vec::from_iter(Finding::blocked(status))
    }

    /// Returns the latest wall-clock time that an object has stored with its progress. The node
    /// reports a time in the future as a problem, because it comes from a wrong clock.
    fn stored_time(&self, status: &DeploymentStatus) -> Option<TimestampMs> {
        status
            .stored_time
            .or_else(|| status.query.as_ref()?.stored_time)
    }

    /// Measures an object. The node adds the age of the backlog and the dead letters.
    async fn health(&self, object: &Object, probe: &dyn Probe) -> Result<Health, Error> {
        let Some(key) = &object.key else {
            return Ok(Health::default());
        };
        let status = probe.status(key)?;
        Ok(Health::of_tasks(status, self.findings(status), probe))
    }
}

/// Properties of a kind.
#[derive(Debug, Clone, Default)]
pub struct About {
    /// Name in commands, projects and messages. Plain and materialized views share theirs.
    pub noun: &'static str,
    /// Kind of its records in the metadata log; empty if its topic is all that is stored.
    pub stored_as: &'static str,
    /// Segment of its routes below `/v1`; empty without routes.
    pub path: &'static str,
    /// Operations of its routes.
    pub verbs: Vec<&'static str>,
    /// Set if the task host runs it.
    pub deployment: Option<DeploymentKind>,
    /// Set if it has progress that a copy of its topics lacks.
    pub has_progress: bool,
    /// Set if other specs refer to it by its name, and not by that of a topic.
    pub is_referenced: bool,
    /// Internal topics that it needs, besides those of offsets, transactions and its state.
    pub internal_topics: &'static [&'static str],
}

impl About {
    /// Describes a kind without tasks.
    #[must_use]
    pub fn of_settings(noun: &'static str, stored_as: &'static str, path: &'static str) -> Self {
        let verbs = (!path.is_empty()).then(|| vec!["create", "list", "describe", "delete"]);
        Self {
            noun,
            stored_as,
            path,
            verbs: verbs.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Describes a kind with tasks. `own_verbs` are those that not all such kinds have.
    #[must_use]
    pub fn of_tasks(kind: DeploymentKind, path: &'static str, own_verbs: &[&'static str]) -> Self {
        let mut about = Self::of_settings(kind.as_str(), kind.as_str(), path);
        if !path.is_empty() {
            about.verbs.extend(["pause", "resume", "restart", "logs"]);
            about
                .verbs
                .extend(["rollback", "reset", "accept-loss", "take-over"]);
            about.verbs.extend(own_verbs);
        }
        about.deployment = Some(kind);
        about.has_progress = true;
        about
    }
}

/// A kind in the registry.
pub struct Registered {
    /// Its properties.
    pub about: About,
    /// Its behavior.
    pub kind: Box<dyn AnyKind>,
}

/// All kinds of a node.
#[derive(Clone, Default)]
pub struct Registry(Vec<Arc<Registered>>);

impl Registry {
    /// Adds a kind.
    #[must_use]
    pub fn with(mut self, kind: impl ObjectKind) -> Self {
        self.0.push(Arc::new(Registered {
            about: kind.about(),
            kind: Box::new(erased::Erased(kind)),
        }));
        self
    }

    /// Returns the kinds in the order of their registration.
    #[must_use]
    pub fn all(&self) -> &[Arc<Registered>] {
        &self.0
    }

    /// Returns the first kind with this noun.
    #[must_use]
    pub fn named(&self, noun: &str) -> Option<&Arc<Registered>> {
        self.0.iter().find(|one| one.about.noun == noun)
    }

    /// Returns the kind of a record of the metadata log.
    #[must_use]
    pub fn of_stored(&self, stored_as: &str, spec: &Value) -> Option<&Arc<Registered>> {
        let mut all = self.0.iter();
        all.find(|one| one.about.stored_as == stored_as && one.kind.has(spec))
    }

    /// Returns the footprint of a spec that is or would be stored under this kind.
    #[must_use]
    pub fn footprint(&self, stored_as: &str, name: &str, spec: &Value) -> Footprint {
        let kinds = self.0.iter();
        kinds
            .filter(|one| one.about.stored_as == stored_as)
            .find_map(|one| one.kind.footprint(name, spec))
            .unwrap_or_else(|| Footprint::unknown(name))
    }
}

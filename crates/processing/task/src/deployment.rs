//! Stored deployments and the port to their store.

pub(crate) mod lifecycle;
pub(crate) mod pending;
pub(crate) mod replay;
pub(crate) mod shards;

use crate::object::parse_spec;
use crate::{Error, Owner, Pending, Replay, Span};
use async_trait::async_trait;
use millstream_types::BrokerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use tokio::sync::watch;

/// Kind of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentKind {
    /// Wasm component.
    Function,
    /// Continuous query.
    Stream,
    /// Source or sink connector.
    Connector,
    /// Event pattern with targets.
    Rule,
    /// Source of events at fixed times.
    Schedule,
    /// Source of events about the rows of a query.
    Alert,
    /// Holder of records that reach a topic when they are due. It has the name of that topic.
    Delay,
    /// Writer of a topic's Iceberg table, which exists while the topic has `lake.enable`.
    Lake,
}

impl DeploymentKind {
    /// The kinds that users deploy. Their routes are below `/v1`, at the plural of their names.
    pub const DEPLOYED: [Self; 7] = [
        Self::Function,
        Self::Stream,
        Self::Connector,
        Self::Rule,
        Self::Schedule,
        Self::Alert,
        Self::Delay,
    ];

    /// Returns the kind's name in group names, metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Function => "function",
            Self::Stream => "stream",
            Self::Connector => "connector",
            Self::Rule => "rule",
            Self::Schedule => "schedule",
            Self::Alert => "alert",
            Self::Delay => "delay",
            Self::Lake => "lake",
        }
    }

    /// Returns the memory that one shard counts for admission, whatever it uses at the moment.
    #[must_use]
    pub const fn counted_bytes(self) -> u64 {
        match self {
            // Each shard has a worker process.
            Self::Stream => 4 << 20,
            Self::Function | Self::Connector | Self::Schedule | Self::Alert | Self::Delay => {
                512 << 10
            }
            // The rules of an input share one reader.
            Self::Rule => 128 << 10,
            // No request of a user waits for this deployment, so nobody would see its refusal.
            Self::Lake => 0,
        }
    }

    /// Returns whether a topic's option creates it. It ends with that topic, and no object uses it.
    #[must_use]
    pub const fn is_part_of_topic(self) -> bool {
        matches!(self, Self::Lake)
    }

    /// Returns whether its progress is in lanes, one for each target, and not in a consumer group.
    #[must_use]
    pub const fn has_lanes(self) -> bool {
        matches!(self, Self::Rule)
    }

    /// Returns whether it can run as several shards, and have standbys of its state.
    pub(crate) const fn has_shards(self) -> bool {
        matches!(self, Self::Function | Self::Stream)
    }

    /// Returns whether it can be a source that stores positions.
    pub(crate) const fn has_positions(self) -> bool {
        matches!(self, Self::Connector | Self::Schedule | Self::Alert)
    }

    /// Returns whether its input or its output is another system, and not a topic.
    pub(crate) const fn is_external(self) -> bool {
        matches!(self, Self::Connector)
    }

    /// Returns the command that ends its lasting warnings.
    pub(crate) const fn accept_verb(self) -> &'static str {
        if self.is_external() {
            "accept"
        } else {
            "accept-loss"
        }
    }
}

/// The typed spec of one kind of deployment.
pub trait DeploymentSpec: DeserializeOwned {
    /// Kind of the deployments with this spec.
    const KIND: DeploymentKind;

    /// Returns the key of the deployment with this name.
    #[must_use]
    fn key(name: &str) -> DeploymentKey {
        DeploymentKey {
            kind: Self::KIND,
            name: name.to_owned(),
        }
    }

    /// Returns the spec of a deployment, unless it is of another kind or does not parse.
    #[must_use]
    fn of(deployment: &Deployment) -> Option<Self> {
        (deployment.key.kind == Self::KIND).then(|| Self::from_stored(&deployment.spec).ok())?
    }

    /// Parses a spec, which an earlier release may have stored.
    ///
    /// # Errors
    /// Those of [`parse_spec`].
    fn from_stored(spec: &serde_json::Value) -> Result<Self, String> {
        parse_spec(&millstream_upgrade::spec::convert(
            Self::KIND.as_str(),
            spec,
        ))
    }
}

/// Unique key of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DeploymentKey {
    /// Kind of the deployment.
    pub kind: DeploymentKind,
    /// Name, which is unique within its kind.
    pub name: String,
}

impl DeploymentKey {
    /// Returns the consumer group that stores the deployment's progress.
    #[must_use]
    pub fn group(&self) -> String {
        format!("millstream-{}-{}", self.kind.as_str(), self.name)
    }
}

/// Desired state of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentState {
    /// The deployment should run.
    Running,
    /// The deployment should stop and keep its progress.
    Paused,
}

/// A deployment as stored. Each deploy under the same name creates the next generation, which
/// continues from the last committed offset.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// Unique key.
    pub key: DeploymentKey,
    /// Number of deploys including rollbacks, from 1.
    pub generation: u32,
    /// Number of requested restarts. A change restarts the tasks of the same generation.
    pub restarts: u32,
    /// Desired state.
    pub state: DeploymentState,
    /// Specification in the format of the kind.
    pub spec: serde_json::Value,
    /// Specs of earlier generations for rollbacks, newest last; at most
    /// [`Deployment::HISTORY_MAX`].
    pub history: Vec<(u32, serde_json::Value)>,
    /// User whose rights the deployment needs to run. `None` if it was deployed on a node without
    /// users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
    /// Set while the host has paused the deployment because its author's rights have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_reason: Option<String>,
    /// Reason why a restore keeps it paused. A reset or a restart removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_hold: Option<String>,
    /// Error of a failure that lasts until a user resumes, restarts or deploys it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Node on which it was created, if it uses files or ports of that machine. It runs elsewhere
    /// only while that node is down. The controller reads this field by its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_node: Option<BrokerId>,
    /// The offsets at which each lane starts and ends. A lane is a reader with its own progress,
    /// such as one target of a rule. Deployments that do not share the reading of their input have
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spans: Vec<Span>,
    /// The command that its owner must finish before a task runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<Pending>,
    /// Set while it is a member of a run of `millstream reprocess`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// Its `replay` in the last run, if it was paused when it left. After an abandoned run, its
    /// positions lie before records that have fired their effects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replay: Option<Replay>,
    /// Number of changes of `pending` and `replay`. The controller refuses a write that has missed
    /// one.
    #[serde(default)]
    pub revision: u64,
}

/// The user who last deployed, rolled back or took over a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// User name.
    pub user: String,
    /// Address of the user's request, for ACLs that name a host.
    pub host: IpAddr,
    /// Set if the user had a password, and so is deleted once it has none. Users of certificates
    /// and identity providers exist outside of the cluster.
    pub has_password: bool,
}

impl Deployment {
    /// Maximum number of stored earlier generations.
    pub const HISTORY_MAX: usize = 10;

    /// Creates the first generation, which runs and has no author.
    #[must_use]
    pub const fn new(key: DeploymentKey, spec: serde_json::Value) -> Self {
        Self {
            key,
            generation: 1,
            restarts: 0,
            state: DeploymentState::Running,
            spec,
            history: Vec::new(),
            author: None,
            pause_reason: None,
            restore_hold: None,
            failure: None,
            preferred_node: None,
            spans: Vec::new(),
            pending: None,
            replay: None,
            last_replay: None,
            revision: 0,
        }
    }

    /// Returns the JSON for the metadata log. The controller reads `counted_bytes` by its name.
    #[must_use]
    pub fn to_stored(&self) -> serde_json::Value {
        let mut value = serde_json::json!(self);
        value["counted_bytes"] = self.counted_bytes().into();
        value
    }

    pub(crate) fn counted_bytes(&self) -> u64 {
        self.key.kind.counted_bytes() * u64::from(self.shards())
    }
}

/// Port to the stored deployments, which are in the metadata log.
#[async_trait]
pub trait DeploymentStore: Send + Sync + 'static {
    /// Returns a receiver of all deployments, sorted by key, which is updated at each change.
    fn watch(&self) -> watch::Receiver<Vec<Deployment>>;

    /// Stores a deployment under its key. Returns `Conflict` if the stored generation is not the
    /// previous one, which means that a concurrent deploy won.
    async fn put(&self, deployment: Deployment) -> Result<(), Error>;

    /// Stores a deployment, or deletes it without `next`, unless `owner` has been replaced.
    async fn replace_as(
        &self,
        owner: Owner,
        key: &DeploymentKey,
        next: Option<Deployment>,
    ) -> Result<(), Error> {
        let _ = owner;
        match next {
            Some(next) => self.put(next).await,
            None => self.delete(key).await,
        }
    }

    /// Returns the feature level that all nodes of the cluster support.
    fn feature_level(&self) -> i16 {
        millstream_upgrade::LEVEL_SUPPORTED
    }

    /// Publishes at once the changes that this node has made without this port.
    fn refresh(&self) {}

    /// Returns `Exhausted` unless the cluster has room for more counted bytes, and for new topics
    /// with these numbers of partitions. `subject` names them in the error.
    fn check_room(&self, subject: &str, bytes: u64, partitions: &[u32]) -> Result<(), Error> {
        let _ = (subject, bytes, partitions);
        Ok(())
    }

    /// Returns the error with which [`Self::delete`] would refuse, before any state is removed.
    fn check_deletable(&self, key: &DeploymentKey) -> Result<(), Error> {
        let _ = key;
        Ok(())
    }

    /// Deletes a deployment. Returns `NotFound` if it does not exist.
    async fn delete(&self, key: &DeploymentKey) -> Result<(), Error>;
}

//! The image: the state that results from all committed records. Readers share immutable clones,
//! which have most of their memory in common.

mod changes;
mod counts;
mod replay;
mod snapshot;

pub use changes::{TopicChange, TopicFilter};
pub(crate) use snapshot::broker_record;

use crate::access::AccessState;
use crate::admission::Capacity;
use crate::bucket::{Bucket, Standing};
use crate::deployments::has_tasks;
use crate::links::Link;
use crate::owners::Owner;
use crate::quotas::Entity;
use crate::reassignment::Reassignment;
use crate::record::{BrokerRecord, Listener, LogReport, SchemaReference, SchemaType};
use crate::restore::{Fork, Restore};
use crate::schemas::Mode;
use crate::{Error, Map, Pages};
use millstream_sasl::{Credential, Scram};
use millstream_types::{
    Beginning, BrokerEpoch, BrokerId, ClusterId, ConfigDef, ControllerEpoch, DirectoryId,
    LeaderEpoch, PartitionIndex, ProducerId, TopicConfig, TopicId, TopicPartition,
};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// Metadata of the cluster at one moment. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub struct Image {
    cluster: Option<(ClusterId, i16)>,
    controller_epoch: ControllerEpoch,
    broker_epoch: BrokerEpoch,
    brokers: Map<BrokerId, Arc<Broker>>,
    is_spread: bool,
    nodes: Map<BrokerId, DirectoryId>,
    removed: Map<BrokerId, ()>,
    /// Options by broker. The key `None` holds the options of all brokers.
    broker_configs: Map<Option<BrokerId>, Arc<BTreeMap<String, String>>>,
    /// Node that holds this image, because its own options affect the image. Not part of records or
    /// snapshots.
    node: Option<BrokerId>,
    /// Options by group.
    group_configs: Map<Arc<str>, Arc<BTreeMap<String, String>>>,
    /// Options that this node was started with. Not part of records or snapshots.
    static_configs: Arc<BTreeMap<String, String>>,
    client_metrics: Map<Arc<str>, Arc<BTreeMap<String, String>>>,
    client_quotas: Map<Entity, Arc<BTreeMap<String, f64>>>,
    scram_credentials: Map<(String, Scram), Arc<Credential>>,
    access: AccessState,
    topics: Map<TopicId, Arc<Topic>>,
    names: Map<Arc<str>, TopicId>,
    /// Topics by name with '.' replaced by '_'. Such a name must be unique.
    collisions: Map<Arc<str>, TopicId>,
    counts: counts::Counts,
    next_producer_id: ProducerId,
    restore: Option<Restore>,
    bucket: Option<Bucket>,
    deployments: Map<DeploymentKey, Arc<Deployment>>,
    owners: Map<DeploymentKey, Owner>,
    owner_epoch: u64,
    subjects: Map<Arc<str>, Arc<Subject>>,
    schemas: Map<i32, Arc<Schema>>,
    schema_ids: Map<Arc<Schema>, i32>,
    schema_guids: Map<i32, Uuid>,
    schema_id: i32,
    /// Modes by subject; `None` has the global mode.
    schema_modes: Map<Option<String>, Mode>,
    linked_subjects: Map<Arc<str>, String>,
    compatibility: Option<String>,
    subject_compatibility: Map<Arc<str>, String>,
}

impl Default for Image {
    fn default() -> Self {
        Self {
            cluster: None,
            controller_epoch: ControllerEpoch::NONE,
            broker_epoch: BrokerEpoch(0),
            brokers: Map::default(),
            is_spread: false,
            nodes: Map::default(),
            removed: Map::default(),
            broker_configs: Map::default(),
            node: None,
            group_configs: Map::default(),
            static_configs: Arc::default(),
            client_metrics: Map::default(),
            client_quotas: Map::default(),
            scram_credentials: Map::default(),
            access: AccessState::default(),
            topics: Map::default(),
            names: Map::default(),
            collisions: Map::default(),
            counts: counts::Counts::default(),
            next_producer_id: ProducerId(0),
            restore: None,
            bucket: None,
            deployments: Map::default(),
            owners: Map::default(),
            owner_epoch: 0,
            subjects: Map::default(),
            schemas: Map::default(),
            schema_ids: Map::default(),
            schema_guids: Map::default(),
            schema_id: 0,
            schema_modes: Map::default(),
            linked_subjects: Map::default(),
            compatibility: None,
            subject_compatibility: Map::default(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    pub id: BrokerId,
    /// Random id of the broker's process, new at every start.
    pub incarnation: Uuid,
    /// Directory id of its data folder.
    pub directory: DirectoryId,
    /// Epoch of its registration.
    pub epoch: BrokerEpoch,
    /// Advertised listeners.
    pub listeners: Vec<Listener>,
    /// `broker.rack`.
    pub rack: Option<String>,
    pub capacity: Capacity,
    /// A fenced broker must not lead partitions or serve reads.
    pub fenced: bool,
    /// Set if the broker is about to stop, and gives its work to the others.
    pub draining: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Topic {
    /// Key of the topic in other maps and records.
    pub id: TopicId,
    pub name: Arc<str>,
    /// Partitions by index, without gaps.
    pub partitions: Pages<Partition>,
    /// Set if the topic keeps its replication factor when brokers are added.
    pub fixed_replication: bool,
    /// Replication factor that a client has set. See [`crate::reassignment::wanted_factor`].
    pub wanted_replicas: Option<usize>,
    /// Set if a client has assigned the replicas, so that they do not move for balance.
    pub manual_assignment: bool,
    /// Set while the replicas get their records from the object store. They take no role until then.
    pub is_restoring: bool,
    /// Restores of the topic, oldest first.
    pub forks: Vec<Fork>,
    /// Set if a link has created the topic, until that link is deleted.
    pub link: Option<Link>,
    /// Number of changes of `cleanup.policy` or its default. A reader that finds the same number as
    /// before, and no compaction now, knows that none has run meanwhile.
    pub policy_changes: u64,
    /// Set once partitions were added, so that a key can have records in several of them.
    pub has_grown: bool,
    pub beginning: Beginning,
    /// Options that are set for this topic, as text.
    pub overrides: BTreeMap<String, String>,
    /// Effective options. In order of precedence: topic, this broker, all brokers, startup options
    /// of this node, defaults.
    pub config: Arc<TopicConfig>,
}

impl Topic {
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    /// Partitions with their indexes, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Partition)> {
        (0..).map(PartitionIndex).zip(&self.partitions)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Partition {
    /// Leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// Increased with every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Increased with every change of the partition.
    pub partition_epoch: i32,
    /// Replicas. The first one is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// In-sync replicas, which have all acknowledged records. Empty after the last one has lost
    /// records.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966). They are not in sync but have all committed records,
    /// because the leader must not move the high watermark while this list is not empty.
    pub elr: Vec<BrokerId>,
    /// Logs of the replicas, collected while the partition has no leader.
    pub log_reports: Vec<LogReport>,
    /// Replicas that take no writes because of their disks. They can't join the in-sync replicas.
    pub offline: Vec<BrokerId>,
    /// Replicas that were added to the partition and have not been in sync yet (KIP-455).
    pub adding: Vec<BrokerId>,
    /// The move in progress.
    pub reassignment: Option<Box<Reassignment>>,
}

impl Partition {
    /// Returns whether `broker` is an in-sync or an eligible leader replica.
    #[must_use]
    pub fn is_eligible(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker) || self.elr.contains(&broker)
    }

    /// Returns whether the next election compares the logs of the replicas.
    #[must_use]
    pub fn needs_log_reports(&self) -> bool {
        let has_candidate = self.replicas.len() > 1 && !self.isr.is_empty();
        self.leader == BrokerId::NONE && (has_candidate || !self.log_reports.is_empty())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct DeploymentKey {
    /// Kind of the deployment, such as a function or a connector.
    pub kind: String,
    /// Name, unique within the kind.
    pub name: String,
}

/// A deployment. Its kind defines the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deployment {
    /// Number of deploys under this name, starting at 1.
    pub generation: u32,
    /// Content, which this crate does not interpret.
    pub value: crate::deployments::Content,
}

/// Content of a schema. Equal contents share one id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Schema {
    pub schema_type: SchemaType,
    pub text: String,
    /// Referenced schemas.
    pub references: Vec<SchemaReference>,
}

/// Versions of a subject, including soft-deleted ones. Never empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    pub versions: BTreeMap<i32, SchemaVersion>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaVersion {
    /// Id of the schema content.
    pub id: i32,
    /// Set after a soft delete: the version is hidden, but its schema can still be found by id.
    pub deleted: bool,
}

impl Subject {
    /// Latest version that is not deleted.
    #[must_use]
    pub fn latest(&self) -> Option<(i32, SchemaVersion)> {
        self.live().next_back()
    }

    /// Versions that are not deleted, in order.
    pub fn live(&self) -> impl DoubleEndedIterator<Item = (i32, SchemaVersion)> {
        self.versions
            .iter()
            .filter(|(_, version)| !version.deleted)
            .map(|(number, version)| (*number, *version))
    }
}

/// Replaces '.' by '_', because metrics do not distinguish them.
fn collision_key(name: &str) -> Arc<str> {
    name.replace('.', "_").into()
}

impl Image {
    /// Cluster id, or `None` before the cluster is formed.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.map(|(id, _)| id)
    }

    /// Feature level of the cluster, or 0 before it is formed.
    #[must_use]
    pub fn feature_level(&self) -> i16 {
        self.cluster.map_or(0, |(_, level)| level)
    }

    /// Epoch of the controller that wrote the last replayed record.
    #[must_use]
    pub const fn controller_epoch(&self) -> ControllerEpoch {
        self.controller_epoch
    }

    /// Last assigned broker epoch.
    #[must_use]
    pub const fn last_broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    /// Registered broker with this id, fenced or not.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// Registered brokers by id, including fenced ones.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// Returns whether more than one broker is registered.
    #[must_use]
    pub fn has_several_brokers(&self) -> bool {
        self.brokers.len() > 1
    }

    /// Returns whether the broker is registered and not fenced.
    #[must_use]
    pub fn is_alive(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// Returns whether the broker can get more leaders and deployments.
    #[must_use]
    pub fn takes_work(&self, id: BrokerId) -> bool {
        self.broker(id)
            .is_some_and(|broker| !broker.fenced && !broker.draining)
            && !self.is_removed(id)
    }

    /// Returns whether an operator has removed the node. It stays registered until it is empty.
    #[must_use]
    pub fn is_removed(&self, id: BrokerId) -> bool {
        self.removed.contains_key(&id)
    }

    pub(crate) fn is_owner(&self, id: BrokerId) -> bool {
        self.owners.values().any(|owner| owner.node == id)
    }

    /// Returns whether the cluster has ever had a second node. Until then, only shards have
    /// stored owners, and no topic has a fixed replication factor.
    #[must_use]
    pub const fn is_spread(&self) -> bool {
        self.is_spread
    }

    /// Node ids that the cluster has assigned, with the directory id of each node's data folder.
    #[must_use]
    pub const fn nodes(&self) -> &Map<BrokerId, DirectoryId> {
        &self.nodes
    }

    /// Options that are set for one broker, or for all brokers (`None`).
    #[must_use]
    pub fn broker_config(
        &self,
        broker: Option<BrokerId>,
    ) -> Option<&Arc<BTreeMap<String, String>>> {
        self.broker_configs.get(&broker)
    }

    /// Value of an option that is set for the broker or for all brokers.
    #[must_use]
    pub fn broker_option(&self, broker: BrokerId, name: &str) -> Option<&str> {
        let set = |whose| self.broker_config(whose)?.get(name);
        set(Some(broker)).or_else(|| set(None)).map(String::as_str)
    }

    /// Subscriptions to client metrics with their options.
    #[must_use]
    pub const fn client_metrics(&self) -> &Map<Arc<str>, Arc<BTreeMap<String, String>>> {
        &self.client_metrics
    }

    /// Quotas that are set for exactly this entity.
    #[must_use]
    pub fn client_quota(&self, entity: &Entity) -> Option<&Arc<BTreeMap<String, f64>>> {
        self.client_quotas.get(entity)
    }

    /// Quotas by entity.
    #[must_use]
    pub const fn client_quotas(&self) -> &Map<Entity, Arc<BTreeMap<String, f64>>> {
        &self.client_quotas
    }

    /// Options that are set for the group.
    #[must_use]
    pub fn group_config(&self, group: &str) -> Option<&Arc<BTreeMap<String, String>>> {
        self.group_configs.get(group)
    }

    /// Groups with options.
    pub fn groups_with_options(&self) -> impl Iterator<Item = &Arc<str>> {
        self.group_configs.keys()
    }

    /// Default of a group option on this node.
    #[must_use]
    pub fn group_default<'a>(&'a self, definition: &'a ConfigDef) -> &'a str {
        let given = definition
            .synonym
            .and_then(|name| self.static_configs.get(name));
        given.map_or(definition.default, String::as_str)
    }

    /// Credential that verifies the user's password.
    #[must_use]
    pub fn scram_credential(&self, user: &str, mechanism: Scram) -> Option<&Arc<Credential>> {
        self.scram_credentials.get(&(user.to_owned(), mechanism))
    }

    /// Credentials of all users, sorted by user.
    #[must_use]
    pub const fn scram_credentials(&self) -> &Map<(String, Scram), Arc<Credential>> {
        &self.scram_credentials
    }

    /// ACLs, roles and tokens.
    #[must_use]
    pub const fn access(&self) -> &AccessState {
        &self.access
    }

    /// Options that this node was started with, by broker option name.
    #[must_use]
    pub const fn static_configs(&self) -> &Arc<BTreeMap<String, String>> {
        &self.static_configs
    }

    /// Node whose own options apply to this image.
    #[must_use]
    pub const fn node(&self) -> Option<BrokerId> {
        self.node
    }

    /// Returns the image for a node that was started with these options. Recomputes the topics'
    /// options.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] for the first invalid value.
    pub fn on_node(
        mut self,
        node: Option<BrokerId>,
        options: Arc<BTreeMap<String, String>>,
    ) -> Result<Self, Error> {
        self.node = node;
        self.static_configs = options;
        self.resolve_topics()?;
        Ok(self)
    }

    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    #[must_use]
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(name)?)
    }

    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.names.get(name).copied()
    }

    /// Existing topic with the same name, or with a name that differs only in '.' and '_'.
    #[must_use]
    pub fn topic_colliding(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.collisions.get(&collision_key(name))?)
    }

    /// Topics sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.names.values().filter_map(|id| self.topics.get(id))
    }

    #[must_use]
    pub const fn topic_count(&self) -> usize {
        self.topics.len()
    }

    #[must_use]
    pub fn partition(&self, partition: TopicPartition) -> Option<&Partition> {
        self.topic(partition.topic)?.partition(partition.partition)
    }

    /// The last restore from the object store, if any.
    #[must_use]
    pub const fn restore(&self) -> Option<Restore> {
        self.restore
    }

    /// The cluster's relation to its bucket, or `None` before its first node has started.
    #[must_use]
    pub const fn bucket(&self) -> Option<Bucket> {
        self.bucket
    }

    #[must_use]
    pub fn bucket_standing(&self) -> Standing {
        self.bucket.map_or(Standing::Own, |bucket| bucket.standing)
    }

    /// Returns whether the cluster takes no writes, because its bucket may have a backup to restore.
    #[must_use]
    pub fn waits_for_restore(&self) -> bool {
        self.bucket_standing().waits()
    }

    /// Returns whether the cluster has decided to keep a backup in its bucket.
    #[must_use]
    pub fn has_backup(&self) -> bool {
        self.bucket
            .is_some_and(|bucket| bucket.has_backup == Some(true))
    }

    /// Returns whether the cluster only reads the object store.
    #[must_use]
    pub fn is_rehearsal(&self) -> bool {
        self.restore.is_some_and(|restore| restore.is_rehearsal)
    }

    /// First producer id that is not allocated yet.
    #[must_use]
    pub const fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    #[must_use]
    pub fn deployment(&self, kind: &str, name: &str) -> Option<&Arc<Deployment>> {
        self.deployments.get(&DeploymentKey {
            kind: kind.to_owned(),
            name: name.to_owned(),
        })
    }

    /// Node that runs a deployment. A single node runs them all.
    #[must_use]
    pub fn owner(&self, key: &DeploymentKey) -> Option<Owner> {
        if self.is_spread() || self.owners.get(key).is_some() {
            return self.owners.get(key).copied();
        }
        self.deployments.get(key).filter(|_| has_tasks(&key.kind))?;
        let node = *self.brokers.keys().next()?;
        Some(Owner { node, epoch: 0 })
    }

    pub(crate) const fn owners(&self) -> &Map<DeploymentKey, Owner> {
        &self.owners
    }

    /// Last owner epoch that was assigned.
    #[must_use]
    pub const fn owner_epoch(&self) -> u64 {
        self.owner_epoch
    }

    /// Deployments by kind and name.
    #[must_use]
    pub const fn deployments(&self) -> &Map<DeploymentKey, Arc<Deployment>> {
        &self.deployments
    }

    /// Subject with this name, even if all its versions are soft-deleted.
    #[must_use]
    pub fn subject(&self, name: &str) -> Option<&Arc<Subject>> {
        self.subjects.get(name)
    }

    /// Subjects by name, including those whose versions are all soft-deleted.
    #[must_use]
    pub const fn subjects(&self) -> &Map<Arc<str>, Arc<Subject>> {
        &self.subjects
    }

    /// Schema with this id. It exists while any version uses it, including soft-deleted ones.
    #[must_use]
    pub fn schema(&self, id: i32) -> Option<&Arc<Schema>> {
        self.schemas.get(&id)
    }

    /// Lowest id of a schema with this content. Only an import makes several.
    #[must_use]
    pub fn schema_id_of(&self, schema: &Schema) -> Option<i32> {
        self.schema_ids.get(schema).copied()
    }

    /// Lowest id of a schema with this [GUID](Schema::guid).
    #[must_use]
    pub fn schema_id_of_guid(&self, guid: [u8; 16]) -> Option<i32> {
        let mut all = self.schema_guids.iter();
        all.find_map(|(id, known)| (*known.as_bytes() == guid).then_some(*id))
    }

    /// Last assigned schema id, or 0.
    #[must_use]
    pub const fn last_schema_id(&self) -> i32 {
        self.schema_id
    }

    /// Mode of a subject, or the global mode, if it is set.
    #[must_use]
    pub fn schema_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.schema_modes.get(&subject.map(str::to_owned)).copied()
    }

    /// Subjects that links have imported, with the name of the link.
    pub(crate) const fn linked_subjects(&self) -> &Map<Arc<str>, String> {
        &self.linked_subjects
    }

    /// Global compatibility level, if it is set.
    #[must_use]
    pub fn compatibility(&self) -> Option<&str> {
        self.compatibility.as_deref()
    }

    /// Compatibility level of the subject, if it is set.
    #[must_use]
    pub fn subject_compatibility(&self, subject: &str) -> Option<&str> {
        self.subject_compatibility.get(subject).map(String::as_str)
    }

    /// Effective options of a topic with these overrides, in the order of precedence of
    /// [`Topic::config`].
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] for the first unknown name or invalid value.
    pub fn topic_config(&self, overrides: &BTreeMap<String, String>) -> Result<TopicConfig, Error> {
        let inherited =
            |def: &ConfigDef| Some((def.name.to_owned(), self.topic_default(def)?.into_owned()));
        let mut merged: BTreeMap<String, String> = millstream_types::TOPIC_CONFIGS
            .iter()
            .filter_map(inherited)
            .collect();
        merged.extend(
            overrides
                .iter()
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        if let Some((name, value)) = crate::configs::tiered_default(overrides) {
            merged
                .entry(name.to_owned())
                .or_insert_with(|| value.to_owned());
        }
        for (name, value) in crate::cold_retention::options(self, overrides) {
            merged.insert(name.to_owned(), value);
        }
        Ok(TopicConfig::parse(&merged)?)
    }
}

impl Image {
    /// Value that replaces the default of an option for topics that do not set it. Uses the first
    /// of the corresponding broker options that is set at all: for this broker, for all brokers, or
    /// at the start of this node.
    #[must_use]
    pub fn topic_default(&self, definition: &ConfigDef) -> Option<Cow<'_, str>> {
        definition.inherited().find_map(|(name, units)| {
            let own = self
                .node
                .and_then(|node| self.broker_config(Some(node)))
                .and_then(|options| options.get(name));
            let cluster = || {
                self.broker_config(None)
                    .and_then(|options| options.get(name))
            };
            let set = own
                .or_else(cluster)
                .or_else(|| self.static_configs.get(name))?;
            // The value was validated when it was set. A negative value means no limit, so it is
            // not converted between units.
            let coarse = if units == 1 {
                None
            } else {
                set.trim().parse::<i64>().ok().filter(|number| *number >= 0)
            };
            Some(coarse.map_or(Cow::Borrowed(set.as_str()), |number| {
                Cow::Owned(number.saturating_mul(units).to_string())
            }))
        })
    }
}

impl From<BrokerRecord> for Broker {
    fn from(record: BrokerRecord) -> Self {
        Self {
            id: record.broker,
            incarnation: record.incarnation,
            directory: record.directory,
            epoch: record.epoch,
            listeners: record.listeners,
            rack: record.rack,
            capacity: record.capacity,
            fenced: record.fenced,
            draining: false,
        }
    }
}

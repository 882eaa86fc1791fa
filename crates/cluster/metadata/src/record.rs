//! Records of the metadata log. They state facts, not commands, so that different versions replay
//! them identically.
//!
//! Stored as JSON, each under a tag with name and version (`"topic.1"`). Tags are stored: never
//! reuse or rename one. If the fields of a record change, the record gets a new tag with the next
//! version, and the old one stays readable. Unknown tags and fields are errors.

use crate::DeploymentKey;
use crate::Error;
use crate::access::{Acl, Role, Token};
use crate::admission::Capacity;
use crate::owners::Owner;
use crate::quotas::Entity;
use millstream_sasl::{Credential, Scram};
use millstream_types::{
    Beginning, BrokerEpoch, BrokerId, ClusterId, ControllerEpoch, DirectoryId, LeaderEpoch, Offset,
    PartitionIndex, ProducerId, TopicId,
};
use millstream_upgrade::metadata::{FORMAT_OF_0_4, convert};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Record {
    /// Identity and feature level of the cluster.
    #[serde(rename = "cluster.1")]
    Cluster {
        /// Assigned when the cluster is formed, and never changed.
        cluster_id: ClusterId,
        /// Feature level that nodes may use. It only increases.
        feature_level: i16,
    },
    /// Start of a controller's term.
    #[serde(rename = "controller.1")]
    Controller { epoch: ControllerEpoch },
    /// Last assigned numbers. Snapshots have it, because the records that contained the numbers may
    /// be gone. Restores and links skip numbers with it.
    #[serde(rename = "counters.1")]
    Counters {
        /// Last assigned broker epoch.
        broker_epoch: BrokerEpoch,
        /// Last assigned schema id.
        schema_id: i32,
    },
    /// First or repeated registration of a broker.
    #[serde(rename = "register-broker.1")]
    RegisterBroker(BrokerRecord),
    /// The broker must not lead partitions or serve reads.
    #[serde(rename = "fence-broker.1")]
    FenceBroker {
        broker: BrokerId,
        epoch: BrokerEpoch,
    },
    /// The broker may lead partitions again.
    #[serde(rename = "unfence-broker.1")]
    UnfenceBroker {
        broker: BrokerId,
        epoch: BrokerEpoch,
    },
    /// The broker is about to stop.
    #[serde(rename = "drain-broker.1")]
    DrainBroker {
        broker: BrokerId,
        epoch: BrokerEpoch,
    },
    /// The registration of the broker is removed.
    #[serde(rename = "unregister-broker.1")]
    UnregisterBroker {
        broker: BrokerId,
        epoch: BrokerEpoch,
    },
    /// A new topic. Records for its partitions follow.
    #[serde(rename = "topic.1")]
    Topic(TopicRecord),
    /// A new partition.
    #[serde(rename = "partition.1")]
    Partition(PartitionRecord),
    /// Change of a partition.
    #[serde(rename = "partition-change.1")]
    PartitionChange(PartitionChange),
    /// Replaces the eligible leader replicas of a partition (KIP-966).
    #[serde(rename = "eligible-leaders.1")]
    EligibleLeaders(EligibleLeaders),
    /// Replaces the reports of a partition whose last eligible replica has lost records.
    #[serde(rename = "log-reports.1")]
    LogReports {
        topic: TopicId,
        partition: PartitionIndex,
        reports: Vec<LogReport>,
    },
    /// Replaces the replicas of a partition that take no writes because of their disks.
    #[serde(rename = "offline-replicas.1")]
    OfflineReplicas {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<BrokerId>,
    },
    /// Replaces the replicas that were added to a partition and have not been in sync yet.
    #[serde(rename = "adding-replicas.1")]
    AddingReplicas {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<BrokerId>,
    },
    /// Starts, changes or ends the move of a partition.
    #[serde(rename = "reassignment.1")]
    Reassignment {
        topic: TopicId,
        partition: PartitionIndex,
        reassignment: Option<Box<crate::reassignment::Reassignment>>,
    },
    /// Sets the replication factor of a topic, or makes it automatic. Ends a manual assignment.
    #[serde(rename = "wanted-replicas.1")]
    WantedReplicas {
        topic: TopicId,
        replicas: Option<usize>,
    },
    /// The topic keeps the replication factor with which it was created.
    #[serde(rename = "fixed-replication.1")]
    FixedReplication { topic: TopicId },
    /// A client has assigned the replicas of the topic.
    #[serde(rename = "manual-assignment.1")]
    ManualAssignment { topic: TopicId },
    /// A restore from the object store has begun.
    #[serde(rename = "restore.1")]
    Restore(crate::restore::Restore),
    /// Replaces the cluster's relation to its bucket.
    #[serde(rename = "bucket.1")]
    Bucket(crate::bucket::Bucket),
    /// Sets [`crate::Topic::is_restoring`].
    #[serde(rename = "restoring.1")]
    Restoring { topic: TopicId, is_restoring: bool },
    /// Adds to [`crate::Topic::forks`].
    #[serde(rename = "fork.1")]
    Fork {
        topic: TopicId,
        fork: crate::restore::Fork,
    },
    /// Sets [`crate::Topic::link`].
    #[serde(rename = "link.1")]
    Link {
        topic: TopicId,
        link: Option<crate::links::Link>,
    },
    /// Sets or unsets the link that imports a subject.
    #[serde(rename = "linked-subject.1")]
    LinkedSubject {
        subject: String,
        link: Option<String>,
    },
    /// Sets [`crate::Topic::policy_changes`].
    #[serde(rename = "policy-changes.1")]
    PolicyChanges { topic: TopicId, count: u64 },
    /// Sets [`crate::Topic::has_grown`].
    #[serde(rename = "grown.1")]
    Grown { topic: TopicId },
    /// Sets [`crate::Topic::beginning`].
    #[serde(rename = "beginning.1")]
    Beginning {
        topic: TopicId,
        beginning: Beginning,
    },
    /// Sets [`crate::Image::is_spread`].
    #[serde(rename = "spread.1")]
    Spread {},
    /// Node id that the cluster assigned to a data folder.
    #[serde(rename = "node.1")]
    Node {
        node: BrokerId,
        directory: DirectoryId,
    },
    /// Sets [`crate::Image::is_removed`], until a [`Record::Node`] assigns the id again.
    #[serde(rename = "remove-node.1")]
    RemoveNode { node: BrokerId },
    /// Sets or unsets a topic option.
    #[serde(rename = "topic-config.1")]
    TopicConfig(TopicConfigRecord),
    /// Sets or unsets an option of one broker or of all brokers.
    #[serde(rename = "broker-config.1")]
    BrokerConfig(BrokerConfigRecord),
    /// Sets or unsets an option of a subscription to client metrics.
    #[serde(rename = "client-metrics.1")]
    ClientMetrics(ClientMetricsRecord),
    /// Sets or unsets a client quota.
    #[serde(rename = "client-quota.1")]
    ClientQuota(ClientQuotaRecord),
    /// Sets or unsets a group option.
    #[serde(rename = "group-config.1")]
    GroupConfig(GroupConfigRecord),
    /// Sets a user's SCRAM credential.
    #[serde(rename = "user-scram-credential.1")]
    UserScramCredential(ScramCredentialRecord),
    /// Removes a user's SCRAM credential.
    #[serde(rename = "remove-user-scram-credential.1")]
    RemoveUserScramCredential { user: String, mechanism: Scram },
    /// From now on every node enforces permissions, whatever its options are.
    #[serde(rename = "enforce-permissions.1")]
    EnforcePermissions {},
    #[serde(rename = "acl.1")]
    Acl(Acl),
    #[serde(rename = "remove-acl.1")]
    RemoveAcl(Acl),
    /// Sets or unsets a user's role.
    #[serde(rename = "role.1")]
    Role {
        user: String,
        role: Option<Role>,
        /// Limits `read-only` to the groups whose names begin with its user's.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_own_groups: bool,
    },
    /// A new API token or session.
    #[serde(rename = "token.1")]
    Token(Token),
    #[serde(rename = "remove-token.1")]
    RemoveToken { sha256: String },
    /// Names in a node's `sasl.users` and `sasl.users.file`.
    #[serde(rename = "initial-users.1")]
    InitialUsers {
        broker: BrokerId,
        users: BTreeSet<String>,
    },
    /// Deletes a topic with its partitions and options.
    #[serde(rename = "remove-topic.1")]
    RemoveTopic { topic: TopicId },
    /// Allocates a block of producer ids.
    #[serde(rename = "producer-id-block.1")]
    ProducerIdBlock {
        /// Broker that owns the block.
        broker: BrokerId,
        /// First producer id that is not allocated yet.
        next: ProducerId,
    },
    /// Creates or changes a deployment.
    #[serde(rename = "deployment.1")]
    Deployment(DeploymentRecord),
    /// Gives a deployment to a node.
    #[serde(rename = "owner.1")]
    Owner { key: DeploymentKey, owner: Owner },
    /// Last owner epoch in a snapshot, which may be that of a deleted deployment.
    #[serde(rename = "owner-epoch.1")]
    OwnerEpoch { epoch: u64 },
    /// Deletes a deployment.
    #[serde(rename = "remove-deployment.1")]
    RemoveDeployment {
        /// Kind of the deployment, such as a function or a connector.
        kind: String,
        /// Name, unique within the kind.
        name: String,
    },
    /// A schema version of a subject.
    #[serde(rename = "schema.1")]
    Schema(SchemaRecord),
    /// Sets or unsets a mode of the schema registry.
    #[serde(rename = "schema-mode.1")]
    SchemaMode {
        /// Subject, or `None` for the global mode.
        subject: Option<String>,
        mode: Option<crate::schemas::Mode>,
    },
    /// Sets or unsets a compatibility level.
    #[serde(rename = "schema-compatibility.1")]
    SchemaCompatibility {
        /// Subject, or `None` for the global level.
        subject: Option<String>,
        /// Level under Confluent's name, or `None` to restore the default.
        level: Option<String>,
    },
    /// Deletes a version of a subject.
    #[serde(rename = "schema-deleted.1")]
    SchemaDeleted {
        subject: String,
        version: i32,
        /// Set for a permanent deletion. After a soft deletion, the schema can still be found by
        /// id.
        permanent: bool,
    },
}

/// Name of the listener for traffic between nodes. Clients never see it.
pub const CLUSTER_LISTENER: &str = "CLUSTER";

/// Advertised listener of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// Listener name. Clients get the address of the listener that they connected to.
    pub name: String,
    /// Advertised host.
    pub host: String,
    /// Advertised port.
    pub port: u16,
}

/// Registration of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerRecord {
    pub broker: BrokerId,
    /// Random id of the broker's process, new at every start.
    pub incarnation: Uuid,
    /// Directory id of its data folder.
    pub directory: DirectoryId,
    /// Epoch of the registration. Requests with an older epoch are rejected.
    pub epoch: BrokerEpoch,
    /// Advertised listeners.
    pub listeners: Vec<Listener>,
    /// `broker.rack`, used for replica placement.
    pub rack: Option<String>,
    #[serde(default, skip_serializing_if = "Capacity::is_unlimited")]
    pub capacity: Capacity,
    /// A fenced broker must not lead partitions or serve reads.
    pub fenced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicRecord {
    /// Key of the topic in other records.
    pub id: TopicId,
    pub name: String,
}

/// Complete state of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecord {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// Leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// Increased with every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Increased with every change of the partition.
    pub partition_epoch: i32,
    /// Replicas. The first one is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// In-sync replicas, which have all acknowledged records.
    pub isr: Vec<BrokerId>,
}

/// Change of a partition. Absent fields stay unchanged. Epochs are part of the record and are not
/// computed during replay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionChange {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// New partition epoch.
    pub partition_epoch: i32,
    /// New leader with its epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// New in-sync replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isr: Option<Vec<BrokerId>>,
    /// New replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<BrokerId>>,
}

/// Log of one replica, as its broker has described it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogReport {
    pub broker: BrokerId,
    /// Leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    pub log_end: Offset,
    pub high_watermark: Offset,
    /// Set if files of the log were deleted or cut.
    pub has_lost_records: bool,
    /// The newest leader epochs that have records, oldest first, each with its first offset in this
    /// log. If the list is complete, it begins at the log start offset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl LogReport {
    /// Maximum length of [`LogReport::epochs`]. The high watermark reveals a log that ends even
    /// earlier.
    pub const EPOCHS_MAX: usize = 16;

    /// Stands for the log of a last eligible replica whose disk is gone. Any record may have been
    /// committed there.
    pub(crate) const LOST_DISK: Self = Self {
        broker: BrokerId::NONE,
        last_epoch: LeaderEpoch::NONE,
        log_end: Offset::ZERO,
        high_watermark: Offset(i64::MAX),
        has_lost_records: true,
        epochs: Vec::new(),
    };
}

/// Eligible leader replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EligibleLeaders {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub replicas: Vec<BrokerId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicConfigRecord {
    pub topic: TopicId,
    /// Kafka's name of the option.
    pub name: String,
    /// Value, or `None` to restore the default.
    pub value: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerConfigRecord {
    /// Broker, or `None` for all brokers.
    pub broker: Option<BrokerId>,
    /// Kafka's name of the option.
    pub name: String,
    /// Value, or `None` to restore the default.
    pub value: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientMetricsRecord {
    /// Name of the subscription.
    pub name: String,
    /// Kafka's name of the option.
    pub option: String,
    /// Value, or `None` to restore the default.
    pub value: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientQuotaRecord {
    pub entity: Entity,
    /// Kafka's name of the quota.
    pub key: String,
    /// Limit, or `None` to remove it.
    pub value: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupConfigRecord {
    /// Group id. The group does not have to exist.
    pub group: String,
    /// Kafka's name of the option.
    pub name: String,
    /// Value, or `None` to restore the broker's default.
    pub value: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramCredentialRecord {
    pub user: String,
    pub mechanism: Scram,
    /// Salt, iterations and keys.
    pub credential: Credential,
}

/// A deployment. Its kind defines the content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeploymentRecord {
    /// Kind of the deployment, such as a function or a connector.
    pub kind: String,
    /// Name, unique within the kind.
    pub name: String,
    /// Number of deploys under this name, starting at 1.
    pub generation: u32,
    /// Content, which this crate does not interpret. The log and all images share it.
    pub value: crate::deployments::Content,
}

/// Schema languages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SchemaType {
    #[serde(rename = "AVRO")]
    Avro,
    #[serde(rename = "JSON")]
    Json,
    #[serde(rename = "PROTOBUF")]
    Protobuf,
}

/// Reference from one schema to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaReference {
    /// Name of the referenced schema in the text.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// A schema version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaRecord {
    pub subject: String,
    /// Version within the subject, starting at 1.
    pub version: i32,
    /// Global schema id, starting at 1. Equal contents share one id across subjects.
    pub id: i32,
    pub schema_type: SchemaType,
    pub text: String,
    /// Referenced schemas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<SchemaReference>,
}

/// Encodes records that are committed together.
#[must_use]
pub fn encode(records: &[Record]) -> Vec<u8> {
    serde_json::to_vec(records)
        .expect("records are maps with text keys, which JSON can always hold")
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// [`Error::NewerRecord`] for an unknown tag or field, [`Error::CorruptRecord`] for any other
/// problem.
pub fn decode(bytes: &[u8]) -> Result<Vec<Record>, Error> {
    serde_json::from_slice(bytes).map_err(|error| {
        let reason = error.to_string();
        match unknown_tag(bytes) {
            Some(tag) => Error::NewerRecord { tag, reason },
            None => Error::CorruptRecord { reason },
        }
    })
}

/// Like [`decode`], for the records in a file of this format.
///
/// # Errors
/// As [`decode`].
pub fn decode_format(format: u32, bytes: &[u8]) -> Result<Vec<Record>, Error> {
    if format < FORMAT_OF_0_4
        && let Ok(mut records) = serde_json::from_slice(bytes)
    {
        convert(format, &mut records);
        return decode(records.to_string().as_bytes());
    }
    decode(bytes)
}

/// Tag of the first record in `bytes` that is well-formed JSON but cannot be decoded.
fn unknown_tag(bytes: &[u8]) -> Option<String> {
    let tagged: Vec<BTreeMap<String, serde_json::Value>> = serde_json::from_slice(bytes).ok()?;
    let mut single = tagged.into_iter().flatten();
    single.find_map(|(tag, body)| {
        let record = serde_json::Value::Object(serde_json::Map::from_iter([(tag.clone(), body)]));
        serde_json::from_value::<Record>(record)
            .is_err()
            .then_some(tag)
    })
}

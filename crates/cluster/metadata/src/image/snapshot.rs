//! Converts an image to records, which a snapshot stores.

use super::{Broker, CLEANUP_POLICY, Image, Topic};
use crate::record::{
    BrokerConfigRecord, BrokerRecord, ClientMetricsRecord, ClientQuotaRecord, DeploymentRecord,
    EligibleLeaders, GroupConfigRecord, PartitionRecord, Record, SchemaRecord,
    ScramCredentialRecord, TopicConfigRecord, TopicRecord,
};
use millstream_types::BrokerId;

impl Image {
    /// Records that create this image from an empty one.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let cluster = self
            .cluster
            .map(|(cluster_id, feature_level)| Record::Cluster {
                cluster_id,
                feature_level,
            });
        let head = [
            Record::Controller {
                epoch: self.controller_epoch,
            },
            Record::Counters {
                broker_epoch: self.broker_epoch,
                schema_id: self.schema_id,
            },
            Record::ProducerIdBlock {
                broker: BrokerId::NONE,
                next: self.next_producer_id,
            },
        ];
        cluster
            .into_iter()
            .chain(head)
            .chain(self.restore.map(Record::Restore))
            .chain(self.bucket.map(Record::Bucket))
            .chain(self.node_records())
            .chain(self.broker_records())
            .chain(self.client_metrics_records())
            .chain(self.quota_records())
            .chain(self.scram_records())
            .chain(self.access.records())
            .chain(self.topic_records())
            .chain(self.deployment_records().map(Record::Deployment))
            .chain(self.owner_records())
            .chain(self.schema_records())
    }

    fn node_records(&self) -> impl Iterator<Item = Record> {
        let spread = self.is_spread.then_some(Record::Spread {});
        let nodes = self.nodes.iter().map(|(node, directory)| Record::Node {
            node: *node,
            directory: *directory,
        });
        let removed = self.removed.keys().map(|&node| Record::RemoveNode { node });
        spread.into_iter().chain(nodes).chain(removed)
    }

    fn broker_records(&self) -> impl Iterator<Item = Record> {
        let brokers = self
            .brokers
            .values()
            .map(|broker| Record::RegisterBroker(broker_record(broker)));
        let draining = self.brokers.values().filter(|broker| broker.draining);
        let draining = draining.map(|broker| Record::DrainBroker {
            broker: broker.id,
            epoch: broker.epoch,
        });
        let configs = self.broker_configs.iter().flat_map(|(broker, options)| {
            options.iter().map(|(name, value)| {
                Record::BrokerConfig(BrokerConfigRecord {
                    broker: *broker,
                    name: name.clone(),
                    value: Some(value.clone()),
                })
            })
        });
        let of_groups = self.group_configs.iter().flat_map(|(group, options)| {
            options.iter().map(|(name, value)| {
                let group = group.to_string();
                let name = name.clone();
                let value = Some(value.clone());
                Record::GroupConfig(GroupConfigRecord { group, name, value })
            })
        });
        brokers.chain(draining).chain(configs).chain(of_groups)
    }

    fn client_metrics_records(&self) -> impl Iterator<Item = Record> {
        self.client_metrics.iter().flat_map(|(name, options)| {
            options.iter().map(|(option, value)| {
                let name = name.to_string();
                let option = option.clone();
                let value = Some(value.clone());
                Record::ClientMetrics(ClientMetricsRecord {
                    name,
                    option,
                    value,
                })
            })
        })
    }

    fn quota_records(&self) -> impl Iterator<Item = Record> {
        self.client_quotas.iter().flat_map(|(entity, limits)| {
            limits.iter().map(|(key, value)| {
                let record = ClientQuotaRecord {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: Some(*value),
                };
                Record::ClientQuota(record)
            })
        })
    }

    fn scram_records(&self) -> impl Iterator<Item = Record> {
        self.scram_credentials
            .iter()
            .map(|((user, mechanism), credential)| {
                let user = user.clone();
                let mechanism = *mechanism;
                let credential = (**credential).clone();
                Record::UserScramCredential(ScramCredentialRecord {
                    user,
                    mechanism,
                    credential,
                })
            })
    }

    fn topic_records(&self) -> impl Iterator<Item = Record> {
        self.topics.values().flat_map(|topic| {
            let head = Record::Topic(TopicRecord {
                id: topic.id,
                name: topic.name.to_string(),
            });
            let fixed = topic
                .fixed_replication
                .then_some(Record::FixedReplication { topic: topic.id });
            let wanted = topic
                .wanted_replicas
                .map(|replicas| Record::WantedReplicas {
                    topic: topic.id,
                    replicas: Some(replicas),
                });
            let manual = topic
                .manual_assignment
                .then_some(Record::ManualAssignment { topic: topic.id });
            let restoring = topic.is_restoring.then_some(Record::Restoring {
                topic: topic.id,
                is_restoring: true,
            });
            let forks = topic.forks.iter().map(|fork| Record::Fork {
                topic: topic.id,
                fork: fork.clone(),
            });
            let link = topic.link.is_some().then(|| Record::Link {
                topic: topic.id,
                link: topic.link.clone(),
            });
            let beginning = (topic.beginning.cut > 0).then(|| Record::Beginning {
                topic: topic.id,
                beginning: topic.beginning.clone(),
            });
            let partitions = partition_records(topic)
                .chain(eligible_records(topic))
                .chain(adding_records(topic))
                .chain(crate::reassignment::records(topic))
                .chain(crate::log_reports::records(topic))
                .chain(crate::offline_replicas::records(topic));
            std::iter::once(head)
                .chain(fixed)
                .chain(wanted)
                .chain(manual)
                .chain(restoring)
                .chain(forks)
                .chain(link)
                .chain(beginning)
                .chain(partitions)
                .chain(config_records(topic))
                .chain(policy_changes(topic))
                .chain(topic.has_grown.then_some(Record::Grown { topic: topic.id }))
        })
    }

    fn owner_records(&self) -> impl Iterator<Item = Record> {
        let owners = self.owners.iter().map(|(key, owner)| Record::Owner {
            key: key.clone(),
            owner: *owner,
        });
        let epoch = self.owner_epoch;
        owners.chain((epoch > 0).then_some(Record::OwnerEpoch { epoch }))
    }

    pub(crate) fn deployment_records(&self) -> impl Iterator<Item = DeploymentRecord> {
        self.deployments
            .iter()
            .map(|(key, deployment)| DeploymentRecord {
                kind: key.kind.clone(),
                name: key.name.clone(),
                generation: deployment.generation,
                value: deployment.value.clone(),
            })
    }

    fn schema_records(&self) -> impl Iterator<Item = Record> {
        let versions = self.subjects.iter().flat_map(move |(name, subject)| {
            subject.versions.iter().flat_map(move |(number, version)| {
                let live = self.schema(version.id).map(|schema| {
                    Record::Schema(SchemaRecord {
                        subject: name.to_string(),
                        version: *number,
                        id: version.id,
                        schema_type: schema.schema_type,
                        text: schema.text.clone(),
                        references: schema.references.clone(),
                    })
                });
                let deleted = version.deleted.then(|| Record::SchemaDeleted {
                    subject: name.to_string(),
                    version: *number,
                    permanent: false,
                });
                live.into_iter().chain(deleted)
            })
        });
        let all = self.compatibility.iter().map(|level| (None, level));
        let own = self
            .subject_compatibility
            .iter()
            .map(|(subject, level)| (Some(subject.to_string()), level));
        let levels = all
            .chain(own)
            .map(|(subject, level)| Record::SchemaCompatibility {
                subject,
                level: Some(level.clone()),
            });
        let modes = self
            .schema_modes
            .iter()
            .map(|(subject, mode)| Record::SchemaMode {
                subject: subject.clone(),
                mode: Some(*mode),
            });
        let linked = self.linked_subjects.iter();
        let linked = linked.map(|(subject, link)| Record::LinkedSubject {
            subject: subject.to_string(),
            link: Some(link.clone()),
        });
        versions.chain(levels).chain(modes).chain(linked)
    }
}

pub(crate) fn broker_record(broker: &Broker) -> BrokerRecord {
    BrokerRecord {
        broker: broker.id,
        incarnation: broker.incarnation,
        directory: broker.directory,
        epoch: broker.epoch,
        listeners: broker.listeners.clone(),
        rack: broker.rack.clone(),
        capacity: broker.capacity,
        fenced: broker.fenced,
    }
}

fn partition_records(topic: &Topic) -> impl Iterator<Item = Record> {
    topic.partitions().map(|(index, partition)| {
        Record::Partition(PartitionRecord {
            topic: topic.id,
            partition: index,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
        })
    })
}

fn eligible_records(topic: &Topic) -> impl Iterator<Item = Record> {
    let some = topic
        .partitions()
        .filter(|(_, partition)| !partition.elr.is_empty());
    some.map(|(index, partition)| {
        Record::EligibleLeaders(EligibleLeaders {
            topic: topic.id,
            partition: index,
            replicas: partition.elr.clone(),
        })
    })
}

fn adding_records(topic: &Topic) -> impl Iterator<Item = Record> {
    let growing = topic
        .partitions()
        .filter(|(_, state)| !state.adding.is_empty());
    growing.map(|(partition, state)| Record::AddingReplicas {
        topic: topic.id,
        partition,
        replicas: state.adding.clone(),
    })
}

/// Returns the record for a count that differs from the one that [`config_records`] gives.
fn policy_changes(topic: &Topic) -> Option<Record> {
    let replayed = u64::from(topic.overrides.contains_key(CLEANUP_POLICY));
    (topic.policy_changes != replayed).then_some(Record::PolicyChanges {
        topic: topic.id,
        count: topic.policy_changes,
    })
}

fn config_records(topic: &Topic) -> impl Iterator<Item = Record> {
    topic.overrides.iter().map(|(name, value)| {
        Record::TopicConfig(TopicConfigRecord {
            topic: topic.id,
            name: name.clone(),
            value: Some(value.clone()),
        })
    })
}

//! The topic of the audit log.

use crate::settings::AuditRetention;
use millstream_metadata::configs::{Replace, Resource};
use millstream_metadata::topics::TopicRef;
use millstream_metadata::{Topic, automatic_factor, default_min_isr};
use millstream_record::Columns;
use millstream_router::Router;
use millstream_task::Topics;
use millstream_types::internal_topics::AUDIT_TOPIC;
use millstream_types::{PartitionIndex, TopicPartition};
use std::collections::BTreeMap;

const PARTITION: PartitionIndex = PartitionIndex(0);

pub struct AuditTopic {
    pub topics: Router,
    pub retention: AuditRetention,
}

impl AuditTopic {
    /// Appends one record per event. Creates the topic if necessary.
    pub(super) async fn append(&self, events: &[String]) -> Result<(), String> {
        let id = match self.topics.quorum.image().topic_named(AUDIT_TOPIC) {
            Some(topic) => self.configure(topic).await.map(|()| topic.id)?,
            None => {
                let options = self.options(automatic_factor(&self.topics.quorum.image()));
                self.topics
                    .create(AUDIT_TOPIC, 1, &options)
                    .await
                    .map_err(|error| error.to_string())?
                    .id
            }
        };
        let mut records = Columns::default();
        let now = self.topics.runtime.clock.now();
        for event in events {
            records.push(now.0, None, Some(event.as_bytes()), []);
        }
        let appended = self
            .topics
            .append(TopicPartition::new(id, PARTITION), &records)
            .await;
        appended.map(drop).map_err(|error| error.to_string())
    }

    async fn configure(&self, topic: &Topic) -> Result<(), String> {
        let options = self.options(topic.replication_factor());
        // Only the leader applies its settings, so that nodes with different ones do not alternate.
        let leader = topic.partition(PARTITION).map(|state| state.leader);
        if topic.overrides == options || leader != Some(self.topics.quorum.node_id()) {
            return Ok(());
        }
        let replace = Replace {
            resource: Resource::Topic(TopicRef::Id(topic.id)),
            options,
            validate_only: false,
        };
        self.topics
            .quorum
            .ask(replace)
            .await
            .map_err(|error| error.to_string())
    }

    /// Options of the topic. They are set so that changed defaults of the brokers cannot erase or
    /// block the log.
    fn options(&self, replicas: usize) -> BTreeMap<String, String> {
        let options = [
            ("cleanup.policy", "delete".to_owned()),
            ("max.message.bytes", (1 << 20).to_string()),
            ("message.timestamp.type", "LogAppendTime".to_owned()),
            ("min.insync.replicas", default_min_isr(replicas).to_string()),
            ("retention.bytes", self.retention.bytes.to_string()),
            ("retention.ms", self.retention.ms.to_string()),
            ("segment.bytes", (64 << 20).to_string()),
        ];
        options
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}

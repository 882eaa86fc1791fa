//! The topic of the audit log. Its leader appends the events of all nodes.

use crate::adapters::topics::LogTopics;
use crate::cluster::cluster_address;
use crate::settings::AuditRetention;
use bytes::Bytes;
use millstream_metadata::access::AUDIT_TOPIC;
use millstream_metadata::configs::{Replace, Resource};
use millstream_metadata::topics::TopicRef;
use millstream_metadata::{Topic, automatic_factor, default_min_isr};
use millstream_peer::Client;
use millstream_record::Columns;
use millstream_task::Topics;
use millstream_types::{PartitionIndex, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;

/// Number of the call between nodes that appends events. The quorum's calls have lower numbers.
pub const APPEND_CALL: u16 = 400;
const CALL_TIMEOUT: Duration = Duration::from_secs(35);
const PARTITION: PartitionIndex = PartitionIndex(0);

pub struct AuditTopic {
    pub topics: LogTopics,
    pub client: Client,
    pub retention: AuditRetention,
}

impl AuditTopic {
    /// Passes lines of JSON to the topic's leader. The home node creates the topic.
    pub(super) async fn send(&self, lines: Bytes) -> Result<(), String> {
        let image = self.topics.quorum.image();
        let partition = image
            .topic_named(AUDIT_TOPIC)
            .and_then(|topic| topic.partition(PARTITION));
        let leader = partition.map_or(image.home(), |partition| partition.leader);
        if leader == self.topics.quorum.node_id() {
            return self.append(&lines).await;
        }
        let address = cluster_address(&image, leader).ok_or("the topic has no leader")?;
        self.client
            .call(&address, APPEND_CALL, lines, CALL_TIMEOUT)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Appends one record per line on this node.
    pub async fn append(&self, lines: &[u8]) -> Result<(), String> {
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
        lines
            .split(|byte| *byte == b'\n')
            .for_each(|line| records.push(now.0, None, Some(line), []));
        let appended = self
            .topics
            .append(TopicPartition::new(id, PARTITION), &records)
            .await;
        appended.map(drop).map_err(|error| error.to_string())
    }

    async fn configure(&self, topic: &Topic) -> Result<(), String> {
        let options = self.options(topic.replication_factor());
        if topic.overrides == options {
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

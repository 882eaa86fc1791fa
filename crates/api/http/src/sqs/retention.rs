//! The retention of queues. A dead-letter queue has none, unless a user has set one. A limit of bytes
//! stops the moves to it instead, and the node removes the records of its deleted messages.

use super::attributes::RETENTION;
use super::{Answer, Call};
use crate::ports::Node;
use crate::v1::queues::Queue;
use millstream_access::Document;
use millstream_events::WorkQueue;
use millstream_metadata::features::LEVEL_OF_TABLES;
use millstream_task::object::ObjectId;
use millstream_task::{Error, TopicView};
use std::collections::BTreeMap;

/// Returns the retention of the queue `name` if no user sets one. A queue that has none keeps that,
/// because it can have dead letters of a former policy.
pub fn default_seconds(node: &Node, name: &str) -> Option<i64> {
    let topic = node.topics.topic(&WorkQueue::own_topic(name));
    let keeps = topic.as_ref().is_some_and(TopicView::never_expires) || is_target(node, name);
    (!keeps || !has_level(node)).then_some(WorkQueue::RETENTION_SECONDS)
}

/// Returns the retention among the attributes of a request. An empty one asks for the default.
pub(super) fn given(attributes: &BTreeMap<String, String>) -> Option<&str> {
    let found = attributes.iter().find(|(name, _)| name.trim() == RETENTION);
    found.map(|(_, value)| value.as_str())
}

/// Returns the options of a topic with this retention. Retention removes whole segments, so a record
/// stays on disk for one to two of its periods.
pub(super) fn options(seconds: Option<i64>) -> [(String, String); 2] {
    let period_ms = seconds.unwrap_or(WorkQueue::RETENTION_SECONDS) * 1_000;
    let retention_ms = if seconds.is_some() { period_ms } else { -1 };
    [("retention.ms", retention_ms), ("segment.ms", period_ms)]
        .map(|(name, value)| (name.to_owned(), value.to_string()))
}

impl Call {
    /// Completes a spec whose attributes have given this retention.
    pub(super) fn complete_retention(&self, name: &str, spec: &mut WorkQueue, given: &str) {
        let is_default = given.is_empty() && spec.topic.is_none();
        spec.has_default_retention = is_default && has_level(&self.node);
        if is_default {
            spec.retention_seconds = default_seconds(&self.node, name);
        }
    }

    /// Ends the default retention of the dead-letter queue of `spec`. It precedes the storing of the
    /// policy, so that no interruption lets a dead letter expire.
    pub(super) async fn keep_dead_letters(&self, spec: &WorkQueue) -> Answer<()> {
        let policy = spec.redrive.as_ref();
        // `topic alter` can have set another retention.
        if let Some(target) = policy.and_then(|policy| Queue::find(&self.node, &policy.queue))
            && target.document.spec.has_default_retention
            && target.document.spec.retention_seconds == Some(WorkQueue::RETENTION_SECONDS)
        {
            let options = options(None).into();
            self.set_topic_options(&target.topic, options).await?;
        }
        Ok(())
    }
}

impl Queue {
    /// Returns the size from which it takes no dead letters, if they never expire.
    pub fn bytes_max(&self, node: &Node) -> Option<u64> {
        let is_limited = self.own_topic()?.never_expires() && has_level(node);
        is_limited.then(|| node.host.dead_letter_bytes_max())
    }

    pub async fn is_full(&self, node: &Node) -> bool {
        self.has_bytes(node, self.bytes_max(node)).await
    }

    /// Removes the records of deleted messages from a dead-letter queue that is half full.
    pub(super) async fn make_room(&self, node: &Node) {
        let Document { name, spec, .. } = &self.document;
        let half = self.bytes_max(node).map(|bytes| bytes / 2);
        let half = half.filter(|_| spec.has_default_retention || is_target(node, name));
        // The messages are deleted, and the next deletion tries again.
        if self.has_bytes(node, half).await
            && let Err(error) = self.remove_deleted(node).await
        {
            tracing::warn!(queue = name, %error, "could not remove the records of deleted messages");
        }
    }

    async fn has_bytes(&self, node: &Node, least: Option<u64>) -> bool {
        match self.own_topic().zip(least) {
            Some((topic, least)) => node.topics.readable_bytes(topic).await >= least,
            None => false,
        }
    }

    async fn remove_deleted(&self, node: &Node) -> Result<(), Error> {
        for (partition, start) in node.queues.counts(&self.reference()).await?.starts {
            node.topics.delete_records(partition, start).await?;
        }
        Ok(())
    }
}

fn has_level(node: &Node) -> bool {
    node.access.image().feature_level() >= LEVEL_OF_TABLES
}

/// Returns whether the policy of a queue names this one.
fn is_target(node: &Node, name: &str) -> bool {
    let graph = node.access.graph();
    let users = graph.users(&ObjectId::new("queue", name));
    users.iter().any(|user| user.id.kind == "queue")
}

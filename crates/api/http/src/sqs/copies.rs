//! The start of a new queue. A topic that a link has copied does not show which of its messages
//! were deleted in the source, so a queue on it must state its start.

use super::{Answer, Call, attributes};
use millstream_access::Right;
use millstream_events::{Delay, DelaySpec, WorkQueue};
use millstream_operations::QueueRef;
use millstream_task::StartAt;
use serde_json::json;

impl Call {
    /// Runs before the queue is stored, so that no worker gets a message from before its start.
    pub(super) async fn set_start(&self, name: &str, spec: &WorkQueue) -> Answer<()> {
        let node = &self.node;
        let topic = spec.read_topic(name);
        let is_copy = node.topics.is_copy(&topic);
        if is_copy && spec.from.is_none() {
            let reason = format!(
                "it is missing, and topic {topic:?} is a copy from another cluster, with the messages that were finished there; `--from earliest` delivers all of them again, and `--from latest` only new ones"
            );
            return Err(attributes::invalid("From", &reason));
        }
        let is_latest = spec.from == Some(StartAt::Latest);
        if is_copy && spec.topic.is_none() {
            self.take_over_topics(&topic, is_latest).await?;
        }
        if is_latest && (is_copy || spec.topic.is_some()) {
            let queue = QueueRef {
                name: name.to_owned(),
                id: spec.id,
                topic,
                returned: None,
            };
            node.queues.purge(&queue).await?;
        }
        Ok(())
    }

    /// Checks that the copies are promoted, and continues with their delayed messages.
    async fn take_over_topics(&self, topic: &str, is_latest: bool) -> Answer<()> {
        let node = &self.node;
        self.caller.require(Right::AlterConfigs(topic))?;
        node.topics.check_writable(topic)?;
        let key = Delay::key(topic);
        if node.topics.is_copy(&Delay::topic(topic)) && node.host.deployment(&key).is_none() {
            let from = if is_latest {
                node.access.now_ms().to_string()
            } else {
                "earliest".to_owned()
            };
            let spec = DelaySpec {
                from: Some(from),
                ..DelaySpec::default()
            };
            node.host.deploy_after(None, key, json!(spec), None).await?;
        }
        Ok(())
    }
}

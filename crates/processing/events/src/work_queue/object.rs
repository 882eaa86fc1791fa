//! Work queues as a kind of objects.

use crate::{Delay, DelaySpec, WorkQueue};
use async_trait::async_trait;
use millstream_task::object::{
    About, Footprint, Health, Object, ObjectId, ObjectKind, Probe, TopicNeed,
};
use millstream_task::{Error, StartAt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const NEEDS: &[TopicNeed] = &[TopicNeed::NotCompacted, TopicNeed::LargeBatches];

/// Settings of a work queue.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueSpec {
    /// Existing topic whose records are the messages. By default, the queue has its own topic.
    pub topic: Option<String>,
    /// Start of a new queue in an existing topic. A topic that a link has copied needs it.
    pub from: Option<StartAt>,
    /// Seconds that a worker has for a message before it is delivered again; 30 by default.
    pub visibility_seconds: Option<u32>,
    /// Seconds for which every new message is held back; 0 by default.
    pub delay_seconds: Option<u32>,
    /// Seconds for which a request waits for a message; 0 by default.
    pub wait_seconds: Option<u32>,
    /// Maximum size of a message; 1 MiB by default.
    pub message_bytes_max: Option<u32>,
    /// Age in seconds at which a message is dropped; 4 days by default, and never in a dead-letter queue.
    pub retention_seconds: Option<i64>,
    /// Queue that gets a message after `max_receives` deliveries.
    pub dead_letter_queue: Option<String>,
    /// Number of deliveries before a message moves to `dead_letter_queue`; 10 by default.
    pub max_receives: Option<u32>,
}

impl From<&WorkQueue> for QueueSpec {
    fn from(queue: &WorkQueue) -> Self {
        let policy = queue.redrive.as_ref();
        Self {
            topic: queue.topic.clone(),
            from: queue.from,
            visibility_seconds: Some(queue.visibility_seconds),
            delay_seconds: Some(queue.delay_seconds),
            wait_seconds: Some(queue.wait_seconds),
            message_bytes_max: Some(queue.message_bytes_max),
            retention_seconds: queue.retention_seconds,
            dead_letter_queue: policy.map(|policy| policy.queue.clone()),
            max_receives: policy.map(|policy| policy.receives_max),
        }
    }
}

/// A queue in either of its forms: a declared [`QueueSpec`], or a stored [`WorkQueue`].
#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub struct AnyQueue {
    spec: QueueSpec,
    is_deleted: bool,
}

impl TryFrom<Value> for AnyQueue {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        let (spec, is_deleted) = match WorkQueue::deserialize(&json) {
            Ok(stored) => (QueueSpec::from(&stored), stored.is_deleted),
            Err(_) => (QueueSpec::deserialize(json)?, false),
        };
        Ok(Self { spec, is_deleted })
    }
}

pub struct QueueObjects;

#[async_trait]
impl ObjectKind for QueueObjects {
    type Spec = AnyQueue;

    fn about(&self) -> About {
        About {
            has_progress: true,
            is_referenced: true,
            ..About::of_settings("queue", "document:queue", "queues")
        }
    }

    fn acl_name(&self, name: &str) -> String {
        WorkQueue::own_topic(name)
    }

    fn footprint(&self, name: &str, AnyQueue { spec, .. }: &AnyQueue) -> Footprint {
        let own = WorkQueue::own_topic(name);
        let other = spec.topic.as_deref();
        let mut footprint = Footprint::named(&own);
        footprint.inputs.push(other.unwrap_or(&own).to_owned());
        footprint.behavior.reads_stored = other.is_some() && spec.from != Some(StartAt::Latest);
        footprint.behavior.sends_stored = true;
        if other.is_none() {
            let of_delay = Delay.footprint(&own, &DelaySpec::default());
            footprint.owned = [vec![own], of_delay.owned, of_delay.dead_letters].concat();
        } else {
            footprint.owned.push(super::returned_topic(name));
        }
        let needs = footprint.owned.iter().map(|topic| (topic.clone(), NEEDS));
        footprint.needs = needs.collect();
        if let Some(target) = &spec.dead_letter_queue {
            footprint.dead_letters.push(WorkQueue::own_topic(target));
            footprint.uses.push(ObjectId::new("queue", target));
        }
        footprint
    }

    fn has(&self, queue: &AnyQueue) -> bool {
        !queue.is_deleted
    }

    fn schema(&self) -> Option<Value> {
        Some(schemars::schema_for!(QueueSpec).to_value())
    }

    async fn health(&self, object: &Object, probe: &dyn Probe) -> Result<Health, Error> {
        let mut health = probe.queue(&object.id.name).await?;
        // Its own topic has the times of the appends.
        health.is_reading &= object.footprint.own_input().is_none();
        Ok(health)
    }
}

//! Work queues as they are stored, and `/v1/queues`, which shows them. SQS's API does all the rest.

use crate::api::Api;
use crate::aws::Arn;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use futures::future::join_all;
use millstream_access::{Caller, Document, Right};
use millstream_events::{Delay, WorkQueue};
use millstream_operations::{QueueRef, Redrive};
use millstream_task::object::Object;
use millstream_task::{DeploymentKey, DeploymentState, Error, TopicView};
use serde_json::{Value, json};
use std::sync::Arc;

/// Number of queues that a listing counts at once.
const PARALLEL_MAX: usize = 32;

/// A stored queue with its topic.
pub struct Queue {
    pub document: Document<WorkQueue>,
    /// Name of the topic with the messages.
    pub topic: String,
    view: Option<TopicView>,
}

/// Numbers of messages.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub waiting: u64,
    pub running: u64,
    pub delayed: u64,
    /// Messages that retention has removed recently, before their deletion.
    pub expired: u64,
    /// Set while the limit of running messages holds back the waiting ones.
    pub is_full: bool,
}

pub fn routes() -> Api {
    let row = json!({
        "name": "jobs", "topic": "queue.jobs", "own_topic": true, "waiting": 12, "running": 3,
        "delayed": 0, "expired": 0, "dead": 1, "dead_letter_queue": "jobs-dead", "max_receives": 5,
        "visibility_seconds": 30, "delay_seconds": 0, "retention_seconds": 345_600,
        "arn": Arn::Queue("jobs").format(), "problem": null,
    });
    let doc = |summary: &str| RouteDoc::new(summary).needs(Permission::Login);
    let list_doc = doc(
        "List the work queues with the numbers of their messages. SQS's API at `POST /` uses them.",
    );
    Api::default()
        .get("/v1/queues", list, list_doc.response_like(json!([row])))
        .get(
            "/v1/queues/{name}",
            describe,
            doc("Show a work queue.").response_like(row),
        )
}

/// Refuses to delete a topic that a queue needs, apart from that queue.
pub fn check_not_of_queue(node: &Node, topic: &str) -> ApiResult<()> {
    let name = topic.split('.').nth(1).unwrap_or_default();
    let graph = node.access.graph();
    let owns = |one: &Arc<Object>| one.footprint.owned.iter().any(|own| own == topic);
    let mut all = graph.objects();
    let is_read = all.any(|one| one.footprint.own_input().is_some_and(|own| own == topic));
    let returned = Queue::find(node, name).and_then(|queue| queue.reference().returned);
    if (is_read || returned.as_deref() == Some(topic))
        && graph.find("queue", name).is_some_and(owns)
    {
        return Err(invalid(format!(
            "topic {topic:?} belongs to the queue {name:?}: use `millstream queue delete {name}` or `millstream queue purge {name}`"
        )));
    }
    Ok(())
}

impl Queue {
    pub fn find(node: &Node, name: &str) -> Option<Self> {
        Self::stored(node, name).filter(Self::exists)
    }

    /// Also returns the remains of a queue whose creation or deletion is not complete.
    pub fn stored(node: &Node, name: &str) -> Option<Self> {
        let mut document = node.access.document::<WorkQueue>(name).ok()?;
        let topic = document.spec.read_topic(name);
        let view = node.topics.topic(&topic);
        if let (None, Some(view)) = (&document.spec.topic, &view) {
            // The topic's option counts, which `topic alter` changes too.
            let option = view.configs.get("retention.ms");
            let age_ms = option.and_then(|text| text.parse::<i64>().ok());
            document.spec.retention_seconds = age_ms.filter(|ms| *ms >= 0).map(|ms| ms / 1_000);
        }
        Some(Self {
            document,
            topic,
            view,
        })
    }

    /// A queue ends with its own topic.
    pub fn exists(&self) -> bool {
        !self.document.spec.is_deleted && (self.view.is_some() || !self.has_own_topic())
    }

    /// Returns whether the caller may see its name. The workers of a queue that reads another topic
    /// have rights only on that topic and on the group.
    pub fn is_listed(&self, caller: &Caller) -> bool {
        caller.may(Right::Describe(&WorkQueue::own_topic(&self.document.name)))
            || (caller.may(Right::Describe(&self.topic))
                && caller.may(Right::DescribeGroup(&self.group())))
    }

    pub fn group(&self) -> String {
        format!("millstream-queue-{}", self.document.name)
    }

    pub fn has_own_topic(&self) -> bool {
        self.document.spec.topic.is_none()
    }

    pub fn own_topic(&self) -> Option<&TopicView> {
        self.view.as_ref().filter(|_| self.has_own_topic())
    }

    /// Returns the topic with messages that is deleted with the queue, if it exists.
    pub fn topic_to_delete(&self, node: &Node) -> Option<TopicView> {
        match self.reference().returned {
            Some(returned) => node.topics.topic(&returned),
            None => self.view.clone(),
        }
    }

    pub fn reference(&self) -> QueueRef {
        QueueRef {
            name: self.document.name.clone(),
            id: self.document.spec.id,
            topic: self.topic.clone(),
            returned: self.document.spec.returned_topic(&self.document.name),
        }
    }

    /// Returns the delay of its own topic, if a message has needed one.
    pub fn delay(&self, node: &Node) -> Option<DeploymentKey> {
        let key = Delay::key(&self.topic);
        (self.has_own_topic() && node.host.deployment(&key).is_some()).then_some(key)
    }

    /// Returns the redrive policy while its target exists and its author has the rights. Otherwise the messages stay.
    pub fn redrive(&self, node: &Node) -> Option<Redrive> {
        let policy = self.document.spec.redrive.as_ref()?;
        if self.lost_right(node).is_some() {
            return None;
        }
        let target = self.dead_letter_queue(node)?;
        Some(Redrive {
            receives_max: i16::try_from(policy.receives_max).ok()?,
            bytes_max: target.bytes_max(node),
            topic: target.topic,
        })
    }

    pub async fn counts(&self, node: &Node) -> Result<Counts, Error> {
        let stored = node.queues.counts(&self.reference()).await?;
        let delayed = match self.delay(node) {
            Some(_) => {
                Delay::waiting(node.topics.as_ref(), &self.topic)
                    .await?
                    .records
            }
            None => 0,
        };
        Ok(Counts {
            waiting: stored.waiting,
            running: stored.in_flight,
            delayed,
            expired: stored.expired,
            is_full: stored.is_full,
        })
    }

    /// Returns why the author of the redrive policy may not move messages any more.
    fn lost_right(&self, node: &Node) -> Option<String> {
        let target = WorkQueue::own_topic(&self.document.spec.redrive.as_ref()?.queue);
        let rights = [Right::Read(&self.topic), Right::Write(&target)];
        node.access
            .lost_right_of(self.document.author.as_ref()?, &rights)
    }

    fn dead_letter_queue(&self, node: &Node) -> Option<Self> {
        let policy = self.document.spec.redrive.as_ref()?;
        Self::find(node, &policy.queue).filter(Self::has_own_topic)
    }

    /// Describes accepted messages that its delay does not deliver.
    async fn delay_problem(&self, node: &Node) -> Option<String> {
        let topic = &self.topic;
        let delay = node.host.deployment(&self.delay(node)?)?;
        if delay.state == DeploymentState::Paused || delay.failure.is_some() {
            return Some(format!(
                "its delayed messages wait, because their delay does not run: see `millstream delay describe {topic}`"
            ));
        }
        let dead = node
            .cluster
            .topic(&Delay::dead_letter_topic(topic))
            .await
            .ok()?
            .row;
        (dead.records > 0).then(|| {
            format!(
                "{} delayed messages are dead letters in the topic {}, whose headers name the cause",
                dead.records, dead.name
            )
        })
    }

    async fn row(&self, node: &Node, caller: &Caller) -> Value {
        let spec = &self.document.spec;
        let policy = spec.redrive.as_ref();
        let mut problem = self.delay_problem(node).await;
        let mut dead = None;
        match (policy, self.dead_letter_queue(node)) {
            (Some(policy), None) => {
                problem = Some(format!(
                    "its dead-letter queue {:?} does not exist, so its messages are delivered without a limit: create that queue",
                    policy.queue
                ));
            }
            (_, Some(target)) if caller.may(Right::Describe(&target.topic)) => {
                match node.queues.counts(&target.reference()).await {
                    Ok(counts) => dead = Some(counts.waiting + counts.in_flight),
                    Err(error) => problem = Some(error.message),
                }
            }
            _ => {}
        }
        if let Some(target) = self.dead_letter_queue(node)
            && target.is_full(node).await
        {
            problem = Some(format!(
                "its dead-letter queue is full (task.dead.letters.bytes), so its messages are delivered without a limit: run `millstream queue redrive {0}` or `millstream queue purge {0}`",
                target.document.name
            ));
        }
        if let Some(reason) = self.lost_right(node) {
            problem = Some(format!(
                "it moves no dead letters, because {reason}: give the right back, or set the dead-letter queue again"
            ));
        }
        let counted = self.counts(node).await;
        let counts = counted.as_ref().ok();
        if counts.is_some_and(|counts| counts.is_full) {
            problem = Some("it has its maximum of 120,000 messages that were received and not deleted, so workers get no new ones: delete those that are done, and use delays instead of long countdowns".to_owned());
        }
        json!({
            "name": self.document.name, "topic": self.topic, "own_topic": self.has_own_topic(),
            "waiting": counts.map(|counts| counts.waiting),
            "running": counts.map(|counts| counts.running),
            "delayed": counts.map(|counts| counts.delayed),
            "expired": counts.map(|counts| counts.expired),
            "dead": dead,
            "dead_letter_queue": policy.map(|policy| &policy.queue),
            "max_receives": policy.map(|policy| policy.receives_max),
            "visibility_seconds": spec.visibility_seconds, "delay_seconds": spec.delay_seconds,
            "retention_seconds": spec.retention_seconds,
            "arn": Arn::Queue(&self.document.name).format(),
            "problem": counted.as_ref().err().map(Error::to_string).or(problem),
        })
    }
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let mut queues = Vec::new();
    for name in node.access.document_names::<WorkQueue>() {
        let queue = Queue::find(&node, &name);
        queues.extend(queue.filter(|queue| queue.is_listed(&caller)));
    }
    let mut rows = Vec::with_capacity(queues.len());
    for some in queues.chunks(PARALLEL_MAX) {
        let counting: Vec<_> = some.iter().map(|queue| queue.row(&node, &caller)).collect();
        rows.extend(join_all(counting).await);
    }
    Json(rows)
}

async fn describe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<Value>> {
    let Some(queue) = Queue::find(&node, &name).filter(|one| one.is_listed(&caller)) else {
        caller.require(Right::Describe(&WorkQueue::own_topic(&name)))?;
        return Err(not_found(format!(
            "queue {name:?} does not exist; `millstream queue create {name}` creates it, and `millstream queue list` shows all"
        )));
    };
    Ok(Json(queue.row(&node, &caller).await))
}

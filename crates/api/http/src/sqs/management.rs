//! Operations on whole queues. Changes need rights on the name `queue.NAME`, also if the queue
//! reads another topic.
//!
//! A creation stores the document before the topic, and a deletion marks the document first and
//! removes it last. So an interrupted change leaves no queue, and its repetition completes it.
//! The controller also completes an interrupted deletion.

use super::attributes::{self, COUNT_PREFIX};
use super::error::{missing, no_fifo, unknown_operation};
use super::move_tasks::MoveTasks;
use super::{Answer, AwsError, Call, DESCRIBE, is_identifier, name_in, retention};
use crate::aws::paging::Listing;
use crate::ports::Node;
use crate::v1::queues::{Counts, Queue};
use millstream_access::{Document, Right, Target, random_text};
use millstream_events::{Delay, WorkQueue};
use millstream_operations::{AlterTopic, NewTopic};
use millstream_task::{Error, between_steps};
use millstream_types::ErrorKind;
use millstream_types::internal_topics::is_internal;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Time after which a deletion that has not ended counts as interrupted.
const DELETION_MS_MAX: i64 = 60_000;
/// Options of a queue's own topic. They keep the node's defaults and the timestamps of other
/// writers from removing a message before the queue's retention.
const TOPIC_OPTIONS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("message.timestamp.type", "LogAppendTime"),
    ("max.message.bytes", "4194304"),
];

/// Input of all operations on one queue.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct QueueInput {
    queue_name: String,
    queue_url: String,
    attributes: BTreeMap<String, String>,
    attribute_names: Vec<String>,
    #[serde(rename = "tags")]
    tags: BTreeMap<String, String>,
}

impl Call {
    pub(super) async fn manage_queues(&self, operation: &str) -> Answer {
        let input: QueueInput = self.input()?;
        let url = input.queue_url.as_str();
        match operation {
            "CreateQueue" => self.create_queue(&input).await,
            "GetQueueUrl" => self.get_queue_url(&input.queue_name).await,
            "GetQueueAttributes" => self.get_queue_attributes(&input).await,
            "SetQueueAttributes" => self.set_queue_attributes(&input).await,
            "PurgeQueue" => self.purge_queue(url).await,
            "DeleteQueue" => self.delete_queue(url).await,
            "ListQueues" => self.list_queues(),
            "ListDeadLetterSourceQueues" => self.list_source_queues(url).await,
            "ListQueueTags" => self.list_queue_tags(url).await,
            "TagQueue" | "UntagQueue" => self.change_queue_tags(operation, url).await,
            "StartMessageMoveTask" => self.start_move_task().await,
            "ListMessageMoveTasks" => self.list_move_tasks().await,
            "CancelMessageMoveTask" => self.cancel_move_task().await,
            other => Err(unknown_operation(other)),
        }
    }

    async fn create_queue(&self, input: &QueueInput) -> Answer {
        let name = input.queue_name.as_str();
        check_name(name)?;
        let topic = WorkQueue::own_topic(name);
        self.caller.require(Right::Create(&topic))?;
        super::tags::check(name, &input.tags)?;
        // A concurrent creation stores its document first, so the topics are looked up before it.
        let mut topics = [topic.clone(), Delay::topic(&topic)].into_iter();
        let log = &self.node.topics;
        let is_taken_over = |one: &str| log.is_copy(&topic) && log.is_copy(one);
        let taken = topics.find(|one| log.topic(one).is_some() && !is_taken_over(one));
        match (Queue::stored(&self.node, name), taken) {
            (Some(queue), _) if queue.exists() => check_same(&queue.document, input)?,
            (Some(queue), _) if queue.document.spec.is_deleted => {
                let message = format!("queue {name:?} is being deleted: try again in a minute");
                if self.node.access.now_ms() - queue.document.modified_ms < DELETION_MS_MAX {
                    return Err(AwsError::new("QueueDeletedRecently", message));
                }
                remove_queue(&self.node, &queue).await?;
                // A conflict repeats the operation.
                return Err(Error::new(ErrorKind::Conflict, message).into());
            }
            (Some(queue), _) => {
                remove_delay(&self.node, &queue).await?;
                self.build_queue(queue.document, input).await?;
            }
            (None, Some(topic)) if !input.attributes.contains_key("Topic") => {
                let message = format!(
                    "queue {name:?} needs the topic {topic:?}, which exists and belongs to no queue: choose another name, delete the topic, or read it with the attribute Topic"
                );
                return Err(AwsError::new("QueueNameExists", message));
            }
            (None, _) => {
                let spec = WorkQueue::new(self.node.runtime.random.next_u64(), &random_text()?);
                self.build_queue(Document::new(name, spec), input).await?;
            }
        }
        if let Some(queue) = Queue::find(&self.node, name) {
            // The first use stores the start, so that messages that expire before any receive are
            // counted too.
            self.node.queues.counts(&queue.reference()).await?;
        }
        Ok(json!({"QueueUrl": self.queue_url(name)}))
    }

    /// A stored document keeps its id, because a concurrent creation may have answered already.
    async fn build_queue(
        &self,
        mut document: Document<WorkQueue>,
        input: &QueueInput,
    ) -> Answer<()> {
        let defaults = WorkQueue::new(document.spec.id, &document.spec.receipt_key);
        let mut spec = attributes::apply(defaults, &input.attributes)?;
        spec.tags.clone_from(&input.tags);
        let given_retention = retention::given(&input.attributes);
        self.complete_retention(&document.name, &mut spec, given_retention.unwrap_or(""));
        if let Some(topic) = &spec.topic {
            self.caller.require(Right::Read(topic))?;
            if is_internal(topic) || self.node.topics.topic(topic).is_none() {
                let reason =
                    format!("it is {topic:?}, expected a topic of `millstream topic list`");
                return Err(attributes::invalid("Topic", &reason));
            }
        }
        if let Some(topic) = spec.returned_topic(&document.name)
            && self.node.topics.topic(&topic).is_some()
        {
            let message = format!(
                "the queue needs the topic {topic:?}, which exists and belongs to no queue: choose another name, or delete the topic"
            );
            return Err(AwsError::new("QueueNameExists", message));
        }
        let name = WorkQueue::own_topic(&document.name);
        let owned = match spec.returned_topic(&document.name) {
            Some(returned) => vec![returned],
            None => vec![name.clone(), Delay::topic(&name)],
        };
        let target = Target::new("queue", &document.name);
        self.caller.check(&self.caller.owning(target, &owned))?;
        self.check_redrive(&document.name, &spec)?;
        self.set_start(&document.name, &spec).await?;
        self.keep_dead_letters(&spec).await?;
        let mut configs = topic_options(spec.retention_seconds);
        let takes_over = spec.topic.is_none() && self.node.topics.is_copy(&name);
        // The queue exists as soon as it has its document and its topic, so the options come first.
        if takes_over {
            // The default retention could delete messages that the source has kept.
            if given_retention.is_none() {
                configs.remove("retention.ms");
            }
            self.set_topic_options(&name, configs.clone()).await?;
        }
        if document.generation() == 0 || document.spec != spec {
            document.spec = spec;
            self.caller.store_document(&mut document).await?;
        }
        if takes_over || document.spec.topic.is_some() {
            return Ok(());
        }
        let topic = NewTopic {
            name,
            partitions: Some(1),
            replicas: None,
            configs,
        };
        self.node.cluster.create_topic(topic).await?;
        Ok(())
    }

    pub(super) async fn set_topic_options(
        &self,
        topic: &str,
        options: BTreeMap<String, String>,
    ) -> Answer<()> {
        let options = options.into_iter();
        let change = AlterTopic {
            configs: options.map(|(name, value)| (name, Some(value))).collect(),
            replicas: None,
            partitions: None,
        };
        self.node.cluster.alter_topic(topic, change).await?;
        Ok(())
    }

    async fn get_queue_url(&self, name: &str) -> Answer {
        if name.is_empty() {
            return Err(missing("QueueName"));
        }
        let queue = self.queue(name, DESCRIBE).await?;
        Ok(json!({"QueueUrl": self.queue_url(&queue.document.name)}))
    }

    async fn get_queue_attributes(&self, input: &QueueInput) -> Answer {
        let queue = self.queue(&input.queue_url, DESCRIBE).await?;
        let names = &input.attribute_names;
        let has_counts = (names.iter()).any(|name| name == "All" || name.starts_with(COUNT_PREFIX));
        let counts = if has_counts {
            queue.counts(&self.node).await?
        } else {
            Counts::default()
        };
        Ok(json!({"Attributes": attributes::select(&queue.document, counts, names)?}))
    }

    async fn set_queue_attributes(&self, input: &QueueInput) -> Answer {
        let topic = WorkQueue::own_topic(name_in(&input.queue_url)?);
        self.caller.require(Right::AlterConfigs(&topic))?;
        let mut document = self.queue(&input.queue_url, DESCRIBE).await?.document;
        let mut spec = attributes::apply(document.spec.clone(), &input.attributes)?;
        if spec.topic != document.spec.topic {
            let reason = "it can't be changed; create another queue";
            return Err(attributes::invalid("Topic", reason));
        }
        let sets_policy = input
            .attributes
            .keys()
            .any(|name| name.trim() == "RedrivePolicy");
        if sets_policy {
            self.check_redrive(&document.name, &spec)?;
            document.author = self.caller.author();
        }
        if spec.delay_seconds > 0 {
            self.require_no_rule(&document.name, "have DelaySeconds")?;
        }
        if sets_policy {
            self.keep_dead_letters(&spec).await?;
        }
        let given_retention = retention::given(&input.attributes);
        if let Some(given) = given_retention {
            self.complete_retention(&document.name, &mut spec, given);
        }
        document.spec = spec;
        self.caller.amend_document(&mut document).await?;
        if given_retention.is_some() {
            let options = retention::options(document.spec.retention_seconds);
            self.set_topic_options(&topic, options.into()).await?;
        }
        Ok(json!({}))
    }

    async fn purge_queue(&self, url: &str) -> Answer {
        let name = name_in(url)?;
        self.caller
            .require(Right::Delete(&WorkQueue::own_topic(name)))?;
        let queue = self.queue(url, DESCRIBE).await?;
        let node = self.node.clone();
        let work = async move {
            if let Some(delay) = queue.delay(&node) {
                node.host.purge(&delay).await?;
            }
            node.queues.purge(&queue.reference()).await?;
            queue.make_room(&node).await;
            Ok(())
        };
        self.caller
            .perform("purge", Target::new("queue", name), work)
            .await?;
        Ok(json!({}))
    }

    async fn delete_queue(&self, url: &str) -> Answer {
        let name = name_in(url)?;
        self.caller
            .require(Right::Delete(&WorkQueue::own_topic(name)))?;
        let mut queue = Queue::stored(&self.node, name).ok_or_else(super::error::no_queue)?;
        if !queue.document.spec.is_deleted {
            if queue.has_own_topic() {
                self.require_no_rule(name, "be deleted")?;
            }
            queue.document.spec.is_deleted = true;
            // The queue ends with this mark, also if the rest is interrupted.
            let access = self.node.access.clone();
            let mark = async move {
                access.store_progress(&mut queue.document).await?;
                Ok(queue)
            };
            queue = self
                .caller
                .perform("delete", Target::new("queue", name), mark)
                .await?;
        }
        remove_queue(&self.node, &queue).await?;
        Ok(json!({}))
    }

    fn list_queues(&self) -> Answer {
        let mut page = self.page_of_queues("QueueUrls", |_| true)?;
        if page["QueueUrls"].get(0).is_none() {
            page["QueueUrls"] = Value::Null;
        }
        Ok(page)
    }

    async fn list_source_queues(&self, url: &str) -> Answer {
        let target = self.queue(url, DESCRIBE).await?.document.name;
        self.page_of_queues("queueUrls", |spec| {
            (spec.redrive.as_ref()).is_some_and(|policy| policy.queue == target)
        })
    }

    fn page_of_queues(&self, field: &str, is_wanted: impl Fn(&WorkQueue) -> bool) -> Answer {
        let names = self.node.access.document_names::<WorkQueue>();
        let all = names.iter().map(|name| (name.as_str(), name.as_str()));
        self.input::<Listing>()?.page_of_queues(field, all, |name| {
            let queue = Queue::find(&self.node, name)?;
            (is_wanted(&queue.document.spec) && queue.is_listed(&self.caller))
                .then(|| json!(self.queue_url(name)))
        })
    }

    /// The node moves dead letters without a caller, so the one who sets the policy needs the
    /// rights for that.
    fn check_redrive(&self, name: &str, spec: &WorkQueue) -> Answer<()> {
        let Some(policy) = &spec.redrive else {
            return Ok(());
        };
        let source = spec.read_topic(name);
        let target = WorkQueue::own_topic(&policy.queue);
        self.caller.require(Right::Read(&source))?;
        self.caller.require(Right::Write(&target))?;
        let reason = match Queue::find(&self.node, &policy.queue) {
            _ if source == target => "has the topic that this queue reads: choose another one",
            None => "does not exist: create it first",
            Some(queue) if !queue.has_own_topic() => "only reads a topic: choose another one",
            Some(queue) if !attributes::allows_source(&queue.document.spec, name) => {
                "does not allow this queue: change its RedriveAllowPolicy"
            }
            Some(_) => return Ok(()),
        };
        Err(AwsError::invalid(format!(
            "Value for parameter RedrivePolicy is invalid. Reason: Dead letter target {:?} {reason}.",
            policy.queue
        )))
    }

    /// A rule writes to the topic directly, and would create it again after a deletion.
    fn require_no_rule(&self, name: &str, action: &str) -> Answer<()> {
        let topic = WorkQueue::own_topic(name);
        let graph = self.node.access.graph();
        let mut rules = graph
            .dependents()
            .filter(|one| one.id.kind == "rule" && self.caller.must_respect(one));
        let writer = rules.find(|rule| rule.footprint.writes().any(|one| *one == topic));
        match writer {
            None => Ok(()),
            Some(rule) => Err(AwsError::invalid(format!(
                "queue {name:?} can't {action} while it is a target of the {}: remove the target first",
                self.caller.mention(rule)
            ))),
        }
    }
}

/// Removes what interrupted deletions have left of their queues.
/// Returns whether it has found any deletion.
pub async fn finish_queue_deletions(node: &Node) -> bool {
    let mut has_found = false;
    for name in node.access.document_names::<WorkQueue>() {
        let deleted = Queue::stored(node, &name).filter(|queue| queue.document.spec.is_deleted);
        has_found |= deleted.is_some();
        if let Some(queue) = deleted
            && node.access.now_ms() - queue.document.modified_ms >= DELETION_MS_MAX
            && let Err(error) = remove_queue(node, &queue).await
        {
            tracing::warn!(
                name,
                error.message,
                "the deletion of a queue is not finished yet"
            );
        }
    }
    has_found
}

async fn remove_delay(node: &Node, queue: &Queue) -> Answer<()> {
    if let Some(delay) = queue.delay(node) {
        unless_gone(node.host.force_delete(&delay).await)?;
        if let Some(dead) = node.topics.topic(&Delay::dead_letter_topic(&queue.topic)) {
            unless_gone(node.topics.delete(&dead).await)?;
        }
    }
    Ok(())
}

async fn remove_queue(node: &Node, queue: &Queue) -> Answer<()> {
    between_steps(&queue.document.name)?;
    remove_delay(node, queue).await?;
    between_steps(&queue.document.name)?;
    node.queues.delete(&queue.reference()).await?;
    if let Ok(tasks) = node.access.document::<MoveTasks>(&queue.document.name) {
        unless_gone(node.access.finish_deletion(&tasks).await)?;
    }
    between_steps(&queue.document.name)?;
    if let Some(topic) = queue.topic_to_delete(node) {
        unless_gone(node.topics.delete(&topic).await)?;
    }
    between_steps(&queue.document.name)?;
    unless_gone(node.access.finish_deletion(&queue.document).await)
}

pub(super) fn check_name(name: &str) -> Answer<()> {
    if name.ends_with(".fifo") {
        return Err(no_fifo());
    }
    if !is_identifier(name) {
        return Err(AwsError::invalid(format!(
            "QueueName is {name:?}: expected 1 to 80 letters, digits, '_' or '-'"
        )));
    }
    Ok(())
}

/// As in SQS, only the given attributes are compared.
fn check_same(stored: &Document<WorkQueue>, input: &QueueInput) -> Answer<()> {
    let mut spec = attributes::apply(stored.spec.clone(), &input.attributes)?;
    spec.redrive_text.clone_from(&stored.spec.redrive_text);
    spec.tags.extend(input.tags.clone());
    if spec == stored.spec {
        return Ok(());
    }
    let message = format!(
        "A queue already exists with the same name and a different value for an attribute: change {:?} with SetQueueAttributes or TagQueue",
        stored.name
    );
    Err(AwsError::new("QueueNameExists", message))
}

pub(super) fn topic_options(retention_seconds: Option<i64>) -> BTreeMap<String, String> {
    let fixed = TOPIC_OPTIONS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    fixed
        .into_iter()
        .chain(retention::options(retention_seconds))
        .collect()
}

/// Accepts that a concurrent deletion was faster.
fn unless_gone(deleted: Result<(), Error>) -> Answer<()> {
    match deleted {
        Err(error) if error.kind != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

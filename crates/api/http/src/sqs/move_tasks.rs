//! The operations on message move tasks, which send the waiting messages of a dead-letter queue
//! back. The tasks of a queue are a document, so that every node can list and cancel them.

use super::error::{NO_QUEUE, NO_RESOURCE, unsupported};
use super::mover::Mover;
use super::{Answer, AwsError, Call, DESCRIBE, within};
use crate::aws::Arn;
use crate::ports::Node;
use crate::v1::buses::event_id;
use crate::v1::queues::Queue;
use millstream_access::{Document, DocumentKind, Right};
use millstream_events::WorkQueue;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// SQS's limits.
const TASKS_MAX: u32 = 10;
const RATE_MAX: u32 = 500;
/// Time without stored progress after which a task counts as interrupted.
const SILENCE_MS_MAX: i64 = 30_000;

/// The last tasks of a queue, newest first. Stored: never rename its fields.
#[derive(Default, Serialize, Deserialize)]
pub struct MoveTasks {
    queue_id: u64,
    pub tasks: Vec<MoveTask>,
}

impl DocumentKind for MoveTasks {
    const NOUN: &'static str = "move-tasks";
}

/// An entry of `ListMessageMoveTasks`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MoveTask {
    pub task_handle: String,
    pub status: Status,
    source_arn: String,
    destination_arn: Option<String>,
    #[serde(rename = "MaxNumberOfMessagesPerSecond")]
    pub rate: Option<u32>,
    #[serde(rename = "ApproximateNumberOfMessagesMoved")]
    pub moved: u64,
    approximate_number_of_messages_to_move: u64,
    pub failure_reason: Option<String>,
    started_timestamp: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Status {
    Running,
    Cancelling,
    Cancelled,
    Completed,
    Failed,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Input {
    source_arn: String,
    destination_arn: Option<String>,
    max_number_of_messages_per_second: Option<i64>,
    max_results: Option<i64>,
    task_handle: String,
}

impl MoveTasks {
    fn of(node: &Node, queue: &Queue) -> Document<Self> {
        let name = &queue.document.name;
        let stored = node.access.document::<Self>(name);
        let mut document = stored.unwrap_or_else(|_| Document::new(name, Self::default()));
        if document.spec.queue_id != queue.document.spec.id {
            document.spec.queue_id = queue.document.spec.id;
            document.spec.tasks.clear();
        }
        if node.access.now_ms() - document.modified_ms > SILENCE_MS_MAX
            && let Some(task) = document.spec.active()
        {
            task.status = Status::Failed;
            task.failure_reason =
                Some("the node of the task has stopped: start another task".to_owned());
        }
        document
    }

    pub fn active(&mut self) -> Option<&mut MoveTask> {
        let newest = self.tasks.first_mut();
        newest.filter(|task| matches!(task.status, Status::Running | Status::Cancelling))
    }
}

impl Call {
    pub(super) async fn start_move_task(&self) -> Answer {
        let input: Input = self.input()?;
        let rate = input.max_number_of_messages_per_second;
        let rate = within("MaxNumberOfMessagesPerSecond", rate, 1..=RATE_MAX)?;
        let name = name_in_arn(&input.source_arn)?;
        let queue = movable(name, self.queue_to_consume(name).await)?;
        let destination = match input.destination_arn.as_deref() {
            None | Some("") => None,
            Some(arn) => Some(name_in_arn(arn)?),
        };
        if let Some(to) = destination {
            self.caller
                .require(Right::Write(&WorkQueue::own_topic(to)))?;
            existing(to, self.queue(to, DESCRIBE).await)?;
            if to == name {
                let message = format!("queue {name:?} is the source: name another destination");
                return Err(AwsError::invalid(message));
            }
        }
        let mut document = MoveTasks::of(&self.node, &queue);
        if document.spec.active().is_some() {
            return Err(unsupported(format!(
                "queue {name:?} has a move task that is running: wait for its end, or cancel it"
            )));
        }
        let counts = self.node.queues.counts(&queue.reference()).await?;
        let task = MoveTask {
            task_handle: format!("{name}.{}", event_id(&self.node)),
            status: Status::Running,
            source_arn: input.source_arn.clone(),
            destination_arn: input.destination_arn.clone(),
            rate,
            moved: 0,
            approximate_number_of_messages_to_move: counts.waiting,
            failure_reason: None,
            started_timestamp: self.node.access.now_ms(),
        };
        let answer = json!({"TaskHandle": task.task_handle});
        document.spec.tasks.insert(0, task.clone());
        document.spec.tasks.truncate(TASKS_MAX as usize);
        let mover = Mover {
            node: self.node.clone(),
            caller: self.caller.clone(),
            destination: destination.map(str::to_owned),
            queue,
        };
        let offsets = mover.offsets().await?;
        self.caller.store_document(&mut document).await?;
        let tasks = &self.node.runtime.tasks;
        tasks.spawn_until_stopped("move task", mover.run(task, offsets));
        Ok(answer)
    }

    pub(super) async fn list_move_tasks(&self) -> Answer {
        let input: Input = self.input()?;
        let count = within("MaxResults", input.max_results, 1..=TASKS_MAX)?;
        let name = name_in_arn(&input.source_arn)?;
        let queue = movable(name, self.queue(name, DESCRIBE).await)?;
        let mut tasks = MoveTasks::of(&self.node, &queue).spec.tasks;
        tasks.truncate(count.unwrap_or(1) as usize);
        Ok(json!({"Results": tasks}))
    }

    pub(super) async fn cancel_move_task(&self) -> Answer {
        let handle = self.input::<Input>()?.task_handle;
        let missing = || {
            let message =
                format!("no running task has the handle {handle:?}: see ListMessageMoveTasks");
            AwsError::new(NO_RESOURCE, message)
        };
        let (name, _) = handle.split_once('.').ok_or_else(missing)?;
        let queue = movable(name, self.queue_to_consume(name).await)?;
        let mut document = MoveTasks::of(&self.node, &queue);
        let task = document
            .spec
            .active()
            .filter(|task| task.task_handle == handle)
            .ok_or_else(missing)?;
        let answer = json!({"ApproximateNumberOfMessagesMoved": task.moved});
        if task.status == Status::Running {
            task.status = Status::Cancelling;
            self.caller.store_document(&mut document).await?;
        }
        Ok(answer)
    }
}

fn name_in_arn(text: &str) -> Answer<&str> {
    match Arn::parse(text) {
        Some(Arn::Queue(name)) => Ok(name),
        _ => Err(AwsError::invalid(format!(
            "the ARN is {text:?}, expected that of a queue, such as {}",
            Arn::Queue("NAME").format()
        ))),
    }
}

/// Checks that a queue can be the source of a task.
fn movable(name: &str, found: Answer<Queue>) -> Answer<Queue> {
    match existing(name, found) {
        Ok(queue) if !queue.has_own_topic() => Err(unsupported(format!(
            "queue {name:?} only reads a topic, so it is no dead-letter queue: name the queue that has the dead letters"
        ))),
        found => found,
    }
}

fn existing(name: &str, found: Answer<Queue>) -> Answer<Queue> {
    found.map_err(|error| {
        if error.code == NO_QUEUE {
            AwsError::new(NO_RESOURCE, format!("queue {name:?} does not exist"))
        } else {
            error
        }
    })
}

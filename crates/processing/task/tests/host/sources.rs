//! Tests of sources: stored positions, new readers after errors, policies, and finished sources.

use crate::harness::{Node, state, until};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, Host, Kind, Lag, OperatorError,
    Plan, ResetTo, SourceBatch, SourceFailure, SourceOutput, SourcePlan, SourceReader, State, Work,
};
use millstream_task_memory::Operation;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{ErrorKind, Offset};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A source that returns numbers in pairs. Its spec is `{"end": n, "broken": k, "policy": ..}`.
#[derive(Default)]
struct Numbers {
    polls_to_fail: Arc<AtomicU32>,
    readers: Arc<AtomicU32>,
}

struct Counting {
    next: u64,
    /// Set for a slow source whose position is large enough for patches.
    is_patched: bool,
    end: u64,
    broken: Option<u64>,
    policy: ErrorPolicy,
    polls_to_fail: Arc<AtomicU32>,
}

#[async_trait]
impl Kind for Numbers {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Connector
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Err(Error::new(ErrorKind::Internal, "a source has no operator"))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        let spec = deployment.spec.clone();
        let policy: ErrorPolicy = spec.get("policy").map_or(ErrorPolicy::Fail, |policy| {
            serde_json::from_value(policy.clone()).unwrap()
        });
        let polls_to_fail = self.polls_to_fail.clone();
        let readers = self.readers.clone();
        Ok(Work::Source(SourcePlan {
            outputs: vec!["numbers".into()],
            partitions: 1,
            policy,
            dead_letter_topic: (policy == ErrorPolicy::DeadLetter).then(|| "dead".to_owned()),
            tasks: vec!["0".into()],
            secrets: Default::default(),
            reader: Box::new(move |_, position, _| {
                readers.fetch_add(1, Ordering::SeqCst);
                Ok(Box::new(Counting {
                    next: position
                        .as_ref()
                        .and_then(|at| at.get("next").unwrap_or(at).as_u64())
                        .unwrap_or(0),
                    is_patched: spec["patched"] == true,
                    end: spec["end"].as_u64().unwrap(),
                    broken: spec.get("broken").and_then(Value::as_u64),
                    policy,
                    polls_to_fail: polls_to_fail.clone(),
                }))
            }),
        }))
    }
}

#[async_trait]
impl SourceReader for Counting {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        if self
            .polls_to_fail
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |count| {
                count.checked_sub(1)
            })
            .is_ok()
        {
            return Err(OperatorError::new(
                ErrorKind::Unavailable,
                "the numbers are away",
            ));
        }
        if self.next >= self.end {
            std::future::pending::<()>().await;
        }
        if self.is_patched {
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        }
        let mut batch = SourceBatch::default();
        let mut output = SourceOutput::default();
        for number in self.next..self.end.min(self.next + 2) {
            if self.broken == Some(number) {
                let raw = Bytes::from(number.to_string().repeat(number as usize));
                batch.failures.push(SourceFailure {
                    place: format!("number {number}"),
                    message: "it is broken".into(),
                    raw,
                });
                if self.policy == ErrorPolicy::Fail {
                    break;
                }
            } else {
                output
                    .records
                    .push(-1, None, Some(number.to_string().as_bytes()), []);
            }
            self.next = number + 1;
        }
        batch.outputs.push(output);
        batch.position = Some(if self.is_patched {
            json!({"next": self.next, "fixed": "x".repeat(1000)})
        } else {
            json!(self.next)
        });
        batch.lag = Some(Lag {
            amount: self.end - self.next,
            unit: "numbers".into(),
        });
        batch.finished = self.next == self.end && self.end.is_multiple_of(2);
        Ok(batch)
    }
}

fn connector() -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Connector,
        name: "c".into(),
    }
}

fn start(node: &Node, numbers: &Arc<Numbers>) -> Host {
    let host = node.start();
    host.register(numbers.clone());
    host
}

#[tokio::test(start_paused = true)]
async fn a_source_writes_all_and_is_finished() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 4})).await.unwrap();
    let status = state(&host, &connector(), State::Finished).await;
    assert_eq!(node.values("numbers", 0), ["0", "1", "2", "3"]);
    assert!(
        node.topics
            .records("numbers", 0)
            .timestamps
            .iter()
            .all(|timestamp| *timestamp > 1_700_000_000_000)
    );
    assert_eq!(
        (
            status.counts.records_out,
            status.lag,
            &status.tasks[0].position
        ),
        (
            4,
            Some(Lag {
                amount: 0,
                unit: "numbers".into()
            }),
            &Some(json!(4))
        )
    );
    assert!(host.stop().await);
    let host = start(&node, &numbers);
    until("it looked again", || {
        numbers.readers.load(Ordering::SeqCst) == 2
    })
    .await;
    assert_eq!(node.values("numbers", 0).len(), 4, "nothing is repeated");
    drop(host);
}

#[tokio::test(start_paused = true)]
async fn positions_survive_the_loss_of_their_topic() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 3})).await.unwrap();
    let stored = || node.topics.records(SOURCE_POSITIONS_TOPIC, 0).len();
    until("the position", || {
        node.values("numbers", 0).len() == 3 && stored() > 0
    })
    .await;
    node.topics.delete_topic(SOURCE_POSITIONS_TOPIC);
    host.restart(&connector()).await.unwrap();
    until("a new reader", || {
        numbers.readers.load(Ordering::SeqCst) == 2
    })
    .await;
    until("the topic", || stored() > 0).await;
    assert_eq!(node.values("numbers", 0).len(), 3, "nothing is repeated");
}

#[tokio::test(start_paused = true)]
async fn a_position_is_stored_again_when_the_log_has_lost_its_base() {
    for changes_node in [false, true] {
        let node = Node::new();
        let numbers = Arc::new(Numbers::default());
        let mut host = start(&node, &numbers);
        let spec = |end: u64| json!({"end": end, "patched": true});
        host.deploy(connector(), spec(4)).await.unwrap();
        state(&host, &connector(), State::Finished).await;
        // The second run makes the node read the offsets that the log then loses.
        host.deploy(connector(), spec(20)).await.unwrap();
        let has = |count: usize| node.values("numbers", 0).len() >= count;
        until("a new base", || {
            has(6) && node.topics.open_transactions() == 0
        })
        .await;
        node.topics.elect(SOURCE_POSITIONS_TOPIC, 0, Offset(1));
        state(&host, &connector(), State::Finished).await;
        if changes_node {
            assert!(host.stop().await);
            host = start(&node, &numbers);
        }
        host.deploy(connector(), spec(22)).await.unwrap();
        until("two more", || has(22)).await;
        let expected = Vec::from_iter((0..22).map(|number| number.to_string()));
        assert_eq!(node.values("numbers", 0), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_resumes_after_its_last_written_record() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 3})).await.unwrap();
    until("all are written", || node.values("numbers", 0).len() == 3).await;
    assert!(host.stop().await);
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 6})).await.unwrap();
    state(&host, &connector(), State::Finished).await;
    assert_eq!(node.values("numbers", 0), ["0", "1", "2", "3", "4", "5"]);
}

#[tokio::test(start_paused = true)]
async fn a_transient_error_restarts_the_reader_at_the_written_position() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    numbers.polls_to_fail.store(2, Ordering::SeqCst);
    node.topics
        .fail_next(Operation::Append, 3, ErrorKind::Unavailable);
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 4})).await.unwrap();
    let retrying = state(&host, &connector(), State::Retrying).await;
    assert_eq!(retrying.error.unwrap().message, "the numbers are away");
    state(&host, &connector(), State::Finished).await;
    assert_eq!(node.values("numbers", 0), ["0", "1", "2", "3"]);
    // A failed append aborts the transaction, so it also needs a new reader.
    assert_eq!(numbers.readers.load(Ordering::SeqCst), 1 + 2 + 3);
}

#[tokio::test(start_paused = true)]
async fn under_fail_a_source_stops_before_invalid_input() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 4, "broken": 1}))
        .await
        .unwrap();
    let error = state(&host, &connector(), State::Failed)
        .await
        .error
        .unwrap();
    assert!(
        error.message.starts_with("number 1: it is broken;"),
        "{}",
        error.message
    );
    assert_eq!(node.values("numbers", 0), ["0"]);
    host.deploy(connector(), json!({"end": 4})).await.unwrap();
    state(&host, &connector(), State::Finished).await;
    assert_eq!(node.values("numbers", 0), ["0", "1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_input_becomes_a_dead_letter_with_its_location() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(
        connector(),
        json!({"end": 4, "broken": 1, "policy": "dead-letter"}),
    )
    .await
    .unwrap();
    state(&host, &connector(), State::Finished).await;
    assert_eq!(
        (node.values("numbers", 0), node.values("dead", 0)),
        (vec!["0".into(), "2".into(), "3".into()], vec!["1".into()])
    );
    let dead_letters = node.topics.records("dead", 0);
    let place = dead_letters
        .headers
        .get(0)
        .find(|(name, _)| *name == "millstream.source.place")
        .unwrap();
    assert_eq!(place.1, Some(&b"number 1"[..]));
}

#[tokio::test(start_paused = true)]
async fn a_source_waits_until_its_dead_letter_fits_whole() {
    let node = Node::new();
    node.topics.set_append_bytes_max(1000);
    let host = start(&node, &Arc::new(Numbers::default()));
    let spec = json!({"end": 402, "broken": 400, "policy": "dead-letter"});
    host.deploy(connector(), spec).await.unwrap();
    let status = state(&host, &connector(), State::Retrying).await;
    let error = status.error.unwrap();
    assert!(error.message.contains("no other topic has"), "{error:?}");
    assert_eq!(status.counts.records_failed, 0);
    node.topics.set_append_bytes_max(10_000);
    state(&host, &connector(), State::Finished).await;
    assert_eq!(node.values("dead", 0), ["400".repeat(400)]);
    assert_eq!(node.values("numbers", 0).len(), 401);
}

#[tokio::test(start_paused = true)]
async fn a_source_reset_reads_everything_again_and_a_deleted_one_leaves_nothing() {
    let node = Node::new();
    let numbers = Arc::new(Numbers::default());
    let host = start(&node, &numbers);
    host.deploy(connector(), json!({"end": 2})).await.unwrap();
    state(&host, &connector(), State::Finished).await;
    assert_eq!(
        host.reset(&connector(), ResetTo::Latest)
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Invalid
    );
    host.reset(&connector(), ResetTo::Earliest).await.unwrap();
    until("they came again", || node.values("numbers", 0).len() == 4).await;
    state(&host, &connector(), State::Finished).await;
    host.delete(&connector()).await.unwrap();
    host.deploy(connector(), json!({"end": 2})).await.unwrap();
    until("a new one begins at the start", || {
        node.values("numbers", 0).len() == 6
    })
    .await;
}

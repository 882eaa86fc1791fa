//! Tests of errors in the status and in the error log.

use crate::harness::{Node, key, spec, state, until};
use millstream_task::State;
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_running_task_shows_no_resolved_error() {
    for exactly in [None, Some(100)] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.produce("in", 0, &["a"]).await;
        node.kind.batches_to_fail.store(2, Ordering::SeqCst);
        node.topics
            .fail_next(Operation::Append, 2, ErrorKind::Timeout);
        let host = node.start();
        host.deploy(
            key(),
            spec(exactly.map_or(json!({}), |ms| json!({"exactly": ms}))),
        )
        .await
        .unwrap();
        assert!(state(&host, &key(), State::Retrying).await.error.is_some());
        until("it is committed", || node.committed(0) == Some(Offset(1))).await;
        let status = state(&host, &key(), State::Running).await;
        assert_eq!((status.error, status.tasks[0].error.clone()), (None, None));
        assert!(
            status
                .last_error
                .unwrap()
                .message
                .contains("Append fails on purpose")
        );
        assert!(
            host.errors(&key())
                .iter()
                .any(|line| line.error.message == "the operator's friend is away")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_stops_at_a_loss_of_processed_records_and_resumes_with_the_new_ones() {
    for fields in [json!({}), json!({"exactly": 100})] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.produce("in", 0, &["a", "b", "c"]).await;
        let host = node.start();
        host.deploy(key(), spec(fields)).await.unwrap();
        until("it is committed", || node.committed(0) == Some(Offset(3))).await;
        node.topics.elect("in", 0, Offset(1));
        node.produce("in", 0, &["d", "e", "f"]).await;
        let error = state(&host, &key(), State::Failed).await.error.unwrap();
        assert!(error.message.contains("from offset 1 to 2"), "{error:?}");
        host.resume(&key()).await.unwrap();
        until("all is committed", || node.committed(0) == Some(Offset(4))).await;
        assert_eq!(node.values("out", 0), ["a", "b", "c", "d", "e", "f"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_is_shown_during_the_retry() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["slow"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let status = state(&host, &key(), State::Retrying).await;
    assert_eq!(
        (
            status.error.unwrap().message.as_str(),
            status.counts.retries
        ),
        ("the receiver responded with 503", 1)
    );
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        host.deployment_status(&key()).unwrap().state,
        State::Retrying,
        "it still waits"
    );
    let status = state(&host, &key(), State::Running).await;
    assert_eq!(
        (status.error, node.values("out", 0)),
        (None, vec!["slow".to_owned()])
    );
}

#[tokio::test(start_paused = true)]
async fn a_skipped_record_sets_the_last_error() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a", "bad1", "bad2"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"policy": "skip"})))
        .await
        .unwrap();
    until("all is committed", || node.committed(0) == Some(Offset(3))).await;
    let status = host.deployment_status(&key()).unwrap();
    assert_eq!((status.state, status.error), (State::Running, None));
    let last = status.last_error.unwrap();
    assert_eq!(
        last.message,
        "the record at offset 1 of in-0 failed and was skipped, with 1 more of its batch: bad1 is bad"
    );
    assert!(last.at.0 > 1_700_000_000_000, "{last:?}");
    assert_eq!(host.errors(&key()).len(), 1);
    host.restart(&key()).await.unwrap();
    assert_eq!(
        state(&host, &key(), State::Running).await.last_error,
        Some(last),
        "a restart keeps it"
    );
}

//! Tests of error policies, retries, bisection, deleted input and invalid outcomes of operators.

use crate::harness::{Node, header, key, spec, state, until};
use millstream_task::{DeploymentStore, ResetTo, State, Topics};
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset};
use serde_json::json;
use std::sync::atomic::Ordering;

#[tokio::test(start_paused = true)]
async fn fail_stops_before_the_record_and_the_next_generation_resumes_there() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a", "bad", "b"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let failed = state(&host, &key(), State::Failed).await;
    assert_eq!(
        (failed.counts.records_in, failed.counts.records_out),
        (1, 1)
    );
    let error = failed.error.unwrap();
    assert!(
        error
            .message
            .starts_with("the record at offset 1 of in-0 can't be processed: bad is bad;"),
        "{}",
        error.message
    );
    assert_eq!(
        (node.values("out", 0), node.committed(0)),
        (vec!["a".to_owned()], Some(Offset(1)))
    );
    host.deploy(key(), spec(json!({"policy": "skip"})))
        .await
        .unwrap();
    until("the rest is through", || {
        node.values("out", 0) == ["a", "b"]
    })
    .await;
    until("it runs", || {
        host.deployment_status(&key()).unwrap().state == State::Running
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_deployment_inherits_no_errors_of_a_deleted_one() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["bad"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Failed).await;
    assert!(!host.errors(&key()).is_empty());
    host.delete(&key()).await.unwrap();
    assert!(host.errors(&key()).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_deployment_stays_failed_after_a_node_restart_until_resumed() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["bad"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Failed).await;
    assert!(host.stop().await);
    let host = node.start();
    state(&host, &key(), State::Failed).await;
    let calls = node.kind.calls.load(Ordering::SeqCst);
    host.resume(&key()).await.unwrap();
    until("it tried again", || {
        node.kind.calls.load(Ordering::SeqCst) > calls
    })
    .await;
    state(&host, &key(), State::Failed).await;
    assert_eq!(node.committed(0), Some(Offset(0)));
}

#[tokio::test(start_paused = true)]
async fn dead_letters_carry_their_cause() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a", "bad1", "b", "bad2"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"policy": "dead-letter"})))
        .await
        .unwrap();
    until("all is committed", || node.committed(0) == Some(Offset(4))).await;
    assert_eq!(
        (node.values("out", 0), node.values("dead", 0)),
        (
            vec!["a".into(), "b".into()],
            vec!["bad1".into(), "bad2".into()]
        )
    );
    let dead_letters = node.topics.records("dead", 0);
    assert_eq!(
        header(&dead_letters, 1, "millstream.error").unwrap(),
        "bad2 is bad"
    );
    assert_eq!(
        header(&dead_letters, 1, "millstream.source.offset").unwrap(),
        "3"
    );
    assert_eq!(
        header(&dead_letters, 1, "millstream.deployment").unwrap(),
        "function/f"
    );
    let counts = host.deployment_status(&key()).unwrap().counts;
    assert_eq!(
        (
            counts.records_failed,
            counts.dead_letters,
            counts.records_out
        ),
        (2, 2, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn damaged_input_follows_the_error_policy_and_is_never_forwarded() {
    for exactly in [json!({}), json!({"exactly": 100})] {
        let node = Node::new();
        node.topic("in", 1).await;
        for value in ["a", "damaged", "b"] {
            node.produce("in", 0, &[value]).await;
        }
        node.topics.damage("in", 0, 1..2);
        let with = |policy: &str| {
            let mut spec = spec(exactly.clone());
            spec["policy"] = json!(policy);
            spec
        };
        let host = node.start();
        host.deploy(key(), with("fail")).await.unwrap();
        let failed = state(&host, &key(), State::Failed).await;
        let message = failed.error.unwrap().message;
        assert!(
            message.starts_with("offsets 1 to 1 of in-0 are damaged"),
            "{message}"
        );
        node.until_committed(1).await;
        assert_eq!(node.values("out", 0), ["a"]);
        host.deploy(key(), with("dead-letter")).await.unwrap();
        node.until_committed(3).await;
        assert_eq!(node.values("out", 0), ["a", "b"]);
        let dead_letters = node.topics.records("dead", 0);
        assert_eq!((dead_letters.len(), dead_letters.values.get(0)), (1, None));
        assert_eq!(
            header(&dead_letters, 0, "millstream.source.offset").as_deref(),
            Some("1")
        );
        assert_eq!(
            host.deployment_status(&key())
                .unwrap()
                .counts
                .records_failed,
            1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn bisection_isolates_the_poison_record() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a", "b", "poison1", "c", "d", "poison2", "e"])
        .await;
    let host = node.start();
    host.deploy(key(), spec(json!({"policy": "dead-letter"})))
        .await
        .unwrap();
    until("all is committed", || node.committed(0) == Some(Offset(7))).await;
    assert_eq!(node.values("out", 0), ["a", "b", "c", "d", "e"]);
    assert_eq!(node.values("dead", 0), ["poison1", "poison2"]);
    assert_eq!(
        header(&node.topics.records("dead", 0), 0, "millstream.error").unwrap(),
        "trapped"
    );
}

#[tokio::test(start_paused = true)]
async fn under_fail_bisection_ends_at_the_first_poison_record() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a", "poison1", "b", "poison2"])
        .await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let failed = state(&host, &key(), State::Failed).await;
    assert!(
        failed
            .error
            .unwrap()
            .message
            .contains("offset 1 of in-0 can't be processed: trapped")
    );
    assert_eq!(
        (node.values("out", 0), node.committed(0)),
        (vec!["a".to_owned()], Some(Offset(1)))
    );
    // The calls are for all four records, the first two, the first, and the second.
    assert_eq!(node.kind.calls.load(Ordering::SeqCst), 4);
}

#[tokio::test(start_paused = true)]
async fn transient_errors_are_retried_until_success() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a"]).await;
    node.kind.plans_to_fail.store(3, Ordering::SeqCst);
    node.kind.batches_to_fail.store(3, Ordering::SeqCst);
    node.topics
        .fail_next(Operation::Create, 2, ErrorKind::Unavailable);
    node.topics
        .fail_next(Operation::Read, 2, ErrorKind::NotLeader);
    node.topics
        .fail_next(Operation::Append, 2, ErrorKind::Timeout);
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    assert_eq!(
        state(&host, &key(), State::Retrying)
            .await
            .error
            .unwrap()
            .message,
        "not yet"
    );
    until("it is committed", || node.committed(0) == Some(Offset(1))).await;
    assert_eq!(node.values("out", 0), ["a"]);
    let status = state(&host, &key(), State::Running).await;
    assert!(status.counts.retries >= 7, "{:?}", status.counts);
}

#[tokio::test(start_paused = true)]
async fn a_missing_input_is_awaited() {
    let node = Node::new();
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let waiting = state(&host, &key(), State::Retrying).await;
    assert!(
        waiting
            .error
            .unwrap()
            .message
            .contains("\"in\" does not exist")
    );
    node.topic("in", 1).await;
    node.produce("in", 0, &["a"]).await;
    until("it is through", || node.values("out", 0) == ["a"]).await;
}

#[tokio::test(start_paused = true)]
async fn input_deleted_before_it_was_read_stops_the_deployment_until_a_reset() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    node.until_committed(1).await;
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    node.produce("in", 0, &["b", "c"]).await;
    node.produce("in", 0, &["d"]).await;
    node.topics.delete_before("in", 0, Offset(3));
    host.resume(&key()).await.unwrap();
    let message = state(&host, &key(), State::Failed)
        .await
        .error
        .unwrap()
        .message;
    assert!(
        message.starts_with(
            "2 records of in-0 were deleted before they were read (next to read: 1, the log now starts at 3)"
        ),
        "{message}"
    );
    assert!(message.contains("accept-loss"), "{message}");
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    until("what is left is through", || {
        node.values("out", 0) == ["a", "d"]
    })
    .await;
    state(&host, &key(), State::Running).await;
}

#[tokio::test(start_paused = true)]
async fn an_input_topic_that_is_deleted_stops_the_deployment_with_that_cause() {
    let node = Node::new();
    node.topic("in", 2).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Running).await;
    node.topics.delete_topic("in");
    let error = state(&host, &key(), State::Failed).await.error.unwrap();
    assert_eq!(error.kind, ErrorKind::NotFound);
    assert!(
        error.message.contains("the input topic \"in\" was deleted"),
        "{}",
        error.message
    );
}

#[tokio::test(start_paused = true)]
async fn an_output_that_is_its_own_input_is_refused() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), json!({"to": "in"})).await.unwrap();
    let error = state(&host, &key(), State::Failed).await.error.unwrap();
    assert!(
        error
            .message
            .contains("\"in\" is both its input and its output"),
        "{}",
        error.message
    );
}

#[tokio::test(start_paused = true)]
async fn an_output_that_holds_the_nodes_own_state_is_refused() {
    for internal in ["__consumer_offsets", "__millstream_components"] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.topic(internal, 1).await;
        node.produce("in", 0, &["a"]).await;
        let host = node.start();
        host.deploy(key(), json!({"to": internal})).await.unwrap();
        let error = state(&host, &key(), State::Failed).await.error.unwrap();
        assert!(
            error.message.contains("only the node can write"),
            "{}",
            error.message
        );
        assert!(node.values(internal, 0).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_output_follows_the_error_policy() {
    let node = Node::new();
    node.topic("in", 1).await;
    let long = "x".repeat(60);
    node.produce("in", 0, &["a", &long, "b"]).await;
    // Dead letters are larger than their records, so with this limit only the skip policy can
    // succeed.
    node.topics.set_append_bytes_max(50);
    let host = node.start();
    host.deploy(key(), spec(json!({"policy": "skip"})))
        .await
        .unwrap();
    until("all is committed", || node.committed(0) == Some(Offset(3))).await;
    assert_eq!(node.values("out", 0), ["a", "b"]);
    assert_eq!(
        host.deployment_status(&key())
            .unwrap()
            .counts
            .records_failed,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_an_operator_fails_its_deployment_and_nothing_else() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["panic"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let error = state(&host, &key(), State::Failed).await.error.unwrap();
    assert_eq!(error.kind, ErrorKind::Internal);
    let mut other = key();
    other.name = "g".into();
    node.topics.delete_before("in", 0, Offset(1));
    host.deploy(other.clone(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    until("the other works", || node.values("out", 0) == ["a"]).await;
    state(&host, &other, State::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_deploy_is_a_conflict() {
    let node = Node::new();
    let host = node.start();
    let first = host.deploy(key(), spec(json!({}))).await.unwrap();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    let late = millstream_task::Deployment {
        generation: 1,
        ..first
    };
    assert_eq!(
        node.store.put(late).await.unwrap_err().kind,
        ErrorKind::Conflict
    );
}

#[tokio::test(start_paused = true)]
async fn a_rejected_output_duplicates_no_other_output() {
    for guarantee in [json!({}), json!({"exactly": 100})] {
        let node = Node::new();
        node.topic("in", 1).await;
        let long = "x".repeat(60);
        node.produce("in", 0, &["a", &long, "b"]).await;
        node.topics.set_append_bytes_max(50);
        let host = node.start();
        host.deploy(key(), spec(guarantee)).await.unwrap();
        let message = state(&host, &key(), State::Failed)
            .await
            .error
            .unwrap()
            .message;
        assert!(message.contains("rejected its output"), "{message}");
        node.until_committed(1).await;
        node.topics.set_append_bytes_max(500);
        host.resume(&key()).await.unwrap();
        until("all is committed", || node.committed(0) == Some(Offset(3))).await;
        assert_eq!(node.values("out", 0), ["a", &long, "b"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_task_stops_alone_and_restarts_alone() {
    // With the long commit interval, the restart finds outputs of the failed task that are not
    // committed yet.
    for guarantee in [
        json!({}),
        json!({"exactly": 100}),
        json!({"exactly": 20_000}),
    ] {
        let node = Node::new();
        node.topic("in", 2).await;
        let long = "x".repeat(60);
        node.produce("in", 0, &["a", &long, "b"]).await;
        node.topics.set_append_bytes_max(50);
        let host = node.start();
        host.deploy(key(), spec(guarantee)).await.unwrap();
        assert_eq!(
            state(&host, &key(), State::Failed).await.failed_tasks(),
            ["in-0"]
        );
        let other = || {
            host.deployment_status(&key()).unwrap().tasks[1]
                .counts
                .records_in
        };
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        node.produce("in", 1, &["c"]).await;
        until("the other task goes on", || other() == 1).await;
        node.topics.set_append_bytes_max(500);
        assert_eq!(host.restart_failed(&key()).await.unwrap(), ["in-0"]);
        until("all is committed", || node.committed(0) == Some(Offset(3))).await;
        assert_eq!(node.values("out", 0), ["a", &long, "b"]);
        assert_eq!(
            (node.values("out", 1), other()),
            (vec!["c".to_owned()], 1),
            "a restart resets the counters"
        );
        state(&host, &key(), State::Running).await;
        assert_eq!(
            host.restart_failed(&key()).await.unwrap_err().kind,
            ErrorKind::Conflict
        );
    }
}

#[tokio::test(start_paused = true)]
async fn other_tasks_outlive_an_aborted_transaction_beside_a_failed_task() {
    let node = Node::new();
    node.topic("in", 2).await;
    node.produce("in", 0, &["a", "bad"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"exactly": 100})))
        .await
        .unwrap();
    node.until_committed(1).await;
    node.topics
        .fail_next(Operation::End, 1, ErrorKind::Unavailable);
    node.produce("in", 1, &["b"]).await;
    until("the other task commits", || {
        node.committed(1) == Some(Offset(1))
    })
    .await;
    assert_eq!(
        state(&host, &key(), State::Failed).await.failed_tasks(),
        ["in-0"]
    );
    assert_eq!(
        [node.values("out", 0), node.values("out", 1)],
        [["a"], ["b"]]
    );
}

#[tokio::test(start_paused = true)]
async fn the_restart_of_the_only_task_restarts_the_deployment() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &[&"x".repeat(60)]).await;
    node.topics.set_append_bytes_max(50);
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Failed).await;
    node.topics.set_append_bytes_max(500);
    assert_eq!(host.restart_failed(&key()).await.unwrap(), ["in-0"]);
    until("it is committed", || node.committed(0) == Some(Offset(1))).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_bisection_commits_partial_results() {
    for guarantee in [
        json!({"policy": "skip"}),
        json!({"policy": "skip", "exactly": 100}),
    ] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.produce(
            "in",
            0,
            &["slow", "poison1", "a", "slow", "poison2", "slow", "b", "c"],
        )
        .await;
        let host = node.start();
        host.deploy(key(), spec(guarantee)).await.unwrap();
        until("a part is committed", || {
            node.committed(0) > Some(Offset(0))
        })
        .await;
        assert!(node.committed(0) < Some(Offset(8)));
        until("all is committed", || node.committed(0) == Some(Offset(8))).await;
        assert_eq!(
            node.values("out", 0),
            ["slow", "a", "slow", "slow", "b", "c"]
        );
        let counts = host.deployment_status(&key()).unwrap().counts;
        assert_eq!((counts.records_in, counts.records_failed), (8, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn from_latest_skips_nothing_of_a_topic_that_is_newer_than_the_deployment() {
    let node = Node::new();
    let host = node.start();
    host.deploy(key(), spec(json!({"latest": true})))
        .await
        .unwrap();
    state(&host, &key(), State::Retrying).await;
    node.topic("in", 1).await;
    node.produce("in", 0, &["created later"]).await;
    until("it is committed", || node.committed(0) == Some(Offset(1))).await;
    assert!(host.stop().await);
    node.topics.delete_topic("in");
    node.topic("in", 1).await;
    node.produce("in", 0, &["created again"]).await;
    let host = node.start();
    until("both are through", || {
        node.values("out", 0) == ["created later", "created again"]
    })
    .await;
    // A new deployment with the same name starts at the end again.
    host.delete(&key()).await.unwrap();
    host.deploy(key(), spec(json!({"latest": true})))
        .await
        .unwrap();
    state(&host, &key(), State::Running).await;
    node.produce("in", 0, &["new"]).await;
    until("it is committed", || node.committed(0) == Some(Offset(2))).await;
    assert_eq!(
        node.values("out", 0),
        ["created later", "created again", "new"]
    );
}

#[tokio::test(start_paused = true)]
async fn outputs_that_are_older_than_their_retention_get_one_notice() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.topics
        .create(
            "out",
            1,
            &[
                ("retention.ms", "1000"),
                ("retention.from.arrival", "false"),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        )
        .await
        .unwrap();
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    for count in 1..=2 {
        node.produce("in", 0, &["of 1970"]).await;
        node.until_committed(count).await;
    }
    let notices = host
        .deployment_status(&key())
        .unwrap()
        .tasks
        .remove(0)
        .notices;
    assert!(
        matches!(&notices[..], [one] if one.message.contains("retention.ms of 1000")),
        "{notices:?}"
    );
}

//! Tests of deploy, pause, resume, restart, reset, rollback and delete, and of progress across
//! restarts.

use crate::harness::{Node, key, spec, state, until};
use millstream_task::{Deployment, DeploymentKey, DeploymentStore, Error, ResetTo, State, Topics};
use millstream_task_memory::{MemoryDeployments, Operation};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use serde_json::json;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn records_are_processed_and_progress_is_committed() {
    let node = Node::new();
    node.topic("in", 2).await;
    node.produce("in", 0, &["a", "drop", "b"]).await;
    node.produce("in", 1, &["c"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"suffix": "!"})))
        .await
        .unwrap();
    until("both partitions are committed", || {
        [node.committed(0), node.committed(1)] == [Some(Offset(3)), Some(Offset(1))]
    })
    .await;
    assert_eq!(node.topics.topic("out").unwrap().partitions, 2);
    assert_eq!(
        (node.values("out", 0), node.values("out", 1)),
        (vec!["a!".into(), "b!".into()], vec!["c!".into()])
    );
    assert_eq!(node.topics.records("out", 0).timestamps, [1, 1]);
    let status = host.deployment_status(&key()).unwrap();
    assert_eq!(
        (status.state, status.generation, status.tasks.len()),
        (State::Running, 1, 2)
    );
    assert_eq!(
        (
            status.counts.records_in,
            status.counts.records_out,
            status.counts.records_dropped
        ),
        (4, 3, 1)
    );
    node.produce("in", 0, &["d"]).await;
    until("a later record is through", || {
        node.values("out", 0).len() == 3
    })
    .await;
    until("nothing is left", || {
        host.deployment_status(&key()).unwrap().lag.unwrap().amount == 0
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_crashed_before_its_commit_repeats_and_skips_nothing() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    node.until_committed(1).await;
    node.topics
        .fail_next(Operation::Commit, 1_000, ErrorKind::Unavailable);
    node.produce("in", 0, &["b", "c"]).await;
    until("the others are written", || {
        node.values("out", 0).len() == 3
    })
    .await;
    state(&host, &key(), State::Retrying).await;
    assert!(host.stop().await);
    assert_eq!(node.committed(0), Some(Offset(1)), "the commits failed");
    node.topics.clear_faults();
    let host = node.start();
    until("all is committed", || node.committed(0) == Some(Offset(3))).await;
    assert_eq!(node.values("out", 0), ["a", "b", "c", "b", "c"]);
    assert!(host.stop().await);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_stop_commits_and_repeats_nothing() {
    let node = Node::new();
    node.topic("in", 1).await;
    let mut host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    for round in 1..=5 {
        node.produce("in", 0, &["x"]).await;
        until("it is written", || node.values("out", 0).len() >= round).await;
        assert!(host.stop().await);
        assert_eq!(node.committed(0), Some(Offset(round as i64)));
        host = node.start();
        until("it is idle", || {
            host.deployment_status(&key())
                .unwrap()
                .lag
                .is_some_and(|lag| lag.amount == 0)
        })
        .await;
        assert_eq!(node.values("out", 0).len(), round);
    }
}

#[tokio::test(start_paused = true)]
async fn from_latest_misses_no_record_after_the_deploy() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["old"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"latest": true})))
        .await
        .unwrap();
    node.until_committed(1).await;
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    node.produce("in", 0, &["new"]).await;
    host.resume(&key()).await.unwrap();
    until("the new one is through", || {
        node.values("out", 0) == ["new"]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_deployment_resumes_at_its_offset() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    until("the first is through", || node.values("out", 0) == ["a"]).await;
    host.pause(&key()).await.unwrap();
    let paused = state(&host, &key(), State::Paused).await;
    assert_eq!(paused.counts.records_in, 1);
    node.produce("in", 0, &["b"]).await;
    assert!(host.stop().await);
    let host = node.start();
    state(&host, &key(), State::Paused).await;
    assert_eq!(node.values("out", 0), ["a"]);
    host.resume(&key()).await.unwrap();
    until("the second is through", || {
        node.values("out", 0) == ["a", "b"]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_generation_resumes_at_the_committed_offset_and_can_be_rolled_back() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"suffix": "1"})))
        .await
        .unwrap();
    node.produce("in", 0, &["a"]).await;
    until("the first is through", || node.values("out", 0) == ["a1"]).await;
    host.deploy(key(), spec(json!({"suffix": "2"})))
        .await
        .unwrap();
    until("the second runs", || {
        host.deployment_status(&key())
            .is_some_and(|now| now.generation == 2 && now.state == State::Running)
    })
    .await;
    node.produce("in", 0, &["b"]).await;
    until("the next is through", || {
        node.values("out", 0) == ["a1", "b2"]
    })
    .await;
    assert_eq!(
        host.rollback(&key(), Some(1), None)
            .await
            .unwrap()
            .generation,
        3
    );
    until("the third runs", || {
        host.deployment_status(&key())
            .is_some_and(|now| now.generation == 3 && now.state == State::Running)
    })
    .await;
    node.produce("in", 0, &["c"]).await;
    until("it has the first one's suffix", || {
        node.values("out", 0) == ["a1", "b2", "c1"]
    })
    .await;
    assert_eq!(
        host.rollback(&key(), Some(7), None).await.unwrap_err().kind,
        ErrorKind::NotFound
    );
}

#[tokio::test(start_paused = true)]
async fn a_reset_rereads_from_its_position() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a", "b"]).await;
    node.until_committed(2).await;
    host.reset(&key(), ResetTo::Offset(Offset(1)))
        .await
        .unwrap();
    until("the second came again", || {
        node.values("out", 0) == ["a", "b", "b"]
    })
    .await;
    host.reset(&key(), ResetTo::Time(TimestampMs(0)))
        .await
        .unwrap();
    until("both came again", || node.values("out", 0).len() == 5).await;
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    assert_eq!(node.committed(0), Some(Offset(0)));
    host.reset(&key(), ResetTo::Latest).await.unwrap();
    assert_eq!(
        (node.committed(0), node.values("out", 0).len()),
        (Some(Offset(2)), 5)
    );
    let error = host
        .reset(&key(), ResetTo::Offset(Offset(9)))
        .await
        .unwrap_err();
    assert_eq!(
        (error.kind, error.message.as_str()),
        (ErrorKind::Invalid, "offset 9 is not in in-0: it has 0 to 2")
    );
}

#[tokio::test(start_paused = true)]
async fn a_deleted_deployment_leaves_no_progress_behind() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    until("it is committed", || node.committed(0) == Some(Offset(1))).await;
    host.delete(&key()).await.unwrap();
    assert_eq!(
        (node.committed(0), host.deployment_status(&key())),
        (None, None)
    );
    assert_eq!(
        host.delete(&key()).await.unwrap_err().kind,
        ErrorKind::NotFound
    );
    host.deploy(key(), spec(json!({}))).await.unwrap();
    until("it begins anew", || node.values("out", 0) == ["a", "a"]).await;
}

#[tokio::test(start_paused = true)]
async fn new_partitions_of_the_input_are_read_from_their_start() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"latest": true})))
        .await
        .unwrap();
    state(&host, &key(), State::Running).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    node.topics.grow("in", 2);
    node.produce("in", 1, &["a"]).await;
    until("it is through", || node.values("out", 0) == ["a"]).await;
    assert_eq!(host.deployment_status(&key()).unwrap().tasks.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_that_matches_a_pattern_is_read() {
    let node = Node::new();
    node.topic("in.a", 1).await;
    let host = node.start();
    let pattern = spec(json!({"from": "in.*"}));
    host.deploy(key(), pattern).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    node.topic("in.b", 1).await;
    node.produce("in.b", 0, &["a"]).await;
    until("it is through", || node.values("out", 0) == ["a"]).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_reader_updates_the_gauges() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let labels = ["function", "f", "running"];
    let gauge = &millstream_telemetry::catalogue::TASKS;
    let running = || node.metrics.gauge(gauge, &labels).value();
    assert_eq!(running(), 0);
    host.refresh_gauges().await;
    assert_eq!(running(), 1);

    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    host.refresh_gauges().await;
    assert_eq!(running(), 1, "readers share an update for a second");
    tokio::time::sleep(Duration::from_secs(1)).await;
    host.refresh_gauges().await;
    assert_eq!(running(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_spec_is_not_stored() {
    let node = Node::new();
    let host = node.start();
    assert_eq!(
        host.deploy(key(), json!(1)).await,
        Err(Error::new(ErrorKind::Invalid, "expected an object"))
    );
    let mut unnamable = key();
    unnamable.name = "a b".into();
    assert_eq!(
        host.deploy(unnamable, spec(json!({})))
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Invalid
    );
    assert_eq!(host.deployments(), []);
}

#[tokio::test(start_paused = true)]
async fn a_buffering_sink_gets_its_uncommitted_records_again() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), json!({"gather": true})).await.unwrap();
    node.produce("in", 0, &["a", "b", "c", "d"]).await;
    until("three are settled", || node.committed(0) == Some(Offset(3))).await;
    assert!(host.stop().await);
    assert_eq!(node.committed(0), Some(Offset(3)));
    node.produce("in", 0, &["e", "f"]).await;
    let _host = node.start();
    node.until_committed(6).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_has_caught_up_when_its_backlog_is_in_the_output() {
    let node = Node::new();
    node.topic("in", 2).await;
    node.produce("in", 0, &["a", "b"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({"exactly": 500})))
        .await
        .unwrap();
    until("it has caught up", || {
        host.deployment_status(&key()).unwrap().caught_up
    })
    .await;
    assert_eq!(node.values("out", 0), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_deployment_that_is_slow_to_stop_delays_no_other() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["slow"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Retrying).await;
    host.pause(&key()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    let mut other = key();
    other.name = "g".into();
    host.deploy(other.clone(), spec(json!({"latest": true})))
        .await
        .unwrap();
    state(&host, &other, State::Running).await;
    assert_ne!(host.deployment_status(&key()).unwrap().state, State::Paused);
    state(&host, &key(), State::Paused).await;
}

#[tokio::test(start_paused = true)]
async fn tombstones_that_expire_during_a_pause_stop_a_task_until_a_reset() {
    for more in [json!({}), json!({"exactly": 100})] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.topics.compact("in", 0, 0..0);
        let host = node.start();
        host.deploy(key(), spec(more)).await.unwrap();
        for (round, pause_seconds) in [(0, 5), (1, 61)] {
            // The time without input does not count as lag.
            tokio::time::sleep(Duration::from_secs(100)).await;
            node.until_committed(2 * round).await;
            host.pause(&key()).await.unwrap();
            state(&host, &key(), State::Paused).await;
            node.produce("in", 0, &["removed"]).await;
            node.produce("in", 0, &["a"]).await;
            node.topics.compact("in", 0, 2 * round..2 * round + 1);
            tokio::time::sleep(Duration::from_secs(pause_seconds)).await;
            host.resume(&key()).await.unwrap();
        }
        let error = state(&host, &key(), State::Failed).await.error.unwrap();
        assert!(error.message.contains("can have been missed"), "{error:?}");
        assert!(host.stop().await);
        let host = node.start();
        until("the status exists", || {
            host.deployment_status(&key()).is_some()
        })
        .await;
        state(&host, &key(), State::Failed).await;
        assert_eq!(node.values("out", 0), ["a"]);
        host.reset(&key(), ResetTo::Earliest).await.unwrap();
        node.until_committed(4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_becomes_compacted_during_a_pause_stops_a_task_until_a_reset() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    state(&host, &key(), State::Running).await;
    node.produce("in", 0, &["row"]).await;
    node.until_committed(1).await;
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    node.produce("in", 0, &["removed"]).await;
    node.produce("in", 0, &["a"]).await;
    node.topics.compact("in", 0, 1..2);
    tokio::time::sleep(Duration::from_secs(61)).await;
    host.resume(&key()).await.unwrap();
    let error = state(&host, &key(), State::Failed).await.error.unwrap();
    assert!(error.message.contains("can have been missed"), "{error:?}");
    let same = Some(ResetTo::Offset(Offset(1)));
    host.reset_partition(&key(), ("in", 0), same).await.unwrap();
    node.until_committed(3).await;
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_skip_passes_one_record_and_holds_the_tasks() {
    for is_repeated in [false, true] {
        let node = Node::new();
        node.topic("in", 1).await;
        let host = node.start();
        host.deploy(key(), spec(json!({}))).await.unwrap();
        node.until_committed(0).await;
        host.pause(&key()).await.unwrap();
        state(&host, &key(), State::Paused).await;
        node.produce("in", 0, &["a", "b", "c"]).await;
        node.topics
            .fail_next(Operation::Commit, 1_000, ErrorKind::Unavailable);
        host.reset_partition(&key(), ("in", 0), None)
            .await
            .unwrap_err();
        host.resume(&key()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(state(&host, &key(), State::Resetting).await.error.is_some());
        node.topics.clear_faults();
        if is_repeated {
            host.reset_partition(&key(), ("in", 0), None).await.unwrap();
        }
        node.until_committed(3).await;
        assert_eq!(node.values("out", 0), ["b", "c"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_of_two_unfinished_resets_counts() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["a"]).await;
    let host = node.start();
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.until_committed(1).await;
    node.topics
        .fail_next(Operation::Commit, 1_000, ErrorKind::Unavailable);
    for to in [ResetTo::Latest, ResetTo::Earliest] {
        host.reset(&key(), to).await.unwrap_err();
    }
    node.topics.clear_faults();
    until("the record is repeated", || {
        node.values("out", 0) == ["a", "a"]
    })
    .await;
}

/// A store in which the write of a skip times out.
#[derive(Default)]
struct SlowSkip {
    store: MemoryDeployments,
    revision: OnceLock<u64>,
}

#[async_trait::async_trait]
impl DeploymentStore for SlowSkip {
    fn watch(&self) -> tokio::sync::watch::Receiver<Vec<Deployment>> {
        self.store.watch()
    }

    async fn put(&self, deployment: Deployment) -> Result<(), Error> {
        if json!(deployment.pending)["command"]["Skip"].is_null() {
            return self.store.put(deployment).await;
        }
        self.revision.set(deployment.revision).unwrap();
        Err(Error::new(ErrorKind::Timeout, "no answer"))
    }

    async fn delete(&self, key: &DeploymentKey) -> Result<(), Error> {
        self.store.delete(key).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_that_timed_out_is_outdated_when_the_tasks_run_again() {
    let node = Node::new();
    node.topic("in", 1).await;
    let store = Arc::new(SlowSkip::default());
    let host = node.start_with_store(store.clone());
    host.deploy(key(), spec(json!({}))).await.unwrap();
    node.until_committed(0).await;
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    node.produce("in", 0, &["a", "b"]).await;
    host.reset_partition(&key(), ("in", 0), None)
        .await
        .unwrap_err();
    host.resume(&key()).await.unwrap();
    node.until_committed(2).await;
    assert!(host.deployment(&key()).unwrap().revision >= *store.revision.get().unwrap());
}

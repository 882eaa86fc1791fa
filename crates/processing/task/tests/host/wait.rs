//! Tests of the wait for a pipeline: order, cycles, open transactions, and steps that are stuck.

use crate::harness::{Node, state};
use millstream_record::Columns;
use millstream_task::{DeploymentKey, DeploymentKind, Error, Host, State, Step, Topics, Wait};
use millstream_types::ErrorKind;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

fn key(name: &str) -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Function,
        name: name.to_owned(),
    }
}

/// Deploys functions with their inputs, outputs and commit intervals. Returns a wait for `out`.
async fn deploy(host: &Host, functions: &[(&str, &str, &str, u64)]) -> Wait {
    let mut steps = Vec::new();
    for (name, from, to, interval) in functions.iter().copied() {
        let spec = json!({"from": from, "to": to, "exactly": interval, "suffix": name});
        host.deploy(key(name), spec).await.unwrap();
        steps.push(Step {
            key: key(name),
            name: Some(format!("function/{name}")),
            reads: vec![from.to_owned()],
            writes: vec![to.to_owned()],
        });
    }
    Wait {
        steps,
        keys: BTreeSet::new(),
        topics: vec!["out".to_owned()],
        timeout: Duration::from_secs(8),
        is_lenient: false,
    }
}

async fn refusal(host: &Host, wait: &Wait) -> Error {
    host.wait(wait).await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn a_record_has_passed_both_branches_of_a_diamond() {
    let node = Node::new();
    node.topic("in", 2).await;
    let host = node.start();
    let functions = [
        ("j", "both", "out", 10),
        ("a", "in", "both", 10),
        ("b", "in", "long", 900),
        ("c", "long", "both", 500),
    ];
    let wait = deploy(&host, &functions).await;
    for (partition, value) in [(0, "x"), (1, "y")] {
        node.produce("in", partition, &[value]).await;
        host.wait(&wait).await.unwrap();
        let expected = [format!("{value}aj"), format!("{value}bcj")];
        assert_eq!(node.values("out", partition), expected);
    }
    let began = tokio::time::Instant::now();
    assert_eq!(host.wait(&wait).await.unwrap().len(), 4);
    assert_eq!(began.elapsed(), Duration::ZERO, "nothing is left to do");
}

#[tokio::test(start_paused = true)]
async fn a_lone_record_waits_for_no_commit_interval() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    let functions = [("a", "in", "middle", 100), ("b", "middle", "out", 100)];
    deploy(&host, &functions).await;
    for count in 1..=3 {
        tokio::time::sleep(Duration::from_secs(5)).await;
        node.produce("in", 0, &["x"]).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(node.values("out", 0), vec!["xab"; count]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cycle_is_awaited_until_it_is_quiet() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    let wait = deploy(&host, &[("a", "in", "out", 100), ("b", "out", "in", 100)]).await;
    node.produce("in", 0, &["drop"]).await;
    host.wait(&wait).await.unwrap();
    node.produce("in", 0, &["endless"]).await;
    assert_eq!(refusal(&host, &wait).await.kind, ErrorKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn records_behind_an_open_transaction_are_awaited() {
    for topic in ["in", "out"] {
        let node = Node::new();
        node.topic("in", 1).await;
        node.topic("out", 1).await;
        let host = node.start();
        let wait = deploy(&host, &[("a", "in", "out", 100)]).await;
        let producer = node.topics.producer("other", Duration::from_secs(60));
        let producer = producer.await.unwrap();
        let mut records = Columns::default();
        records.push(1, None, Some(&b"open"[..]), []);
        let partition = node.topics.topic(topic).unwrap().topic_partitions().next();
        producer.append(partition.unwrap(), &records).await.unwrap();
        node.produce("in", 0, &["x"]).await;
        assert_eq!(refusal(&host, &wait).await.kind, ErrorKind::Timeout);
        producer.commit("group", &[]).await.unwrap();
        host.wait(&wait).await.unwrap();
        assert_eq!(node.values("out", 0).last().unwrap(), "xa");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_stuck_is_named() {
    let node = Node::new();
    node.topic("in", 1).await;
    let host = node.start();
    let functions = [("a", "in", "middle", 100), ("b", "middle", "out", 100)];
    let mut wait = deploy(&host, &functions).await;
    node.produce("in", 0, &["slow", "x"]).await;
    assert_eq!(
        refusal(&host, &wait).await.message,
        "not done after 8s: function/a has up to 2 records left, and retries: the receiver responded with 503"
    );
    host.pause(&key("b")).await.unwrap();
    let began = tokio::time::Instant::now();
    let paused = refusal(&host, &wait).await;
    assert!(paused.message.starts_with("function/b is paused"));
    assert_eq!(began.elapsed(), Duration::ZERO, "a is not awaited first");
    host.resume(&key("b")).await.unwrap();
    host.wait(&wait).await.unwrap();

    node.produce("in", 0, &["bad secret"]).await;
    let failed = refusal(&host, &wait).await;
    assert_eq!(failed.kind, ErrorKind::Conflict);
    assert!(failed.message.contains("bad secret is bad"), "{failed}");
    wait.steps[0].name = None;
    assert_eq!(
        refusal(&host, &wait).await.message,
        "a deployment upstream that you may not see has failed"
    );
    wait.is_lenient = true;
    host.wait(&wait).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_replaced_run_does_not_count() {
    let node = Node::new();
    node.topic("in", 1).await;
    node.produce("in", 0, &["bad"]).await;
    let host = node.start();
    let wait = deploy(&host, &[("a", "in", "out", 100)]).await;
    state(&host, &key("a"), State::Failed).await;
    let spec = json!({"to": "out", "policy": "skip"});
    host.deploy(key("a"), spec).await.unwrap();
    host.wait(&wait).await.unwrap();
}

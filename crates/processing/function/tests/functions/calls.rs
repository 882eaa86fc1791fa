//! Tests of the instance pool, of the port for other features, and of the upkeep of components.

use super::{Node, component, key, until};
use bytes::Bytes;
use millstream_function::{ComponentStore, Runner, TopicComponents, compile_ahead};
use millstream_record::{Columns, Outcome};
use millstream_runtime::{Runtime, SimClock};
use millstream_task::{CallSite, FunctionReference, FunctionRunner, FunctionUse};
use millstream_task_memory::MemoryTopics;
use millstream_telemetry::catalogue::GUEST_MEMORY;
use millstream_types::{ErrorKind, PartitionIndex};
use millstream_wasm::{ComponentHash, Engine, EngineLimits};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const ORIGIN: CallSite<'static> = CallSite {
    topic: "events",
    partition: PartitionIndex(2),
};

/// Deploys the conformance guest as "f".
pub async fn deploy(node: &Node, mut spec: Value) {
    spec["component"] = node.upload("conformance/conformance.wasm").await.into();
    node.host.deploy(key("f"), spec).await.unwrap();
}

fn reference(component: Option<String>) -> FunctionReference {
    FunctionReference {
        name: "f".into(),
        component,
        script: None,
    }
}

fn record(value: &str) -> Columns {
    let mut records = Columns::default();
    records.push(1, None, Some(value.as_bytes()), []);
    records
}

fn text(outcome: Outcome) -> String {
    String::from_utf8_lossy(outcome.outputs[0].records.values.data()).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_share_a_few_instances() {
    let node = Node::with(EngineLimits {
        instances_max: 2,
        calls_max: 2,
        ..EngineLimits::default()
    });
    node.topic("events", 300).await;
    for partition in 0..300 {
        node.produce("events", partition, &["a"]).await;
    }
    deploy(&node, json!({"inputs": ["events"], "outputs": ["out"]})).await;
    until("all are out", || node.values("out").len() == 300).await;
    assert!(node.host.errors(&key("f")).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_use_follows_the_deployed_version_unless_it_pins_one() {
    let node = Node::start();
    let runner = Runner::new(node.ports.clone(), node.host.watch());
    assert_eq!(runner.component("f").unwrap_err().kind, ErrorKind::NotFound);
    deploy(&node, json!({"settings": {"mode": "upper"}})).await;
    let pinned = reference(runner.component("f").ok());
    let following = runner
        .open(&reference(None), FunctionUse::Rule)
        .await
        .unwrap();
    let input = record("a");
    assert_eq!(text(following.call(ORIGIN, &input).await.unwrap()), "A");
    let keeps = json!({"component": node.upload("hostile/hostile.wasm").await});
    node.host.deploy(key("f"), keeps).await.unwrap();
    assert_eq!(
        text(following.call_blocking(ORIGIN, &input, &|| false).unwrap()),
        "a"
    );
    let pinned = runner.open(&pinned, FunctionUse::Sql).await.unwrap();
    assert_eq!(text(pinned.call(ORIGIN, &input).await.unwrap()), "A");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_is_closed_after_its_last_use() {
    for is_in_use in [false, true] {
        let node = Node::start();
        let runner = Runner::new(node.ports.clone(), node.host.watch());
        deploy(&node, json!({})).await;
        let opened = runner.open(&reference(None), FunctionUse::Rule).await;
        let user = opened.ok().filter(|_| is_in_use);
        let memory = node.metrics.gauge(&GUEST_MEMORY, &["f"]);
        assert!(memory.value() > 0);
        deploy(&node, json!({"settings": {"mode": "upper"}})).await;
        drop(user);
        // This is sooner than the expiry of its instance and the safety tick.
        let closed = until("it is closed", || memory.value() == 0);
        let closed = tokio::time::timeout(Duration::from_secs(30), closed);
        closed.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_call_can_be_cancelled() {
    let node = Node::start();
    deploy(
        &node,
        json!({"settings": {"faults": true}, "limits": {"cpu_ms": 60_000}}),
    )
    .await;
    let runner = Runner::new(node.ports.clone(), node.host.watch());
    let function = runner
        .open(&reference(None), FunctionUse::Sql)
        .await
        .unwrap();
    let checks = std::cell::Cell::new(0);
    let is_cancelled = || checks.replace(checks.get() + 1) > 3;
    let looped = function.call_blocking(ORIGIN, &record("!loop"), &is_cancelled);
    assert_eq!(looped.unwrap_err().kind, ErrorKind::Timeout);
    let call = |value| function.call_blocking(ORIGIN, &record(value), &|| false);
    for fault in ["!trap", "!oom"] {
        assert_eq!(call(fault).unwrap_err().kind, ErrorKind::Guest);
        assert_eq!(text(call("a").unwrap()), "a");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_use_gets_its_context_and_only_its_grants() {
    let node = Node::start();
    let settings = json!({"mode": "context", "salt": "${env:MILLSTREAM_SECRET_TOKEN}"});
    deploy(
        &node,
        json!({"settings": settings, "http": ["https://a.test"]}),
    )
    .await;
    let runner = Runner::new(node.ports.clone(), node.host.watch());
    for used_for in [FunctionUse::Sql, FunctionUse::Produce] {
        let error = runner.open(&reference(None), used_for).await.err().unwrap();
        assert!(error.message.contains("deployed with HTTP"), "{error}");
    }
    let function = runner
        .open(&reference(None), FunctionUse::Connector)
        .await
        .unwrap();
    let output = text(function.call(ORIGIN, &record("a")).await.unwrap());
    for part in [r#""use":"connector""#, r#""partition":2"#, "hush-hush"] {
        assert!(output.contains(part), "{output}");
    }
    let line = &node.logs.lines("f")[0];
    assert!(line.message.contains(r#""salt":"***""#), "{line:?}");
    assert_eq!(line.partition, ORIGIN.partition);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_compiles_a_deployed_component_without_a_call() {
    let node = Node::start();
    let runtime = Runtime::real();
    let folder = tempfile::tempdir().unwrap();
    let mut ports = node.ports.clone();
    ports.engine =
        Engine::new(&runtime, ports.engine.limits(), Some(folder.path().into())).unwrap();
    runtime
        .tasks
        .spawn_until_stopped("compile", compile_ahead(ports.clone(), node.host.clone()));
    let spec = json!({"component": node.upload("hostile/hostile.wasm").await});
    node.host.deploy(key("f"), spec).await.unwrap();
    let hash = ComponentHash::of(&component("hostile/hostile.wasm"));
    let compiled = async {
        while ports.engine.cached(hash).await.is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), compiled)
        .await
        .unwrap();
}

#[tokio::test]
async fn only_old_components_that_nothing_needs_are_deleted() {
    let topics = Arc::new(MemoryTopics::new());
    let clock = Arc::new(SimClock::new());
    let store = TopicComponents::new(topics.clone(), clock.clone());
    let other = TopicComponents::new(topics, clock.clone());
    let needed = store.put(Bytes::from("needed")).await.unwrap();
    let unused = store.put(Bytes::from("unused")).await.unwrap();
    let again = store.put(Bytes::from("again")).await.unwrap();
    store.retain(|hash| hash == needed).await.unwrap();
    other.get(unused).await.unwrap();
    clock.jump(2 * 3_600_000);
    other.put(Bytes::from("again")).await.unwrap();
    store.retain(|hash| hash == needed).await.unwrap();
    for reader in [store, other] {
        assert_eq!(reader.get(needed).await.unwrap(), "needed");
        assert_eq!(reader.get(again).await.unwrap(), "again");
        assert_eq!(
            reader.get(unused).await.unwrap_err().kind(),
            ErrorKind::NotFound
        );
    }
}

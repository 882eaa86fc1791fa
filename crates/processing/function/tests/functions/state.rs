//! State, timers and tables, with the conformance guest.

mod on_disk;
mod order;

use super::{Node, key, until};
use millstream_record::Columns;
use millstream_schema::SchemaType;
use millstream_task::{ResetTo, State, Topics};
use millstream_task_memory::Operation;
use millstream_telemetry::catalogue;
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};
use serde_json::{Value, json};

/// The function "f" between the topics "in" and "out".
struct Function {
    node: Node,
    spec: Value,
}

impl Function {
    async fn new(mode: &str) -> Self {
        Self::on(Node::start(), mode).await
    }

    async fn on(node: Node, mode: &str) -> Self {
        node.topic("in", 1).await;
        let component = node.upload("conformance/conformance.wasm").await;
        let spec = json!({"component": component, "inputs": ["in"], "outputs": ["out"], "state": {},
            "settings": {"mode": mode, "faults": true, "gap_ms": 300}});
        Self { node, spec }
    }

    /// Deploys with these fields of the spec replaced, and waits until the old generation has ended.
    async fn deploy(&self, changes: Value) {
        let mut spec = self.spec.as_object().unwrap().clone();
        spec.extend(changes.as_object().unwrap().clone());
        let host = &self.node.host;
        let generation = host.deploy(key("f"), spec.into()).await.unwrap().generation;
        until("the generation has started", || {
            host.deployment_status(&key("f")).is_some_and(|status| {
                status.generation == generation && status.state != State::Starting
            })
        })
        .await;
    }

    /// Appends records with timestamp, key and value. Empty text stands for null.
    async fn send(&self, topic: &str, all: &[(i64, &str, &str)]) {
        let mut records = Columns::default();
        for (time, key, value) in all {
            let [key, value] =
                [*key, *value].map(|text| (!text.is_empty()).then_some(text.as_bytes()));
            records.push(*time, key, value, []);
        }
        let topics = &self.node.topics;
        let partition = TopicPartition::new(topics.topic(topic).unwrap().id, PartitionIndex(0));
        topics.append(partition, &records).await.unwrap();
    }

    /// Deploys, passes a first record while the tables are empty, and pauses.
    async fn start_and_pause(&self, changes: Value) {
        self.deploy(changes).await;
        self.send("in", &[(1, "k", r#"{"user":"ada"}"#)]).await;
        self.expect("found", json!([null])).await;
        let host = &self.node.host;
        host.pause(&key("f")).await.unwrap();
        until("the function is paused", || {
            let status = host.deployment_status(&key("f"));
            status.is_some_and(|status| status.state == State::Paused)
        })
        .await;
    }

    /// Expects these values of one field in the outputs.
    async fn expect(&self, field: &str, expected: Value) {
        let count = expected.as_array().unwrap().len();
        until(&format!("the outputs are {expected}"), || {
            self.node.values("out").len() >= count
        })
        .await;
        let of = |text: String| serde_json::from_str::<Value>(&text).unwrap()[field].clone();
        assert_eq!(
            Value::from_iter(self.node.values("out").into_iter().map(of)),
            expected
        );
    }

    async fn fails_with(&self, parts: &[&str]) {
        let status = || self.node.host.deployment_status(&key("f")).unwrap();
        until("the function fails", || status().state == State::Failed).await;
        let message = status().error.unwrap().message;
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    }

    async fn until_state_is_empty(&self) {
        until("the state is empty", || {
            self.node
                .host
                .deployment_status(&key("f"))
                .unwrap()
                .state_bytes
                == Some(0)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_records_and_aborted_transactions_leave_no_trace_in_the_state() {
    let function = Function::new("count").await;
    let values = ["a", "!reject", "b", "!trap", "!loop", "!oom", "!big", "c"];
    function
        .send("in", &values.map(|value| (1, "k", value)))
        .await;
    function
        .send("in", &[(1, "", "keyless"), (1, "k", "d")])
        .await;
    let limits = json!({"cpu_ms": 100});
    function.deploy(json!({"limits": limits})).await;
    function
        .fails_with(&["offset 1 of in-0", "rejected on request", "dead-letter"])
        .await;
    function.expect("count", json!([1])).await;
    function
        .deploy(json!({"limits": limits, "on_error": "dead-letter", "dead_letter_topic": "dead"}))
        .await;
    function.expect("count", json!([1, 2, 3, 4])).await;
    assert_eq!(
        function.node.values("dead"),
        ["!reject", "!trap", "!loop", "!oom", "!big", "keyless"]
    );
    function
        .node
        .topics
        .fail_next(Operation::End, 2, ErrorKind::Timeout);
    function.send("in", &[(1, "k", "e")]).await;
    function.expect("count", json!([1, 2, 3, 4, 5])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_record_can_be_skipped_and_a_tombstone_reaches_the_code() {
    let function = Function::new("quiet").await;
    let now = function.node.ports.engine.runtime().clock.now().0;
    let id = r#"{"id":1}"#;
    let values = [id, "no id", "", "none either", id];
    function
        .send("in", &values.map(|value| (now, "1", value)))
        .await;
    let settings = json!({"mode": "quiet"});
    function
        .deploy(json!({"state": {"key_by": "id"}, "settings": settings}))
        .await;
    let host = &function.node.host;
    let name = key("f");
    for offset in [1, 3] {
        let place = format!("offset {offset} of in-0");
        let has_failed = || {
            let status = host.deployment_status(&name).unwrap();
            let error = status.error.filter(|_| status.state == State::Failed);
            error.is_some_and(|error| error.message.contains(&place))
        };
        until(&place, has_failed).await;
        function.fails_with(&["--partition in:0 --to skip"]).await;
        host.reset_partition(&name, ("in", 0), None).await.unwrap();
    }
    until("all is written", || function.node.values("out").len() == 3).await;
    let counts = [r#"{"key":"1","count":1}"#, "", r#"{"key":"1","count":2}"#];
    assert_eq!(function.node.values("out"), counts);
    let back = host.reset_partition(&name, ("in", 0), Some(ResetTo::Earliest));
    assert!(back.await.unwrap_err().message.contains("can't go back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generation_that_cannot_use_the_state_stops_and_keeps_it() {
    let function = Function::new("count").await;
    let record = [(1, "k", r#"{"id":1}"#)];
    function.send("in", &record).await;
    function.deploy(json!({})).await;
    function.expect("count", json!([1])).await;
    for state in [
        Value::Null,
        json!({"key_by": "id"}),
        json!({"time": "event"}),
    ] {
        function.deploy(json!({"state": state})).await;
        function
            .fails_with(&["`--state`", "rollback f", "reset f"])
            .await;
    }
    function.send("in", &record).await;
    function
        .deploy(json!({"settings": {"mode": "sessions"}}))
        .await;
    function.fails_with(&["offset 1 of in-0", "state"]).await;
    function.deploy(json!({})).await;
    function.expect("count", json!([1, 2])).await;
    function.deploy(json!({"state": {"key_by": "id"}})).await;
    function
        .node
        .host
        .reset(&key("f"), ResetTo::Earliest)
        .await
        .unwrap();
    function.expect("key", json!(["k", "k", "1", "1"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_ttl_applies_to_the_existing_states() {
    let function = Function::new("count").await;
    function.deploy(json!({})).await;
    function.send("in", &[(1, "a", "x"), (1, "b", "x")]).await;
    function.expect("count", json!([1, 1])).await;
    function.deploy(json!({"state": {"ttl_ms": 1}})).await;
    function.until_state_is_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_fires_without_input_and_not_early() {
    let function = Function::new("sessions").await;
    function.deploy(json!({})).await;
    let clock = &function.node.ports.engine.runtime().clock;
    let now = clock.now().0;
    function
        .send("in", &[(now, "k", "x"), (now, "k", "x")])
        .await;
    function.expect("count", json!([2])).await;
    assert!(clock.now().0 >= now + 300);
    function.until_state_is_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_policy_applies_to_timers() {
    let function = Function::new("sessions").await;
    function.send("in", &[(1, "a", "x"), (2, "b", "x")]).await;
    // Without an output, each timer fails when it writes its session.
    function.deploy(json!({"outputs": []})).await;
    function.fails_with(&["the timer of key \"a\""]).await;
    function
        .deploy(json!({"outputs": [], "on_error": "dead-letter", "dead_letter_topic": "dead"}))
        .await;
    until("both timers are dead letters", || {
        function.node.values("dead").len() >= 2
    })
    .await;
    function.deploy(json!({})).await;
    function.send("in", &[(3, "a", "x")]).await;
    function.expect("count", json!([2])).await;
    assert_eq!(function.node.topics.records("dead", 0).keys.data(), b"ab");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_record_sees_a_table_as_of_its_timestamp() {
    let mut function = Function::new("lookup").await;
    function.spec["state"] = Value::Null;
    function.node.topic("users", 1).await;
    let ada = |time| (time, "", r#"{"user":"ada"}"#);
    function.start_and_pause(json!({"tables": ["users"]})).await;
    function
        .send(
            "users",
            &[(10, "ada", "1"), (20, "ada", ""), (30, "ada", "2")],
        )
        .await;
    function.send("in", &[5, 10, 25, 35].map(ada)).await;
    function.node.host.resume(&key("f")).await.unwrap();
    function
        .expect("found", json!([null, null, 1, null, 2]))
        .await;
    function.deploy(json!({"tables": ["users"]})).await;
    function.send("in", &[ada(40)]).await;
    function
        .expect("found", json!([null, null, 1, null, 2, 2]))
        .await;
    // A topic that is created again is another table.
    function.node.topics.delete_topic("users");
    function.node.topic("users", 1).await;
    function.deploy(json!({"tables": ["users"]})).await;
    function.send("in", &[ada(50)]).await;
    function
        .expect("found", json!([null, null, 1, null, 2, 2, null]))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_records_miss_new_rows_unless_the_tables_are_current() {
    for (current_tables, found, misses) in [(false, Value::Null, 2), (true, json!(2), 1)] {
        let function = Function::new("lookup").await;
        let node = &function.node;
        node.topic("users", 1).await;
        let spec = json!({"tables": ["users"], "current_tables": current_tables});
        function.start_and_pause(spec).await;
        let rows = [(10, "ada", "1"), (20, "ada", "2")];
        function.send("users", &rows).await;
        let records = [(5, "k", r#"{"user":"ada"}"#), (6, "k", r#"{"user":"bob"}"#)];
        function.send("in", &records).await;
        node.host.resume(&key("f")).await.unwrap();
        function.expect("found", json!([null, found, null])).await;
        let status = node.host.deployment_status(&key("f")).unwrap();
        assert_eq!(status.counts.lookups_missed, misses);
        let labels = ["f", "users", "missed"];
        let metric = node.metrics.counter(&catalogue::FUNCTION_LOOKUPS, &labels);
        assert_eq!(metric.value(), misses + 1);
        let mut notices = status.tasks.iter().flat_map(|task| &task.notices);
        let is_advised = notices.any(|notice| notice.message.contains("--current-tables"));
        assert_eq!(is_advised, !current_tables);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_schema_is_found_by_its_content_and_by_its_bytes() {
    let protobuf = "syntax = 'proto3'; message K { string name = 1; }";
    for (schema_type, schema, payload, content) in [
        (SchemaType::Avro, r#""string""#, "\x06ada", json!("ada")),
        (SchemaType::Avro, r#""long""#, "\x0e", json!(7)),
        (
            SchemaType::Json,
            r#"{"type":"string"}"#,
            r#""ada""#,
            json!("ada"),
        ),
        (
            SchemaType::Protobuf,
            protobuf,
            "\0\x0a\x03ada",
            json!("ada"),
        ),
    ] {
        let function = Function::new("lookup").await;
        function.node.topic("users", 1).await;
        let schemas = &function.node.schemas;
        schemas
            .register("users-key", schema_type, schema, &[])
            .unwrap();
        let stored = format!("\0\0\0\0\x01{payload}");
        function.send("users", &[(1, &stored, "1")]).await;
        for user in [content, json!(stored), json!("bob")] {
            let value = json!({"user": user}).to_string();
            function.send("in", &[(2, "k", &value)]).await;
        }
        function.deploy(json!({"tables": ["users"]})).await;
        function.expect("found", json!([1, 1, null])).await;
    }
}

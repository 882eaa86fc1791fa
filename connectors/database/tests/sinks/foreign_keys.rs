//! Targets with foreign keys, whose topics arrive in any order.

use crate::rig::{Rig, assert_has};
use millstream_connect::testing::{key, until, until_state};
use millstream_task::State;
use serde_json::json;

const ROWS: &str = "SELECT id FROM parent ORDER BY id; SELECT id, p FROM child ORDER BY id";

async fn family(on_delete: &str) -> Rig {
    let rig = Rig::new();
    rig.sql(&format!(
        "CREATE TABLE parent (id int PRIMARY KEY);
         CREATE TABLE child (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE {on_delete})"
    ));
    rig.compacted("parent").await;
    rig.compacted("child").await;
    rig
}

async fn deploy(rig: &Rig) {
    let fields = json!({"topics": ["parent", "child"]});
    rig.deploy(fields, json!({"connections": 1})).await;
}

async fn put_child(rig: &Rig, topic: &str, (id, parent): (u32, u32)) {
    let record = (json!({"id": id}), json!({"id": id, "p": parent}));
    rig.produce(topic, &[(record.0.to_string(), record.1.to_string())])
        .await;
}

async fn settle(rig: &Rig) -> String {
    rig.settle("parent").await;
    rig.settle("child").await;
    rig.sql(ROWS)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_waits_for_its_parent_and_a_delete_for_its_children() {
    let rig = family("RESTRICT").await;
    put_child(&rig, "child", (10, 1)).await;
    deploy(&rig).await;
    let waiting = until_state(&rig.host, State::Retrying).await;
    assert_has(&waiting.error.unwrap().message, &["table child waits"]);
    rig.put("parent", 1..2).await;
    assert_eq!(settle(&rig).await, "1;10|1");

    // The parent gets another key: its delete waits for the child, and the child for its insert.
    rig.produce(
        "parent",
        &[(r#"{"id":1}"#, ""), (r#"{"id":2}"#, r#"{"id":2}"#)],
    )
    .await;
    put_child(&rig, "child", (10, 2)).await;
    assert_eq!(settle(&rig).await, "2;10|2");

    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the tables are written again", || rig.sql(ROWS) == "2;10|2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_delete_does_not_hold_back_the_new_parent_of_its_child() {
    let rig = family("RESTRICT").await;
    rig.sql("INSERT INTO parent VALUES (1); INSERT INTO child VALUES (10, 1)");
    rig.delete("parent", 1..2).await;
    deploy(&rig).await;
    until_state(&rig.host, State::Retrying).await;
    rig.put("parent", 2..3).await;
    put_child(&rig, "child", (10, 2)).await;
    assert_eq!(settle(&rig).await, "2;10|2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_does_not_wait_for_a_parent_that_has_come_and_gone() {
    let rig = family("RESTRICT").await;
    rig.put("parent", 1..3).await;
    rig.delete("parent", 1..2).await;
    put_child(&rig, "child", (10, 1)).await;
    deploy(&rig).await;
    until_state(&rig.host, State::Retrying).await;
    put_child(&rig, "child", (10, 2)).await;
    assert_eq!(settle(&rig).await, "2;10|2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_spares_the_children_of_a_row_that_comes_back() {
    let rig = family("CASCADE").await;
    rig.sql("INSERT INTO parent VALUES (1); INSERT INTO child VALUES (10, 1)");
    rig.delete("parent", 1..2).await;
    // The sink's first read ends before the row comes back.
    let padding = format!(r#"{{"id":2{}}}"#, " ".repeat(1 << 20));
    rig.produce("parent", &[(r#"{"id":2}"#, padding.as_str())])
        .await;
    rig.put("parent", 1..2).await;
    deploy(&rig).await;
    rig.settle("parent").await;
    assert_eq!(rig.sql(ROWS), "1;2;10|1");
    let refusal = rig.host.refill(&key(), &["parent".to_owned()], false).await;
    assert_has(&refusal.unwrap_err().message, &["would change table"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_cascades_is_refused() {
    let rig = family("CASCADE").await;
    rig.sql("CREATE TABLE toy (c int, FOREIGN KEY (c) REFERENCES child (id) ON DELETE CASCADE)");
    rig.delete("parent", 1..2).await;
    deploy(&rig).await;
    assert_has(&rig.failure().await, &["cascades through", "NO ACTION"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_waits_in_a_cycle_is_refused() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES t (id))");
    rig.compacted("t").await;
    put_child(&rig, "t", (1, 2)).await;
    rig.deploy(json!({}), json!({})).await;
    assert_has(&rig.failure().await, &["offset 0", "cycle"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_failed_parent_and_not_the_waiting_child() {
    let rig = Rig::new();
    rig.sql(
        "CREATE TABLE users (id int PRIMARY KEY, password text NOT NULL);
        CREATE TABLE profiles (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES users (id))",
    );
    for topic in ["users", "profiles"] {
        rig.compacted(topic).await;
        rig.put(topic, 0..1).await;
    }
    rig.deploy(json!({"topics": ["users", "profiles"]}), json!({}))
        .await;
    until("the child waits for its failed parent", || {
        let tasks = rig.status().tasks;
        let has = |state| tasks.iter().any(|task| task.state == state);
        has(State::Failed) && has(State::Retrying)
    })
    .await;
    assert_has(&rig.failure().await, &["password"]);
}

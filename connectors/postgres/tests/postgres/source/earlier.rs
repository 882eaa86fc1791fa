//! Positions and slots of earlier releases.

use super::Pipeline;
use serde_json::{Value, json};

const ITEMS: &str = "CREATE TABLE t (id int PRIMARY KEY, name text);
    INSERT INTO t VALUES (1, 'a'), (2, 'b')";
const SLOTS: &str = "FROM pg_replication_slots WHERE database = current_database()";

/// Pauses the source, and leaves only these fields in the position of its table.
async fn pause_with(pipeline: &Pipeline, fields: &str) {
    pipeline.start(json!({})).await;
    pipeline.pause().await;
    let older = |now: Value| {
        let (name, table) = now["tables"].as_object().unwrap().iter().next().unwrap();
        let table = Value::from_iter(fields.split(' ').map(|it| (it, table[it].clone())));
        Ok(json!({"log": now["log"], "changes": 0, "tables": {name: table}}))
    };
    let key = pipeline.key();
    pipeline.host.edit_positions(&key, older).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_position_of_0_1_goes_on_without_a_snapshot() {
    let pipeline = Pipeline::new("of_0_1", ITEMS);
    pause_with(&pipeline, "topic_id shape copied stage revision outline").await;
    pipeline.sql("INSERT INTO t VALUES (3, 'c')");
    pipeline.resume().await;
    pipeline.until_records("t", 3).await;
    pipeline.until_no_warning().await;
    assert!(pipeline.records("t").timestamps.is_sorted());
    let table = || pipeline.status().tasks[0].position.clone().unwrap()["tables"].to_string();
    let is_complete = || table().contains(r#""coverage":"complete""#);
    pipeline
        .running_until("the position is stored", is_complete)
        .await;
    assert!(table().contains(r#""is_rekeyed":false"#), "{}", table());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_source_of_format_1_keeps_its_slot_and_has_each_change_once() {
    let pipeline = Pipeline::new("format_1", ITEMS);
    pause_with(&pipeline, "table_id copied stage").await;
    let topic = pipeline.topic("t");
    let with_shape = |mut position: Value| {
        let table = &mut position["tables"]["public.t"];
        let id = table.as_object_mut().unwrap().remove("table_id").unwrap();
        let text = format!("{topic} row {id} [0]\n1 id integer\n2 name text");
        let fnv = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        table["shape"] = json!(fnv >> 12);
        Ok(position)
    };
    let key = pipeline.key();
    pipeline
        .host
        .edit_positions(&key, with_shape)
        .await
        .unwrap();
    let is_idle = || pipeline.sql(&format!("SELECT active {SLOTS}")) == "f";
    pipeline.until("the slot is idle", is_idle).await;
    let slot = pipeline.sql(&format!("SELECT slot_name {SLOTS}"));
    pipeline.sql(&format!(
        "SELECT pg_copy_logical_replication_slot('{slot}', 'millstream_format_1');
        SELECT pg_drop_replication_slot('{slot}')"
    ));
    pipeline.sql("UPDATE t SET name = 'only in the log' WHERE id = 1");
    pipeline.sql("UPDATE t SET name = 'c' WHERE id = 1; DELETE FROM t WHERE id = 2");
    pipeline.resume().await;
    pipeline.until_equal("t").await;
    pipeline.until_streaming().await;
    let values = pipeline.values("t");
    assert_eq!(values.len(), 5, "no row is copied again: {values:?}");
    assert!(values.iter().any(|row| row["name"] == "only in the log"));
    assert_eq!(pipeline.sql(&format!("SELECT slot_name {SLOTS}")), slot);
}

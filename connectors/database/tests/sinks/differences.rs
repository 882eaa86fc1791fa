//! A target that differs from its topic becomes equal again, or the status says so.

use crate::rig::{Rig, assert_has, either};
use crate::verify::last_check;
use millstream_connect::testing::{key, until, until_state};
use millstream_runtime::Runtime;
use millstream_task::{CheckOutcome, State};
use millstream_types::Offset;
use serde_json::json;
use std::time::Duration;

const COUNT: &str = "SELECT count(*) FROM t";

/// Returns the schema that a source registers for these columns and their native types.
fn source_schema(columns: &[(&str, &str)]) -> String {
    let property = |(name, native): &(&str, &str)| {
        let (json_type, kind) = match *native {
            "integer" => ("integer", "int32"),
            _ => ("string", "text"),
        };
        let column =
            json!({"type": [json_type], "millstream.type": kind, "millstream.native": native});
        format!("{name:?}:{column}")
    };
    let properties: Vec<String> = columns.iter().map(property).collect();
    format!(
        r#"{{"millstream.database":"other","type":"object","properties":{{{}}}}}"#,
        properties.join(",")
    )
}

/// Starts a sink, and waits until it has written 20 rows.
async fn twenty_rows() -> Rig {
    let rig = Rig::new();
    rig.compacted("t").await;
    rig.node.topics.compact("t", 0, 0..0);
    rig.put("t", 0..10).await;
    rig.put("t", 10..20).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig
}

async fn restart(rig: &mut Rig) {
    assert!(rig.host.stop().await);
    rig.host = rig.node.start();
    until("the sink has started", || {
        let status = rig.host.deployment_status(&key());
        status.is_some_and(|status| status.caught_up)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_table_follows_a_restore_of_the_target() {
    let rig = Rig::new();
    for topic in ["t", "u"] {
        rig.compacted(topic).await;
        rig.put(topic, 0..2).await;
        rig.put(topic, 2..4).await;
    }
    rig.deploy(json!({"topics": ["t", "u"]}), json!({})).await;
    rig.settle("t").await;
    rig.settle("u").await;
    rig.sql("DELETE FROM t WHERE id > 1; DELETE FROM u WHERE id > 1; UPDATE millstream_offsets SET next_offset = 2");
    rig.put("t", 4..5).await;
    until("both tables are complete", || {
        rig.sql("SELECT count(*) FROM t; SELECT count(*) FROM u") == "5;4"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_from_before_the_first_offset_stops_the_sink() {
    let mut rig = twenty_rows().await;
    assert!(rig.host.stop().await);
    rig.sql("DELETE FROM t; DROP TABLE millstream_offsets");
    rig.host = rig.node.start();
    until("the sink waits", || {
        let status = rig.host.deployment_status(&key());
        let error = status.and_then(|status| status.error);
        error.is_some_and(|error| error.message.contains("connector snapshot c"))
    })
    .await;
    assert_eq!(rig.columns("millstream_offsets"), "");
    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the table is complete", || rig.sql(COUNT) == "20").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_tombstones_stop_the_sink_until_a_snapshot() {
    let mut rig = twenty_rows().await;
    rig.host.pause(&key()).await.unwrap();
    until_state(&rig.host, State::Paused).await;
    rig.delete("t", 0..10).await;
    rig.put("t", 20..21).await;
    let topics = &rig.node.topics;
    topics.set_tombstone_retention(Duration::ZERO);
    topics.compact("t", 0, 0..10);
    topics.compact("t", 0, 20..30);
    assert!(rig.host.stop().await);
    rig.host = rig.node.start();
    rig.host.resume(&key()).await.unwrap();
    assert_has(
        &rig.failure().await,
        &["deleted rows can have been missed", "connector snapshot c"],
    );
    let unknown = rig.host.refill(&key(), &["u".to_owned()], false).await;
    assert_has(&unknown.unwrap_err().message, &["no table \"u\""]);
    rig.host
        .refill(&key(), &["t".to_owned()], false)
        .await
        .unwrap();
    until("the table has the rows of the topic", || {
        rig.sql("SELECT count(*), min(id) FROM t") == "11|10"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_from_before_removed_tombstones_stops_the_sink() {
    let rig = twenty_rows().await;
    rig.delete("t", 0..10).await;
    rig.put("t", 20..21).await;
    rig.settle("t").await;
    rig.node.topics.compact("t", 0, 20..30);
    rig.sql("INSERT INTO t (id) VALUES (0); UPDATE millstream_offsets SET next_offset = 20");
    assert_has(&rig.failure().await, &["deleted rows can have been missed"]);
    rig.host.accept_loss(&key()).await.unwrap();
    rig.put("t", 21..22).await;
    until("the sink goes on, and the deleted row stays", || {
        rig.sql("SELECT count(*), min(id) FROM t") == "13|0"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_keeps_rows_that_retention_has_deleted() {
    let rig = twenty_rows().await;
    rig.node.topics.delete_before("t", 0, Offset(10));
    let refusal = rig.host.refill(&key(), &[], false).await.unwrap_err();
    assert_has(&refusal.message, &["topic t no longer has all records"]);
    assert_eq!(rig.sql(COUNT), "20");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_table_stops_the_sink_until_it_is_filled() {
    let mut rig = twenty_rows().await;
    assert_eq!(rig.notices(), "");
    rig.sql("DROP TABLE t");
    rig.put("t", 3..4).await;
    assert_has(
        &rig.failure().await,
        &["lacks the earlier rows", "snapshot c t"],
    );
    assert_eq!(rig.columns("t"), "");
    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the table is complete", || {
        !rig.columns("t").is_empty() && rig.sql(COUNT) == "20"
    })
    .await;
    assert_eq!(rig.notices(), "");

    rig.sql("DROP TABLE t");
    assert_has(&rig.failure().await, &["earlier rows"]);
    rig.sql("CREATE TABLE t (id int PRIMARY KEY)");
    rig.host.accept_warnings(&key()).await.unwrap();
    restart(&mut rig).await;
    assert_eq!(rig.notices(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_replaced_without_its_offsets_is_noticed() {
    let mut rig = twenty_rows().await;
    let replace = |rig: &Rig, table: &str, rows: &str| {
        let like = either(" INCLUDING ALL", "");
        // MySQL knows the time of a creation to the second.
        let second = either("", "DO SLEEP(1.1);");
        rig.sql(&format!(
            "{second} CREATE TABLE dump (LIKE {table}{like}); INSERT INTO dump SELECT * FROM {table} WHERE {rows};
            DROP TABLE {table}; ALTER TABLE dump RENAME TO {table}"
        ));
    };
    assert!(rig.host.stop().await);
    replace(&rig, "t", "true");
    replace(&rig, "millstream_offsets", "true");
    rig.host = rig.node.start();
    rig.put("t", 20..21).await;
    until("the row arrives", || rig.sql(COUNT) == "21").await;
    assert_eq!(rig.notices(), "");

    assert!(rig.host.stop().await);
    replace(&rig, "t", "id < 5");
    rig.host = rig.node.start();
    rig.put("t", 21..22).await;
    if either(true, false) {
        assert_has(
            &rig.failure().await,
            &["replaced or truncated", "snapshot c t"],
        );
    } else {
        let report = last_check(&rig, |it| it.outcome == CheckOutcome::Differs).await;
        assert_eq!(report.parts[0].missing, 16);
    }
    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the table is complete", || rig.sql(COUNT) == "22").await;
    assert_eq!(rig.notices(), "");

    rig.put("t", 22..23).await;
    rig.settle("t").await;
    rig.sql("TRUNCATE t");
    assert_has(&rig.failure().await, &["earlier rows"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_column_that_is_added_again_stops_the_sink() {
    let mut rig = Rig::new();
    for (topic, ids) in [("t", 0..1), ("u", 1..2)] {
        rig.compacted(topic).await;
        rig.put(topic, ids).await;
    }
    rig.deploy(json!({"topics": ["t", "u"]}), json!({"table": "t"}))
        .await;
    rig.settle("t").await;
    rig.settle("u").await;
    // MySQL knows the time of an alteration to the second.
    rig.sql(either("SELECT 1", "DO SLEEP(1.1)"));
    for (topic, value) in [("t", r#"{"id":2,"n":7}"#), ("u", r#"{"id":2,"n":7,"m":1}"#)] {
        rig.produce(topic, &[(r#"{"id":2}"#, value)]).await;
        rig.settle(topic).await;
    }
    assert!(rig.status().task_warnings().is_empty(), "{}", rig.notices());

    assert!(rig.host.stop().await);
    rig.sql("ALTER TABLE t DROP COLUMN n");
    rig.host = rig.node.start();
    rig.produce("t", &[(r#"{"id":3}"#, r#"{"id":3,"n":8}"#)])
        .await;
    assert_has(
        &rig.failure().await,
        &["lost the columns (n)", "snapshot c t"],
    );
    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the column is complete", || {
        rig.columns("t").contains(", n ") && rig.sql("SELECT sum(n) FROM t") == "15"
    })
    .await;
    assert!(rig.status().task_warnings().is_empty(), "{}", rig.notices());
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_deleted_topic_stop_the_sink() {
    let mut rig = twenty_rows().await;
    assert!(rig.host.stop().await);
    rig.node.topics.delete_topic("t");
    rig.compacted("t").await;
    rig.put("t", 19..21).await;
    rig.host = rig.node.start();
    assert_has(&rig.failure().await, &["created again", "snapshot c t"]);
    rig.host.refill(&key(), &[], false).await.unwrap();
    until("the table equals the topic", || rig.sql(COUNT) == "2").await;
    assert_eq!(rig.notices(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_waits_for_its_schema() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let register = |columns: &[(&str, &str)]| rig.register("t-value", &source_schema(columns));
    register(&[("id", "integer"), ("word", "varchar(3)")]);
    rig.put("t", 0..1).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let wide = [("id", "integer"), ("word", "varchar(9)"), ("n", "integer")];
    let values = [r#"{"id":1,"word":"too long"}"#, r#"{"id":2,"n":7}"#];
    for (at, value) in values.into_iter().enumerate() {
        let now = Runtime::real().clock.now().0;
        let key = format!(r#"{{"id":{}}}"#, at + 1);
        let reads = rig.node.topics.reads();
        rig.produce_at("t", now, &[(key.as_str(), value)]).await;
        // After each attempt the sink looks for later records.
        until("the sink tries again", || {
            rig.node.topics.reads() > reads + 4
        })
        .await;
        register(&wide[..at + 2]);
        rig.settle("t").await;
    }
    assert_eq!(
        rig.sql("SELECT * FROM t WHERE id > 0 ORDER BY id"),
        "1|too long|NULL;2|NULL|7"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_record_of_a_former_type_is_left_out() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let schema = source_schema(&[("id", "integer"), ("n", "integer")]);
    rig.register("t-value", &schema);
    rig.produce("t", &[(r#"{"id":1}"#, r#"{"id":1,"n":"seven"}"#)])
        .await;
    // The sink's first read ends before the next version.
    let padding = format!(r#"{{"id":2,"n":2{}}}"#, " ".repeat(1 << 20));
    rig.produce("t", &[(r#"{"id":2}"#, padding.as_str())]).await;
    rig.produce("t", &[(r#"{"id":1}"#, r#"{"id":1,"n":7}"#)])
        .await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT * FROM t ORDER BY id"), "1|7;2|2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_has_caught_up_has_its_table_and_counts_its_records() {
    let mut rig = Rig::new();
    assert!(rig.host.stop().await);
    // No later tick can create the table during the test.
    rig.node.config.commit_interval = Duration::from_secs(600);
    rig.host = rig.node.start();
    rig.compacted("t").await;
    let schema = source_schema(&[("id", "integer")]);
    rig.register("t-key", &schema);
    rig.register("t-value", &schema);
    rig.deploy(json!({"on_error": "skip"}), json!({})).await;
    until("the sink has caught up", || rig.status().caught_up).await;
    assert_eq!(rig.columns("t"), either("id integer", "id int"));
    rig.put("t", 0..3).await;
    rig.produce("t", &[(r#"{"id":3}"#, "no row")]).await;
    until("the records are read", || {
        let counts = rig.status().counts;
        (counts.records_in, counts.records_out) == (4, 3)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_that_compaction_has_removed_gets_a_warning() {
    let rig = Rig::new();
    rig.compacted("t").await;
    for body in ["large", "other", "__debezium_unavailable_value"] {
        let value =
            json!({"before": null, "after": {"id": 1, "body": body}, "source": {}, "op": "u"});
        rig.produce("t", &[(r#"{"id":1}"#, value.to_string().as_str())])
            .await;
    }
    rig.node.topics.compact("t", 0, 0..2);
    rig.deploy(json!({}), json!({})).await;
    until("the sink warns", || {
        rig.notices().contains("may lack large values")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_keeps_the_table_of_a_user_and_the_warning_of_its_type() {
    let rig = Rig::new();
    rig.compacted("t").await;
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, n text)");
    rig.deploy(json!({}), json!({})).await;
    for kind in ["text", "integer"] {
        rig.register("t-value", &source_schema(&[("id", "integer"), ("n", kind)]));
        rig.put("t", 0..1).await;
        rig.settle("t").await;
    }
    rig.sql("DELETE FROM t");
    rig.host.refill(&key(), &[], true).await.unwrap();
    until("the table is complete", || rig.sql(COUNT) == "1").await;
    assert_has(&rig.notices(), &["column n is text"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_sink_checks_rarely_and_again_before_its_next_write() {
    let rig = twenty_rows().await;
    let reads = || -> u64 {
        let query = either(
            "SELECT seq_scan + idx_scan FROM pg_stat_user_tables WHERE relname = 'millstream_offsets'",
            "SELECT 0",
        );
        rig.sql(query).parse().unwrap()
    };
    // PostgreSQL publishes its counts within 10 s. MySQL has none.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let before = reads();
    tokio::time::sleep(Duration::from_secs(16)).await;
    let checks = reads() - before;
    assert!(checks <= 4, "{checks} checks");
    rig.sql("TRUNCATE t");
    rig.put("t", 20..21).await;
    assert_has(&rig.failure().await, &["replaced or truncated"]);
    assert_eq!(rig.sql(COUNT), "0");
}

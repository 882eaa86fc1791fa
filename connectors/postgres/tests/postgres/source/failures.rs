//! The slot, and databases and logs that fail.

use super::{Pipeline, shared_server};
use millstream_connect::testing::TestNode;
use millstream_connect::{ConnectorTypes, Severity};
use millstream_connector_postgres::postgres_source;
use millstream_task::{ResetTo, State};
use millstream_task_memory::Operation;
use millstream_types::{ClusterId, ErrorKind};
use serde_json::json;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1), (2)";

impl Pipeline {
    fn has_confirmed(&self, lsn: &str) -> bool {
        let name = self.name;
        self.sql(&format!(
            "SELECT confirmed_flush_lsn >= '{lsn}' FROM pg_replication_slots WHERE database = '{name}'"
        )) == "t"
    }

    /// Pauses the connector, and waits until its slot is free.
    async fn release_slot(&self) {
        self.pause().await;
        let active =
            "SELECT 1 FROM pg_replication_slots WHERE active AND database = current_database()";
        self.until("the slot is free", || self.sql(active).is_empty())
            .await;
    }

    async fn reset(&self) {
        self.restarting(self.host.reset(&self.key(), ResetTo::Earliest))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn slot_advances_while_only_other_tables_change() {
    let pipeline = Pipeline::new("idle", TABLE);
    pipeline.start(json!({})).await;
    let lsn = pipeline
        .sql("CREATE TABLE busy AS SELECT generate_series(1, 10000); SELECT pg_current_wal_lsn()");
    pipeline
        .running_until("the slot advances", || pipeline.has_confirmed(&lsn))
        .await;
    let progress = pipeline.progress();
    assert!(progress.retained_bytes.is_some());
    assert_eq!(progress.behind_ms, Some(0));
    assert_eq!(progress.tables[0].copied_rows, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn paused_and_failed_sources_measure_their_slot() {
    let mut pipeline = Pipeline::new("measured", TABLE);
    pipeline.start(json!({})).await;
    pipeline.release_slot().await;
    pipeline.restart().await;
    for (state, mebibytes) in [(State::Paused, 2), (State::Failed, 4)] {
        pipeline
            .sql("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 2 << 20)) IS NULL");
        let is_measured = || {
            pipeline.status().state == state
                && pipeline.progress().retained_bytes > Some(mebibytes << 20)
        };
        pipeline.until("the WAL is measured", is_measured).await;
        assert!(
            pipeline
                .progress()
                .warnings
                .concat()
                .contains("keeps its log")
        );
        pipeline.sql("DROP PUBLICATION IF EXISTS millstream_measured");
        pipeline.resume().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn another_cluster_leaves_the_slot_and_the_publication_alone() {
    const REFUSAL: &str = "another cluster's connector";
    let first = Pipeline::new("shared", TABLE);
    first.start(json!({})).await;
    let mut node = TestNode::new(ConnectorTypes::default().with_source(postgres_source()));
    node.cluster = "AAAAAAAAAAAAAAAAAAAAAQ".parse::<ClusterId>().unwrap();
    let second = Pipeline {
        name: first.name,
        server: first.server.clone(),
        host: node.start(),
        node,
    };
    for is_paused in [false, true] {
        if is_paused {
            first.release_slot().await;
        }
        first.sql("INSERT INTO t SELECT max(id) + 1 FROM t");
        let finding = second.probe(json!({})).await.remove(0);
        assert_eq!(finding.severity, Severity::Error);
        assert!(finding.message.contains(REFUSAL), "{finding:?}");
        second.deploy(json!({})).await;
        second.until_error(State::Failed, &[REFUSAL]).await;
        second.host.delete(&second.key()).await.unwrap();
    }
    first.resume().await;
    first.until_records("t", 4).await;

    // A forced deletion leaves the slot, which the same cluster takes again.
    first.release_slot().await;
    first.host.force_delete(&first.key()).await.unwrap();
    first.start(json!({})).await;
    first.host.delete(&first.key()).await.unwrap();
    second.start(json!({})).await;
    second.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn deleted_topic_is_filled_again() {
    let pipeline = Pipeline::new("deleted", TABLE);
    pipeline.start(json!({})).await;
    pipeline.release_slot().await;
    pipeline.node.topics.delete_topic(&pipeline.topic("t"));
    pipeline.resume().await;
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn slot_is_confirmed_only_after_the_commit() {
    let pipeline = Pipeline::new("unconfirmed", TABLE);
    pipeline.start(json!({})).await;
    pipeline.until_records("t", 2).await;
    pipeline
        .node
        .topics
        .fail_next(Operation::End, 10_000, ErrorKind::Unavailable);
    let lsn = pipeline
        .sql("BEGIN; INSERT INTO t VALUES (3); SELECT pg_current_wal_insert_lsn() + 1; COMMIT");
    pipeline
        .until("the commit fails", || {
            pipeline.status().state == State::Retrying
        })
        .await;
    // The status updates continue while the reader waits for the log.
    let now = pipeline.sql("SELECT now()");
    let replied = format!(
        "SELECT 1 FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid
        WHERE database = current_database() AND reply_time > '{now}'"
    );
    pipeline
        .until("a status update", || !pipeline.sql(&replied).is_empty())
        .await;
    assert!(!pipeline.has_confirmed(&lsn));
    pipeline.node.topics.clear_faults();
    pipeline.until_records("t", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn gap_stops_the_connector_until_a_reset_copies_again() {
    let pipeline = Pipeline::new("gap", TABLE);
    pipeline.start(json!({})).await;
    for (damage, reason) in [
        (
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = 'gap'",
            "no longer exists",
        ),
        (
            "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE database = 'gap'",
            "ahead of the connector's position",
        ),
        (
            "DROP PUBLICATION millstream_gap",
            "publication millstream_gap was dropped",
        ),
    ] {
        pipeline.release_slot().await;
        pipeline.sql(&format!("UPDATE t SET id = id + 10 WHERE id > 1; {damage}"));
        pipeline.resume().await;
        pipeline
            .until_error(State::Failed, &[reason, "connector reset gap"])
            .await;
        pipeline.reset().await;
        pipeline.until_equal("t").await;
    }
    pipeline.host.delete(&pipeline.key()).await.unwrap();
    let left = "SELECT slot_name FROM pg_replication_slots WHERE database = 'gap' UNION SELECT pubname FROM pg_publication";
    assert_eq!(pipeline.sql(left), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn outages_are_retried_but_another_server_or_a_lost_slot_is_not() {
    let mut pipeline =
        Pipeline::with_own_server("outage", &[("max_slot_wal_keep_size", "32MB")], TABLE);
    pipeline.own_server().stop();
    pipeline.deploy(json!({})).await;
    pipeline
        .until_error(
            State::Retrying,
            &["cannot connect", "check that the server runs"],
        )
        .await;
    pipeline.own_server().restart();
    pipeline.until_streaming().await;
    pipeline.sql("INSERT INTO t VALUES (3)");
    // The promotion starts a new timeline, which continues the connector's.
    pipeline.server.write_file("data/standby.signal", "");
    pipeline.own_server().restart();
    pipeline
        .until_error(State::Retrying, &["the server is a standby"])
        .await;
    pipeline.sql("SELECT pg_promote(); INSERT INTO t VALUES (4)");
    pipeline.until_records("t", 4).await;
    pipeline.own_server().kill();
    let refusal = pipeline
        .host
        .delete(&pipeline.key())
        .await
        .unwrap_err()
        .message;
    assert!(
        refusal.contains("pg_drop_replication_slot('millstream_outage_"),
        "{refusal}"
    );
    pipeline.own_server().restart();
    pipeline.sql("INSERT INTO t VALUES (5)");
    pipeline.until_records("t", 5).await;

    let other = shared_server();
    pipeline.deploy(json!({"url": other.url("postgres")})).await;
    pipeline
        .until_error(State::Failed, &["system identifier", "if `url` is wrong"])
        .await;

    pipeline.release_slot().await;
    pipeline.sql(&"UPDATE t SET v = 'x'; SELECT pg_switch_wal();".repeat(4));
    pipeline.sql("CHECKPOINT");
    pipeline.deploy(json!({})).await;
    pipeline.resume().await;
    pipeline
        .until_error(State::Failed, &["is lost", "max_slot_wal_keep_size"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_above_the_topics_limit_is_named() {
    let pipeline = Pipeline::new("oversized", TABLE);
    pipeline.node.topics.set_append_bytes_max(1 << 20);
    pipeline.start(json!({})).await;
    pipeline.sql("INSERT INTO t VALUES (3, repeat('x', 5000000))");
    pipeline
        .until_held(&["oversized.public.t", r#"{"id":3}"#])
        .await;
    pipeline.node.topics.set_append_bytes_max(usize::MAX);
    pipeline.until_records("t", 5).await;
    assert_eq!(
        pipeline.records("t").values.get(4).unwrap().len(),
        5_000_015
    );
}

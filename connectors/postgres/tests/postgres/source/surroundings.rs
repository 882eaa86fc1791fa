//! Partitions, children, types and constraints, whose changes alter rows without the log.

use super::Pipeline;
use millstream_connect::Source;
use millstream_connector_postgres::postgres_source;
use serde_json::json;
use std::time::Duration;

impl Pipeline {
    /// Runs `connector snapshot`, or `connector accept`.
    async fn command(&self, is_snapshot: bool) {
        let settings = serde_json::from_value(self.spec(json!({}))["settings"].clone()).unwrap();
        let edit = |position| {
            Ok(if is_snapshot {
                postgres_source()
                    .snapshot(&settings, position, &[])
                    .unwrap()
            } else {
                postgres_source().accept(&settings, position, &[]).unwrap()
            })
        };
        self.host.edit_positions(&self.key(), edit).await.unwrap();
    }
}

fn partition(number: u32) -> String {
    format!("FOR VALUES FROM ({number}0) TO ({number}9)")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn changed_partitions_and_types_are_repaired_but_dropped_rows_stay() {
    let [p1, p2, p3, p4, p5, p6, p7] = [1, 2, 3, 4, 5, 6, 7].map(partition);
    let setup = format!(
        "CREATE TYPE mood AS ENUM ('sad', 'fine'); CREATE DOMAIN moods AS mood[];
        CREATE TABLE t (id int PRIMARY KEY, m moods) PARTITION BY RANGE (id);
        CREATE TABLE p1 PARTITION OF t {p1}; CREATE TABLE p2 PARTITION OF t {p2};
        INSERT INTO t VALUES (10, '{{sad}}'), (20, '{{sad}}')"
    );
    let mut pipeline = Pipeline::new("parts", &setup);
    pipeline.start(json!({})).await;
    // Only the last statement alters rows without the log.
    pipeline.sql(&format!(
        "BEGIN; CREATE TABLE p3 PARTITION OF t {p3}; INSERT INTO t VALUES (30, '{{sad}}');
        CREATE TABLE p4 (LIKE t); ALTER TABLE t ATTACH PARTITION p4 {p4}; ALTER TABLE p2 RENAME TO second;
        ALTER TYPE mood ADD VALUE 'low' BEFORE 'sad'; DROP TABLE p1; COMMIT"
    ));
    pipeline
        .until_warning("differ from it: partition p1 was dropped or detached. `")
        .await;

    pipeline.pause().await;
    pipeline.restart().await;
    pipeline.until_warning("partition p1 was dropped").await;
    pipeline.sql(&format!(
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'; TRUNCATE second;
        CREATE TABLE p5 (LIKE t); INSERT INTO p5 VALUES (50, NULL); ALTER TABLE t ATTACH PARTITION p5 {p5};
        CREATE TABLE p6 PARTITION OF t {p6}; CREATE TABLE p7 PARTITION OF t {p7};
        INSERT INTO t VALUES (60, NULL), (70, NULL); DROP TABLE p6; TRUNCATE p7"
    ));
    pipeline.resume().await;
    for part in ["partition p6 was dropped", "partition p1 was dropped"] {
        pipeline.until_warning(part).await;
    }
    let is_repaired = || {
        let rows = pipeline.latest("t");
        rows.contains(&json!({"id": 30, "m": ["blue"]})) && rows.iter().any(|it| it["id"] == 50)
    };
    pipeline.running_until("the repair", is_repaired).await;
    pipeline.until_streaming().await;
    assert!(pipeline.latest("t").iter().any(|it| it["id"] == 10));
    pipeline.command(true).await;
    pipeline.until_equal("t").await;
    pipeline.until_streaming().await;
    // In one repair with new rows, a renamed value looks like a missed update.
    let warnings = pipeline.progress().warnings;
    assert!(
        matches!(&warnings[..], [one] if one.contains("could not tell")),
        "{warnings:?}"
    );
    pipeline.command(false).await;
    pipeline.until_no_warning().await;
    pipeline.sql("TRUNCATE t; INSERT INTO t VALUES (31, NULL)");
    pipeline.until_equal("t").await;
    pipeline.until_no_warning().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_partition_that_queries_do_not_see_yet_causes_no_warning() {
    let options = [
        ("synchronous_standby_names", "absent"),
        ("synchronous_commit", "local"),
    ];
    let setup = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE p1 (LIKE t)";
    let pipeline = Pipeline::with_own_server("unseen", &options, setup);
    pipeline.start(json!({})).await;
    let mut client = pipeline.client();
    client.send(&format!(
        "BEGIN; SET LOCAL synchronous_commit = on; ALTER TABLE t ATTACH PARTITION p1 {};
        INSERT INTO t VALUES (10); COMMIT",
        partition(1)
    ));
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let is_waiting = || pipeline.sql(&format!("SELECT count(*) {waiting}")).trim() == "1";
    pipeline.running_until("the commit waits", is_waiting).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    pipeline.sql(&format!("SELECT pg_cancel_backend(pid) {waiting}"));
    pipeline.until_equal("t").await;
    let warnings = pipeline.progress().warnings.concat();
    assert!(!warnings.contains("dropped or detached"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn enum_values_that_are_added_used_and_renamed_in_a_pause_are_repaired() {
    let setup = "CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE size AS ENUM ('big');
        CREATE TYPE hue AS ENUM ('red'); CREATE TYPE pair AS (gone int, note text, h hue);
        ALTER TYPE pair DROP ATTRIBUTE gone; CREATE TYPE pairs AS RANGE (subtype = pair);
        CREATE TYPE rank AS ENUM ('low'); CREATE TYPE ranks AS RANGE (subtype = rank);
        CREATE TABLE t (id int PRIMARY KEY, m mood, s size[], p pairs, span ranks); INSERT INTO t VALUES (1)";
    let pipeline = Pipeline::new("labels", setup);
    pipeline.start(json!({})).await;
    let names = ["mood", "size", "hue", "rank"];
    let alter = |change: &str| {
        pipeline.sql(
            &names
                .map(|name| format!("ALTER TYPE {name} {change}"))
                .join(";"),
        );
    };
    alter("ADD VALUE 'new'");
    pipeline.sql(
        "INSERT INTO t VALUES (2, 'new', '{new,NULL}', pairs(('x, y', 'new'), NULL), '[new,)')",
    );
    pipeline.until_equal("t").await;
    pipeline.until_no_warning().await;

    pipeline.pause().await;
    alter("ADD VALUE 'a b'");
    pipeline
        .sql("INSERT INTO t VALUES (3, 'a b', '{big,a b}', pairs(NULL, (NULL, 'a b')), ranks('low', 'a b'))");
    alter("RENAME VALUE 'a b' TO 'c'");
    pipeline.resume().await;
    pipeline.until_equal("t").await;
    pipeline.until_no_warning().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rewrites_and_replaced_keys_are_repaired_and_children_warn_until_they_are_accepted() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1);
        CREATE TABLE child () INHERITS (t)";
    let mut pipeline = Pipeline::new("accepted", setup);
    pipeline.start(json!({})).await;
    pipeline.sql("ALTER TABLE t ALTER v TYPE int USING v + 1");
    pipeline.until_equal("t").await;
    pipeline.until_streaming().await;
    pipeline.sql("BEGIN; ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id); COMMIT");
    pipeline.until_records("t", 3).await;
    pipeline.until_streaming().await;
    pipeline.until_warning("child inherits from public.t").await;
    pipeline.command(false).await;
    pipeline.until_no_warning().await;
    pipeline.restart().await;
    pipeline.sql("VACUUM FULL t; CREATE TABLE grandchild () INHERITS (child)");
    pipeline.until_warning("grandchild inherits").await;
    assert_eq!(pipeline.progress().warnings.len(), 1);
    assert_eq!(pipeline.records("t").len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_warning_that_an_earlier_release_has_stored_is_repaired() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    let pipeline = Pipeline::new("inherited", setup);
    pipeline.start(json!({})).await;
    let edit = |mut position: serde_json::Value| {
        position["tables"]["public.t"]["doubts"] = json!(["partition p was attached with rows"]);
        position["tables"]["public.t"]["coverage"] = json!("unknown");
        Ok(position)
    };
    let key = pipeline.key();
    pipeline.host.edit_positions(&key, edit).await.unwrap();
    pipeline.until_records("t", 2).await;
    pipeline.until_no_warning().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_record_has_a_key_that_the_registry_refuses() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, x int NOT NULL); INSERT INTO t VALUES (1, 2)";
    let pipeline = Pipeline::new("rekeyed", setup);
    pipeline.start(json!({})).await;
    pipeline.until_equal("t").await;
    pipeline.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (x); UPDATE t SET id = 3");
    pipeline.until_held(&["cannot be registered"]).await;
    assert_eq!(pipeline.records("t").len(), 1);
}

//! Tables that are altered, replaced or dropped.

use super::Pipeline;
use millstream_connect::Severity;
use millstream_task::State;
use serde_json::{Value, json};

const TABLE: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2)";

impl Pipeline {
    fn property(&self, column: &str) -> Value {
        let versions = self
            .node
            .schemas
            .versions(&format!("{}-value", self.topic("t")));
        let schema: Value = serde_json::from_str(&versions.last().unwrap().text).unwrap();
        schema["properties"][column].clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn table_is_copied_again_only_if_its_rows_change_without_events() {
    let pipeline = Pipeline::new("columns", TABLE);
    pipeline.start(json!({})).await;
    pipeline.sql("ALTER TABLE t ADD empty text; INSERT INTO t VALUES (3, 3, 'x')");
    pipeline.until_records("t", 3).await;
    assert_eq!(pipeline.property("empty")["millstream.native"], "text");
    pipeline.sql("INSERT INTO t VALUES (4)");
    pipeline.until_streaming().await;
    pipeline.until_records("t", 4).await;
    pipeline.sql("ALTER TABLE t DROP v");
    pipeline.until_records("t", 8).await;
    assert_eq!(pipeline.property("v")["deprecated"], true);
    pipeline.until_streaming().await;
    pipeline.sql("BEGIN; ALTER TABLE t ADD brief int; UPDATE t SET brief = 1 WHERE id = 1; ALTER TABLE t DROP brief; COMMIT");
    pipeline.until_records("t", 13).await;
    for change in [
        "ALTER TABLE t ADD v int; INSERT INTO t VALUES (5)",
        "BEGIN; ALTER TABLE t ADD filled int DEFAULT 7; ALTER TABLE t ALTER filled DROP DEFAULT; COMMIT",
        "ALTER TABLE t RENAME empty TO renamed; INSERT INTO t VALUES (6)",
        "ALTER TABLE t ALTER filled TYPE bigint USING filled + 1; INSERT INTO t VALUES (7)",
    ] {
        pipeline.sql(change);
        pipeline.until_equal("t").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn column_that_loses_its_expression_is_copied() {
    let setup = format!("{TABLE}; ALTER TABLE t ADD g int GENERATED ALWAYS AS (v * 2) STORED");
    let pipeline = Pipeline::new("expression", &setup);
    pipeline.start(json!({})).await;
    pipeline.until_records("t", 2).await;
    pipeline.sql("ALTER TABLE t ALTER g DROP EXPRESSION");
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn changes_from_before_a_new_column_do_not_hide_its_default() {
    let pipeline = Pipeline::new("lagging", TABLE);
    pipeline.start(json!({})).await;
    pipeline.pause().await;
    pipeline.sql("UPDATE t SET v = 5; ALTER TABLE t ADD filled text DEFAULT 'x'");
    pipeline.resume().await;
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn incompatible_type_holds_the_table_back_and_names_the_column() {
    let pipeline = Pipeline::new("retyped", TABLE);
    pipeline.start(json!({})).await;
    pipeline.sql("ALTER TABLE t ALTER v TYPE text; INSERT INTO t VALUES (3, 'x')");
    pipeline.until_held(&["table public.t", "\"v\""]).await;
    assert_eq!(pipeline.records("t").len(), 2);
    pipeline
        .node
        .schemas
        .delete_version("retyped.public.t-value", 1);
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn table_is_followed_by_its_name() {
    let pipeline = Pipeline::new("swapped", TABLE);
    pipeline.start(json!({})).await;
    pipeline.sql("DROP TABLE t");
    pipeline
        .until_warning("table public.t no longer exists")
        .await;
    pipeline
        .sql("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (2, 20), (3, 30)");
    pipeline.until_equal("t").await;
    pipeline.sql("UPDATE t SET v = 0");
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn table_without_an_identity_is_refused_and_stays_writable() {
    let pipeline = Pipeline::new(
        "keyless",
        "CREATE TABLE t (id int); INSERT INTO t VALUES (1)",
    );
    let refusal = ["table public.t has no primary key", "ALTER TABLE"];
    pipeline.deploy(json!({})).await;
    pipeline.until_error(State::Failed, &refusal).await;
    pipeline.sql("UPDATE t SET id = 2; ALTER TABLE t ADD PRIMARY KEY (id)");
    pipeline.resume().await;
    pipeline.until_equal("t").await;
    pipeline.sql("ALTER TABLE t DROP CONSTRAINT t_pkey");
    pipeline.until_held(&refusal).await;
    pipeline.sql("UPDATE t SET id = 3; ALTER TABLE t ADD PRIMARY KEY (id)");
    pipeline.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn table_is_published_only_if_its_updates_still_work() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) STORED);
        ALTER TABLE t REPLICA IDENTITY FULL;
        CREATE TABLE root (id int NOT NULL) PARTITION BY HASH (id); CREATE UNIQUE INDEX i ON root (id);
        CREATE TABLE leaf PARTITION OF root FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        ALTER TABLE root REPLICA IDENTITY USING INDEX i; INSERT INTO root VALUES (1)";
    let pipeline = Pipeline::new("identities", setup);
    let settings = json!({"tables": "t,root"});
    let findings = pipeline.probe(settings.clone()).await;
    let errors = findings
        .into_iter()
        .filter(|finding| finding.severity == Severity::Error);
    errors.for_each(|finding| drop(pipeline.sql(&finding.sql.unwrap())));
    pipeline.start(settings).await;
    pipeline.sql("UPDATE t SET id = 2; UPDATE root SET id = 2");
    pipeline.until_equal("root").await;
}

//! Publications that an administrator has made: snapshots obey their limits.

use super::Pipeline;
use serde_json::{Value, json};

const ITEMS: &str = "CREATE TABLE t (id int PRIMARY KEY, name text, hash text);
    INSERT INTO t VALUES (1, 'a', 'secret'), (-1, 'private', 'secret')";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn column_list_and_row_filter_hold_for_snapshot_and_log() {
    let publish = "TABLE t (id, name) WHERE (id > 0)";
    let setup = format!(
        "{ITEMS}; CREATE PUBLICATION millstream_limited FOR {publish} WITH (publish_via_partition_root)"
    );
    let mut pipeline = Pipeline::new("limited", &setup);
    pipeline.start(json!({})).await;
    pipeline.sql("INSERT INTO t VALUES (-2, 'private', 'secret'), (2, 'b', 'secret')");
    pipeline.until_records("t", 2).await;
    let expected = [json!({"id": 1, "name": "a"}), json!({"id": 2, "name": "b"})];
    assert_eq!(pipeline.values("t"), expected);

    // A table that replaces the first one does not lose the limits.
    assert!(pipeline.host.stop().await);
    pipeline.sql(&format!("DROP TABLE t; {ITEMS}"));
    pipeline.host = pipeline.node.start();
    pipeline.until_held(&["column list or a row filter"]).await;
    pipeline.sql(&format!(
        "ALTER PUBLICATION millstream_limited ADD {publish}"
    ));
    pipeline.until_no_warning().await;
    pipeline
        .running_until("the sweep", || pipeline.latest("t") == expected[..1])
        .await;
    let all = Value::from(pipeline.values("t")).to_string();
    assert!(!all.contains("secret") && !all.contains("private"), "{all}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn changes_that_the_publication_omits_are_copied_afterwards() {
    let setup = format!(
        "{ITEMS}; CREATE PUBLICATION millstream_omitting FOR ALL TABLES WITH (publish_via_partition_root)"
    );
    let pipeline = Pipeline::new("omitting", &setup);
    pipeline.start(json!({})).await;
    pipeline.sql("ALTER PUBLICATION millstream_omitting SET (publish = 'insert'); DELETE FROM t WHERE id < 0");
    pipeline.until_held(&["leaves out changes"]).await;
    pipeline.sql(
        "ALTER PUBLICATION millstream_omitting SET (publish = 'insert, update, delete, truncate')",
    );
    pipeline.until_equal("t").await;
}

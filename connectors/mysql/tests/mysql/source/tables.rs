//! Changes of whole tables and of their definitions.

use super::harness::Shop;
use millstream_connect::Source;
use millstream_connector_mysql::mysql_source;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn columns_can_be_added_changed_and_dropped() {
    let shop = Shop::new("altered").await;
    shop.capture_simple().await;
    shop.sql("ALTER TABLE t ADD a int FIRST, ADD INDEX (a); UPDATE t SET a = 1 WHERE id = 1");
    shop.until_equal("t").await;
    assert_eq!(shop.records("t").len(), 3);
    for statements in [
        "ALTER TABLE t ADD b int DEFAULT 5",
        "ALTER TABLE t DROP v; INSERT INTO t (id) VALUES (3)",
        "ALTER TABLE t DROP b; ALTER TABLE t ADD COLUMN b int",
        "ALTER TABLE t MODIFY a bigint; UPDATE t SET a = 5000000000 WHERE id = 2",
        "ALTER TABLE t RENAME COLUMN a TO c",
    ] {
        shop.sql(statements);
        shop.until_equal("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_binlog_has_its_own_columns() {
    let mut shop = Shop::new("behind").await;
    shop.capture_simple().await;
    shop.stop().await;
    shop.sql(
        "INSERT INTO t VALUES (3, 'c'); ALTER TABLE t ADD a int FIRST; INSERT INTO t VALUES (7, 4, 'd');
         ALTER TABLE t DROP v; INSERT INTO t VALUES (8, 5)",
    );
    shop.start();
    shop.until_equal("t").await;
    shop.until("a copy without the dropped column", || {
        shop.records("t").len() >= 10
    })
    .await;
    let records = shop.records("t");
    assert!(
        records[5..]
            .iter()
            .all(|it| it.1.as_ref().unwrap().get("v").is_none())
    );
    assert_eq!(records[2].1.as_ref().unwrap()["v"], "c");
}

#[tokio::test(flavor = "multi_thread")]
async fn incompatible_type_holds_the_table_back() {
    let shop = Shop::new("retyped").await;
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, amount int); INSERT INTO t VALUES (1, 1)");
    shop.capture("t").await;
    shop.sql("ALTER TABLE t MODIFY amount text; INSERT INTO t VALUES (2, 'many')");
    shop.until_warning(&["retyped.t is held back", "amount"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_followed_by_name() {
    let shop = Shop::new("swapped").await;
    shop.capture_simple().await;
    for statements in [
        "TRUNCATE t; INSERT INTO t VALUES (2, 'again'), (3, 'c')",
        "CREATE TABLE ghost LIKE t; INSERT INTO ghost VALUES (3, 'ghost'), (4, 'd');
         RENAME TABLE t TO old, ghost TO t; INSERT INTO old VALUES (9, 'old'); INSERT INTO t VALUES (5, 'e')",
        "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id)
         (PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN MAXVALUE);
         INSERT INTO t VALUES (6, 'f'), (16, 'g')",
        "ALTER TABLE t TRUNCATE PARTITION low",
    ] {
        shop.sql(statements);
        shop.until_equal("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cascades_of_a_key_that_comes_or_goes_unseen_are_repaired() {
    let mut shop = Shop::new("cascading").await;
    shop.capture_simple().await;
    for statements in [
        "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
         ALTER TABLE t ADD CONSTRAINT up FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE;
         DELETE FROM parent WHERE id = 1",
        "DELETE FROM parent; ALTER TABLE t DROP FOREIGN KEY up",
    ] {
        shop.stop().await;
        shop.sql(statements);
        shop.start();
        shop.until_equal("t").await;
    }
    assert_eq!(shop.status().progress.unwrap().warnings, [""; 0]);
}

#[test]
fn snapshot_finds_tables_without_the_url() {
    let settings = json!({"url": "${env:MILLSTREAM_SECRET_URL}", "tables": "archive.t,t"});
    let settings = serde_json::from_value(settings).unwrap();
    let done = json!({"shape": 1, "copied": 2, "stage": "done"});
    let position =
        json!({"log": {}, "changes": 0, "time": 0, "tables": {"archive.t": done, "shop.t": done}});
    for name in ["t", "shop.t"] {
        let changed = mysql_source().snapshot(&settings, position.clone(), &[name.to_owned()]);
        let tables = &changed.unwrap()["tables"];
        assert_eq!(tables["shop.t"]["stage"], "start");
        assert_eq!(tables["archive.t"]["stage"], "done");
    }
}

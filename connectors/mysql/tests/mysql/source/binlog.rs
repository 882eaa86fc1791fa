//! Forms of transactions in the binlog.

use super::harness::{Shop, numbers};
use millstream_connect::testing::key;
use millstream_testing::scale;
use serde_json::json;
use std::collections::HashSet;

#[tokio::test(flavor = "multi_thread")]
async fn compressed_events_are_decoded() {
    let shop = Shop::exclusive("compressed").await;
    shop.capture_simple().await;
    let compress = shop.either(
        "SET GLOBAL log_bin_compress_min_len = 10, GLOBAL log_bin_compress",
        "SET binlog_transaction_compression",
    );
    shop.sql(&format!(
        "{compress} = ON; TRUNCATE TABLE t; INSERT INTO t SELECT n, repeat('x', 300) FROM {};
         UPDATE t SET v = concat(v, id) WHERE id > 50; DELETE FROM t WHERE id % 3 = 0 OR id = 1;
         {compress} = OFF",
        numbers(100)
    ));
    shop.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_on_a_captured_table_stops_the_connector() {
    let shop = Shop::new("statements").await;
    shop.capture_simple().await;
    shop.sql(
        "CREATE TABLE copy LIKE t; SET binlog_format = STATEMENT; INSERT INTO copy SELECT * FROM t;
         SET binlog_format = ROW; DELETE FROM t WHERE id = 1",
    );
    shop.until_equal("t").await;
    let notices = shop.status().tasks.remove(0).notices;
    assert!(notices.iter().any(|it| it.message.contains("triggers")));

    shop.sql("SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 2");
    shop.until_failed(&["statements.t", "binlog_format=ROW", "connector reset c"])
        .await;
    shop.reset().await;
    shop.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_rows_stop_the_connector() {
    let shop = Shop::new("partial").await;
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, a int, v json); INSERT INTO t VALUES (1, 1, json_array(1, repeat('x', 99)))");
    shop.capture("t").await;
    shop.sql("SET binlog_row_image = MINIMAL; UPDATE t SET a = 2");
    shop.until_failed(&["partial.t", "binlog_row_image=FULL"])
        .await;
    if !shop.server().is_mariadb() {
        shop.reset().await;
        shop.until_equal("t").await;
        shop.sql(
            "SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET v = json_set(v, '$[0]', 2)",
        );
        shop.until_failed(&["partial.t", "binlog_row_value_options"])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logged_changes_that_were_rolled_back_are_not_written() {
    let shop = Shop::new("savepoints").await;
    shop.capture_simple().await;
    // After a statement that it cannot undo, MariaDB logs the rollback instead of dropping events.
    let transaction = |kept: u32, undone: u64| {
        format!(
            "BEGIN; INSERT INTO t VALUES ({kept}, 'kept'); SAVEPOINT s;
             INSERT INTO t SELECT 100 + n, repeat('x', 60000) FROM {};
             CREATE TEMPORARY TABLE lasting (a int); ROLLBACK TO s;
             INSERT INTO t VALUES ({kept} + 1, 'kept'); COMMIT",
            numbers(undone)
        )
    };
    shop.sql(&transaction(3, 1));
    shop.until_equal("t").await;
    assert_eq!(shop.records("t").len(), 4);

    // These rows are too many to hold, so they are written and then deleted.
    shop.sql(&transaction(5, 150));
    shop.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn xa_transactions_count_from_their_commit() {
    let mut shop = Shop::exclusive("xa").await;
    shop.capture_simple().await;
    let prepare = |id: u32| {
        format!(
            "XA START '{id}'; INSERT INTO t VALUES ({id}, 'xa'); XA END '{id}'; XA PREPARE '{id}'"
        )
    };
    for id in 3..=5 {
        shop.sql(&prepare(id));
    }
    shop.sql("XA START 'one'; DELETE FROM t WHERE id = 1; XA END 'one'; XA COMMIT 'one' ONE PHASE");
    shop.until_equal("t").await;
    shop.sql("XA ROLLBACK '3'; XA COMMIT '4'");
    shop.until_equal("t").await;
    assert_eq!(shop.records("t").len(), 4);

    shop.stop().await;
    shop.sql("XA COMMIT '5'");
    shop.start();
    shop.until_equal("t").await;
    assert!(
        shop.records("t")
            .iter()
            .all(|(key, _)| *key != json!({"id": 3}))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_transaction_continues_after_a_restart() {
    let count = 20_000 * scale();
    let shop = Shop::exclusive("huge").await;
    shop.sql("CREATE TABLE t (id int, day date, v text, PRIMARY KEY (id, day))");
    let settings = json!({"snapshot": false});
    shop.deploy(settings.clone()).await;
    shop.until_streaming().await;
    // A zero date in a key has no record, and the table is not copied again. So the connector stops
    // in the middle.
    shop.sql(&format!(
        "SET sql_mode = ''; INSERT INTO t SELECT n, if(n = {count} DIV 2, 0, 20240131), \
         repeat('x', 500 DIV {} + 1) FROM {} ORDER BY n",
        scale(),
        numbers(count)
    ));
    shop.until_failed(&["huge.t", "day", "0000-00-00"]).await;
    let written = || shop.node.topics.records("c.huge.t", 0).len() as u64;
    // Only a transaction beyond the limit of whole transactions is committed in parts.
    assert!(written() == 0 || scale() > 1 && written() < count / 2);

    let spec =
        json!({"type": "mysql-cdc", "on_error": "skip", "settings": shop.settings(settings)});
    shop.host.deploy(key(), spec).await.unwrap();
    shop.until_not_failed().await;
    shop.sql("INSERT INTO t VALUES (0, 20240131, 'last')");
    shop.until("all rows", || written() >= count).await;
    let keys = shop.node.topics.records("c.huge.t", 0).keys;
    assert_eq!(HashSet::<_>::from_iter(keys.iter()).len() as u64, count);
    assert_eq!(written(), count);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_waits_for_a_logged_transaction_to_be_visible() {
    let shop = Shop::exclusive("invisible").await;
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'old')");
    let delay = shop.either(
        "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, \
         GLOBAL rpl_semi_sync_master_timeout = 2000, GLOBAL rpl_semi_sync_master_enabled = 1",
        "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'; \
         SET GLOBAL rpl_semi_sync_source_timeout = 2000, GLOBAL rpl_semi_sync_source_enabled = 1",
    );
    shop.sql(delay);
    let mut update = shop.server().client(shop.name);
    let mut update = update
        .args(["-e", "UPDATE t SET v = 'new'"])
        .spawn()
        .unwrap();
    while !shop.sql("SHOW PROCESSLIST").contains("semi-sync") {
        assert!(
            update.try_wait().unwrap().is_none(),
            "the commit did not wait"
        );
    }
    shop.capture("t").await;
    assert!(update.wait().unwrap().success());
    shop.sql(shop.either(
        "SET GLOBAL rpl_semi_sync_master_enabled = 0",
        "SET GLOBAL rpl_semi_sync_source_enabled = 0",
    ));
    shop.until_equal("t").await;
    let records = shop.records("t");
    assert!(
        records
            .iter()
            .all(|(_, row)| row.as_ref().unwrap()["v"] == "new")
    );
}

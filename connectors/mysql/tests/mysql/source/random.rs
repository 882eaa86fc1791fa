//! Random changes during a snapshot, with restarts of the node and of the server.

use super::harness::{Shop, numbers};
use millstream_runtime::{Random, SeededRandom};
use millstream_testing::scale;
use serde_json::json;
use std::collections::{HashMap, HashSet};

const ROWS: u64 = 12_000;
/// Distance of the first ids, which leaves room for a new id with each version.
const ID_STEP: u64 = 1_000_000;

/// Returns transactions in which each written row gets a new value of `version`.
fn changes(random: &SeededRandom, version: &mut u64) -> String {
    let mut sql = String::new();
    for _ in 0..60 {
        sql.push_str("BEGIN;");
        for _ in 0..=random.below(4) {
            *version += 1;
            let from = format!("WHERE id > {} ORDER BY id", random.below(ROWS) * ID_STEP);
            let id = random.below(ROWS) * ID_STEP + *version;
            sql += &match random.below(4) {
                0 => format!("INSERT INTO t (id, version) VALUES ({id}, {version});"),
                1 => format!("UPDATE t SET version = {version} {from} LIMIT 5;"),
                2 => format!("UPDATE t SET id = {id}, version = {version} {from} LIMIT 1;"),
                _ => format!("DELETE FROM t {from} LIMIT 1;"),
            };
        }
        sql.push_str(if random.below(10) == 0 {
            "ROLLBACK;"
        } else {
            "COMMIT;"
        });
    }
    sql
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_equals_the_table_after_restarts() {
    let mut shop = Shop::exclusive("random").await;
    shop.sql(&format!(
        "CREATE TABLE t (id bigint PRIMARY KEY, version int); INSERT INTO t SELECT n * {ID_STEP}, 0 FROM {};
         CREATE TABLE written LIKE t; ALTER TABLE written DROP PRIMARY KEY;
         CREATE TRIGGER i AFTER INSERT ON t FOR EACH ROW INSERT INTO written VALUES (NEW.id, NEW.version);
         CREATE TRIGGER u AFTER UPDATE ON t FOR EACH ROW INSERT INTO written VALUES (NEW.id, NEW.version)",
        numbers(ROWS)
    ));
    let random = SeededRandom::new(millstream_testing::seed(1));
    let mut version = 0;
    // The numbers of records before each dropped column, for which the table is copied once more.
    let mut drops = Vec::new();
    shop.deploy(json!({})).await;
    shop.until("the first row", || !shop.records("t").is_empty())
        .await;
    for round in 0..8 * scale() {
        let written = shop.status().counts.records_out;
        shop.sql(&changes(&random, &mut version));
        shop.until("progress", || shop.status().counts.records_out > written)
            .await;
        match round % 8 {
            2 => _ = shop.sql(&format!("ALTER TABLE t ADD c{round} int")),
            4 => _ = shop.sql("FLUSH BINARY LOGS"),
            6 => {
                drops.push(shop.records("t").len());
                shop.sql(&format!("ALTER TABLE t DROP c{}", round - 4));
            }
            _ if round % 80 == 3 => shop.server_mut().restart(),
            _ if round % 80 == 43 => {
                shop.server_mut().kill();
                shop.server_mut().restart();
            }
            _ => {
                shop.stop().await;
                shop.start();
            }
        }
    }
    shop.until_equal("t").await;

    let records = shop.records("t");
    let headers = shop.node.topics.records("c.random.t", 0).headers;
    let mut versions = HashMap::new();
    let mut copied = HashSet::new();
    let mut changes = Vec::new();
    for (index, (_, row)) in records.into_iter().enumerate() {
        let Some(row) = row else { continue };
        let [id, version] = ["id", "version"].map(|column| row[column].as_u64().unwrap());
        assert!(
            versions.insert(id, version) <= Some(version),
            "{row} follows a newer row"
        );
        if headers
            .get(index)
            .any(|header| header == ("millstream.op", Some(b"r")))
        {
            let mut snapshots = 0..=drops.partition_point(|at| *at <= index);
            assert!(
                snapshots.any(|it| copied.insert((it, id))),
                "{row} was copied twice"
            );
        } else {
            changes.push(format!("{id}\t{version}"));
        }
    }
    let written = shop.sql("SELECT * FROM written ORDER BY version, id");
    assert!(
        changes.iter().eq(written.lines()),
        "changes are missing, repeated or out of order"
    );
}

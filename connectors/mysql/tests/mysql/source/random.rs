//! Random changes during a snapshot, with restarts of the node and of the server.

use super::harness::{Shop, numbers, scale};
use millstream_runtime::{Random, SeededRandom};
use serde_json::json;
use std::collections::HashSet;
use std::fmt::Write;

const ROWS: u64 = 12_000;

/// Returns transactions in which each written row gets a new value of `version`.
fn changes(random: &SeededRandom, version: &mut u64) -> String {
    let mut sql = String::new();
    for _ in 0..60 {
        sql.push_str("BEGIN;");
        for _ in 0..=random.below(4) {
            *version += 1;
            let id = random.below(ROWS);
            let other = random.below(2 * ROWS);
            match random.below(4) {
                0 => write!(
                    sql,
                    "INSERT IGNORE INTO t (id, version) VALUES ({other}, {version});"
                ),
                1 => write!(
                    sql,
                    "UPDATE t SET version = {version} WHERE id BETWEEN {id} AND {id} + 5;"
                ),
                2 => write!(
                    sql,
                    "UPDATE IGNORE t SET id = {other}, version = {version} WHERE id = {id};"
                ),
                _ => write!(sql, "DELETE FROM t WHERE id = {id};"),
            }
            .unwrap();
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
        "CREATE TABLE t (id int PRIMARY KEY, version int); INSERT INTO t SELECT n, 0 FROM {}",
        numbers(ROWS)
    ));
    let random = SeededRandom::new(scale());
    let mut version = 0;
    shop.deploy(json!({})).await;
    for round in 0..8 * scale() {
        let written = shop.status().counts.records_out;
        shop.sql(&changes(&random, &mut version));
        shop.until("progress", || shop.status().counts.records_out > written)
            .await;
        match round % 8 {
            2 => _ = shop.sql(&format!("ALTER TABLE t ADD c{round} int")),
            4 => _ = shop.sql("FLUSH BINARY LOGS"),
            6 => _ = shop.sql(&format!("ALTER TABLE t DROP c{}", round - 4)),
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

    let mut seen = HashSet::new();
    for row in shop.records("t").into_iter().filter_map(|(_, row)| row) {
        let change = (row["id"].as_u64(), row["version"].as_u64());
        assert!(seen.insert(change), "{row} is in the topic twice");
    }
}

//! Errors that go away with their rows, and keys that occur in several partitions.

use super::behavior::{after, database, row, view};
use super::harness::{Record, Storage, by_partition, options};
use millstream_runtime::{Random, SeededRandom};
use serde_json::Value;

fn random_row(topic: &'static str, random: &SeededRandom) -> Record {
    let mut record = row(topic, random.below(4) as i64, random.below(5) as i64);
    if random.below(5) == 0 {
        record.value = Value::Null;
    }
    record
}

#[tokio::test]
async fn a_view_has_an_error_exactly_while_its_query_fails() {
    for sql in [
        "SELECT k, 12 / n FROM latest(a)",
        "SELECT k % 2, sum(12 / n), min(n) FROM latest(a) GROUP BY 1",
        "SELECT k, 12 / (count(*) % 5) FROM a GROUP BY k",
        "SELECT a.k, b.n FROM latest(a) LEFT JOIN latest(b) ON a.k = b.k AND 12 / (a.n - b.n) > 0",
    ] {
        let random = SeededRandom::new(1);
        let database = database();
        let mut view = database.view(sql, options("")).await.unwrap();
        let mut fails = Vec::new();
        for (round, topic) in ["a", "b", "a"].repeat(15).into_iter().enumerate() {
            if round == 30 {
                view.move_to(Storage::Fake, 0);
            }
            let records = [(); 3].map(|()| random_row(topic, &random));
            database.append(&records);
            let rows = after(&mut view, &records);
            view.restart();
            let rows = (view.flow.status().failed_rows == 0).then_some(rows);
            assert_eq!(rows, database.query(sql).await.ok(), "{sql}");
            fails.push(rows.is_none());
        }
        assert!(fails.windows(2).any(|pair| pair == [true, false]), "{sql}");
    }
}

#[tokio::test]
async fn retention_deletes_the_error_of_a_window() {
    let sql = "SELECT date_trunc('second', _timestamp), 1 / sum(n) FROM a GROUP BY 1";
    let mut view = view("lateness=0 retention=1000", sql).await;
    after(&mut view, &[row("a", 1, 0)]);
    assert_eq!(view.flow.status().failed_rows, 1);
    view.close();
    assert_eq!(view.flow.status().failed_rows, 0);
}

#[tokio::test]
async fn latest_does_not_depend_on_the_order_in_which_partitions_are_read() {
    let sql = "SELECT k, n FROM latest(a)";
    for seed in 0..20 {
        let random = SeededRandom::new(seed);
        let records = [(); 20].map(|()| Record {
            partition: random.below(2) as i32,
            time_ms: random.below(5) as i64,
            ..random_row("a", &random)
        });
        let database = database();
        database.append(&records);
        let mut view = database.view(sql, options("")).await.unwrap();
        if seed % 4 < 2 {
            view.move_to(Storage::Fake, 0);
        }
        let mut partitions = Vec::from_iter(by_partition(&records).into_values());
        partitions.rotate_left(seed as usize % 2);
        for batch in partitions.iter().flat_map(|records| records.chunks(2)) {
            after(&mut view, batch);
            view.restart();
        }
        assert_eq!(view.rows(), database.query(sql).await.unwrap(), "{seed}");
    }
}

#[tokio::test]
async fn deleted_keys_leave_the_state() {
    let mut view = view("", "SELECT _key, n FROM latest(a)").await;
    after(&mut view, &[row("a", 1, 1)]);
    after(
        &mut view,
        &[Record {
            value: Value::Null,
            ..row("a", 1, 1)
        }],
    );
    view.close();
    assert_eq!(view.entries(), 0);
}

//! A view equals its query, for random statements and inputs with shuffled time, late rows,
//! updates, deletes, poison rows, aborts and restores. Each statement runs with its state in memory,
//! and with its state on disk.

use super::harness::{Database, Record, Storage, View, by_partition, options, read_lines};
use crate::{Emit, Error, Options};
use futures::FutureExt;
use millstream_runtime::{Random, SeededRandom};
use serde_json::{Value, json};
use std::panic::AssertUnwindSafe;

/// Statements read all records of `a` and `b`, and the newest of `t` and `u`.
const TOPICS: [&str; 4] = ["a", "b", "t", "u"];
const FIELDS: &str = "id:integer k:integer n:integer f:number s:string d:integer ms:integer";
const RECORDS: u64 = 240;
/// Times are shuffled by up to this many steps, which is the smallest lateness of the statements.
const SHUFFLE_STEPS: u64 = 4;
const STEP_MS: u64 = 250;

#[tokio::test]
async fn view_equals_query() {
    let seeds = millstream_testing::seeds(200);
    let grammar = read_lines("src/tests/grammar.txt");
    let mut failed = Vec::new();
    let mut with_rows = 0;
    for seed in seeds.iter() {
        let random = SeededRandom::new(seed);
        let statement = expand("{statement}", &grammar, &random);
        match AssertUnwindSafe(check(&statement, seed, &random))
            .catch_unwind()
            .await
        {
            Ok(rows) => with_rows += u64::from(rows > 0),
            Err(_) => {
                eprintln!("{}: {statement}", millstream_testing::replay_hint(seed));
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    let Some(seeds) = seeds.count() else { return };
    assert!(
        with_rows >= seeds * 3 / 4,
        "only {with_rows} results have rows"
    );
}

/// Replaces each `{name}` by a random alternative of the rule with that name.
fn expand(text: &str, grammar: &[String], random: &SeededRandom) -> String {
    let Some((before, rest)) = text.split_once('{') else {
        return text.to_owned();
    };
    let (name, after) = rest.split_once('}').unwrap();
    let rule = grammar
        .iter()
        .find_map(|rule| rule.strip_prefix(name)?.strip_prefix(" ="))
        .expect(name);
    let alternatives: Vec<&str> = rule.split(" | ").collect();
    let chosen = alternatives[random.below(alternatives.len() as u64) as usize].trim();
    format!(
        "{before}{}{}",
        expand(chosen, grammar, random),
        expand(after, grammar, random)
    )
}

/// Returns the number of rows of the result.
async fn check(statement: &str, seed: u64, random: &SeededRandom) -> usize {
    let (words, sql) = statement.split_once(';').unwrap();
    let topics = TOPICS.map(|topic| format!("{topic} {FIELDS}"));
    let topics = topics.each_ref().map(String::as_str);
    let database = Database::new(&topics);
    let in_memory = database.view(sql, options(words)).await.unwrap();
    let rows = compare(&database, in_memory, statement, random).await;
    let database = Database::new(&topics);
    // Large changes come in parts, and batches with large outputs are bisected.
    let small_parts = Options {
        part_bytes: 300,
        ..options(words)
    };
    let mut on_disk = database.view(sql, small_parts).await.unwrap();
    match seed % 20 {
        0 => on_disk.move_to(Storage::Files, 0),
        1..4 => on_disk.move_to(Storage::Fake, 4_000),
        _ => on_disk.move_to(Storage::Fake, 0),
    }
    compare(&database, on_disk, statement, random).await;
    rows
}

async fn compare(
    database: &Database,
    mut view: View,
    statement: &str,
    random: &SeededRandom,
) -> usize {
    let (words, sql) = statement.split_once(';').unwrap();
    let mut batches = batches(random);
    if sql.contains("ASOF") && options(words).lateness_ms.is_some() {
        // A late version counts only for some rows, which `late_versions.rs` checks.
        for batch in &mut batches {
            batch.retain(|record| record.value["is_old"] != true);
        }
        batches.retain(|batch| !batch.is_empty());
    }
    if options(words).emit == Emit::Final {
        // Feed the tables first, because later table changes do not correct final windows.
        batches.sort_by_key(|batch| batch[0].topic < "t");
    }
    database.append(&feed(&mut view, &batches, random, sql));
    let now = format!("to_timestamp_micros({}000)", view.now_ms);
    let mut sql = sql.replace("now()", &now);
    if let (Some(retention_ms), Some(watermark_ms)) =
        (options(words).retention_ms, view.flow.watermark_ms())
    {
        sql = format!(
            "SELECT * FROM ({sql}) WHERE w > to_timestamp_millis({})",
            watermark_ms - retention_ms
        );
    } else {
        view.close();
        assert!(
            !words.contains("bounded") || view.entries() == 0,
            "closed windows keep state"
        );
    }
    if let Some(error) = view.flow.status().row_error {
        assert!(
            sql.contains("poison") && database.query(&sql).await.is_err(),
            "{error}"
        );
        return view.rows().len();
    }
    let expected = database.query(&sql).await.unwrap();
    assert_eq!(view.rows(), expected);
    expected.len()
}

/// Processes all batches, with aborts and restarts in between. Returns the records that were
/// neither late nor poison.
fn feed(view: &mut View, batches: &[Vec<Record>], random: &SeededRandom, sql: &str) -> Vec<Record> {
    let mut next = 0;
    let mut accepted = Vec::new();
    let mut committed = (0, 0);
    while let Some(batch) = batches.get(next) {
        bisect(view, batch, &mut accepted, sql);
        next += 1;
        view.now_ms += (STEP_MS * random.below(2)) as i64;
        match random.below(20) {
            0..6 => {
                view.commit_once();
                committed = (next, accepted.len());
            }
            6..12 => view.flow.advance(None).unwrap(),
            fault @ 12..14 => {
                view.flow.take_changes().unwrap();
                view.flow.take_state(&mut |_, _| {});
                if fault == 12 {
                    view.flow.abort()
                } else {
                    view.restart()
                }
                next = committed.0;
                accepted.truncate(committed.1);
            }
            _ => {}
        }
    }
    view.commit();
    view.restart();
    accepted
}

fn bisect(view: &mut View, records: &[Record], accepted: &mut Vec<Record>, sql: &str) {
    match view.push(records) {
        Ok(pushed) => {
            for (row, record) in (0_u32..).zip(records) {
                let is_late = pushed.late.iter().any(|late| late.row == row);
                assert!(
                    !is_late || record.value["is_old"] == true,
                    "a record within the lateness is late"
                );
                accepted.extend((!is_late).then(|| record.clone()));
            }
        }
        Err(Error::Invalid { .. } | Error::Coded { .. }) if records.len() > 1 => {
            records
                .chunks(records.len().div_ceil(2))
                .for_each(|half| bisect(view, half, accepted, sql));
        }
        Err(error) => assert!(
            sql.contains("poison") && records[0].value["d"] == 0,
            "{error}"
        ),
    }
}

/// Returns batches in an order in which some partitions are ahead of others.
fn batches(random: &SeededRandom) -> Vec<Vec<Record>> {
    let records: Vec<Record> = (0..RECORDS).map(|id| record(id, random)).collect();
    let mut batches = Vec::new();
    let mut rest = records.as_slice();
    while !rest.is_empty() {
        let (round, tail) = rest.split_at(rest.len().min(1 + random.below(60) as usize));
        let mut partitions: Vec<Vec<Record>> = by_partition(round).into_values().collect();
        partitions.sort_by_cached_key(|_| random.next_u64());
        batches.extend(partitions);
        rest = tail;
    }
    batches
}

fn record(id: u64, random: &SeededRandom) -> Record {
    let topic = ["a", "a", "a", "b", "b", "t", "t", "u"][random.below(8) as usize];
    let maybe = |bound: u64| (random.below(8) > 0).then(|| random.below(bound) as i64);
    let is_old = random.below(8) == 0;
    // Times lie on the edges of windows or one millisecond before them.
    let steps = 100 + id / 3
        - random.below(if is_old {
            6 * SHUFFLE_STEPS
        } else {
            SHUFFLE_STEPS
        });
    let time_ms = (steps * STEP_MS - random.below(2)) as i64;
    let key = maybe(8);
    let value = json!({
        "id": id, "k": maybe(5), "n": maybe(12).map(|n| n - 3), "f": maybe(40).map(|f| f as f64 / 4.0 - 2.0),
        "s": maybe(4).map(|length| "abcdefghijkl".repeat(length as usize)), "d": random.below(20), "ms": time_ms, "is_old": is_old,
    });
    let value = if topic >= "t" && random.below(5) == 0 {
        Value::Null
    } else {
        value
    };
    Record {
        topic,
        partition: (key.unwrap_or(0) % 2) as i32,
        time_ms,
        key: key.map(|key| key.to_string()),
        value,
    }
}

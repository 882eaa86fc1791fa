//! Compares a list of queries with their views.

use super::harness::{Database, Record, Storage, View, by_partition, options};
use futures::FutureExt;
use std::panic::AssertUnwindSafe;

/// Checks the lines `name options; query` over the lines `topic description`, and reports all that
/// fail. Returns the number of queries.
pub(super) async fn check(lines: &[String], records: &[Record]) -> usize {
    let topics: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.strip_prefix("topic "))
        .collect();
    let database = Database::new(&topics);
    database.append(records);
    let queries: Vec<(&str, &str)> = lines
        .iter()
        .filter_map(|line| line.split_once(';'))
        .collect();
    let mut failed = Vec::new();
    for (words, sql) in &queries {
        let compared = AssertUnwindSafe(compare(&database, records, words, sql));
        if compared.catch_unwind().await.is_err() {
            failed.push(words);
        }
    }
    assert!(failed.is_empty(), "failed queries: {failed:?}");
    queries.len()
}

async fn compare(database: &Database, records: &[Record], words: &str, sql: &str) {
    let expected = database.query(sql).await.expect(words);
    assert!(expected.iter().any(|row| row != "NULL"), "{words} is empty");
    let running = words.contains("final").then(|| words.replace("final", ""));
    for words in [words.to_owned()].into_iter().chain(running) {
        let in_memory = database.view(sql, options(&words)).await.expect(&words);
        let mut on_disk = database.start(in_memory.program.clone()).unwrap();
        on_disk.move_to(Storage::Fake, 0);
        assert_eq!(run(in_memory, records), expected, "{words}");
        assert_eq!(run(on_disk, records), expected, "{words} on disk");
    }
}

fn run(mut view: View, records: &[Record]) -> Vec<String> {
    for (number, round) in records.chunks(250).enumerate() {
        for batch in by_partition(round).values() {
            assert!(view.push(batch).unwrap().late.is_empty());
        }
        view.commit();
        if number == 2 {
            view.restart();
        }
    }
    view.restart();
    view.close();
    view.rows()
}

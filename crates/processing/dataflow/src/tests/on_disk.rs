//! Large states: their counted size, large keys and rows on disk, and errors of the disk.

use super::allocator::measure;
use super::behavior::{after, database, row, view};
use super::harness::{Database, Record, Storage, View, options};
use crate::{Dataflow, Options};
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::ops::Range;
use std::path::{Path, PathBuf};

const ORDERS: &str =
    "SELECT a._key, a.n, b.n AS m FROM latest(a) JOIN latest(b) ON b._key = a.k::text";

/// Adds rows of `a` with different keys and values of `n`, and `groups` values of `k`.
fn load(view: &mut View, rows: Range<i64>, groups: i64) {
    for batch in Vec::from_iter(rows).chunks(2_500) {
        let record = |n: &i64| Record {
            key: Some(n.to_string()),
            time_ms: n * 100,
            ..row("a", n % groups, *n)
        };
        view.push(&Vec::from_iter(batch.iter().map(record)))
            .unwrap();
        view.commit();
    }
}

#[tokio::test]
async fn counted_size_is_close_to_the_allocated_one() {
    for (words, sql, groups) in [
        ("", ORDERS, 3_000),
        ("", ORDERS, 1_000),
        (
            "",
            "SELECT a.n, b.n AS m FROM a LEFT JOIN latest(b) ON a.k = b.k",
            10,
        ),
        (
            "",
            "SELECT k, count(DISTINCT n), min(n) FROM latest(a) GROUP BY k",
            300,
        ),
        (
            "",
            "SELECT repeat(k::text, 99), sum(n) FROM a GROUP BY 1",
            2_000,
        ),
        (
            "lateness=0",
            "SELECT date_trunc('second', _timestamp), k, count(*) FROM a GROUP BY 1, 2",
            1,
        ),
    ] {
        let mut view = view(words, sql).await;
        load(&mut view, 0..3_000, groups);
        let counted = view.flow.state_bytes() as f64;
        // The second commit frees the undo log.
        view.commit();
        let (left, _) = measure(|| view.flow = Dataflow::new(view.program.clone()).unwrap());
        let ratio = counted / -left as f64;
        println!("{ratio:.2} of {} bytes: {sql}", -left);
        assert!((0.85..1.15).contains(&ratio), "{ratio}: {sql}");
    }
}

async fn change_the_partner_of(rows: i64, options: Options) {
    // The old and the new row have more than 40 bytes together.
    let part_rows_max = options.part_bytes / 40;
    let mut view = database().view(ORDERS, options).await.unwrap();
    view.move_to(Storage::Files, 0);
    after(&mut view, &[row("b", 0, 1)]);
    load(&mut view, 0..rows, 1);
    let reads = |view: &View| view.flow.copy().unwrap().reads();
    let reads_before = reads(&view);
    let mut parts = Vec::new();
    let (_, peak) = measure(|| {
        view.push(&[row("b", 0, 2)]).unwrap();
        while parts.is_empty() || view.flow.has_parts() {
            parts.push(view.flow.take_changes().unwrap().deleted.len());
        }
    });
    println!("{peak} bytes, parts of {parts:?} rows");
    assert!(reads(&view) - reads_before < 10);
    assert!(peak < (4 << 20) + 200 * rows as isize, "{peak}");
    assert_eq!(parts.iter().sum::<usize>(), rows as usize);
    assert!(parts.iter().all(|part| *part < part_rows_max), "{parts:?}");
    view.flow.abort();
    let changed = after(&mut view, &[row("b", 0, 3)]);
    assert_eq!(changed.len(), rows as usize);
    assert!(changed.iter().all(|row| row.ends_with(" 3")));
}

#[tokio::test]
async fn key_with_many_partners_changes_in_parts() {
    let options = Options {
        part_bytes: 50_000,
        ..options("")
    };
    change_the_partner_of(10_000, options).await;
}

#[tokio::test]
#[ignore = "takes minutes; `cargo xtask test --all` runs it"]
async fn key_with_a_million_partners_changes_in_parts() {
    change_the_partner_of(1_000_000, options("")).await;
}

#[tokio::test]
async fn new_rows_come_in_small_parts_and_in_order() {
    for input in ["a", "latest(a)"] {
        let sql = format!("SELECT n, repeat(k::text, 50000) FROM {input}");
        let mut view = view("", &sql).await;
        let records = Vec::from_iter((0..100).map(|n| Record {
            key: Some(format!("{n:02}")),
            ..row("a", 1, n)
        }));
        for batch in [&records[..3], &records[3..90], &records[90..]] {
            view.push(batch).unwrap();
        }
        let mut numbers = Vec::<i64>::new();
        while numbers.is_empty() || view.flow.has_parts() {
            let rows = view.flow.take_changes().unwrap().rows;
            assert!((1..=50).contains(&rows.num_rows()), "{sql}");
            numbers.extend_from_slice(rows.column(0).as_primitive::<Int64Type>().values());
        }
        assert_eq!(numbers, Vec::from_iter(0..100_i64), "{sql}");
    }
}

#[tokio::test]
async fn rows_of_a_mebibyte_work_on_disk() {
    let topics = ["a k:integer s:string", "b k:integer s:string"];
    for sql in [
        "SELECT a.k, right(a.s || b.s, 1), length(a.s) FROM latest(a) LEFT JOIN latest(b) ON a.s = b.s",
        "SELECT right(min(s), 1), count(DISTINCT s) FROM latest(a)",
    ] {
        let database = Database::new(&topics);
        let mut view = database.view(sql, options("")).await.unwrap();
        view.move_to(Storage::Files, 0);
        let record = |topic, k: i64, end: &str| Record {
            value: match end {
                "" => Value::Null,
                _ => json!({"k": k, "s": "x".repeat(1 << 20) + end}),
            },
            ..row(topic, k, 0)
        };
        for records in [
            [record("a", 1, "b"), record("a", 2, "a")],
            [record("b", 1, "b"), record("b", 2, "c")],
            [record("a", 2, ""), record("a", 3, "c")],
        ] {
            database.append(&records);
            after(&mut view, &records);
            view.restart();
        }
        assert_eq!(view.rows(), database.query(sql).await.unwrap());
    }
}

#[tokio::test]
async fn operators_read_a_key_once_per_batch() {
    for (sql, reads) in [
        ("SELECT k, count(*), sum(n) FROM a GROUP BY k", 10),
        // The ten keys of `latest`.
        ("SELECT _key, n FROM latest(a)", 10),
        // Ten ranges of partners, and the count of each row.
        ("SELECT a.n FROM a JOIN b ON a.k = b.k", 110),
    ] {
        let mut view = view("", sql).await;
        view.move_to(Storage::Fake, 0);
        let before = view.flow.copy().unwrap().reads();
        let records = Vec::from_iter((0..100).map(|n| row("a", n % 10, n)));
        view.push(&records).unwrap();
        assert_eq!(view.flow.copy().unwrap().reads() - before, reads, "{sql}");
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

#[tokio::test]
async fn damaged_copy_fails_no_record_and_no_row() {
    let mut view = view("", "SELECT k, count(*) FROM a GROUP BY k").await;
    load(&mut view, 0..5_000, 5_000);
    view.move_to(Storage::Files, 0);
    let files = files(view.folder.as_ref().unwrap().path()).into_iter();
    let largest = files.max_by_key(|path| path.metadata().unwrap().len());
    let path = largest.unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.len() * 2 / 5;
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let records = Vec::from_iter((0..5_000).map(|k| row("a", k, 0)));
    let error = view.push(&records).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert_eq!(view.flow.status().failed_rows, 0);
    assert_eq!(view.flow.uncommitted_bytes(), 0);
}

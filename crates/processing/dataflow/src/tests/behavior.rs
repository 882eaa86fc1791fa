//! Behavior that a comparison with the batch engine cannot show.

use super::harness::{Database, NOW_MS, Record, Storage, View, lines, options, read_lines};
use crate::{Error, Key, Options};
use serde_json::{Value, json};

const PER_SECOND: &str =
    "SELECT date_bin(INTERVAL '1 second', _timestamp), count(*) FROM a GROUP BY 1";

pub(super) fn database() -> Database {
    Database::new(&["a k:integer n:integer", "b k:integer n:integer", "raw"])
}

pub(super) async fn view(words: &str, sql: &str) -> View {
    database().view(sql, options(words)).await.unwrap()
}

pub(super) fn row(topic: &'static str, k: i64, n: i64) -> Record {
    Record {
        topic,
        partition: 0,
        time_ms: 0,
        key: Some(k.to_string()),
        value: json!({"k": k, "n": n}),
    }
}

fn at(partition: i32, times_ms: &[i64]) -> Vec<Record> {
    times_ms
        .iter()
        .map(|time_ms| Record {
            partition,
            time_ms: *time_ms,
            ..row("a", 1, 1)
        })
        .collect()
}

pub(super) fn after(view: &mut View, records: &[Record]) -> Vec<String> {
    view.push(records).unwrap();
    view.commit();
    view.rows()
}

#[tokio::test]
async fn unsupported_statements_name_an_alternative() {
    let database = database();
    let mut failures = Vec::new();
    for line in read_lines("src/tests/refused.txt") {
        let parts: Vec<&str> = line.split("; ").collect();
        let message = database
            .view(parts[1], options(parts[0]))
            .await
            .err()
            .map(|error| error.to_string());
        if !message
            .as_ref()
            .is_some_and(|message| message.contains(parts[2]))
        {
            failures.push(format!("{line}: {message:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test]
async fn batch_windows_include_their_start_and_exclude_their_end() {
    let database = database();
    database.append(&at(0, &[10_000, 11_000, 13_000]));
    let query =
        |from: &str| format!("SELECT window_start, window_end, count(*) FROM {from} GROUP BY 1, 2");
    let hop = database
        .query(&query(
            "hop(a, _timestamp, INTERVAL '2 seconds', INTERVAL '3 seconds')",
        ))
        .await;
    assert_eq!(hop.unwrap(), ["10 13 2", "12 15 1", "8 11 1"]);
    let session = database
        .query(&query(
            "session(a, _timestamp, INTERVAL '2 seconds', k) AS s",
        ))
        .await;
    assert_eq!(session.unwrap(), ["10 13 2", "13 15 1"]);
}

#[tokio::test]
async fn window_closes_when_the_slowest_active_partition_passes_it() {
    let mut view = view("final lateness=500", PER_SECOND).await;
    assert!(after(&mut view, &at(0, &[1000, 2000, 9000])).is_empty());
    assert!(after(&mut view, &at(1, &[1999, 2499])).is_empty());
    assert_eq!(after(&mut view, &at(1, &[2500])), ["1 2"]);
    view.follow_partitions(1);
    view.commit();
    assert_eq!(view.rows(), ["1 2", "2 3"]);
}

#[tokio::test]
async fn late_and_future_rows_are_left_out() {
    let mut view = view("lateness=0", PER_SECOND).await;
    view.follow_partitions(1);
    after(&mut view, &at(0, &[5000]));
    view.restart();
    let late = view.push(&at(0, &[4999, 5000, 2 * NOW_MS])).unwrap().late;
    assert_eq!(late.iter().map(|late| late.row).collect::<Vec<_>>(), [0, 2]);
    assert!(
        late[0].reason.contains("before the watermark") && late[1].reason.contains("future"),
        "{late:?}"
    );
    assert_eq!(view.flow.event_time_ms(0, 0), Some(5000));
    assert_eq!(
        after(&mut view, &at(0, &[NOW_MS + 60_000])),
        ["1000060 1", "5 2"]
    );
    assert_eq!(view.flow.event_time_ms(0, 0), Some(NOW_MS));
}

#[tokio::test]
async fn missing_json_fields_are_null_and_invalid_times_are_left_out() {
    let sql = "SELECT _value->>'c', count(*) FROM raw GROUP BY 1, date_trunc('hour', (_value->>'at')::timestamp)";
    let mut view = view("lateness=0", sql).await;
    let time = "1970-01-02T00:00:00Z";
    let values = [
        json!({"at": time}),
        json!({"at": "soon"}),
        json!({"at": time, "c": "x"}),
    ];
    assert_eq!(
        view.push(&values.map(|value| Record {
            value,
            ..row("raw", 0, 0)
        }))
        .unwrap()
        .late[0]
            .row,
        1
    );
    view.commit();
    assert_eq!(view.rows(), ["NULL 1", "x 1"]);
}

#[tokio::test]
async fn only_failed_rows_fail_at_the_state_limit() {
    let database = database();
    let limited = |words| Options {
        state_bytes_max: 2000,
        ..options(words)
    };
    let rows = Vec::from_iter((0..100).map(|k| row("a", k, 0)));
    let sql = "SELECT k, 1 / n FROM latest(a)";
    let mut view = database.view(sql, limited("")).await.unwrap();
    assert_eq!(
        view.push(&rows).err(),
        Some(Error::StateLimit {
            view: "v".to_owned(),
            limit: 2000
        })
    );
    assert_eq!(after(&mut view, &[row("a", 1, 1)]), ["1 1"]);
    let sql = "SELECT k, count(*) FROM a GROUP BY k, date_trunc('second', _timestamp)";
    for words in ["", "lateness=0"] {
        let mut view = database.view(sql, limited(words)).await.unwrap();
        assert_eq!(after(&mut view, &rows).len(), 100);
        assert!(view.flow.needs_disk(2000));
        view.move_to(Storage::Fake, 1000);
        assert!(!view.flow.needs_disk(2000));
    }
}

#[tokio::test]
async fn join_that_multiplies_rows_fails_instead_of_exhausting_memory() {
    let mut view = view("", "SELECT x.n FROM latest(a) x, latest(a) y, latest(b) z").await;
    for topic in ["a", "b"] {
        for keys in (0..60).map(|batch| batch * 10..batch * 10 + 10) {
            view.push(&keys.map(|k| row(topic, k, 0)).collect::<Vec<_>>())
                .unwrap();
        }
    }
    assert!(
        view.flow
            .take_changes()
            .err()
            .unwrap()
            .to_string()
            .contains("repeat equal rows")
    );
}

#[tokio::test]
async fn first_values_come_from_one_row_when_rows_tie() {
    let mut view = view(
        "",
        "SELECT first_value(k ORDER BY _timestamp), first_value(n ORDER BY _timestamp) FROM a",
    )
    .await;
    assert_eq!(after(&mut view, &[row("a", 1, 2), row("a", 2, 1)]), ["1 2"]);
}

#[tokio::test]
async fn ratio_of_counts_waits_for_the_first_row() {
    let mut view = view("", "SELECT count(n) / count(*) FROM a").await;
    view.commit();
    assert_eq!(after(&mut view, &[row("a", 1, 1)]), ["1"]);
}

#[tokio::test]
async fn stream_joins_the_current_table() {
    let mut view = view(
        "stream",
        "SELECT a.n, b.n AS m FROM a LEFT JOIN latest(b) ON a.k = b.k WHERE a.n > 0",
    )
    .await;
    let mut push = |records: &[Record]| {
        let (rows, origins) = view.push(records).unwrap().appended.unwrap();
        (lines(&rows).join(", "), origins)
    };
    push(&[row("b", 1, 10)]);
    assert_eq!(
        push(&[row("a", 1, 0), row("a", 2, 1), row("a", 1, 2)]),
        ("1 NULL, 2 10".to_owned(), vec![1, 2])
    );
    assert_eq!(
        push(&[
            row("b", 2, 20),
            Record {
                value: Value::Null,
                ..row("b", 1, 0)
            }
        ])
        .0,
        ""
    );
    assert_eq!(push(&[row("a", 1, 3), row("a", 2, 4)]).0, "3 NULL, 4 20");
}

#[tokio::test]
async fn join_with_a_table_forgets_final_and_deleted_windows() {
    let sql = "SELECT date_trunc('second', a._timestamp), sum(b.n) FROM a LEFT JOIN latest(b) ON a.k = b.k GROUP BY 1";
    for words in ["lateness=0 final", "lateness=0 retention=1000"] {
        let mut view = view(words, sql).await;
        after(&mut view, &at(0, &[1000, 2000]));
        assert!(view.entries() > 0);
        view.close();
        assert_eq!(view.entries(), 0, "{words}");
    }
}

#[tokio::test]
async fn results_are_keyed_by_their_unique_columns() {
    let database = database();
    let hop = "hop(a, _timestamp, INTERVAL '1 hour', INTERVAL '2 hours')";
    for (sql, key) in [
        (
            "SELECT count(*), k FROM a GROUP BY k",
            Key::Columns(vec![1]),
        ),
        ("SELECT count(*) FROM a", Key::Columns(vec![])),
        ("SELECT count(*) FROM a GROUP BY k", Key::Row),
        ("SELECT n FROM a", Key::Append),
        (
            "SELECT a._key, b.n FROM latest(a) JOIN latest(b) ON b._key = a.k::text",
            Key::Columns(vec![0]),
        ),
        (
            "SELECT k, n FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n) r FROM a) WHERE r = 1",
            Key::Columns(vec![0]),
        ),
        (
            &format!("SELECT window_end, count(*) FROM {hop} GROUP BY window_start, window_end"),
            Key::Columns(vec![0]),
        ),
    ] {
        assert_eq!(
            database.view(sql, options("")).await.unwrap().program.key,
            key,
            "{sql}"
        );
    }
}

#[tokio::test]
async fn fingerprint_changes_only_with_the_columns_that_are_read() {
    let mut fingerprints = Vec::new();
    for topic in ["a n:integer", "a n:integer added:string", "a n:number"] {
        let view = Database::new(&[topic])
            .view("SELECT max(n) FROM a", options(""))
            .await
            .unwrap();
        fingerprints.push(view.program.fingerprint());
    }
    assert!(
        fingerprints[0] == fingerprints[1] && fingerprints[0] != fingerprints[2],
        "{fingerprints:?}"
    );
}

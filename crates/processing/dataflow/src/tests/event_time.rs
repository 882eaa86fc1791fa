//! The rows that count with a lateness, and the state that remains behind the watermark.

use super::behavior::{after, database, row};
use super::harness::{Record, Storage, View, options, read_lines};
use crate::Options;
use std::ops::Range;

const KEYS: i64 = 5;

async fn view(sql: &str, options: Options) -> View {
    let mut view = database().view(sql, options).await.expect(sql);
    view.follow_partitions(1);
    view
}

/// Returns the options and queries of a section of `event_time.txt`.
fn statements(section: &str) -> Vec<(Options, String)> {
    let lines = read_lines("src/tests/event_time.txt");
    let chosen = lines
        .iter()
        .filter_map(|line| line.strip_prefix(section)?.split_once("; "));
    let all = Vec::from_iter(chosen.map(|(words, sql)| (options(words), sql.to_owned())));
    assert!(!all.is_empty(), "{section}");
    all
}

/// Returns a record every 100 ms, in which `n` is unique.
fn records(topic: &'static str, ids: Range<i64>) -> Vec<Record> {
    ids.map(|n| Record {
        time_ms: n * 100,
        ..row(topic, n % KEYS, n)
    })
    .collect()
}

#[tokio::test]
async fn a_row_counts_while_its_windows_are_open() {
    for (section, first_counted) in [("open", 600), ("strict", 850)] {
        for (options, sql) in statements(section) {
            let mut view = view(&sql, options).await;
            after(&mut view, &records("a", 900..901));
            let late = view.push(&records("a", 0..900)).unwrap().late;
            let late = Vec::from_iter(late.iter().map(|late| late.row));
            assert_eq!(late, Vec::from_iter(0..first_counted), "{sql}");
        }
    }
}

#[tokio::test]
async fn stream_rows_keep_their_records_after_a_late_row() {
    let writer = view("SELECT DISTINCT _timestamp FROM b", options("lateness=0")).await;
    let following = Options {
        input_times: [("a".to_owned(), writer.program.times.clone())].into(),
        ..options("lateness=0 stream")
    };
    let mut stream = view("SELECT _timestamp, n FROM a", following).await;
    stream.flow.advance(Some(200)).unwrap();
    let pushed = stream.push(&records("a", 0..4)).unwrap();
    assert_eq!(pushed.appended.unwrap().1, [2, 3]);
}

#[tokio::test]
async fn state_grows_with_keys_and_not_with_rows() {
    for (options, sql) in statements("steady") {
        let mut view = view(&sql, options).await;
        let sizes = [0, 600].map(|start| {
            for first in (start..start + 600).step_by(50) {
                view.push(&records("b", first..first + 50)).unwrap();
                after(&mut view, &records("a", first..first + 50));
            }
            view.flow.store.entry_bytes()
        });
        assert!(
            sizes[1] <= sizes[0] && !view.rows().is_empty(),
            "{sizes:?}: {sql}"
        );
    }
}

#[tokio::test]
async fn a_backlog_on_disk_closes_in_parts() {
    let all = records("a", 0..2_000);
    let database = database();
    database.append(&all);
    for (options, sql) in statements("backlog") {
        let options = Options {
            part_bytes: 20_000,
            ..options
        };
        let mut view = database.view(&sql, options).await.expect(&sql);
        view.move_to(Storage::Fake, 0);
        for batch in all.chunks(100) {
            assert!(after(&mut view, batch).is_empty(), "{sql}");
        }
        assert!(view.flow.state_bytes() < 2_000, "{sql}");
        view.flow.advance(Some(view.now_ms)).unwrap();
        assert!(view.flow.uncommitted_bytes() < 200_000, "{sql}");
        view.commit_once();
        view.restart();
        let status = view.flow.status();
        assert!(
            status.is_closing && status.watermark_ms < view.flow.watermark_ms(),
            "{sql}"
        );
        view.commit();
        assert_eq!(view.rows(), database.query(&sql).await.unwrap(), "{sql}");
        assert!(view.entries() <= 2 * KEYS as usize, "{sql}");
    }
}

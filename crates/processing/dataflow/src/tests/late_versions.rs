//! Versions of an `ASOF JOIN` that arrive behind the watermark.

use super::behavior::{database, row};
use super::harness::{Database, Record, Storage, View, by_partition, options};
use crate::{Emit, Options};
use millstream_runtime::{Random, SeededRandom};
use std::collections::BTreeMap;

const MODES: [&str; 3] = ["changes", "final", "final appends"];
const RIGHT_SIDES: [&str; 6] = [
    "b",
    "a",
    "(SELECT k, n, _timestamp, _offset FROM b WHERE n % 3 > 0)",
    "(SELECT k, -n AS n, _timestamp + INTERVAL '3 milliseconds' AS _timestamp, _offset FROM b)",
    "(SELECT k, n, _timestamp, n AS _offset FROM b UNION ALL SELECT k, n, _timestamp, n FROM a)",
    "(SELECT unnest(ARRAY[k, k + 10]) AS k, n, _timestamp, _offset FROM b)",
];
const SECOND_JOIN: &str =
    "ASOF JOIN b z MATCH_CONDITION (z._timestamp < x._timestamp) ON z.k = x.k";

fn query(right: &str, sign: &str) -> String {
    format!(
        "SELECT x.n AS id, y.n FROM a x ASOF JOIN {right} y MATCH_CONDITION (x._timestamp {sign} y._timestamp) ON x.k = y.k"
    )
}

async fn start(database: &Database, sql: &str, mode: &str) -> View {
    let options = Options {
        appends: mode.contains("appends"),
        part_bytes: 600,
        ..options(&format!("lateness=0 {mode}"))
    };
    database.view(sql, options).await.expect(sql)
}

fn by_id(rows: Vec<String>) -> BTreeMap<i64, String> {
    let id = |row: &str| row.split(' ').next().unwrap().parse().unwrap();
    rows.into_iter().map(|row| (id(&row), row)).collect()
}

fn id(record: &Record) -> i64 {
    record.value["n"].as_i64().unwrap()
}

#[tokio::test]
async fn a_row_has_the_versions_that_were_known_when_it_became_final() {
    for seed in millstream_testing::seeds(54).iter() {
        let random = SeededRandom::new(seed);
        let sign = [">=", ">"][random.below(2) as usize];
        let mut sql = query(RIGHT_SIDES[(seed / 3 % 6) as usize], sign);
        if random.below(4) == 0 {
            sql = format!(
                "{} {SECOND_JOIN}",
                sql.replacen(" FROM", ", z.n AS m FROM", 1)
            );
        }
        let mode = MODES[(seed % 3) as usize];
        println!("{}: {mode}; {sql}", millstream_testing::replay_hint(seed));
        let database = database();
        let mut view = start(&database, &sql, mode).await;
        if random.below(2) == 0 {
            view.move_to(Storage::Fake, 0);
        }
        compare(&database, view, &sql, &random).await;
    }
}

async fn compare(database: &Database, mut view: View, sql: &str, random: &SeededRandom) {
    let emits_final = view.program.options.emit == Emit::Final;
    let mut on_time = Vec::<Record>::new();
    let mut expected = BTreeMap::<i64, String>::new();
    for round in 0..8 {
        let watermark_ms = view.flow.watermark_ms().unwrap_or(i64::MIN);
        let records = Vec::from_iter((0..10).map(|at| {
            let topic = ["a", "a", "b"][random.below(3) as usize];
            let age_ms = random.below([6, 6, 14, 50][random.below(4) as usize]) as i64;
            let record = row(topic, random.below(3) as i64, round * 10 + at);
            Record {
                time_ms: 100 + round * 5 - age_ms,
                ..record
            }
        }));
        let (late, fresh): (Vec<_>, Vec<_>) =
            records.iter().partition(|it| it.time_ms < watermark_ms);
        on_time.extend(fresh.into_iter().filter(|it| it.topic == "a").cloned());
        let before = view.flow.status().missed_versions;
        for batch in by_partition(&records).values() {
            view.push(batch).unwrap();
        }
        let missed = view.flow.status().missed_versions;
        database.append(&records);
        let answer = by_id(database.query(sql).await.unwrap());
        let is_wrong = expected.iter().any(|(id, row)| answer[id] != *row);
        assert!(missed > 0 || !is_wrong, "a missed version is not counted");
        let precedes_final_row = |version: &&Record| {
            let mut rows = on_time.iter().filter(|it| expected.contains_key(&id(it)));
            rows.any(|it| it.key == version.key && it.time_ms >= version.time_ms)
        };
        assert!(missed - before <= late.into_iter().filter(precedes_final_row).count() as u64);

        let reached_ms = if round < 7 { 98 + round * 5 } else { 1000 };
        view.flow.advance(Some(reached_ms)).unwrap();
        // A row is final for the first of two joins before it appears.
        if round < 7 && !sql.contains(SECOND_JOIN) {
            view.commit_once();
        } else {
            view.commit();
        }
        if random.below(3) == 0 {
            view.restart();
            assert_eq!(view.flow.status().missed_versions, missed);
        }
        let found = by_id(view.rows());
        for (time_ms, id) in on_time.iter().map(|it| (it.time_ms, id(it))) {
            if time_ms < reached_ms && (!emits_final || found.contains_key(&id)) {
                expected.entry(id).or_insert_with(|| answer[&id].clone());
            }
            let open = answer.get(&id).filter(|_| !emits_final);
            assert_eq!(found.get(&id), expected.get(&id).or(open), "round {round}");
        }
    }
    assert_eq!(view.rows().len(), on_time.len());
}

/// Runs words such as `a5` (a row at 5 ms), `b5=1` (a version with its value) and `w9` (a watermark).
fn play(view: &mut View, script: &str) {
    for word in script.split(' ') {
        let (time, value) = word[1..]
            .split_once('=')
            .unwrap_or((&word[1..], &word[1..]));
        let time_ms = time.parse().unwrap();
        if word.starts_with('w') {
            view.flow.advance(Some(time_ms)).unwrap();
        } else {
            let topic = if word.starts_with('a') { "a" } else { "b" };
            let record = row(topic, 1, value.parse().unwrap());
            view.push(&[Record { time_ms, ..record }]).unwrap();
        }
        view.commit();
    }
}

#[tokio::test]
async fn a_version_is_missed_only_if_it_can_have_changed_a_final_row() {
    let plain = query("b", ">=");
    let strict = query("b", ">");
    let filtered = query(RIGHT_SIDES[2], ">=");
    let distinct = query("(SELECT DISTINCT k, n, _timestamp FROM b)", ">=");
    let same_second = "AND date_trunc('second', x._timestamp) = date_trunc('second', y._timestamp)";
    let next = format!("{} {same_second}", query("b", "<="));
    // Each case has the value that a row at 5,000 ms gets, and the number of missed versions.
    let cases = [
        (&plain, "b0=1 a7 w9 b5=2", "2", 1),
        (&plain, "b0=1 a4 w9 b5=2", "2", 0),
        (&plain, "a7 w9 b5=2", "2", 1),
        (&plain, "w9 b5=2 b3=1", "2", 0),
        (&plain, "b0=1 a5 w9 b5=2", "2", 1),
        (&strict, "b0=1 a5 w9 b5=2", "2", 0),
        (&plain, "b0=1 a5 a6 a7 a8 w9 b0=1 b4=1", "1", 0),
        (&plain, "b0=1 a5 a6 a7 a8 w9 b0=2", "2", 1),
        (&plain, "b0=1 a3 b6=3 b7=4 b8=5 w9 b2=2", "5", 1),
        (&plain, "b0=1 a1 b4=3 a5 a6 a7 a8 w9 b2=2", "3", 0),
        (&plain, "b0=1 a3 b4=3 a5 a6 a7 a8 w9 b2=2", "3", 1),
        (
            &plain,
            "b0=1 a3 a6 a7 a8 w9 b5=1 a9 a10 a11 w20 b2=2",
            "1",
            1,
        ),
        (&filtered, "b0=1 a7 w9 b5=3", "1", 0),
        (&distinct, "b0=1 a7 w9 b5=2", "1", 1),
        (&next, "a7 w1000 b9=2", "NULL", 1),
    ];
    let database = database();
    for (sql, script, value, missed) in cases {
        for mode in MODES {
            let mut view = start(&database, sql, mode).await;
            play(&mut view, &format!("{script} a5000 w9000"));
            let status = view.flow.status();
            assert_eq!(
                (
                    &by_id(view.rows())[&5000],
                    status.missed_versions,
                    status.late_rows
                ),
                (&format!("5000 {value}"), missed, Some(missed)),
                "{mode}: {script}"
            );
        }
    }
}

#[tokio::test]
async fn a_version_from_the_future_counts_when_its_time_comes() {
    for mode in MODES {
        let mut view = start(&database(), &query("b", ">="), mode).await;
        view.now_ms = 10;
        play(&mut view, "b0=1 b9000000=2 a5 a6 a7 w8");
        view.now_ms = 9_000_000;
        play(&mut view, "a8999999 a9000000 w9000001");
        assert_eq!(view.rows(), ["5 1", "6 1", "7 1", "8999999 1", "9000000 2"]);
        assert_eq!(view.flow.status().late_rows, Some(0));
    }
}

#[tokio::test]
async fn late_versions_do_not_pile_up_and_are_a_problem_for_a_day() {
    let mut view = start(&database(), &query("b", ">="), "final").await;
    let sizes = [1, 31].map(|first| {
        for time in (first..first + 30).map(|round| round * 10) {
            play(
                &mut view,
                &format!("a{time} w{} b{} b0", time + 1, time - 1),
            );
        }
        view.entries()
    });
    assert!(sizes[1] <= sizes[0], "{sizes:?}");
    assert!(view.flow.status().has_missed_version_recently);
    let end_ms = view.now_ms + millstream_sql_dialect::windows::DAY_MS;
    // A sleeping task flushes only at these times.
    while let Some(next_ms) = view.flow.next_tick_ms() {
        assert!((view.now_ms + 1..=end_ms).contains(&next_ms));
        view.now_ms = next_ms;
        view.commit();
    }
    assert!(!view.flow.status().has_missed_version_recently);
    assert_eq!(view.flow.status().late_minutes, 0);
}

//! Views that depend on the clock or on a time zone.

use super::harness::{Database, Record, Storage, View, options};
use chrono::DateTime;
use serde_json::json;

fn time_ms(time: &str) -> i64 {
    DateTime::parse_from_rfc3339(&format!("2025-{time}:00Z"))
        .unwrap()
        .timestamp_millis()
}

async fn view(words: &str, sql: &str, now: &str) -> View {
    let database = Database::new(&["a n:integer"]);
    let mut view = database.view(sql, options(words)).await.expect(sql);
    view.now_ms = time_ms(now);
    view.follow_partitions(1);
    view
}

fn insert(view: &mut View, time_ms: i64) -> Vec<String> {
    let record = Record {
        topic: "a",
        partition: 0,
        time_ms,
        key: None,
        value: json!({"n": 1}),
    };
    assert!(view.push(&[record]).unwrap().late.is_empty());
    view.commit();
    view.rows()
}

fn rows_at(view: &mut View, now_ms: i64) -> Vec<String> {
    view.now_ms = now_ms;
    view.commit();
    view.rows()
}

#[tokio::test]
async fn rows_leave_without_input_and_free_their_state() {
    for (condition, end) in [
        ("_timestamp > now() - INTERVAL '1 hour'", "01-10T13:00"),
        ("now() - _timestamp < INTERVAL '1 hour'", "01-10T13:00"),
        (
            "current_timestamp < _timestamp + INTERVAL '1 day'",
            "01-11T12:00",
        ),
        ("_timestamp > now() - INTERVAL '1 month'", "02-10T12:00"),
        (
            "extract(epoch FROM _timestamp) * 1000 > extract(epoch FROM now()) * 1000 - 60 * 60000",
            "01-10T13:00",
        ),
        ("_timestamp::date = current_date", "01-11T00:00"),
        ("_timestamp::date >= current_date - 7", "01-18T00:00"),
        ("_timestamp >= date_trunc('day', now())", "01-11T00:00"),
        (
            "extract(epoch FROM _timestamp) > extract(epoch FROM now()) - 3600",
            "01-10T13:00",
        ),
        (
            "(_timestamp AT TIME ZONE 'Europe/Oslo')::date = (now() AT TIME ZONE 'Europe/Oslo')::date",
            "01-10T23:00",
        ),
    ] {
        let sql = format!("SELECT n FROM a WHERE {condition}");
        let mut view = view("", &sql, "01-10T12:30").await;
        assert_eq!(insert(&mut view, time_ms("01-10T12:00")), ["1"], "{sql}");
        assert_eq!(rows_at(&mut view, time_ms(end) - 1), ["1"], "{sql}");
        view.restart();
        if end.starts_with("01-11") {
            view.move_to(Storage::Fake, 0);
        }
        assert!(rows_at(&mut view, time_ms(end)).is_empty(), "{sql}");
        assert!(
            rows_at(&mut view, time_ms("01-10T12:30")).is_empty(),
            "{sql}"
        );
        rows_at(&mut view, time_ms("03-01T00:00"));
        assert_eq!(view.entries(), 1, "more than the time is left: {sql}");
    }
}

#[tokio::test]
async fn row_returns_when_the_threshold_goes_back() {
    let sql = "SELECT n FROM a WHERE _timestamp > now() - INTERVAL '1 month'";
    let mut view = view("", sql, "03-01T00:00").await;
    insert(&mut view, time_ms("02-28T12:00"));
    assert!(rows_at(&mut view, time_ms("03-30T23:00")).is_empty());
    assert_eq!(rows_at(&mut view, time_ms("03-31T01:00")), ["1"]);
}

#[tokio::test]
async fn year_9999_is_later_than_now() {
    let mut view = view(
        "",
        "SELECT n FROM a WHERE now() < _timestamp",
        "01-10T12:00",
    )
    .await;
    assert_eq!(insert(&mut view, 253_402_214_400_000), ["1"]);
}

#[tokio::test]
async fn tick_that_affects_no_row_writes_nothing() {
    let sql = "SELECT count(*) FROM a WHERE _timestamp > now() - INTERVAL '1 hour'";
    let mut view = view("", sql, "01-10T12:00").await;
    insert(&mut view, time_ms("01-10T12:00"));
    view.flow.tick(time_ms("01-10T12:30")).unwrap();
    view.flow
        .take_state(&mut |_, _| panic!("the state changed"));
    assert_eq!(view.flow.next_tick_ms(), Some(time_ms("01-10T12:30")));
}

#[tokio::test]
async fn local_day_closes_at_local_midnight() {
    for (zone, start, end) in [
        ("Europe/Oslo", "03-29T23:00", "03-30T22:00"),
        ("Europe/Oslo", "10-25T22:00", "10-26T23:00"),
        // The clock repeats the hour before midnight, and skips the hour after it.
        ("America/Santiago", "04-05T03:00", "04-06T04:00"),
        ("America/Santiago", "09-06T04:00", "09-07T04:00"),
    ] {
        let local = format!("(_timestamp AT TIME ZONE '{zone}')");
        for day in [
            format!("{local}::date"),
            format!("date_trunc('day', _timestamp, '{zone}')"),
            format!("date_trunc('day', {local})"),
            format!("date_trunc('day', {local}) AT TIME ZONE '{zone}'"),
        ] {
            let sql = format!("SELECT count(*) FROM a GROUP BY {day}");
            let mut view = view("final lateness=0", &sql, "12-31T00:00").await;
            insert(&mut view, time_ms(start));
            assert!(insert(&mut view, time_ms(end) - 1).is_empty(), "{sql}");
            assert_eq!(insert(&mut view, time_ms(end)), ["2"], "{sql}");
        }
    }
}

//! The table keeps every record, and a rebuild converts it without showing its steps.
//!
//! `MILLSTREAM_SCALE` multiplies the kills.

use super::harness::{Lake, Reader, TIMEOUT};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::eventually;
use millstream_testing::{scale, seeds};
use serde_json::json;
use std::time::Duration;

const ROWS: u64 = 20_000;

fn run(lake: &Lake, command: &str) {
    let args = Vec::from_iter(command.split(' '));
    eventually(command, TIMEOUT, || lake.node.run_if_alive(&args));
}

fn snapshots(lake: &Lake, topic: &str) -> Vec<i64> {
    let table = lake.metadata(topic).unwrap();
    let all = table["metadata"]["snapshots"].as_array().unwrap().iter();
    all.map(|one| one["snapshot-id"].as_i64().unwrap())
        .collect()
}

fn assert_later_snapshots_are_whole(lake: &Lake, topic: &str, before: &[i64]) {
    let mut later = snapshots(lake, topic);
    later.retain(|id| !before.contains(id));
    assert!(!later.is_empty());
    for id in later {
        let sql = format!(
            "SELECT count(*) AS n, count(DISTINCT id) AS ids FROM lake.public.\"{topic}\" AT (VERSION => {id})"
        );
        assert_eq!(
            lake.duckdb(&sql).unwrap(),
            [json!({"n": ROWS, "ids": ROWS})]
        );
    }
}

#[test]
fn history_is_complete_and_follows_the_schema() {
    let seeds = Vec::from_iter(seeds(1).iter().map(|seed| seed.to_string()));
    let lake = Lake::in_folder(&[]);
    lake.node.check_with("lake_history.py", &[&seeds.join(",")]);
}

#[test]
fn no_snapshot_is_partial_under_kills() {
    let mut lake = Lake::in_folder(&[]);
    for round in 0..scale() {
        let topic = format!("events{round}");
        lake.create(&topic, &["--partitions", "3"]);
        let rows = Vec::from_iter((0..ROWS).map(|id| json!({"id": id})));
        for part in rows.chunks(rows.len() / 4) {
            run(&lake, &format!("topic empty {topic} --yes"));
            lake.produce(&topic, part);
            run(&lake, &format!("lake commit {topic}"));
        }
        let before = snapshots(&lake, &topic);
        let table = lake.metadata(&topic).unwrap();
        let folder = table["metadata"]["location"]
            .as_str()
            .unwrap()
            .replace("file://", "");
        let files = || std::fs::read_dir(format!("{folder}/data")).unwrap().count();
        let old_files = files();
        lake.register(
            &topic,
            "json",
            r#"{"properties": {"id": {"type": "integer"}}}"#,
        );
        eventually("the rebuild has written a file", TIMEOUT, || {
            (files() > old_files).then_some(())
        });
        for kill in 0..2 {
            // The delay moves the kill through the phases of the rebuild.
            std::thread::sleep(Duration::from_millis((round + kill) * 37 % 150));
            lake.node.kill_and_restart();
        }
        run(&lake, &format!("lake commit {topic}"));
        assert_later_snapshots_are_whole(&lake, &topic, &before);
    }
}

#[test]
fn a_dropped_column_does_not_empty_an_upsert_table() {
    const TOPIC: &str = "shop.public.orders";
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.sql("shop", &format!("CREATE TABLE orders (id int PRIMARY KEY, n int, note text); INSERT INTO orders SELECT generate_series(1, {ROWS}), 1, 'x'"));
    let lake = Lake::in_folder(&[]);
    let url = database.url("shop");
    run(
        &lake,
        &format!("connector create shop --type postgres-cdc --set url={url} --set tables=orders"),
    );
    run(&lake, &format!("topic alter {TOPIC} -c lake.enable=true"));
    let until_sum_is = |sum: u64| {
        eventually("the table is current", TIMEOUT * 2, || {
            run(&lake, &format!("lake commit {TOPIC}"));
            let rows = lake.duckdb(&format!("SELECT sum(n) AS n FROM lake.public.\"{TOPIC}\""));
            (rows.ok()?[0]["n"] == sum).then_some(())
        });
    };
    until_sum_is(ROWS);
    let before = snapshots(&lake, TOPIC);
    database.sql(
        "shop",
        "ALTER TABLE orders DROP COLUMN note; UPDATE orders SET n = 2 WHERE id = 1",
    );
    until_sum_is(ROWS + 1);
    assert_later_snapshots_are_whole(&lake, TOPIC, &before);
    let rows = lake.read(Reader::PyIceberg, TOPIC).unwrap();
    assert_eq!((rows.len() as u64, rows[0].get("note")), (ROWS, None));
}

#[test]
fn a_table_stops_at_a_number_that_it_would_round() {
    let lake = Lake::in_folder(&[]);
    let long = "0.12345678901234567891";
    // The mark of the schema, the topic's policy, and the forms of a field and of its value.
    let cases = [
        ("title", "delete", "T", "N"),
        ("title", "compact", "T", "N"),
        ("millstream.inferred", "delete", "T", "N"),
        ("title", "delete", r#"{"type":"array","items":T}"#, "[1,N]"),
    ];
    for (index, (mark, policy, field, form)) in cases.into_iter().enumerate() {
        let topic = format!("numbers{index}");
        lake.create(&topic, &["--config", &format!("cleanup.policy={policy}")]);
        let register = |more: &str| {
            let field = field.replace('T', &format!(r#"{{"type":"number"{more}}}"#));
            let schema =
                format!(r#"{{"{mark}":"t","type":"object","properties":{{"n":{field}}}}}"#);
            lake.register(&topic, "json", &schema);
        };
        let produce = |number: &str| {
            let line = format!("{number}|{{\"n\":{}}}\n", form.replace('N', number));
            lake.produce_with(&topic, &["--raw", "-K", "|"], &line);
        };
        register("");
        produce("0.30000000000000004");
        run(&lake, &format!("lake commit {topic}"));
        produce(long);
        let refusal = lake.node.fails(&["lake", "commit", &topic]);
        assert!(refusal.contains("has more digits"), "{refusal}");
        register(r#","millstream.decimal":[38,20]"#);
        run(&lake, &format!("lake commit {topic}"));
        let rows = lake.duckdb(&format!("SELECT n::text AS n FROM lake.public.{topic}"));
        let rows = json!(rows.unwrap()).to_string();
        assert!(rows.contains(long), "{topic}: {rows}");
    }
}

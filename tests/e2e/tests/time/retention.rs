//! The records that are left after a week with default settings.

use super::{DAY, FREQUENT_RETENTION, PATIENCE, count, ok, produce, until_empty};
use millstream_connector_mqtt::testing::Mosquitto;
use millstream_e2e::{Node, eventually};
use millstream_testing::own_port;
use serde_json::Value;

/// Sources that need a database, a program or another cluster. `new_readers.py` checks the topics of
/// links and of the code that databases share, and `taps.py` those of programs.
const TESTED_ELSEWHERE: [&str; 6] = [
    "airbyte",
    "link",
    "mongodb-cdc",
    "mysql-cdc",
    "postgres-cdc",
    "singer",
];

/// Returns after a whole round of retention, which lies between two deletions by size.
fn until_retention_has_run(node: &Node, probe: &str) {
    ok(
        node,
        &format!("topic create {probe} -p 1 -c retention.bytes=0"),
    );
    for _ in 0..2 {
        produce(node, probe, "x\n");
        until_empty(node, probe);
    }
}

#[test]
fn stored_rows_of_a_source_stay_and_its_events_expire() {
    let broker = Mosquitto::start("");
    let node = &Node::start_with_clock(&[FREQUENT_RETENTION]);
    let folder = node.folder().join("incoming");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("rows.csv"), "n\n1\n").unwrap();
    let url = format!("url=file://{}", folder.display());
    let path = format!("path={}/rows.csv", folder.display());
    let followed = format!("{path} --set follow=true");
    let listen = format!("listen=127.0.0.1:{}", own_port());
    let mqtt = format!("url={} --set filters=a", broker.url());
    let fields = r#"count=1 --set fields={"n":{"type":"sequence"}}"#;
    // Topic, type, settings, and whether the rows stay.
    let sources = [
        ("loaded", "file", path.as_str(), true),
        ("objects", "object-store-source", url.as_str(), true),
        ("existing", "file", path.as_str(), false),
        ("followed", "file", followed.as_str(), false),
        ("generated", "generator", fields, false),
        ("posted", "http-source", listen.as_str(), false),
        ("published", "mqtt", mqtt.as_str(), false),
    ];
    for line in ok(node, "connector types -o json").lines() {
        let known: Value = serde_json::from_str(line).unwrap();
        let name = known["name"].as_str().unwrap();
        let is_tested = sources.iter().any(|one| one.1 == name) || TESTED_ELSEWHERE.contains(&name);
        assert!(is_tested || known["direction"] == "sink", "{name}");
    }
    ok(node, "topic create existing");
    for (topic, kind, settings, _) in sources {
        let create = format!("connector create {topic} --type {kind} --topic {topic}");
        ok(node, &format!("{create} --set {settings}"));
        eventually(&format!("{topic} has a record"), PATIENCE, || {
            let records = node.run_if_alive(&["topic", "consume", topic])?;
            if matches!(kind, "http-source" | "mqtt") {
                produce(node, topic, "x\n");
            }
            (!records.is_empty()).then_some(())
        });
    }
    node.set_clock_ahead(8 * DAY);
    until_retention_has_run(node, "probe");
    for (topic, _, _, stays) in sources {
        assert_eq!(count(node, topic), usize::from(stays), "{topic}");
    }
}

#[test]
fn a_bucket_keeps_the_records_of_a_topic_without_a_retention() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("tier.url={}", bucket.path().display());
    let node = &Node::start_with_clock(&[FREQUENT_RETENTION, "tier.interval.ms=100", &url]);
    ok(node, "topic create kept -p 1");
    ok(node, "topic create limited -p 1 -c retention.ms=86400000");
    for topic in ["kept", "limited"] {
        produce(node, topic, "x\n");
        ok(
            node,
            &format!("topic alter {topic} -c remote.storage.enable=true"),
        );
        ok(node, &format!("tier offload {topic}"));
    }
    let described: Value = serde_json::from_str(&ok(node, "topic describe kept -o json")).unwrap();
    let options = described["options"].as_array().unwrap();
    for (name, value) in [("retention.ms", "-1"), ("local.retention.ms", "604800000")] {
        let option = options.iter().find(|option| option["name"] == name);
        assert_eq!(option.unwrap()["value"], value);
    }
    node.set_clock_ahead(8 * DAY);
    until_empty(node, "limited");
    eventually("the local copy is dropped", PATIENCE, || {
        let status: Value = serde_json::from_str(&ok(node, "tier status kept -o json")).unwrap();
        (status["local_start"] == 1).then_some(())
    });
    assert_eq!(count(node, "kept"), 1);
}

#[test]
fn an_old_record_stays_for_a_week_after_its_arrival() {
    let node = &mut Node::start_with_clock(&[FREQUENT_RETENTION, "tier.interval.ms=100"]);
    ok(node, "topic create local -p 1");
    ok(node, "topic create cold -p 1 -c remote.storage.enable=true");
    ok(
        node,
        "topic create kafka -p 1 -c retention.from.arrival=false",
    );
    for topic in ["local", "cold", "kafka"] {
        produce(node, &format!("{topic} --timestamp 30d"), "x\n");
    }
    until_empty(node, "kafka");
    node.set_clock_ahead(6 * DAY);
    ok(node, "tier offload cold --drop-local");
    node.kill_and_restart();
    until_retention_has_run(node, "probe");
    assert_eq!([count(node, "local"), count(node, "cold")], [1, 1]);
    // Neither the restart nor the upload has renewed the week.
    node.set_clock_ahead(8 * DAY);
    until_empty(node, "local");
    until_empty(node, "cold");
}

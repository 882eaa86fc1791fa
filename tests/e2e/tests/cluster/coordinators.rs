//! Transactions, share groups and cold storage with leaders and coordinators on different nodes.

use crate::cluster::{PATIENCE, json_lines};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Cluster, Family, Interactive, eventually, kafka_tool, run_script};
use serde_json::{Value, json};
use std::path::Path;

/// Starts three nodes, each with one kind of coordinator and one partition of the topic `input`.
fn start(settings: &[&str], others: &[Value]) -> Cluster {
    let cluster = Cluster::start(3, settings);
    let topics = [
        json!({"topic": "__share_group_state", "nodes": [1]}),
        json!({"topic": "__consumer_offsets", "nodes": [2]}),
        json!({"topic": "__transaction_state", "nodes": [3]}),
        json!({"topic": "input", "nodes": [1, 2, 3]}),
    ];
    let topics = [&topics, others].concat();
    assert!(run_script("placed.py", &[&cluster.bootstrap()], &topics).is_empty());
    cluster
}

/// Writes the values to each of the three partitions.
pub fn produce(bootstrap: &str, topic: &str, values: &[String]) {
    let record = |partition, value| json!({"partition": partition, "key": null, "value": STANDARD.encode(value), "headers": [], "timestamp": 1_700_000_000_000_i64});
    let records: Vec<Value> = (0..3)
        .flat_map(|partition| values.iter().map(move |value| record(partition, value)))
        .collect();
    Family::Librdkafka.produce(bootstrap, topic, "none", &records);
}

pub fn committed(bootstrap: &str, topic: &str) -> Vec<String> {
    let words = ["read", bootstrap, topic, "read_committed", "3"];
    let lines = run_script("transactional.py", &words, &[]);
    let value = |line: &Value| line["value"].as_str().unwrap().to_owned();
    lines.iter().map(value).collect()
}

#[test]
fn transactions_with_offsets_span_three_nodes() {
    let cluster = start(&[], &[json!({"topic": "output", "nodes": [1, 2, 3]})]);
    let bootstrap = &cluster.bootstrap();
    let values: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    produce(bootstrap, "input", &values);
    let script = |words: &[&str]| run_script("transactional.py", words, &[]);
    // The next producer with this id has to wait for the abort on all nodes.
    script(&["leave", bootstrap, "output", "writer", "3"]);
    // librdkafka keeps its epoch and adds partitions itself. Kafka's own client does neither.
    let counts = [json!({"committed": 4, "aborted": 1})];
    let copy = |group| [bootstrap.as_str(), "input", "output", group, "writer", "40"];
    assert_eq!(script(&[&["copy"][..], &copy("python")].concat()), counts);
    assert_eq!(
        json_lines(&kafka_tool("Transactions", &copy("java"))),
        counts
    );
    // An open transaction in any partition would hide this record.
    produce(bootstrap, "output", &["end".to_owned()]);
    let mut seen = eventually("all transactions have ended", PATIENCE, || {
        let seen = committed(bootstrap, "output");
        (seen.iter().filter(|value| *value == "end").count() == 3).then_some(seen)
    });
    seen.retain(|value| value != "end");
    assert_eq!(seen, [values.clone(), values].concat());
}

#[test]
fn a_share_group_with_dead_letters_spans_three_nodes() {
    let config = json!({"errors.deadletterqueue.group.enable": "true"});
    let letters = json!({"topic": "dlq.input", "nodes": [2, 3, 1], "config": config});
    let heartbeats = [
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=300",
    ];
    let cluster = start(&heartbeats, &[letters]);
    let bootstrap = &cluster.bootstrap();
    produce(bootstrap, "input", &["reject", "plain"].map(str::to_owned));
    let consume = |count: u64| {
        let options = [
            "share.auto.offset.reset=earliest",
            "errors.deadletterqueue.topic.name=dlq.input",
            "errors.deadletterqueue.copy.record.enable=true",
        ];
        let member = Interactive::share_member(bootstrap, "input", "workers", "explicit", &options);
        eventually("all records are acknowledged", PATIENCE, || {
            let seen = member.seen();
            let settled = seen.iter().filter_map(|line| line["settled"].as_u64());
            (settled.sum::<u64>() == count).then_some(())
        });
        member.leave();
    };
    consume(6);
    assert_eq!(committed(bootstrap, "dlq.input"), ["reject"; 3]);

    produce(bootstrap, "input", &["later".to_owned()]);
    let tool = |words: &[&str]| {
        let group = ["--bootstrap-server", bootstrap, "--group", "workers"];
        let class = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
        kafka_tool(class, &[&group, words].concat())
    };
    let described = tool(&["--describe"]);
    let rows = described.lines().filter(|line| line.starts_with("workers"));
    let lags: Vec<_> = rows.map(|row| row.split_whitespace().last()).collect();
    assert_eq!(lags, [Some("1"); 3], "{described}");
    let groups = json_lines(&cluster.nodes[2].ok(&["group", "list", "-o", "json"]));
    let workers = groups.iter().find(|row| row["group"] == "workers");
    assert_eq!(workers.unwrap()["lag"], 3, "{groups:?}");

    // Each leader has to drop the state that it has in memory.
    tool(&[
        "--reset-offsets",
        "--topic",
        "input",
        "--to-earliest",
        "--execute",
    ]);
    consume(9);
}

#[test]
fn each_leader_offloads_and_deletes_its_own_segments() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("tier.url={}", store.path().display());
    let config = json!({"remote.storage.enable": "true", "segment.bytes": "1048576", "local.retention.bytes": "1", "retention.ms": "-1"});
    let topic = json!({"topic": "cold", "nodes": [1, 2, 3], "config": config});
    let cluster = start(&[&url, "tier.interval.ms=100"], &[topic]);
    let bootstrap = &cluster.bootstrap();
    let value = "x".repeat(600_000);
    produce(bootstrap, "cold", &[value.clone(), value.clone()]);
    for (partition, node) in cluster.nodes.iter().enumerate() {
        let folder = node.data().join(format!("cold-{partition}"));
        eventually("the first segment is only in the store", PATIENCE, || {
            let has = |base: u64| folder.join(format!("{base:020}.log")).exists();
            (has(1) && !has(0)).then_some(())
        });
    }
    assert!(committed(bootstrap, "cold") == vec![value; 6]);
    // The store also has a checkpoint with the schemas, which stays.
    let objects = store.path().join("cold");
    assert!(has_files(&objects));
    cluster.nodes[0].ok(&[
        "topic",
        "alter",
        "cold",
        "--config",
        "remote.storage.enable=false",
        "--config",
        "remote.log.delete.on.disable=true",
    ]);
    eventually("the topic has no objects", PATIENCE, || {
        (!has_files(&objects)).then_some(())
    });
}

fn has_files(path: &Path) -> bool {
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    path.is_file() || entries.any(|entry| has_files(&entry.path()))
}

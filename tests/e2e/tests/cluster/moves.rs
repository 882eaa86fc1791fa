//! Moves of replicas with `kafka-reassign-partitions` and with `topic alter --replicas`.

use crate::cluster::coordinators::{committed, produce};
use crate::cluster::faults::{FAMILIES, PAUSE_MS};
use crate::cluster::history::History;
use crate::cluster::leaders::{finish_producer, until_numbers};
use crate::cluster::workload::{Workload, check_histories, until_progress};
use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Interactive, Node, eventually, kafka_tools, run_script};
use serde_json::{Value, json};
use std::process::Command;

const TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const VALUE_BYTES: usize = 600_000;

fn cli(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

/// Runs Kafka's tool once for each action, with a plan for partitions 0 to 2 of the topics.
fn reassign(node: &Node, topics: &[&str], replicas: &[i32], actions: &[&str]) -> String {
    let partitions = topics.iter().flat_map(|topic| {
        (0..3).map(move |index| json!({"topic": topic, "partition": index, "replicas": replicas}))
    });
    let plan = json!({"version": 1, "partitions": Vec::from_iter(partitions)});
    let file = node.folder().join("plan.json");
    std::fs::write(&file, plan.to_string()).unwrap();
    let calls = actions.iter().map(|action| {
        let line = format!(
            "--bootstrap-server {} --reassignment-json-file {} {action}",
            node.kafka,
            file.display()
        );
        (TOOL, line.split(' ').map(str::to_owned).collect(), "")
    });
    let mut outputs = String::new();
    for (status, output) in kafka_tools(&Vec::from_iter(calls)) {
        assert_eq!(status, 0, "{output}");
        outputs += &output;
    }
    outputs
}

/// Waits until all replicas of a topic are in sync, and those of each partition are as expected.
fn until_replicas(node: &Node, topic: &str, is_expected: impl Fn(&[Value]) -> bool) {
    eventually(&format!("{topic} has moved"), PATIENCE, || {
        let described =
            json_lines(&node.run_if_alive(&["topic", "describe", topic, "-o", "json"])?);
        let has_moved = |one: &Value| {
            let replicas = one["replicas"].as_array().unwrap();
            is_expected(replicas) && one["isr"].as_array().unwrap().len() == replicas.len()
        };
        described[0]["partition_details"]
            .as_array()?
            .iter()
            .all(has_moved)
            .then_some(())
    });
}

fn until_deleted(node: &Node, topic: &str) {
    eventually(
        &format!("the logs of {topic} are deleted"),
        PATIENCE,
        || {
            let mut entries = std::fs::read_dir(node.data()).unwrap().flatten();
            entries
                .all(|entry| {
                    !entry
                        .file_name()
                        .to_string_lossy()
                        .starts_with(&format!("{topic}-"))
                })
                .then_some(())
        },
    );
}

/// Creates the topic `big` on one node, with a backlog for throttles. Returns its values.
fn fill(cluster: &Cluster, node: i32, config: &Value) -> Vec<String> {
    let topic = json!({"topic": "big", "nodes": [node, node, node], "config": config});
    assert!(run_script("placed.py", &[&cluster.bootstrap()], &[topic]).is_empty());
    let values = vec!["x".repeat(VALUE_BYTES); 12];
    produce(&cluster.bootstrap(), "big", &values[..4]);
    values
}

#[test]
fn kafkas_tool_raises_and_lowers_a_replication_factor() {
    let cluster = Cluster::start(3, &[]);
    let node = &cluster.nodes[1];
    let values = fill(&cluster, 1, &json!({}));
    let output = reassign(
        node,
        &["big"],
        &[1, 2, 3],
        &["--execute --throttle 1024", "--verify"],
    );
    assert!(output.contains("big-0 is still in progress"), "{output}");
    let query =
        "SELECT adding, manual FROM system.moves WHERE percent <= 50 AND bytes_left > 1000000";
    let expected = vec![json!({"adding": [2, 3], "manual": true}); 3];
    eventually("the throttled moves are shown", PATIENCE, || {
        (json_lines(&node.ok(&["sql", "-c", query, "-o", "json"])) == expected).then_some(())
    });
    let status = node.status("table");
    assert!(status.contains("node 1, which shares 1 KiB/s"), "{status}");

    let output = reassign(node, &["big"], &[1, 2, 3], &["--cancel", "--execute"]);
    assert!(output.contains("Successfully cancelled"), "{output}");
    until_replicas(node, "big", |replicas| replicas == [1, 2, 3]);
    reassign(node, &["big"], &[3], &["--execute"]);
    until_replicas(node, "big", |replicas| replicas == [3]);
    until_deleted(&cluster.nodes[0], "big");
    assert!(committed(&node.kafka, "big") == values);
}

#[test]
fn a_new_replica_of_a_tiered_topic_copies_only_the_local_part() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("tier.url={}", store.path().display());
    let cluster = Cluster::start(3, &[&url]);
    let node = &cluster.nodes[0];
    let config = json!({"remote.storage.enable": "true", "retention.ms": "-1"});
    let mut values = fill(&cluster, 1, &config);
    let _ = run_script(
        "transactional.py",
        &["abort", &node.kafka, "big", "writer"],
        &[],
    );
    // The abort returns before its marker is written, and a segment waits for that marker.
    eventually("all records are cold", PATIENCE, || {
        cli(node, "tier offload big --drop-local");
        let rows = json_lines(&cli(node, "tier status big -o json"));
        let is_cold = |row: &&Value| row["local_start"] == row["high_watermark"];
        (rows.iter().filter(is_cold).count() == 3).then_some(())
    });
    produce(&node.kafka, "big", &["z".to_owned()]);
    reassign(node, &["big"], &[2], &["--execute"]);
    until_replicas(node, "big", |replicas| replicas == [2]);
    until_deleted(node, "big");
    let log = cluster.nodes[1].log();
    let skips = |index| {
        let name = format!("big-{index}");
        let mut lines = log.lines().filter(|line| line.contains(&name));
        lines.any(|line| line.contains("skips the records that are in the object store"))
    };
    assert!((0..3).all(skips), "{log}");
    let sent = node.metric("kafka_server_brokertopicmetrics_replicationbytesout_total");
    assert!((1..VALUE_BYTES as u64).contains(&sent), "{sent} bytes");
    let mut read = committed(&node.kafka, "big");
    read.sort();
    values.extend(vec!["z".to_owned(); 3]);
    assert!(read == values);
}

#[test]
#[ignore = "long: part of --all"]
fn a_move_survives_the_death_of_its_target_and_of_the_controller() {
    let mut cluster = Cluster::start(3, &[]);
    let values = fill(&cluster, 2, &json!({}));
    assert_eq!(cluster.status(1)[0]["controller"], true);
    reassign(
        &cluster.nodes[1],
        &["big"],
        &[1, 3],
        &["--execute --throttle 1024"],
    );
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    let status = cluster.nodes[1].status("table");
    assert!(
        status.contains("waits for node 1, which is down"),
        "{status}"
    );
    cluster.nodes[0].restart();
    reassign(
        &cluster.nodes[0],
        &["big"],
        &[1, 3],
        &["--execute --additional --throttle 9000000"],
    );
    until_replicas(&cluster.nodes[1], "big", |replicas| replicas == [1, 3]);
    let output = reassign(&cluster.nodes[1], &["big"], &[1, 3], &["--verify"]);
    assert!(
        output.contains("Clearing topic-level throttles"),
        "{output}"
    );

    assert!(cluster.nodes[2].stop());
    reassign(&cluster.nodes[1], &["big"], &[1], &["--execute"]);
    cluster.nodes[2].restart();
    until_deleted(&cluster.nodes[2], "big");
    assert!(committed(&cluster.bootstrap(), "big") == values);
}

#[test]
#[ignore = "long: part of --all"]
fn clients_notice_no_move_of_their_partitions_and_coordinators() {
    let cluster = Cluster::start(
        3,
        &[
            "offsets.topic.num.partitions=3",
            "transaction.state.log.num.partitions=3",
        ],
    );
    let node = &cluster.nodes[0];
    let bootstrap = cluster.bootstrap();
    cli(node, "topic create numbers -p 3 --replicas 1");
    let mut topics = vec!["numbers", "__consumer_offsets", "__transaction_state"];
    let mut workloads = Vec::new();
    for &(family, topic) in &FAMILIES[..3] {
        cli(node, &format!("topic create {topic} -p 3"));
        topics.push(topic);
        workloads.push(Workload {
            topic,
            program: family.history(Command::new("env"), &[&bootstrap, topic, PAUSE_MS]),
            history: History::default(),
        });
    }
    let producer = Interactive::script("acks_one.py", &[&bootstrap, "numbers", "3"]);
    for target in [&[1, 2][..], &[3], &[2, 1], &[2, 3]] {
        until_progress(&mut workloads);
        reassign(node, &topics, target, &["--execute --additional"]);
        for topic in &topics {
            until_replicas(node, topic, |replicas| replicas == target);
        }
    }
    for (option, count) in [("auto", 3), ("1", 1)] {
        cli(node, &format!("topic alter numbers --replicas {option}"));
        until_replicas(node, "numbers", |replicas| replicas.len() == count);
    }
    until_progress(&mut workloads);
    until_numbers(node, "numbers", finish_producer(producer));
    check_histories(&mut workloads, Command::new("env"), &bootstrap);
}

//! Leaders on all nodes, and their planned moves.

use crate::cluster::recovery::{NO_BALANCER, probe};
use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Interactive, Node, eventually, kafka_tool};
use std::time::Duration;

/// Waits until each of three nodes leads a third of the topic.
pub fn until_even(node: &Node, topic: &str) {
    eventually(
        &format!("the leaders of {topic} are even"),
        Duration::from_secs(60),
        || {
            let described =
                json_lines(&node.run_if_alive(&["topic", "describe", topic, "-o", "json"])?);
            let partitions = described[0]["partition_details"].as_array()?;
            let led = |id: i32| partitions.iter().filter(|one| one["leader"] == id).count();
            ([1, 2, 3].map(led) == [partitions.len() / 3; 3]).then_some(())
        },
    );
}

#[test]
fn each_node_leads_a_third_also_after_growth_and_a_kill() {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&[])],
    };
    cluster.nodes[0].ok(&["topic", "create", "old", "--partitions", "12"]);
    cluster.grow(3, &[]);
    cluster.nodes[1].ok(&["topic", "create", "new", "--partitions", "12"]);
    until_even(&cluster.nodes[1], "old");
    until_even(&cluster.nodes[1], "new");
    eventually("every node is safe to stop", PATIENCE, || {
        let rows = cluster.status(1);
        rows.iter()
            .all(|row| row["safe_to_stop"] == true)
            .then_some(())
    });

    cluster.nodes[0].kill();
    // This holds even before the dead node is fenced.
    assert_eq!(cluster.status(1)[1]["safe_to_stop"], false);
    cluster.until_fenced(0);
    let rows = cluster.status(1);
    assert_eq!(rows[0]["leaders"], 0);
    assert_eq!(rows[1]["safe_to_stop"], false);
    let risk = rows[1]["at_risk"].as_str().unwrap();
    assert!(risk.contains("24 partitions (new, old) refuse"), "{risk}");
    let error = cluster.nodes[1].fails(&["cluster", "status", "--wait", "--timeout", "0"]);
    assert!(error.contains("node 1 does not answer"), "{error}");

    cluster.nodes[0].restart();
    until_even(&cluster.nodes[1], "old");
    until_even(&cluster.nodes[1], "new");
}

#[test]
fn kafkas_tool_elects_the_preferred_leaders() {
    let mut cluster = Cluster::start(3, &[NO_BALANCER]);
    cluster.nodes[0].ok(&["topic", "create", "t", "--partitions", "3"]);
    assert!(cluster.nodes[2].stop());
    cluster.nodes[2].restart();
    cluster.until_in_sync(3);
    let args = format!(
        "--bootstrap-server {} --election-type preferred --all-topic-partitions",
        cluster.bootstrap()
    );
    let args: Vec<&str> = args.split(' ').collect();
    let output = kafka_tool("org.apache.kafka.tools.LeaderElectionCommand", &args);
    assert!(output.contains("Successfully completed"), "{output}");
    until_even(&cluster.nodes[0], "t");
}

#[test]
fn a_stopping_leader_waits_for_the_records_that_only_it_has() {
    // The paused successor must stay in sync.
    let settings = ["broker.session.timeout.ms=60000"];
    let mut cluster = Cluster {
        nodes: vec![Node::start(&settings)],
    };
    cluster.nodes[0].ok(&["topic", "create", "t", "--partitions", "1"]);
    cluster.grow(3, &settings);
    cluster.nodes[1].signal("STOP");
    let producer = Interactive::script("acks_one.py", &[&cluster.nodes[0].kafka, "t", "1"]);
    eventually("the leader acknowledges records", PATIENCE, || {
        producer.seen().pop()
    });
    let count = finish_producer(producer);
    cluster.nodes[0].signal("TERM");
    eventually("the leader is not ready", PATIENCE, || {
        probe(&cluster.nodes[0].http, "/readyz")
            .contains("is stopping")
            .then_some(())
    });
    assert_eq!(cluster.status(2)[0]["leaders"], 1);
    cluster.nodes[1].signal("CONT");
    assert!(cluster.nodes[0].wait_for_success());
    until_numbers(&cluster.nodes[2], "t", count);
}

/// Ends `acks_one.py`, which must not have seen an error. Returns its number of records.
pub fn finish_producer(mut producer: Interactive) -> usize {
    producer.end_input();
    let summary = eventually("the producer ends", PATIENCE, || {
        producer.seen().pop().filter(|line| line["sent"].is_u64())
    });
    eprintln!("producer with acks=1: {summary}");
    assert_eq!(summary["acked"], summary["sent"]);
    usize::try_from(summary["sent"].as_u64().unwrap()).unwrap()
}

/// Waits until the topic has all numbers below `count`. Returns its records in ascending order.
pub fn until_numbers(node: &Node, topic: &str, count: usize) -> Vec<usize> {
    eventually(&format!("{topic} has {count} numbers"), PATIENCE, || {
        let lines = node.run_if_alive(&["topic", "consume", topic])?;
        let mut numbers: Vec<usize> = lines.lines().map(|line| line.parse().unwrap()).collect();
        numbers.sort_unstable();
        (0..count)
            .all(|number| numbers.binary_search(&number).is_ok())
            .then_some(numbers)
    })
}

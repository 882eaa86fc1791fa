//! A cluster that grows, shrinks and repairs itself.

use crate::cluster::faults::{FAMILIES, PAUSE_MS};
use crate::cluster::history::History;
use crate::cluster::leaders::{finish_producer, until_numbers};
use crate::cluster::workload::{Workload, check_histories, until_progress};
use crate::cluster::{PATIENCE, json_lines, start_error};
use millstream_e2e::{Cluster, Interactive, Node, binary, eventually, kafka_tool, run_program};
use serde_json::{Value, json};
use std::ops::Range;
use std::process::Command;
use std::time::Instant;

fn produce(node: &Node, topic: &str, lines: impl Iterator<Item = String>) {
    let mut command = Command::new(binary());
    command
        .args(["topic", "produce", topic])
        .env("MILLSTREAM_HTTP", &node.http);
    run_program(
        &mut command,
        &lines.map(|line| line + "\n").collect::<String>(),
    );
}

/// Writes to `orders`, and waits until the stream has copied all records so far, each once.
fn pass_orders(node: &Node, ids: Range<usize>) {
    produce(
        node,
        "orders",
        ids.clone().map(|id| json!({"id": id}).to_string()),
    );
    if ids.start == 0 {
        node.ok(&["sql", "-c", "CREATE STREAM copies AS SELECT id FROM orders"]);
    }
    for topic in ["orders", "copies"] {
        eventually(
            &format!("{topic} has {} records", ids.end),
            PATIENCE,
            || {
                let records = json_lines(&node.run_if_alive(&["topic", "consume", topic])?);
                let has_all = (0..ids.end).all(|id| records.iter().any(|one| one["id"] == id));
                (has_all && records.len() == ids.end).then_some(())
            },
        );
    }
}

fn cluster_with_orders() -> Cluster {
    let cluster = Cluster::start(
        3,
        &[
            "offsets.topic.num.partitions=3",
            "transaction.state.log.num.partitions=3",
        ],
    );
    cluster.nodes[0].ok(&[
        "sql",
        "-c",
        "CREATE TABLE orders (id bigint) WITH (partitions = 3)",
    ]);
    pass_orders(&cluster.nodes[0], 0..30);
    cluster
}

fn wipe(node: &mut Node) {
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
}

#[test]
#[ignore = "part of `cargo xtask test --all`"]
fn running_nodes_are_removed_down_to_one() {
    let mut cluster = cluster_with_orders();
    cluster.nodes[0].ok(&[
        "topic",
        "create",
        "single",
        "--partitions",
        "3",
        "--replicas",
        "1",
    ]);
    let producer = Interactive::script("acks_one.py", &[&cluster.bootstrap(), "single", "3"]);
    eventually("the producer works", PATIENCE, || producer.seen().pop());
    // The first node is the controller, and answers the command itself.
    cluster.nodes[0].ok(&["cluster", "remove", "1"]);
    let data = cluster.nodes[0].data();
    assert!(cluster.nodes[0].wait_for_success());
    let error = start_error(&["--data-dir", data.to_str().unwrap()]);
    assert!(error.contains("node 1 was removed"), "{error}");
    let last = &cluster.nodes[2];
    last.ok(&["cluster", "remove", "2"]);
    assert_eq!(cluster.status(2).len(), 1);
    assert!(
        last.fails(&["cluster", "remove", "3"])
            .contains("no running node could take over")
    );
    pass_orders(last, 30..40);
    let count = finish_producer(producer);
    cluster.nodes[2].kill_and_restart();
    until_numbers(&cluster.nodes[2], "single", count);
    pass_orders(&cluster.nodes[2], 40..50);
}

#[test]
fn one_of_three_disks_brings_the_cluster_back() {
    let mut cluster = cluster_with_orders();
    let mut survivor = cluster.nodes.pop().unwrap();
    cluster.nodes.iter_mut().for_each(wipe);
    eventually("the status names the command", PATIENCE, || {
        survivor.status("json").find("cluster recover-quorum")
    });
    let data = survivor.data();
    let recover = ["cluster", "recover-quorum", data.to_str().unwrap()];
    assert!(!survivor.run(&recover).status.success(), "its node runs");
    survivor.kill();
    survivor.ok(&recover);
    survivor.restart();
    pass_orders(&survivor, 30..40);
    cluster.nodes = vec![survivor];
    cluster.grow(3, &[]);
    pass_orders(&cluster.nodes[2], 40..50);
}

#[test]
#[ignore = "part of `cargo xtask test --all`"]
fn an_empty_disk_with_the_same_node_id_gets_its_replicas_and_its_vote() {
    let mut cluster = cluster_with_orders();
    wipe(&mut cluster.nodes[1]);
    cluster.until_fenced(1);
    cluster.nodes[1].restart_with("node.id=2");
    cluster.until_in_sync(3);
    assert_eq!(cluster.status(0).len(), 3);
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    pass_orders(&cluster.nodes[1], 30..40);
}

#[test]
#[ignore = "part of `cargo xtask test --all`"]
fn a_paused_balancer_repairs_once_it_is_resumed() {
    let settings = ["cluster.balancer.node.timeout.ms=3000"];
    let mut cluster = Cluster::start(3, &settings);
    cluster.nodes[0].ok(&["topic", "create", "t", "--partitions", "6"]);
    let server = cluster.nodes[0].kafka.clone();
    let enable = |value: bool| {
        let args = format!(
            "--bootstrap-server {server} --alter --broker-defaults --add-config cluster.balancer.enable={value}"
        );
        let _ = kafka_tool(
            "kafka.admin.ConfigCommand",
            &Vec::from_iter(args.split(' ')),
        );
    };
    enable(false);
    cluster.grow(4, &settings);
    cluster.nodes[2].kill();
    cluster.until_fenced(2);
    let notes = String::from_utf8(
        cluster.nodes[1]
            .run(&["cluster", "status", "-o", "table"])
            .stderr,
    )
    .unwrap();
    assert!(notes.contains("balancer: paused"), "{notes}");
    assert_eq!(cluster.status(0)[3]["replicas"], 0);
    enable(true);
    until_even(&cluster.nodes[0], &[1, 2, 4]);
    eventually("the spare node has the vote", PATIENCE, || {
        let rows = cluster.status(0);
        (rows[2]["voter"] == false && rows[3]["voter"] == true).then_some(())
    });
}

/// Waits until `nodes` have three replicas in sync of each partition, and even shares.
fn until_even(observer: &Node, nodes: &[i32]) {
    let is_even = |partitions: &[Value]| {
        let has = |one: &Value, node: i32| one["isr"].as_array().unwrap().contains(&json!(node));
        let range = |counts: &dyn Fn(&Value, i32) -> bool| {
            let counts = nodes
                .iter()
                .map(|node| partitions.iter().filter(|one| counts(one, *node)).count());
            counts.clone().max().unwrap() - counts.min().unwrap()
        };
        let is_complete = |one: &Value| {
            one["replicas"].as_array().unwrap().len() == 3
                && nodes.iter().filter(|node| has(one, **node)).count() == 3
        };
        partitions.iter().all(is_complete)
            && range(&has) <= 1
            && range(&|one, node| one["leader"] == node) <= 1
    };
    eventually(&format!("the nodes {nodes:?} are even"), PATIENCE, || {
        let mut all = Vec::new();
        for topic in
            json_lines(&observer.run_if_alive(&["topic", "list", "--internal", "-o", "json"])?)
        {
            let described = json_lines(&observer.run_if_alive(&[
                "topic",
                "describe",
                topic["name"].as_str()?,
                "-o",
                "json",
            ])?);
            all.extend_from_slice(
                described[0]["partition_details"]
                    .as_array()
                    .filter(|own| is_even(own))?,
            );
        }
        is_even(&all).then_some(())
    });
}

/// Prints the duration of a phase, and the latency of the producer in it.
fn measure(name: &str, producer: &mut Interactive, phase: impl FnOnce(&Interactive)) {
    drop(producer.take_seen());
    let begun = Instant::now();
    phase(producer);
    let lines = producer.take_seen();
    let waits = lines
        .iter()
        .flat_map(|line| line["waits_us"].as_array().unwrap());
    let mut waits: Vec<u64> = waits.filter_map(Value::as_u64).collect();
    waits.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| waits[waits.len() * percent / 100]);
    // Slower moves would lower the p99 of a phase, but not this number.
    let slow = waits.iter().filter(|wait| **wait > 50_000).count();
    eprintln!(
        "{name}: {:.1?}, {} writes, median {median} us, p99 {p99} us, {slow} above 50 ms",
        begun.elapsed(),
        waits.len()
    );
}

#[test]
#[ignore = "part of `cargo xtask test --all`"]
fn three_nodes_grow_to_five_and_lose_one_under_load() {
    let settings = ["cluster.balancer.node.timeout.ms=10000"];
    let mut cluster = Cluster::start(3, &settings);
    let bootstrap = cluster.bootstrap();
    let create =
        |topic, count| cluster.nodes[0].ok(&["topic", "create", topic, "--partitions", count]);
    create("numbers", "12");
    create("bulk", "7");
    produce(
        &cluster.nodes[0],
        "bulk",
        (0..20_000).map(|number| format!("{number:01000}")),
    );
    let mut workloads = Vec::new();
    for &(family, topic) in &FAMILIES[..3] {
        create(topic, "3");
        let program = family.history(Command::new("env"), &[&bootstrap, topic, PAUSE_MS]);
        workloads.push(Workload {
            topic,
            program,
            history: History::default(),
        });
    }
    until_progress(&mut workloads);
    let mut producer = Interactive::script("acks_one.py", &[&bootstrap, "numbers", "12", "all"]);
    for (name, lines) in [("warm-up", 10), ("at rest", 50)] {
        measure(name, &mut producer, |producer| {
            eventually("the producer works", PATIENCE, || {
                (producer.seen().len() >= lines).then_some(())
            });
        });
    }
    measure("growth", &mut producer, |_| {
        cluster.grow(5, &settings);
        until_even(&cluster.nodes[1], &[1, 2, 3, 4, 5]);
    });
    measure("failover and repair", &mut producer, |_| {
        cluster.nodes[0].kill();
        until_even(&cluster.nodes[1], &[2, 3, 4, 5]);
    });
    until_progress(&mut workloads);
    until_numbers(&cluster.nodes[4], "numbers", finish_producer(producer));
    check_histories(&mut workloads, Command::new("env"), &bootstrap);
    until_numbers(&cluster.nodes[4], "bulk", 20_000);
}

//! Three nodes: one is killed under load, and the others take over.

mod alerts;
mod balance;
mod coordinators;
mod delays;
mod distributed;
mod event_store;
mod faults;
mod follow;
mod history;
mod hosts;
mod leaders;
mod local_reads;
mod moves;
mod newcomer;
mod owners;
mod paused_reader;
mod pipeline;
mod racks;
mod reboot;
pub mod recovery;
mod rolling_restart;
mod router;
mod rules;
mod shards;
mod workload;

use crate::crash::driver::{Driver, Sent};
use crate::tour::{markdown, network};
use millstream_e2e::{Cluster, Family, Node, binary, eventually, run_program, run_script};
use millstream_testing::own_address;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PARTITIONS: u64 = 3;
const PATIENCE: Duration = Duration::from_secs(120);

fn json_lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Numbers of the records in `topic` as a read-committed consumer sees them.
fn numbers(bootstrap: &str, topic: &str) -> Vec<u64> {
    let words = [
        "read",
        bootstrap,
        topic,
        "read_committed",
        &PARTITIONS.to_string(),
    ];
    let lines = run_script("transactional.py", &words, &[]);
    let number = |line: &Value| {
        let value: Value = serde_json::from_str(line["value"].as_str().unwrap()).unwrap();
        value["id"].as_u64().unwrap()
    };
    lines.iter().map(number).collect()
}

/// Waits until `topic` has exactly one record for each acknowledged one that `passes`.
fn until_exactly_once(bootstrap: &str, topic: &str, sent: &Sent, passes: impl Fn(&u64) -> bool) {
    let expected: Vec<u64> = (0..sent.count).filter(passes).collect();
    eventually(
        &format!("{topic} has {} records", expected.len()),
        PATIENCE,
        || {
            let mut seen = numbers(bootstrap, topic);
            let total = seen.len();
            seen.sort_unstable();
            seen.dedup();
            assert_eq!(seen.len(), total, "{topic} has a record twice");
            (seen == expected).then_some(())
        },
    );
}

/// Runs the first block of the page on three nodes in one shell.
#[test]
fn documented_cluster_survives_its_first_node() {
    let page = markdown::read("docs/operating/cluster.md");
    let block = markdown::blocks(&page)
        .into_iter()
        .find(|block| block.text.contains("--data-dir c"))
        .unwrap();
    assert!(block.text.lines().count() <= 10);
    let folder = tempfile::tempdir().unwrap();
    let network = network::Network::with_free(&[9092, 9093, 9080, 9192, 9180, 9292, 9280]);
    let tools = binary().parent().unwrap().display().to_string();
    let script = format!(
        "set -m; PATH={tools}:$PATH\n{}kill %2 %3; wait\n",
        block.text
    );
    let output = network
        .command("bash")
        .args(["-c", &script])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(
        printed.lines().any(|line| line.trim() == "1000"),
        "{printed}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Runs `serve` with an empty data folder, which must fail, and returns the error.
fn start_error(args: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let mut command = Command::new(binary());
    command
        .args(["serve", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"])
        .args(args);
    if !args.contains(&"--data-dir") {
        command.args(["--data-dir", &data]);
    }
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{args:?} should be refused");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_node_with_users_requires_the_token_on_localhost() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    let error = start_error(&["--join", &node.cluster]);
    assert!(
        error.contains("it has users") && error.contains("--join-token"),
        "{error}"
    );
}

/// The Helm chart renders this for `replicas: 1`.
#[test]
fn a_node_that_joins_only_itself_forms_a_cluster_but_no_second_one() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.nodes[0].ok(&["topic", "create", "kept"]);
    cluster.nodes[0].kill_and_restart();
    assert!(cluster.nodes[0].ok(&["topic", "list"]).contains("kept"));
    cluster.grow(3, &[]);
    cluster.nodes[0].kill();
    let own = &cluster.nodes[0].cluster;
    let listener = format!("cluster.listener={own}");
    let error = start_error(&["--join", own, "--set", &listener]);
    assert!(error.contains("has expected a member"), "{error}");
}

#[test]
fn a_refused_join_names_its_reason() {
    let one = Node::start(&[]);
    let mut other = Node::start(&[]);
    let token = |node: &Node| node.ok(&["cluster", "join-token"]).trim().to_owned();
    let cluster = token(&one).split_once('.').unwrap().0.to_owned();
    let wrong = format!("{cluster}.{}", token(&other).split_once('.').unwrap().1);
    let foreign = other.data().display().to_string();
    other.kill();
    for (args, expected) in [
        (
            &["--join", &one.cluster, "--join-token", &wrong][..],
            "the secret in the token is wrong",
        ),
        (
            &["--join", &one.cluster, "--node-id", "1"],
            "node id 1 is used by another node",
        ),
        (
            &["--join", &one.cluster, "--data-dir", &foreign],
            "belongs to cluster",
        ),
        (&["--join", "192.0.2.1:9093"], "add --set cluster.listener"),
        (
            &["--join", "nowhere"],
            "HOST:PORT of a node's cluster.listener",
        ),
    ] {
        let error = start_error(args);
        assert!(error.contains(expected), "{args:?}: {error}");
    }
    let join = format!("cluster.join={}", one.cluster);
    let stranger = Node::start(&[]);
    let via_stranger = [
        format!("cluster.join={},{}", stranger.cluster, one.cluster),
        format!("cluster.join.token={}", token(&one)),
    ];
    let _joined = [
        Node::start(&[&via_stranger[0], &via_stranger[1]]),
        Node::start(&[&join, "node.id=7"]),
    ];
    let rows = json_lines(&one.ok(&["cluster", "status", "-o", "json"]));
    let ids: Vec<_> = rows.iter().map(|row| row["node"].clone()).collect();
    assert_eq!(ids, [1, 2, 7], "a refused node uses up no id");
}

#[test]
fn a_node_with_data_grows_to_three_under_load_and_is_killed() {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&[])],
    };
    cluster.nodes[0].ok(&[
        "topic",
        "create",
        "input",
        "--partitions",
        &PARTITIONS.to_string(),
    ]);
    // A client refreshes its metadata only every five minutes, so it needs the address of a future
    // node.
    let second = own_address();
    let mut driver = Driver::start(
        &format!("{},{second}", cluster.bootstrap()),
        "input",
        PARTITIONS,
    );
    driver.wait_for_progress();
    let join = format!("cluster.join={}", cluster.nodes[0].cluster);
    cluster.nodes.push(Node::start(&[
        &join,
        &format!("listeners=PLAINTEXT://{second}"),
    ]));
    cluster.grow(3, &[]);
    driver.wait_for_progress();
    cluster.nodes[0].kill();
    driver.wait_for_progress();
    until_exactly_once(&cluster.bootstrap(), "input", &driver.end(), |_| true);
}

#[test]
fn work_continues_after_the_busiest_node_is_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let bootstrap = cluster.bootstrap();
    let partitions = PARTITIONS.to_string();
    let first = &cluster.nodes[0];
    first.ok(&["topic", "create", "input", "--partitions", &partitions]);
    let schema = first.folder().join("schema.json");
    std::fs::write(
        &schema,
        r#"{"type":"object","properties":{"id":{"type":"integer"}},"required":["id"]}"#,
    )
    .unwrap();
    first.ok(&[
        "schema",
        "register",
        "input-value",
        schema.to_str().unwrap(),
    ]);
    first.ok(&[
        "stream",
        "create",
        "CREATE STREAM followed AS SELECT id FROM input",
    ]);
    let component = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests/filter/filter.wasm");
    let component = component.display().to_string();
    first.ok(&[
        "function", "deploy", "filtered", &component, "--input", "input", "--to", "filtered",
    ]);
    let member = Family::Java.group(&bootstrap, "input", "readers");
    let mut driver = Driver::start(&bootstrap, "input", PARTITIONS);
    driver.wait_for_progress();
    eventually("the group reads", PATIENCE, || {
        (!member.records().is_empty()).then_some(())
    });

    let victim = cluster.busiest();
    cluster.nodes[victim].kill();
    driver.wait_for_progress();
    cluster.until_fenced(victim);
    driver.wait_for_progress();
    cluster.nodes[victim].restart();
    cluster.until_in_sync(3);
    driver.wait_for_progress();
    let sent = driver.end();

    until_exactly_once(&bootstrap, "input", &sent, |_| true);
    until_exactly_once(&bootstrap, "followed", &sent, |_| true);
    until_exactly_once(&bootstrap, "filtered", &sent, |number| {
        480 + number % 100 >= 500
    });
    eventually("the group has read everything", PATIENCE, || {
        let place = |record: &Value| (record["partition"].as_u64(), record["offset"].as_u64());
        let seen: BTreeSet<_> = member.records().iter().map(place).collect();
        (seen.len() as u64 == sent.count).then_some(())
    });
    member.leave();
    // Any node answers requests.
    for node in &cluster.nodes {
        assert_eq!(
            node.ok(&["sql", "-o", "json", "-c", "SELECT count(*) AS n FROM input"])
                .trim(),
            json!({"n": sent.count}).to_string()
        );
    }
}

/// Starts `topic consume t --follow`, and returns the process and its lines.
fn follow(node: &Node, options: &[&str]) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut command = Command::new(binary());
    command
        .args(["topic", "consume", "t", "--follow", "--http", &node.http])
        .args(options);
    let mut follower = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(follower.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    (follower, lines)
}

#[test]
fn a_following_reader_gets_each_record_once_through_a_failover() {
    let cluster = Cluster::start(3, &[]);
    let other = &cluster.nodes[2];
    let produce = |lines: &str| {
        run_program(
            Command::new(binary()).args(["topic", "produce", "t", "--http", &other.http]),
            lines,
        );
    };
    other.ok(&[
        "topic",
        "create",
        "t",
        "--partitions",
        &PARTITIONS.to_string(),
    ]);
    produce("1\n");
    let (mut follower, mut lines) = follow(other, &["--since", "1h", "-n", "6"]);
    assert_eq!(lines.next().unwrap(), "1");
    // A paused node keeps its connections open.
    cluster.nodes[0].signal("STOP");
    cluster.until_fenced(0);
    eventually("the metric counts the living nodes", PATIENCE, || {
        (other.metric("kafka_brokers") == 2).then_some(())
    });
    produce("2\n3\n4\n5\n6\n");
    assert!(eventually("the reader ends", PATIENCE, || follower.try_wait().unwrap()).success());
    let mut rest: Vec<String> = lines.collect();
    rest.sort();
    assert_eq!(rest, ["2", "3", "4", "5", "6"]);
}

#[test]
fn a_reader_does_not_continue_in_a_topic_that_was_created_again() {
    let node = Node::start(&[]);
    let create = || {
        node.ok(&["topic", "create", "t"]);
        run_program(
            Command::new(binary()).args(["topic", "produce", "t", "--http", &node.http]),
            "1\n",
        );
    };
    create();
    let (mut follower, mut lines) = follow(&node, &[]);
    assert_eq!(lines.next().unwrap(), "1");
    let signal = |name: &str| {
        run_program(
            Command::new("kill").args([name, &follower.id().to_string()]),
            "",
        )
    };
    signal("-STOP");
    node.ok(&["topic", "delete", "t"]);
    create();
    signal("-CONT");
    assert!(!eventually("the reader ends", PATIENCE, || follower.try_wait().unwrap()).success());
}

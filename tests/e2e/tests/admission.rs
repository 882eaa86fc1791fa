//! A node refuses topics and deployments beyond its capacity, and serves through a file shortage.

use crate::listeners::http::{Curl, USERS};
use millstream_e2e::{Family, Node, clients_folder, eventually, run_program};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Prints the error codes of CreateTopics, CreatePartitions and an automatic creation.
const KAFKA_REQUESTS: &str = "
import sys
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
options = {'bootstrap.servers': sys.argv[1]}
admin = AdminClient(options)
for answers in admin.create_topics([NewTopic('new', 1)]), admin.create_partitions([NewPartitions('t0', 33)]):
    print(list(answers.values())[0].exception().args[0].name())
print(Producer(options).list_topics('new', 30).topics['new'].error.name())
";

/// Starts a node whose limit of open files is in the file `limit` of its folder.
fn with_files(limit: u32, settings: &[&str]) -> Node {
    let runner = |folder: &std::path::Path| {
        let path = folder.join("limit");
        std::fs::write(&path, limit.to_string()).unwrap();
        let script = format!("ulimit -n $(cat {}) && exec \"$@\"", path.display());
        ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec()
    };
    Node::start_with_runner(runner, settings)
}

/// Waits until the only value of a query is `value`.
fn expect(node: &Node, query: &str, value: &str) {
    eventually(query, TIMEOUT, || {
        let rows = node.run_if_alive(&["sql", "-c", query, "-o", "csv"]);
        rows.filter(|rows| rows.lines().last() == Some(value))
    });
}

fn view(name: &str, key: &str) -> String {
    format!(
        "CREATE OR REPLACE MATERIALIZED VIEW {name} AS SELECT {key} AS k, count(*) AS n FROM t0 GROUP BY 1"
    )
}

/// Lists the names of all topics and objects.
fn names(node: &Node) -> [String; 2] {
    let objects = Curl::user(node, "root").json(200, "GET /v1/objects?health=false");
    let objects = objects["objects"].as_array().unwrap().iter();
    [
        node.ok(&["sql", "-c", "SELECT name FROM system.topics ORDER BY 1"]),
        objects.map(|one| one["name"].to_string()).collect(),
    ]
}

/// Returns the error of `diff` for a project.
fn diff(node: &Node, tables: &str) -> String {
    let folder = node.folder().join("project");
    std::fs::create_dir_all(&folder).unwrap();
    let text = format!("name = \"p\"\n{tables}");
    std::fs::write(folder.join("project.toml"), text).unwrap();
    node.fails(&["diff", "-C", folder.to_str().unwrap()])
}

#[track_caller]
fn assert_healthy(api: &Curl) {
    let problems = api.json(200, "GET /v1/cluster/problems");
    let mut all = problems.as_array().unwrap().iter();
    assert!(
        all.all(|one| one["kind"] == "disk_almost_full"),
        "{problems}"
    );
}

#[track_caller]
fn assert_refusals(errors: &[String], parts: &[&str]) {
    for error in errors {
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

#[test]
fn topics_stop_at_a_quarter_of_the_files_and_all_keep_working() {
    let mut node = with_files(1024, &["auto.create.topics.enable=true"]);
    let api = Curl::user(&node, "root");
    let mut topics = Vec::new();
    let create = |name: &str, partitions: u32| {
        let topic = json!({"name": name, "partitions": partitions});
        api.send(&format!("POST /v1/topics {topic}")).0 == 201
    };
    assert!(create("t0", 2));
    node.ok(&["sql", "-c", &view("v", "_partition")]);
    // The internal topics exist once the view has a result.
    api.expect(
        200,
        r#"POST /v1/topics/t0/records {"records": [{"value": 1}]}"#,
    );
    expect(&node, "SELECT n FROM v", "1");
    for partitions in [32, 4] {
        while create(&format!("big{}", topics.len()), partitions) {
            topics.push(format!("big{}", topics.len()));
        }
    }
    std::thread::scope(|scope| {
        let create = &create;
        for at in 0..8 {
            scope.spawn(move || create(&format!("last{at}"), 1));
        }
    });
    let before = names(&node);
    let errors = [
        node.fails(&["topic", "create", "new"]),
        node.fails(&["topic", "alter", "t0", "--partitions", "3"]),
        node.fails(&["sql", "-c", "CREATE TABLE new (id bigint)"]),
        node.fails(&["sql", "-c", &view("new", "_partition")]),
        node.fails(&["sql", "-c", "CREATE STREAM new AS SELECT _value FROM t0"]),
        node.fails(&["bus", "create", "new"]),
        node.fails(&["queue", "create", "new"]),
        api.expect(503, r#"POST /v1/delays {"name": "t0", "spec": {}}"#),
        diff(&node, "[topic.new]"),
    ];
    assert_refusals(&errors, &["256 of at most 256 replicas", "ulimit -Hn"]);
    let mut python = Command::new(clients_folder().join("python/bin/python"));
    let codes = run_program(python.args(["-c", KAFKA_REQUESTS, &node.kafka]), "");
    assert_eq!(codes, "POLICY_VIOLATION\n".repeat(3));
    assert_eq!(names(&node), before);
    topics.push("t0".to_owned());
    let codecs = Vec::from_iter(topics.iter().map(|topic| (topic.as_str(), "none")));
    let record = |topic| json!({"topic": topic, "partition": 1, "key": null, "value": "e30=", "headers": [], "timestamp": 1});
    let records = Vec::from_iter(topics.iter().map(record));
    Family::Librdkafka.produce_each(&node.kafka, &codecs, &records);
    // Above its limit, the node restarts and replaces the topic of a running and a paused view.
    std::fs::write(node.folder().join("limit"), "1000").unwrap();
    node.kill_and_restart();
    node.ok(&["sql", "-c", &view("v", "'a'")]);
    expect(&node, "SELECT k || n AS pair FROM v", "a2");
    node.ok(&["stream", "pause", "v"]);
    node.ok(&["sql", "-c", &view("v", "5")]);
    node.ok(&["stream", "resume", "v"]);
    expect(&node, "SELECT k + n AS sum FROM v", "7");
    assert_healthy(&api);
}

#[test]
fn deployments_stop_at_half_of_the_pool() {
    // The pool has 320 MiB. A paused stream takes the place of 38 views, without their workers.
    let node = Node::start(&[USERS, "node.memory.bytes=536870912"]);
    let api = Curl::user(&node, "root");
    node.ok(&["topic", "create", "t0", "--partitions", "1"]);
    node.ok(&["topic", "create", "wide", "--partitions", "41"]);
    node.ok(&["bus", "create", "default"]);
    let stream = |shards: u32| {
        format!("CREATE OR REPLACE STREAM s WITH (shards = {shards}) AS SELECT _value FROM wide")
    };
    node.ok(&["sql", "-c", &stream(1)]);
    node.ok(&["stream", "pause", "s"]);
    node.ok(&["sql", "-c", &stream(38)]);
    node.ok(&["sql", "-c", &view("v1", "_partition")]);
    let schedule =
        |at| format!("[schedule.s{at}]\nexpression = \"rate(1 hour)\"\nbus = \"default\"\n");
    let too_many = diff(&node, &String::from_iter((0..9).map(schedule)));
    assert_refusals(&[too_many], &["4.5 MiB more", "156 of at most 160 MiB"]);
    node.ok(&["sql", "-c", &view("v2", "_partition")]);
    let before = names(&node);
    let mut put_rule = Command::new("curl");
    put_rule.args(["-s", "--noproxy", "*", "-u", "root:root-password"]);
    put_rule.args(["-H", "content-type: application/x-amz-json-1.1"]);
    put_rule.args(["-H", "x-amz-target: AWSEvents.PutRule", &node.http, "-d"]);
    put_rule.arg(r#"{"Name": "r", "ScheduleExpression": "rate(1 hour)"}"#);
    let errors = [
        run_program(&mut put_rule, ""),
        node.fails(&["sql", "-c", &view("v3", "_partition")]),
        node.fails(&["sql", "-c", &stream(39)]),
        api.expect(503, r#"POST /v1/delays {"name": "t0", "spec": {}}"#),
    ];
    assert_refusals(&errors, &["160 of at most 160 MiB", "node.memory.bytes"]);
    assert_refusals(&errors[..1], &["LimitExceededException"]);
    assert_refusals(&errors[1..2], &["for materialized view"]);
    assert_eq!(names(&node), before);
    node.ok(&["sql", "-c", &view("v1", "_partition + 1")]);
    node.ok(&["stream", "restart", "v2"]);
    node.ok(&["sql", "-c", "DROP MATERIALIZED VIEW v2"]);
    node.ok(&["sql", "-c", &view("v3", "_partition")]);
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_without_free_files_reports_it_and_recovers() {
    let node = with_files(1024, &[]);
    let api = Curl::user(&node, "root");
    let set_limit = |files: u32| {
        let limit = format!("--nofile={files}:1024");
        let args = ["--pid", &node.pid().to_string(), &limit];
        run_program(Command::new("prlimit").args(args), "");
    };
    node.ok(&["topic", "create", "t0", "--partitions", "1"]);
    set_limit(0);
    let addresses = [&node.kafka, &node.http, &node.postgres, &node.cluster];
    let waiting = addresses.map(|address| std::net::TcpStream::connect(address).unwrap());
    eventually("each listener fails to accept", TIMEOUT, || {
        let log = node.log();
        let failures = log.lines().filter(|line| line.contains("not accept"));
        let modules = failures.filter_map(|line| line.split(' ').find(|word| word.contains("::")));
        (std::collections::BTreeSet::from_iter(modules).len() == waiting.len()).then_some(())
    });
    set_limit(1024);
    let record =
        json!({"key": null, "value": "e30=", "headers": [], "timestamp": 1, "partition": 0});
    Family::Librdkafka.produce(&node.kafka, "t0", "none", &[record]);
    let (host, port) = node.postgres.split_once(':').unwrap();
    let args = ["-h", host, "-p", port, "-Atc", "SELECT count(*) FROM t0"];
    assert_eq!(run_program(Command::new("psql").args(args), ""), "1\n");
    assert_healthy(&api);
}

#[test]
fn four_fifths_of_the_files_in_use_are_a_problem() {
    let node = with_files(256, &[]);
    let api = Curl::user(&node, "root");
    let problems = || api.expect(200, "GET /v1/cluster/problems");
    node.ok(&["topic", "create", "t0", "--partitions", "62"]);
    node.ok(&["topic", "alter", "t0", "--config", "segment.ms=1"]);
    assert!(!problems().contains("files_almost_used"));
    // Each round closes 20 segments, which keep their files open.
    let is_reported = |round: i32| {
        let record = |at| json!({"value": 1, "partition": at, "timestamp": 1_000 * round});
        let records = json!({"records": Vec::from_iter((0..20).map(record))});
        api.expect(200, &format!("POST /v1/topics/t0/records {records}"));
        problems().contains("of at most 256 files open")
    };
    assert!((1..10).any(is_reported));
}

//! Operations: correct metrics, defaults that apply to topics, the API description, and a graceful
//! shutdown.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, Node, clients_folder, eventually, kafka_tool, run_script};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn get(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

fn call(node: &Node, method: &str, path: &str, body: &Value) -> (u16, String) {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    let body = body.to_string();
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all((head + &body).as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        body.to_owned(),
    )
}

/// Returns the value of every time series except for histogram buckets.
fn metrics(node: &Node) -> BTreeMap<String, f64> {
    let text = get(node, "/metrics");
    let series = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '));
    series
        .map(|(name, value)| (name.to_owned(), value.parse().unwrap()))
        .collect()
}

fn python(node: &str, program: &str, args: &[&str]) -> Vec<Value> {
    let mut command = Command::new(clients_folder().join("python/bin/python"));
    command
        .arg(
            std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("../clients/python")
                .join(program),
        )
        .arg(node);
    let output = command.args(args).output().unwrap();
    assert!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn produce(node: &Node, topic: &str, count: usize) {
    let one = |n: usize| json!({"partition": 0, "key": null, "value": STANDARD.encode(n.to_string()), "headers": [], "timestamp": 1_700_000_000_000_u64});
    Family::FranzGo.produce(
        &node.kafka,
        topic,
        "none",
        &(0..count).map(one).collect::<Vec<_>>(),
    );
}

#[test]
fn group_and_lag_metrics_are_current() {
    let node = Node::start(&[]);
    node.ok(&["topic", "create", "orders"]);
    produce(&node, "orders", 10);
    let member = Family::Librdkafka.group(&node.kafka, "orders", "billing");
    let state = |state: &str| {
        format!("kafka_coordinator_group_groupmetadatamanager_numgroups{{state=\"{state}\"}}")
    };
    let lag = "millstream_group_lag{group=\"billing\",topic=\"orders\",partition=\"0\"}";
    eventually("the group has read all", TIMEOUT, || {
        let metrics = metrics(&node);
        (metrics.get(&state("Stable")) == Some(&1.0) && metrics.get(lag) == Some(&0.0))
            .then_some(())
    });
    member.leave();
    produce(&node, "orders", 7);
    let now = eventually("the group is empty and behind", TIMEOUT, || {
        let metrics = metrics(&node);
        (metrics.get(&state("Empty")) == Some(&1.0) && metrics.get(lag) == Some(&7.0))
            .then_some(metrics)
    });
    let exporter =
        |metric: &str, labels: &str| now.get(&format!("kafka_{metric}{{{labels}}}")).copied();
    let billing = "consumergroup=\"billing\",topic=\"orders\",partition=\"0\"";
    assert_eq!(
        exporter("consumergroup_lag", billing),
        Some(7.0),
        "dashboards made for kafka_exporter find the lag"
    );
    assert_eq!(
        exporter("consumergroup_current_offset", billing),
        Some(10.0)
    );
    assert_eq!(
        exporter(
            "topic_partition_current_offset",
            "topic=\"orders\",partition=\"0\""
        ),
        Some(17.0)
    );
    assert_eq!(now[&state("Stable")], 0.0);
    node.ok(&["group", "delete", "billing"]);
    let gone = metrics(&node);
    assert_eq!(
        (gone.get(lag), gone[&state("Empty")]),
        (None, 0.0),
        "a removed group reports no lag"
    );
}

#[test]
fn metrics_use_kafkas_names() {
    let node = Node::start(&[]);
    run_a_stream_queries_and_events(&node);
    let now = eventually("the stream has read all", TIMEOUT, || {
        let now = metrics(&node);
        let read = now.get("millstream_task_records_in_total{kind=\"stream\",name=\"copied\"}")
            == Some(&100.0);
        let lag = now.get(
            "millstream_task_lag{kind=\"stream\",name=\"copied\",partition=\"0\",topic=\"orders\"}",
        );
        (read && lag == Some(&0.0)).then_some(now)
    });
    for (name, value) in [
        (
            "kafka_server_brokertopicmetrics_messagesin_total{topic=\"orders\"}",
            100.0,
        ),
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            1.0,
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            0.0,
        ),
        ("kafka_server_replicamanager_underreplicatedpartitions", 0.0),
        ("millstream_query_ms_count{outcome=\"done\"}", 1.0),
        ("millstream_query_ms_count{outcome=\"failed\"}", 1.0),
        ("millstream_query_rows_total", 1.0),
        ("millstream_bus_events_in_total{bus=\"shop\"}", 1.0),
        ("millstream_bus_events_duplicate_total{bus=\"shop\"}", 1.0),
        (
            "millstream_http_requests_total{route=\"/v1/sql\",status=\"200\"}",
            1.0,
        ),
    ] {
        assert_eq!(now.get(name), Some(&value), "{name}");
    }
    let topics = get(&node, "/v1/topics");
    let topics: Vec<Value> = serde_json::from_str(&topics).unwrap();
    let partitions: i64 = topics
        .iter()
        .map(|topic| topic["partitions"].as_i64().unwrap())
        .sum();
    assert_eq!(
        now["kafka_controller_kafkacontroller_globaltopiccount"],
        topics.len() as f64
    );
    assert_eq!(
        now["kafka_controller_kafkacontroller_globalpartitioncount"],
        partitions as f64
    );
    let started = now["millstream_start_time_seconds"];
    let clock = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_secs_f64();
    assert!(
        (clock - 600.0..=clock).contains(&started),
        "{started} is not when the node was started"
    );
}

fn run_a_stream_queries_and_events(node: &Node) {
    node.ok(&["topic", "create", "orders", "--partitions", "3"]);
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM copied AS SELECT _value FROM orders",
    ]);
    produce(node, "orders", 100);
    node.ok(&["sql", "-c", "SELECT count(*) FROM orders"]);
    let _ = node.fails(&["sql", "-c", "SELECT nothing FROM orders"]);
    node.ok(&["bus", "create", "shop"]);
    let event = node.folder().join("event.json");
    std::fs::write(
        &event,
        r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#,
    )
    .unwrap();
    for _ in 0..2 {
        node.ok(&["bus", "put", "shop", event.to_str().unwrap()]);
    }
}

#[test]
fn a_topic_default_from_startup_applies_and_is_described_as_in_kafka() {
    let settings = ["log.retention.ms=3600000", "message.max.bytes=2000"];
    let mut node = Node::start(&settings);
    node.ok(&["topic", "create", "inherits"]);
    node.ok(&[
        "topic",
        "create",
        "sets",
        "--config",
        "retention.ms=5000000",
        "--config",
        "max.message.bytes=100000",
    ]);
    for _ in 0..2 {
        for (topic, value, source) in [
            ("inherits", "3600000", "STATIC_BROKER_CONFIG"),
            ("sets", "5000000", "DYNAMIC_TOPIC_CONFIG"),
        ] {
            let output = python(&node.kafka, "defaults.py", &[topic, "retention.ms"]).remove(0);
            assert_eq!(output, json!({"value": value, "source": source}), "{topic}");
        }
        assert!(node.stop());
        // The node reads the metadata log again, which does not contain this setting.
        node.restart();
    }
    let large = node.folder().join("large");
    std::fs::write(&large, "x".repeat(5_000) + "\n").unwrap();
    let shell = |topic: &str| {
        let mut command = Command::new(millstream_e2e::binary());
        command
            .args(["topic", "produce", topic])
            .env("MILLSTREAM_HTTP", &node.http);
        command
            .stdin(std::fs::File::open(&large).unwrap())
            .output()
            .unwrap()
    };
    let refused = shell("inherits");
    let error = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(1), "{error}");
    assert!(
        error.contains("max.message.bytes") && error.contains("2000"),
        "{error}"
    );
    assert!(shell("sets").status.success());
}

#[test]
fn changed_option_applies_before_the_response() {
    let node = Node::start(&[]);
    for n in 0..3 {
        let topic = format!("t{n}");
        node.ok(&["topic", "create", &topic, "--partitions", "20"]);
        let change = json!({"configs": {"remote.storage.enable": "true"}});
        let (status, answer) = call(&node, "PATCH", &format!("/v1/topics/{topic}"), &change);
        assert_eq!(status, 200, "{answer}");
        let (status, answer) = call(&node, "POST", "/v1/tier/offload", &json!({"topic": topic}));
        assert_eq!(status, 200, "{answer}");
    }
}

#[test]
fn openapi_document_is_valid_and_accurate() {
    let node = Node::start(&[]);
    node.ok(&[
        "topic",
        "create",
        "orders",
        "--config",
        "remote.storage.enable=true",
    ]);
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM copied AS SELECT _value FROM orders",
    ]);
    node.ok(&["bus", "create", "shop"]);
    let checked = python(&node.http, "described.py", &[]);
    let answered = |path: &str| {
        let found = checked.iter().find(|line| line["path"] == path);
        found
            .unwrap_or_else(|| panic!("{path} was not asked"))
            .clone()
    };
    for path in [
        "/v1/topics",
        "/v1/streams",
        "/v1/buses",
        "/v1/tier",
        "/v1/cluster",
        "/v1/connector-types",
    ] {
        assert!(
            !answered(path)["answer"].as_array().unwrap().is_empty(),
            "{path} has nothing to hold to its description"
        );
    }
}

#[test]
fn shutdown_completes_requests_and_needs_no_recovery() {
    let mut node = Node::start(&[]);
    node.ok(&["topic", "create", "orders"]);
    let body = json!({"records": [{"value": "the last one"}]}).to_string();
    let (first, second) = body.split_at(10);
    let mut stream = TcpStream::connect(&node.http).unwrap();
    write!(
        stream,
        "POST /v1/topics/orders/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{first}",
        body.len()
    )
    .unwrap();
    // Waits until the node has read the request. A shutdown only waits for requests that have
    // started.
    eventually("the request is in the node's hands", TIMEOUT, || {
        let waiting = format!(
            "{:?}",
            std::fs::read_to_string("/proc/net/tcp")
                .unwrap()
                .lines()
                .find(|line| has_unread_bytes(line, &node.http))
        );
        (waiting == "None").then_some(())
    });
    assert!(
        Command::new("kill")
            .args(["-TERM", &node.pid().to_string()])
            .status()
            .unwrap()
            .success()
    );
    eventually("the node takes nothing new", TIMEOUT, || {
        TcpStream::connect(&node.http).is_err().then_some(())
    });
    stream.write_all(second.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 200") && answer.contains("\"appended\":1"),
        "{answer}\n{}",
        node.log()
    );
    assert!(node.wait_for_success(), "{}", node.log());
    assert!(
        node.data().join(".kafka_cleanshutdown").exists(),
        "the marker of a clean end is missing"
    );
    node.restart();
    assert_eq!(node.ok(&["topic", "consume", "orders"]), "the last one\n");
}

/// Returns whether a line of the kernel's socket table is a connection to `address` with unread
/// bytes.
fn has_unread_bytes(line: &str, address: &str) -> bool {
    let port: u16 = address.rsplit_once(':').unwrap().1.parse().unwrap();
    let fields: Vec<&str> = line.split_whitespace().collect();
    let local = fields
        .get(1)
        .is_some_and(|local| local.ends_with(&format!(":{port:04X}")));
    local
        && fields
            .get(4)
            .is_some_and(|queues| !queues.ends_with(":00000000"))
}

/// Returns the data folders as reported by Kafka's own tool: whether each has an error, and its
/// number of partitions.
fn folders_by_kafkas_tool(node: &Node) -> BTreeMap<String, (bool, usize)> {
    let output = kafka_tool(
        "org.apache.kafka.tools.LogDirsCommand",
        &["--bootstrap-server", &node.kafka, "--describe"],
    );
    let output: Value = serde_json::from_str(output.lines().last().unwrap()).unwrap();
    let folders = output["brokers"][0]["logDirs"].as_array().unwrap();
    let one = |folder: &Value| {
        let name = folder["logDir"].as_str().unwrap().to_owned();
        (
            name,
            (
                folder["error"].is_null(),
                folder["partitions"].as_array().unwrap().len(),
            ),
        )
    };
    folders.iter().map(one).collect()
}

#[test]
fn a_removed_data_folder_fails_alone_and_returns_without_a_restart() {
    let disks = tempfile::tempdir().unwrap();
    let [second, third, away] = ["second", "third", "away"].map(|name| disks.path().join(name));
    let mut node = Node::start(&[&format!(
        "log.dirs={},{}",
        second.display(),
        third.display()
    )]);
    let topics = create_filled_topics(&node);
    let is_there = |topic: &&String| third.join(format!("{topic}-0")).is_dir();
    let (there, elsewhere): (Vec<&String>, Vec<&String>) = topics.iter().partition(is_there);
    assert!(
        there.len() >= 2 && elsewhere.len() >= 2,
        "a third of all are in each: {there:?}"
    );
    let output = folders_by_kafkas_tool(&node);
    assert_eq!(output.len(), 3);
    assert!(
        output
            .values()
            .all(|(is_healthy, partitions)| *is_healthy && *partitions >= 2),
        "{output:?}"
    );

    std::fs::rename(&third, &away).unwrap();
    let offline = |node: &Node| node.metric("kafka_log_logmanager_offlinelogdirectorycount");
    eventually("the folder is missed", TIMEOUT, || {
        (offline(&node) == 1).then_some(())
    });
    for _ in 0..2 {
        for topic in &elsewhere {
            produce(&node, topic, 10);
        }
        let output = run_script("once.py", &[&node.kafka, there[0], "1"], &[]);
        assert_eq!(
            output,
            [json!({"told": "_MSG_TIMED_OUT"})],
            "it has no leader, as in Kafka"
        );
        // The same must hold for a node that was started without the folder.
        if node.log().matches("the partitions in it").count() < 2 {
            node.kill_and_restart();
        }
    }
    let output = folders_by_kafkas_tool(&node);
    assert_eq!(output[third.to_str().unwrap()], (false, 0));
    assert_eq!(
        output
            .values()
            .filter(|(is_healthy, _)| *is_healthy)
            .count(),
        2,
        "{output:?}"
    );
    assert!(!third.exists(), "nothing is written where a disk is to be");

    std::fs::rename(&away, &third).unwrap();
    eventually("the folder is used again", TIMEOUT, || {
        (offline(&node) == 0).then_some(())
    });
    for topic in &there {
        produce(&node, topic, 10);
        assert_eq!(
            Family::FranzGo.consume(&node.kafka, topic, 20).len(),
            20,
            "{topic}"
        );
    }
    assert_eq!(
        Family::FranzGo.consume(&node.kafka, elsewhere[0], 30).len(),
        30
    );
    assert!(node.stop());
}

fn create_filled_topics(node: &Node) -> Vec<String> {
    let topics: Vec<String> = (0..6).map(|number| format!("t{number}")).collect();
    for topic in &topics {
        node.ok(&["topic", "create", topic]);
        produce(node, topic, 10);
    }
    topics
}

/// Moves the only replica of a topic to another data folder with Kafka's own tool, and waits until
/// the tool reports success.
fn move_by_kafkas_tool(node: &Node, topic: &str, folder: &Path) {
    let replica = json!({"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [folder]});
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        plan.path(),
        json!({"version": 1, "partitions": [replica]}).to_string(),
    )
    .unwrap();
    let plan = plan.path().to_str().unwrap();
    let run = |args: &[&str]| {
        let args = [
            &[
                "--bootstrap-server",
                &node.kafka,
                "--reassignment-json-file",
                plan,
            ],
            args,
        ]
        .concat();
        kafka_tool(
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
            &args,
        )
    };
    let output = run(&[
        "--execute",
        "--replica-alter-log-dirs-throttle",
        "100000000",
    ]);
    let begun = format!(
        "Successfully started moving log directory to {} for replica {topic}-0",
        folder.display()
    );
    assert!(output.contains(&begun), "{output}");
    let is_there = format!("Reassignment of replica {topic}-0-1 completed successfully.");
    eventually("the replica is there", TIMEOUT, || {
        run(&["--verify"]).contains(&is_there).then_some(())
    });
}

/// Sets the flag when dropped, even after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn kafkas_tool_moves_a_replica_to_another_data_folder_while_it_is_written() {
    let disks = tempfile::tempdir().unwrap();
    let second = disks.path().join("second");
    let mut node = Node::start(&[&format!("log.dirs={}", second.display())]);
    node.ok(&["topic", "create", "orders"]);
    let first = node.data().to_owned();
    let (from, to) = if first.join("orders-0").is_dir() {
        (&first, &second)
    } else {
        (&second, &first)
    };
    let is_over = AtomicBool::new(false);
    let mut rounds = 0;
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut rounds = 0;
            while !is_over.load(Ordering::Relaxed) {
                produce(&node, "orders", 1000);
                rounds += 1;
            }
            rounds
        });
        let over = SetOnDrop(&is_over);
        for folder in [to, from, to] {
            move_by_kafkas_tool(&node, "orders", folder);
        }
        drop(over);
        rounds = writing.join().unwrap();
    });
    assert!(to.join("orders-0").is_dir() && !from.join("orders-0").exists());
    for _ in 0..2 {
        let found = Family::FranzGo.consume(&node.kafka, "orders", rounds * 1000);
        let values: Vec<&str> = found
            .iter()
            .map(|record| record["value"].as_str().unwrap())
            .collect();
        let is_next =
            |(place, value): (usize, &&str)| **value == STANDARD.encode((place % 1000).to_string());
        assert!(
            values.len() == rounds * 1000 && values.iter().enumerate().all(is_next),
            "all, in order, and once"
        );
        node.kill_and_restart();
    }
}

#[test]
fn a_restarted_node_is_ready_when_its_partitions_and_deployments_are() {
    let mut node = Node::start(&[]);
    node.ok(&["topic", "create", "many", "--partitions", "60"]);
    node.ok(&["bus", "create", "shop"]);
    let pattern = r#"{"source":["/s"]}"#;
    node.ok(&[
        "rule",
        "create",
        "copy",
        "--bus",
        "shop",
        "--pattern",
        pattern,
        "--to-topic",
        "copied",
    ]);
    for id in 0..4 {
        node.kill_and_restart();
        eventually("the node is ready", TIMEOUT, || {
            (get(&node, "/readyz") == "ready\n").then_some(())
        });
        let rules: Value = serde_json::from_str(&get(&node, "/v1/rules")).unwrap();
        assert_eq!(rules[0]["state"], "running", "{rules}");
        let event = node.folder().join("event.json");
        let content =
            json!({"specversion": "1.0", "id": id.to_string(), "source": "/s", "type": "t"});
        std::fs::write(&event, content.to_string()).unwrap();
        node.ok(&["bus", "put", "shop", event.to_str().unwrap()]);
    }
}

#[test]
fn a_new_stream_can_be_read_by_the_next_statement() {
    let node = Node::start(&[]);
    node.ok(&["topic", "create", "orders"]);
    produce(&node, "orders", 100);
    let statements =
        "CREATE STREAM copied AS SELECT _value FROM orders; SELECT count(*) AS n FROM copied";
    assert!(
        node.ok(&["sql", "-c", statements, "--output", "json"])
            .contains("100")
    );
}

#[test]
fn options_that_break_the_owner_of_a_topic_are_refused() {
    Node::start(&[]).check_with("owned_topics.py", &[]);
}

#[test]
fn the_lags_of_many_groups_do_not_overwrite_each_other() {
    let node = Node::start(&[]);
    node.ok(&["topic", "create", "orders", "--partitions", "256"]);
    produce(&node, "orders", 7);
    for group in 0..18 {
        let reset = format!("group reset g{group} --create --topic orders --to earliest -y");
        node.ok(&Vec::from_iter(reset.split(' ')));
    }
    eventually("all 4,608 lags count", TIMEOUT, || {
        (node.metric("millstream_group_lag{") == 18 * 7).then_some(())
    });
}

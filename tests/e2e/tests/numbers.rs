//! Numbers that people see. The console's API, the command line, the system tables and the metrics
//! must show what a read_committed consumer counts, and the options that are in effect.

use millstream_e2e::{Cluster, Interactive, Node, eventually, run_script};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPICS: [&str; 4] = ["plain", "txn", "emptied", "copy"];
/// Records of the open transaction in each partition of `txn`.
const OPEN: usize = 5;
/// Groups with their topic and the committed offset of each partition.
const GROUPS: [(&str, &str, &[Option<i64>]); 8] = [
    // This group has no member.
    ("died", "plain", &[Some(1000), None, None]),
    ("stuck", "plain", &[None, None, None]),
    ("stuck-new", "txn", &[None, None]),
    ("below", "emptied", &[Some(10)]),
    // The first offset is trimmed, and the second one is within an aborted transaction.
    ("early", "txn", &[Some(2), Some(26)]),
    // Only markers and an open transaction follow.
    ("done", "txn", &[Some(71), Some(72)]),
    ("copies", "copy", &[Some(7), Some(0), Some(500)]),
    ("millstream-stream-idle", "txn", &[Some(0), Some(0)]),
];

/// Records that a read_committed consumer has got.
struct Consumed(Vec<Value>);

impl Consumed {
    fn from(&self, topic: &str, partition: usize, offset: Option<i64>) -> usize {
        let records = self.0.iter().filter(|one| one["topic"] == topic);
        records
            .filter(|one| one["partition"] == partition && one["offset"].as_i64() >= offset)
            .count()
    }

    fn of_topic(&self, topic: &str) -> usize {
        self.0.iter().filter(|one| one["topic"] == topic).count()
    }
}

fn client(node: &Node, commands: &str) -> Vec<Value> {
    let mut args: Vec<&str> = commands.split_whitespace().collect();
    args.insert(1, &node.kafka);
    run_script("counting.py", &args, &[])
}

fn cli(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn get(node: &Node, path: &str) -> Value {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let url = format!("http://{}/v1/{path}", node.http);
    let text = runtime.block_on(async { reqwest::get(url).await?.text().await });
    serde_json::from_str(&text.unwrap()).unwrap()
}

fn sql(node: &Node, query: &str) -> Vec<Value> {
    let rows = node.ok(&["sql", "-o", "json", "-c", query]);
    let parse = |line| serde_json::from_str(line).unwrap();
    rows.lines().map(parse).collect()
}

/// Returns a number of a table. Numbers end where their heading ends.
fn cell(table: &str, row: &str, column: &str) -> String {
    let end = table.find(&format!(" {column}")).unwrap() + 1 + column.len();
    let mut lines = table.lines();
    let line = lines.find(|line| line.split(' ').next() == Some(row));
    let line = line.unwrap_or_else(|| panic!("no {row} in {table}"));
    line[..end].rsplit(' ').next().unwrap().to_owned()
}

fn named(rows: &Value, field: &str, name: &str) -> Value {
    let found = rows
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row[field] == name);
    found
        .unwrap_or_else(|| panic!("no {name} in {rows}"))
        .clone()
}

#[track_caller]
fn assert_exact(row: &Value, field: &str, expected: usize) {
    assert_number(row, field, (expected, false));
}

fn printed((number, is_estimate): (usize, bool)) -> String {
    format!("{}{number}", if is_estimate { "~" } else { "" })
}

#[track_caller]
fn assert_number(row: &Value, field: &str, (expected, is_estimate): (usize, bool)) {
    let shown = (&row[field], &row[format!("{field}_estimated")]);
    assert_eq!(shown, (&json!(expected), &json!(is_estimate)), "{row}");
}

fn check_topics(node: &Node, consumed: &Consumed) {
    let listed = get(node, "topics");
    let table = cli(node, "topic list");
    let topics = json!(sql(node, "SELECT * FROM system.topics"));
    let partitions = sql(node, "SELECT * FROM system.partitions ORDER BY partition");
    for topic in TOPICS {
        let expected = consumed.of_topic(topic);
        assert_eq!(cell(&table, topic, "RECORDS"), expected.to_string());
        assert_exact(&named(&listed, "name", topic), "records", expected);
        assert_exact(&named(&topics, "name", topic), "records", expected);
        let detail = get(node, &format!("topics/{topic}"));
        let rows = partitions.iter().filter(|row| row["topic"] == topic);
        for (index, row) in rows.enumerate() {
            let expected = consumed.from(topic, index, None);
            assert_exact(row, "records", expected);
            assert_exact(&detail["partition_details"][index], "records", expected);
        }
    }
}

fn check_groups(node: &Node, consumed: &Consumed) {
    let listed = get(node, "groups");
    let table = cli(node, "group list");
    let system = sql(node, "SELECT * FROM system.groups ORDER BY partition");
    for (group, topic, commits) in GROUPS {
        let detail = get(node, &format!("groups/{group}"));
        let rows: Vec<&Value> = system.iter().filter(|row| row["name"] == group).collect();
        assert_eq!(rows.len(), commits.len(), "{group}");
        let mut total = 0;
        let open = if topic == "txn" { OPEN } else { 0 };
        for (index, commit) in commits.iter().enumerate() {
            let expected = consumed.from(topic, index, *commit) + open;
            let lag = (expected, open > 0 || commit.is_none());
            total += expected;
            assert_eq!(detail["offsets"][index]["offset"], json!(commit));
            assert_number(&detail["offsets"][index], "lag", lag);
            assert_number(rows[index], "lag", lag);
        }
        let lag = (total, open > 0 || commits.contains(&None));
        assert_number(&named(&listed, "group", group), "lag", lag);
        assert_eq!(cell(&table, group, "LAG"), printed(lag));
        for metric in ["millstream_group_lag{", "kafka_consumergroup_lag{consumer"] {
            let series = format!("{metric}group=\"{group}\"");
            assert_eq!(node.metric(&series), total as u64, "{series}");
        }
    }
}

fn check_streams(node: &Node, consumed: &Consumed) {
    let listed = get(node, "streams");
    let table = cli(node, "stream list");
    let system = json!(sql(node, "SELECT * FROM system.streams"));
    let waiting = consumed.of_topic("txn") + 2 * OPEN;
    for (stream, expected) in [("copy", (0, false)), ("idle", (waiting, true))] {
        assert_number(&named(&listed, "name", stream), "lag", expected);
        assert_number(&named(&system, "name", stream), "lag", expected);
        assert_eq!(cell(&table, stream, "LAG"), printed(expected));
    }
}

fn check_last_hour(node: &Node, consumed: &Consumed) {
    let waiting = consumed.of_topic("txn") + 2 * OPEN;
    for (path, lag) in [
        ("groups/stuck", 3000),
        ("topics/plain", 3000),
        ("streams/idle", waiting),
    ] {
        eventually(path, TIMEOUT, || {
            let last_hour = get(node, &format!("{path}/traffic"));
            (last_hour["points"].as_array()?.last()?["lag"] == lag).then_some(())
        });
    }
    let points = get(node, "topics/copy/traffic")["points"].clone();
    let mut points = points.as_array().unwrap().iter();
    assert!(points.any(|point| point["records_in"].as_f64() > Some(0.0)));
    let lag = "millstream_task_lag{kind=\"stream\",name=\"idle\"";
    eventually(lag, TIMEOUT, || {
        (node.metric(lag) == waiting as u64).then_some(())
    });
}

fn prepare(node: &Node) {
    cli(node, "topic create plain -p 3");
    cli(node, "topic create txn -p 2");
    assert_eq!(
        cli(node, "topic create emptied -p 1"),
        "emptied: created with 1 partition\n"
    );
    for (stream, input) in [("copy", "plain"), ("idle", "txn")] {
        sql(
            node,
            &format!("CREATE STREAM {stream} AS SELECT * FROM {input}"),
        );
    }
    eventually("the stream has its offsets", TIMEOUT, || {
        get(node, "groups/millstream-stream-idle")["offsets"]
            .get(1)
            .map(drop)
    });
    cli(node, "stream pause idle");
    eventually("the stream is paused", TIMEOUT, || {
        (get(node, "streams/idle")["state"] == "paused").then_some(())
    });
    client(
        node,
        "write plain 3 1000 + transact txn 2 + trim txn 14 + write emptied 1 1000 + trim emptied 1000
         + commit died plain 1000
         + commit below emptied 10 + commit early txn 2 26 + commit done txn 71 72
         + commit copies copy 7 0 500 + hang stuck plain classic + hang stuck-new txn consumer",
    );
    eventually("the stream has copied everything", TIMEOUT, || {
        let is_copied = get(node, "topics/copy")["records"].as_u64() >= Some(3000);
        (is_copied && get(node, "streams/copy")["lag"] == 0).then_some(())
    });
}

#[test]
fn counts_and_lags_are_those_of_a_read_committed_consumer() {
    let mut node = Node::start(&[
        "group.initial.rebalance.delay.ms=0",
        "group.consumer.max.session.timeout.ms=300000",
        "group.consumer.session.timeout.ms=300000",
    ]);
    prepare(&node);
    let consumed = eventually("the markers of the copies are written", TIMEOUT, || {
        let consumed = Consumed(client(&node, &format!("read {}", TOPICS.join(" "))));
        (consumed.of_topic("copy") == 3000).then_some(consumed)
    });
    assert_eq!(
        TOPICS.map(|one| consumed.of_topic(one)),
        [3000, 73, 0, 3000]
    );
    let check = |node: &Node| {
        check_topics(node, &consumed);
        check_groups(node, &consumed);
        check_streams(node, &consumed);
    };
    check(&node);
    let written = "kafka_server_brokertopicmetrics_messagesin_total{topic=\"copy\"";
    assert_eq!(node.metric(written), 3000);
    let plan = cli(
        &node,
        "group reset done --topic txn:1 --to earliest --dry-run",
    );
    assert_eq!(cell(&plan, "txn", "READ_AGAIN"), "40");
    let estimated = cli(&node, &format!("group list --brokers {}", node.kafka));
    assert_eq!(cell(&estimated, "stuck", "LAG"), "~3000");
    assert_eq!(cell(&estimated, "below", "LAG"), "0");
    check_last_hour(&node, &consumed);
    node.kill_and_restart();
    eventually("the groups and streams are loaded", TIMEOUT, || {
        let has_groups = get(&node, "groups").as_array()?.len() > GROUPS.len();
        let streams = get(&node, "streams");
        let mut streams = streams.as_array()?.iter();
        (has_groups && streams.all(|one| one["lag"].is_u64())).then_some(())
    });
    check(&node);
}

#[test]
fn a_share_group_has_a_lag() {
    let node = Node::start(&[]);
    cli(&node, "topic create jobs -p 1");
    client(&node, "write jobs 1 5");
    let options = ["share.auto.offset.reset=earliest"];
    let member = Interactive::share_member(&node.kafka, "jobs", "workers", "implicit", &options);
    eventually("the records are acknowledged", TIMEOUT, || {
        (get(&node, "groups/workers")["offsets"][0]["lag"] == 0).then_some(())
    });
    member.leave();
    client(&node, "write jobs 1 7");
    assert_exact(&get(&node, "groups/workers"), "lag", 7);
    assert_eq!(node.metric("millstream_group_lag{group=\"workers\""), 7);
}

#[test]
fn options_show_the_value_in_effect_and_its_source() {
    let cluster = Cluster::start(3, &["log.retention.hours=24", "sasl.users=ada:hush"]);
    let node = &cluster.nodes[0];
    cli(node, "topic create t -c segment.ms=60000");
    let rows = |command: &str| {
        let lines = cli(node, &format!("{command} -o json"));
        assert!(!lines.contains("hush"));
        let parse = |line| serde_json::from_str::<Value>(line).unwrap();
        json!(lines.lines().map(parse).collect::<Vec<_>>())
    };
    let shown = |rows: &Value, name: &str| {
        let row = named(rows, "name", name);
        json!([row["value"], row["source"], row["set_by"]])
    };
    let day = json!(["86400000", "node", "log.retention.hours"]);
    let topic = rows("topic describe t")[0].clone();
    assert_eq!(shown(&topic["options"], "retention.ms"), day);
    assert_eq!(
        shown(&topic["options"], "segment.ms"),
        json!(["60000", "topic", null])
    );
    assert_eq!(shown(&rows("config topic"), "retention.ms"), day);
    assert!(
        cli(node, "topic describe t")
            .contains("retention.ms = 86400000  (from log.retention.hours of the node)")
    );
    let options = rows("config");
    assert_eq!(shown(&options, "log.retention.ms"), day);
    assert_eq!(
        topic["partition_details"][0]["replicas"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    for (name, value) in [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ] {
        assert_eq!(shown(&options, name), json!([value, "default", null]));
        assert_eq!(named(&options, "name", name)["default"], "automatic");
    }
}

#[test]
fn a_replication_factor_that_is_set_applies_to_the_command_line() {
    let node = Node::start(&["default.replication.factor=2"]);
    let refusal = node.fails(&["topic", "create", "t"]);
    assert!(refusal.contains("replication factor"), "{refusal}");
}

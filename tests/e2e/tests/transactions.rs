//! Transactions with real clients: librdkafka, which adds partitions itself, and Kafka's own
//! client, which leaves that to the broker. Consume-transform-produce loops must write each result
//! exactly once, across aborts and kills of the node and of Kafka Streams.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, JavaProgram, Node, Tap, eventually, kafka_tool, run_script};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const PROGRAM: &str = "transactional.py";
const RECORDS: usize = 60;

fn values(node: &Node, topic: &str, isolation: &str) -> Vec<String> {
    let lines = run_script(PROGRAM, &["read", &node.kafka, topic, isolation], &[]);
    lines
        .iter()
        .map(|line| line["value"].as_str().unwrap().to_owned())
        .collect()
}

fn numbers() -> Vec<String> {
    (0..RECORDS).map(|number| number.to_string()).collect()
}

/// Starts a node with single-partition topics, and numbers in the topic `in`.
fn node() -> Node {
    let node = Node::start(&[]);
    for topic in ["in", "out"] {
        node.ok(&["topic", "create", topic, "--partitions", "1"]);
    }
    let records: Vec<Value> = numbers()
        .iter()
        .map(|number| json!({"partition": 0, "key": null, "value": STANDARD.encode(number), "headers": [], "timestamp": 1_700_000_000_000_i64}))
        .collect();
    Family::Librdkafka.produce(&node.kafka, "in", "none", &records);
    node
}

fn assert_copied(node: &Node, answer: &Value) {
    assert_eq!(answer, &json!({"committed": 6, "aborted": 2}));
    eventually(
        "the last transaction's markers",
        Duration::from_secs(30),
        || (values(node, "out", "read_committed") == numbers()).then_some(()),
    );
    let all = values(node, "out", "read_uncommitted");
    assert_eq!(
        all.len(),
        RECORDS + 20,
        "what was aborted is in the log: {all:?}"
    );
    assert!(
        node.ok(&["group", "describe", "copiers"]).contains(" 60 "),
        "aborted offsets are not committed"
    );
}

#[test]
fn librdkafka_copies_exactly_once() {
    let mut node = node();
    let count = RECORDS.to_string();
    let copy = [
        "copy",
        &node.kafka,
        "in",
        "out",
        "copiers",
        "copier",
        &count,
    ];
    let answers = run_script(PROGRAM, &copy, &[]);
    assert_copied(&node, &answers[0]);

    let leave = |node: &Node| run_script(PROGRAM, &["leave", &node.kafka, "out", "leaver"], &[]);
    assert_eq!(leave(&node), [json!({"left": 10})]);
    assert_eq!(
        values(&node, "out", "read_committed"),
        numbers(),
        "open records are hidden"
    );
    node.kill_and_restart();
    assert_eq!(
        values(&node, "out", "read_committed"),
        numbers(),
        "also hidden after a kill"
    );
    // A new producer with the same transactional id aborts the open transaction of its predecessor.
    assert_eq!(leave(&node), [json!({"left": 10})]);
    assert_eq!(values(&node, "out", "read_committed"), numbers());
    assert_eq!(values(&node, "out", "read_uncommitted").len(), RECORDS + 40);
}

#[test]
#[ignore = "a second client; `cargo xtask test --all` runs it"]
fn java_clients_copy_exactly_once() {
    let node = node();
    let printed = kafka_tool(
        "Transactions",
        &[
            &node.kafka,
            "in",
            "out",
            "copiers",
            "copier",
            &RECORDS.to_string(),
        ],
    );
    assert_copied(&node, &serde_json::from_str(printed.trim()).unwrap());
    let tool = "org.apache.kafka.tools.TransactionsCommand";
    let listed = kafka_tool(tool, &["--bootstrap-server", &node.kafka, "list"]);
    assert!(listed.contains("copier"), "{listed}");
    let described = kafka_tool(
        tool,
        &[
            "--bootstrap-server",
            &node.kafka,
            "describe",
            "--transactional-id",
            "copier",
        ],
    );
    assert!(described.contains("CompleteCommit"), "{described}");
}

pub const LINES: u64 = 200;

/// Returns the words of a line.
fn words(line: u64) -> [String; 3] {
    [
        format!("seven{}", line % 7),
        format!("nine{}", line % 9),
        "every".to_owned(),
    ]
}

/// Returns the counts of each word in order. All counts of a word are in one partition.
pub fn counts(bootstrap: &str) -> BTreeMap<String, Vec<u64>> {
    let mut counts: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for line in run_script(
        PROGRAM,
        &["read", bootstrap, "counts", "read_committed", "2"],
        &[],
    ) {
        let word = line["key"].as_str().unwrap();
        let count = line["value"].as_str().unwrap();
        counts
            .entry(word.to_owned())
            .or_default()
            .push(count.parse().unwrap());
    }
    counts
}

#[test]
fn kafka_streams_counts_exactly_once_across_kills() {
    let kills = millstream_testing::scale();
    // Open transactions of a killed instance must time out soon, because they block its successor.
    let node = Node::start(&["transaction.abort.timed.out.transaction.cleanup.interval.ms=500"]);
    for topic in ["lines", "counts"] {
        node.ok(&["topic", "create", topic, "--partitions", "2"]);
    }
    let state = tempfile::tempdir().unwrap();
    let start = || {
        JavaProgram::start(
            "WordCount",
            &[
                &node.kafka,
                "lines",
                "counts",
                state.path().to_str().unwrap(),
            ],
        )
    };
    let send = |lines| send_lines(&node.kafka, lines);
    let mut counter = start();
    for round in 0..kills {
        send(round * LINES..(round + 1) * LINES);
        let seen =
            |counts: &BTreeMap<String, Vec<u64>>| counts.get("every").map_or(0, Vec::len) as u64;
        eventually("something is counted", Duration::from_secs(120), || {
            (seen(&counts(&node.kafka)) > round * LINES).then_some(())
        });
        // More input, so that the kill interrupts the processing.
        drop(std::mem::replace(&mut counter, start()));
    }
    send(kills * LINES..(kills + 1) * LINES);
    assert_counted_once(&node.kafka, (kills + 1) * LINES);
}

pub fn send_lines(bootstrap: &str, lines: std::ops::Range<u64>) {
    let record = |line: u64| {
        let text = STANDARD.encode(words(line).join(" "));
        json!({"partition": line % 2, "key": null, "value": text, "headers": [], "timestamp": 1_700_000_000_000_i64})
    };
    let records: Vec<_> = lines.map(record).collect();
    Family::Librdkafka.produce(bootstrap, "lines", "none", &records);
}

/// Waits until `WordCount` has counted the words of this many lines, one by one.
pub fn assert_counted_once(bootstrap: &str, lines: u64) {
    let mut expected: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for word in (0..lines).flat_map(words) {
        let counted = expected.entry(word).or_default();
        counted.push(counted.len() as u64 + 1);
    }
    eventually(
        "every word is counted once",
        Duration::from_secs(180),
        || {
            let found = counts(bootstrap);
            for (word, found) in &found {
                let one_by_one = found
                    .iter()
                    .zip(1..)
                    .all(|(count, wanted)| *count == wanted);
                assert!(
                    one_by_one && found.len() <= expected[word].len(),
                    "{word}: {found:?}"
                );
            }
            (found == expected).then_some(())
        },
    );
}

#[test]
fn a_reused_sequence_does_not_lose_a_committed_record() {
    let tap = Tap::new();
    let node = Node::start(&[&format!("advertised.listeners=PLAINTEXT://{}", tap.address)]);
    tap.forward_to(&node.kafka);
    node.ok(&["topic", "create", "out", "--partitions", "1"]);
    tap.lose_next_acknowledgment();
    let answers = run_script(PROGRAM, &["reuse", &tap.address, "out", "reuser"], &[]);
    eventually(
        "the committed record is there",
        Duration::from_secs(30),
        || (values(&node, "out", "read_committed") == ["new"]).then_some(()),
    );
    assert_eq!(answers.len(), 1, "a commit has succeeded");
}

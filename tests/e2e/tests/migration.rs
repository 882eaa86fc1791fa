//! Kafka's MirrorMaker migrates a topic and a group from Millstream to Apache Kafka. The topic has
//! the same name and options, contains each record once although the node is killed during the
//! migration, and the group resumes at a translated offset.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, JavaProgram, Kafka, Node, binary, eventually, run_script};
use serde_json::{Value, json};
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Number of partitions, all with the same number of records.
const PARTITIONS: u64 = 2;

/// Returns the MirrorMaker settings of the example with the addresses of this test and a shorter
/// refresh interval.
fn settings(kafka: &Kafka, node: &Node) -> String {
    let example = include_str!("../../../examples/to-kafka/mirror.properties");
    let addressed = example
        .replace("kafka:9092", &kafka.bootstrap)
        .replace("127.0.0.1:9092", &node.kafka);
    let often = [
        "emit.checkpoints",
        "sync.group.offsets",
        "refresh.topics",
        "refresh.groups",
    ];
    let often: String = often
        .iter()
        .map(|what| format!("{what}.interval.seconds = 1\n"))
        .collect();
    format!("{addressed}\n{often}listeners = http://127.0.0.1:0\n")
}

/// Returns the records of a topic by partition, as seen by a read-committed consumer.
fn read(bootstrap: &str) -> Vec<Vec<u64>> {
    let mut found = vec![Vec::new(); usize::try_from(PARTITIONS).unwrap()];
    for line in run_script(
        "transactional.py",
        &["read", bootstrap, "orders", "read_committed", "2"],
        &[],
    ) {
        let partition = usize::try_from(line["partition"].as_u64().unwrap()).unwrap();
        found[partition].push(line["value"].as_str().unwrap().parse().unwrap());
    }
    found
}

#[test]
fn mirrormaker_migrates_a_topic_and_a_group() {
    let kafka = Kafka::start();
    let mut node = Node::start(&[]);
    let ok = |node: &Node, line: &str| node.ok(&line.split(' ').collect::<Vec<_>>());
    let commit = "group reset billing --topic orders --create --yes --to";
    ok(
        &node,
        "topic create orders -p 2 -c retention.ms=-1 -c cleanup.policy=compact",
    );
    produce(&node, 0..1_000);
    ok(&node, &format!("{commit} 100"));
    let path = node.folder().join("mirror.properties");
    std::fs::write(&path, settings(&kafka, &node)).unwrap();
    let mirror = JavaProgram::start(
        "org.apache.kafka.connect.mirror.MirrorMaker",
        &[path.to_str().unwrap()],
    );
    let topic = eventually("the topic is there", TIMEOUT, || {
        describe(&kafka, "topic", "orders")
    });
    produce(&node, 1_000..2_000);
    node.kill_and_restart();
    produce(&node, 2_000..3_000);
    ok(&node, &format!("{commit} 1400"));
    let whole = read(&node.kafka);
    eventually("every record is there once", TIMEOUT, || {
        (read(&kafka.bootstrap) == whole).then_some(())
    });
    let offsets = eventually("the group is there", TIMEOUT, || {
        let offsets = describe(&kafka, "group", "billing")?["offsets"]
            .as_array()
            .cloned();
        offsets.filter(|offsets| offsets.len() == whole.len())
    });
    drop(mirror);
    assert_offsets_are_translated(&kafka, &offsets);
    assert_eq!(
        topic["configs"],
        json!({"cleanup.policy": "compact", "retention.ms": "-1"})
    );
    let topics = ok(&node, "topic list -o json");
    assert_eq!(topics.lines().count(), 1, "nothing is written: {topics}");
}

/// Describes a topic or a group of Kafka, if it exists.
fn describe(kafka: &Kafka, kind: &str, name: &str) -> Option<Value> {
    let args = [
        kind,
        "describe",
        name,
        "-o",
        "json",
        "--brokers",
        &kafka.bootstrap,
    ];
    let output = Command::new(binary()).args(args).output().unwrap();
    serde_json::from_slice(&output.stdout).ok()
}

/// Checks that the translated `offsets` skip no record that the group has not read.
fn assert_offsets_are_translated(kafka: &Kafka, offsets: &[Value]) {
    let records = Family::Librdkafka.consume(&kafka.bootstrap, "orders", 3_000);
    for position in offsets {
        let is_next = |record: &&Value| {
            record["partition"] == position["partition"]
                && record["offset"].as_u64() >= position["offset"].as_u64()
        };
        let next = STANDARD
            .decode(
                records.iter().find(is_next).unwrap()["value"]
                    .as_str()
                    .unwrap(),
            )
            .unwrap();
        let next: u64 = String::from_utf8(next).unwrap().parse().unwrap();
        // MirrorMaker only knows some offset pairs, and chooses one below the group's offset.
        assert!(
            (1..=1_400).contains(&(next / PARTITIONS)),
            "{position}: {next}"
        );
    }
}

fn produce(node: &Node, numbers: Range<u64>) {
    let record = |number: u64| {
        let text = STANDARD.encode(number.to_string());
        // All keys are different because the topic is compacted.
        json!({"partition": number % PARTITIONS, "key": text, "value": text, "headers": [], "timestamp": 1_700_000_000_000_i64})
    };
    Family::Librdkafka.produce(
        &node.kafka,
        "orders",
        "none",
        &numbers.map(record).collect::<Vec<_>>(),
    );
}

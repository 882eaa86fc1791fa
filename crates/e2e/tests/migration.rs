//! Kafka's MirrorMaker migrates a topic and a group from Apache Kafka to Millstream. The topic has
//! the same name and options, contains each record once although the node is killed during the
//! migration, and the group resumes at a translated offset.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, JavaProgram, Kafka, Node, eventually, kafka_tool, run_script};
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Number of partitions, all with the same number of records.
const PARTITIONS: u64 = 2;

/// Returns the MirrorMaker settings of the example with the addresses of this test and a shorter
/// refresh interval.
fn settings(kafka: &Kafka, node: &Node) -> String {
    let example = include_str!("../../../examples/from-kafka/mirror.properties");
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
    let mut node = Node::start(&["group.initial.rebalance.delay.ms=0"]);
    let of_kafka = |tool: &str, args: &[&str]| {
        let class = format!("org.apache.kafka.tools.{tool}");
        kafka_tool(
            &class,
            &[&["--bootstrap-server", &kafka.bootstrap], args].concat(),
        )
    };
    let options = [
        "--partitions",
        "2",
        "--config",
        "retention.ms=-1",
        "--config",
        "cleanup.policy=compact",
    ];
    let _ = of_kafka(
        "TopicCommand",
        &[&["--create", "--topic", "orders"], &options[..]].concat(),
    );
    let send = |numbers| produce(&kafka, numbers);
    let commit = |offset: u64| {
        let group = [
            "--group",
            "billing",
            "--topic",
            "orders",
            "--reset-offsets",
            "--execute",
        ];
        let _ = of_kafka(
            "consumer.group.ConsumerGroupCommand",
            &[&group[..], &["--to-offset", &offset.to_string()]].concat(),
        );
    };
    send(0..1_000);
    commit(100);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("mirror.properties");
    std::fs::write(&path, settings(&kafka, &node)).unwrap();
    let mirror = JavaProgram::start(
        "org.apache.kafka.connect.mirror.MirrorMaker",
        &[path.to_str().unwrap()],
    );
    eventually("the topic is there", TIMEOUT, || {
        node.ok(&["topic", "list"])
            .contains("\norders ")
            .then_some(())
    });
    send(1_000..2_000);
    node.kill_and_restart();
    send(2_000..3_000);
    commit(1_400);
    let whole = read(&kafka.bootstrap);
    eventually("every record is there once", TIMEOUT, || {
        (read(&node.kafka) == whole).then_some(())
    });
    let offsets = wait_for_group_offsets(&node, whole.len());
    drop(mirror);
    assert_offsets_are_translated(&node, &offsets);
    let topic: Value =
        serde_json::from_str(&node.ok(&["topic", "describe", "orders", "-o", "json"])).unwrap();
    assert_eq!(
        topic["configs"],
        json!({"cleanup.policy": "compact", "retention.ms": "-1"})
    );
    assert_eq!(
        of_kafka("TopicCommand", &["--list"]),
        "__consumer_offsets\norders\n",
        "nothing is written to Kafka"
    );
}

/// Waits until the group has an offset for each of the partitions.
fn wait_for_group_offsets(node: &Node, partitions: usize) -> Vec<Value> {
    eventually("the group is there", TIMEOUT, || {
        let group = node.run(&["group", "describe", "billing", "-o", "json"]);
        let group: Value = serde_json::from_slice(&group.stdout).ok()?;
        group["offsets"]
            .as_array()
            .filter(|offsets| offsets.len() == partitions)
            .cloned()
    })
}

/// Checks that the translated `offsets` skip no record that the group has not read.
fn assert_offsets_are_translated(node: &Node, offsets: &[Value]) {
    let records = Family::Librdkafka.consume(&node.kafka, "orders", 3_000);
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

fn produce(kafka: &Kafka, numbers: Range<u64>) {
    let record = |number: u64| {
        let text = STANDARD.encode(number.to_string());
        // All keys are different because the topic is compacted.
        json!({"partition": number % PARTITIONS, "key": text, "value": text, "headers": [], "timestamp": 1_700_000_000_000_i64})
    };
    Family::Librdkafka.produce(
        &kafka.bootstrap,
        "orders",
        "none",
        &numbers.map(record).collect::<Vec<_>>(),
    );
}

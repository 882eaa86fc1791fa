//! Real clients on the copies that a link makes.

use crate::transactions::{LINES, assert_counted_once, counts, send_lines};
use millstream_e2e::{Family, JavaProgram, Kafka, Node, eventually, run_script};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Size of a batch without records.
const EMPTY_BATCH_BYTES: u64 = 61;

fn ok(node: &Node, command: &str) -> String {
    node.ok(&command.split(' ').collect::<Vec<_>>())
}

fn described(node: &Node, command: &str) -> Value {
    serde_json::from_str(&ok(node, &format!("{command} -o json"))).unwrap()
}

/// The application is killed in the source, with input that it has not read.
#[test]
#[ignore = "runs Kafka and Kafka Streams; `cargo xtask test --all` runs it"]
fn kafka_streams_moves_without_a_lost_or_repeated_record() {
    let rounds = millstream_testing::scale();
    let kafka = Kafka::start();
    let source = &kafka.bootstrap;
    let node = Node::start(&["group.initial.rebalance.delay.ms=0"]);
    for topic in ["lines", "counts"] {
        let command = format!("topic create {topic} -p 2 -c retention.ms=-1 --brokers {source}");
        let mut millstream = std::process::Command::new(millstream_e2e::binary());
        millstream_e2e::run_program(millstream.args(command.split(' ')), "");
    }
    ok(&node, &format!("link create old --url {source} --topics *"));
    let start = |bootstrap: &str| {
        let state = tempfile::tempdir().unwrap();
        let args = [bootstrap, "lines", "counts", state.path().to_str().unwrap()];
        (JavaProgram::start("WordCount", &args), state)
    };
    let application = start(source);
    for round in 0..rounds {
        send_lines(source, round * LINES..(round + 1) * LINES);
        eventually("something is counted", TIMEOUT, || {
            let seen = counts(source).get("every").map_or(0, Vec::len) as u64;
            (seen > round * LINES).then_some(())
        });
    }
    send_lines(source, rounds * LINES..(rounds + 1) * LINES);
    drop(application);
    send_lines(source, (rounds + 1) * LINES..(rounds + 2) * LINES);
    eventually("the group is ready", TIMEOUT, || {
        let link = described(&node, "link describe old");
        let is_ready = |group: &Value| group["group"] == "word-count" && group["state"] == "ready";
        link["groups"]
            .as_array()?
            .iter()
            .any(is_ready)
            .then_some(())
    });
    let promoted = ok(&node, "link promote old");
    assert!(
        promoted.contains("word-count-counts-changelog"),
        "{promoted}"
    );
    let _application = start(&node.kafka);
    send_lines(&node.kafka, (rounds + 2) * LINES..(rounds + 3) * LINES);
    assert_counted_once(&node.kafka, (rounds + 3) * LINES);
}

/// Aborted transactions become empty batches. The clients wait at the end of the copy while they
/// arrive, so many of their fetches have nothing else but a marker.
#[test]
#[ignore = "runs all clients; `cargo xtask test --all` runs it"]
fn every_client_reads_through_empty_batches() {
    let source = Node::start(&[]);
    let node = Node::start(&[]);
    ok(&source, "topic create holes -p 1 -c retention.ms=-1");
    ok(
        &node,
        &format!("link create old --url {} --topics holes", source.kafka),
    );
    let abort = |count: &str| {
        let args = ["abort", &source.kafka, "holes", "aborter", count];
        let _ = run_script("transactional.py", &args, &[]);
    };
    let record = [
        json!({"partition": 0, "key": null, "value": "a2VwdA==", "headers": [], "timestamp": 1_700_000_000_000_i64}),
    ];
    let produce = || Family::Librdkafka.produce(&source.kafka, "holes", "none", &record);
    let offsets = |family: Family, bootstrap: &str| {
        let records = family.consume(bootstrap, "holes", 2);
        Vec::from_iter(
            records
                .iter()
                .map(|record| record["offset"].as_u64().unwrap()),
        )
    };
    abort("100");
    let target = node.kafka.as_str();
    std::thread::scope(|scope| {
        let readers =
            Family::ALL.map(|family| (family, scope.spawn(move || offsets(family, target))));
        abort("30");
        produce();
        abort("10");
        produce();
        // Each aborted transaction has ten records and a marker.
        for (family, reader) in readers {
            assert_eq!(reader.join().unwrap(), [1_430, 1_541], "{family:?}");
        }
    });
    let topic = described(&node, "topic describe holes");
    assert_eq!(topic["records"], 2, "{topic}");
    let bytes = topic["bytes"].as_u64().unwrap();
    assert!(bytes > 30 * EMPTY_BATCH_BYTES, "too few batches: {topic}");
}

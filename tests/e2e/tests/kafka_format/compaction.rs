//! Compaction is compatible with Kafka's: for the same input, both brokers retain the same records
//! in the same batches. Kafka's dump tool accepts compacted segments of Millstream and decodes its
//! internal topics.

use crate::kafka_format::{dump, files, matching_lines};
use millstream_e2e::{Kafka, Node, eventually, kafka_tool};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const TOPIC: &str = "compacted";
const SEED: &str = "11";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Fills the topic and returns the base offset of its last segment. Everything below it is
/// compacted.
pub fn write(bootstrap: &str, first_timestamp: &str) -> i64 {
    let printed = kafka_tool(
        "Compacted",
        &["write", bootstrap, TOPIC, SEED, first_timestamp],
    );
    printed.trim().parse().unwrap()
}

fn read(bootstrap: &str, isolation: &str) -> Vec<String> {
    kafka_tool("Compacted", &["read", bootstrap, TOPIC, isolation])
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Waits until both brokers have compacted everything, and checks that consumers read the same
/// records.
pub fn assert_same_records(kafka: &Kafka, node: &Node, end: i64) {
    for data in [kafka.data(), node.data()] {
        let line = format!("{TOPIC} 0 {end}");
        eventually("the topic is compacted", TIMEOUT, || {
            let checkpoint =
                std::fs::read_to_string(data.join("cleaner-offset-checkpoint")).unwrap_or_default();
            checkpoint
                .lines()
                .any(|stored| stored == line)
                .then_some(())
        });
    }
    for isolation in ["read_committed", "read_uncommitted"] {
        let theirs = read(&kafka.bootstrap, isolation);
        let ours = read(&node.kafka, isolation);
        assert_eq!(ours, theirs, "{isolation}");
        let keys: BTreeSet<&str> = ours
            .iter()
            .map(|line| line.split_once("key ").map_or("last", |(_, key)| key))
            .collect();
        assert!(
            ours.len() < 60 && keys.len() > 30,
            "it was compacted: {ours:?}"
        );
    }
}

/// Returns the fields of each batch that do not depend on the broker, as printed by the dump tool.
fn batches(dumped: &str) -> Vec<String> {
    let wanted = [
        "baseOffset",
        "lastOffset",
        "count",
        "baseSequence",
        "lastSequence",
        "isTransactional",
        "isControl",
        "compresscodec",
    ];
    let field = |line: &str, name: &str| {
        line.split_once(&format!("{name}: "))
            .and_then(|(_, rest)| rest.split(' ').next())
            .unwrap_or("?")
            .to_owned()
    };
    let lines = dumped
        .lines()
        .filter(|line| line.starts_with("baseOffset: "));
    let described = lines.map(|line| {
        let mut fields: Vec<String> = wanted.iter().map(|name| field(line, name)).collect();
        // The delete horizon of a marker depends on the number of compactions.
        if field(line, "isControl") == "false" {
            fields.push((field(line, "deleteHorizonMs") == "OptionalLong.empty").to_string());
        }
        fields.join(" ")
    });
    described.collect()
}

/// Checks the files of both brokers after a clean shutdown.
pub fn assert_files_pass(ours: &Path, theirs: &Path) {
    let folder = format!("{TOPIC}-0");
    let ours_folder = ours.join(&folder);
    let theirs_folder = theirs.join(&folder);
    let options = ["--deep-iteration", "--print-data-log"];
    let [dumped, wanted] = [&ours_folder, &theirs_folder]
        .map(|folder| dump(folder, &["log", "index", "timeindex"], &options));
    assert_eq!(batches(&dumped), batches(&wanted));
    assert!(
        batches(&dumped)
            .iter()
            .any(|batch| batch.contains(" 0 ") && batch.contains("true false")),
        "empty batch"
    );
    for complaint in [
        "Mismatches",
        "isvalid: false",
        "not monotonically",
        "timestamp mismatch",
        "Found",
    ] {
        assert!(
            !dumped.contains(complaint),
            "the dump tool complains:\n{}",
            matching_lines(&dumped, complaint)
        );
    }
    let checked = dump(
        &ours_folder,
        &["index", "timeindex"],
        &["--index-sanity-check"],
    );
    let indexes = files(&ours_folder, "index").len() + files(&ours_folder, "timeindex").len();
    // The index of the active segment is empty, for which the tool prints another message.
    let passed =
        checked.matches("passed sanity check").count() + checked.matches("is empty").count();
    assert_eq!(passed, indexes, "{checked}");
    // The last transaction of each codec was aborted. Its producer's last batch is retained without
    // records, and so is its entry in the transaction index.
    let aborted = dump(&ours_folder, &["txnindex"], &[]);
    assert!(aborted.matches("producerId: ").count() >= 5, "{aborted}");
}

/// Checks that Kafka's decoders read the internal topics of Millstream.
pub fn assert_internal_topics_decode(ours: &Path) {
    let offsets = dump(
        &ours.join("__consumer_offsets-0"),
        &["log"],
        &["--offsets-decoder"],
    );
    assert!(
        offsets.contains("compacted-readers") && offsets.contains(r#""topic":"compacted""#),
        "{offsets}"
    );
    let transactions = dump(
        &ours.join("__transaction_state-0"),
        &["log"],
        &["--transaction-log-decoder"],
    );
    // Transaction states: 4 is CompleteCommit, 5 is CompleteAbort.
    for what in [
        "compacted-zstd",
        r#""transactionStatus":4"#,
        r#""transactionStatus":5"#,
    ] {
        assert!(
            transactions.contains(what),
            "{what} is not in\n{transactions}"
        );
    }
    for dumped in [offsets, transactions] {
        assert!(
            !dumped.contains("isvalid: false") && !dumped.contains("Exception"),
            "{dumped}"
        );
    }
}

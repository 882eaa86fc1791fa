//! History of one workload (`clients/README.md`), and its check against the final log.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const PARTITIONS: u64 = 3;
pub const MODES: [&str; 3] = ["plain", "idempotent", "transactional"];

/// Partition and offset.
type Position = (i64, i64);
/// Committed records.
pub type Log = BTreeMap<Position, String>;

/// Everything that the producers and the consumer of a topic have observed.
#[derive(Default)]
pub struct History {
    acked: Vec<(Position, String)>,
    /// Partitions and values of acknowledgements without an offset. librdkafka infers them from
    /// that of a later batch.
    inferred: Vec<(i64, String)>,
    committed: BTreeSet<String>,
    read: Log,
    /// Last offset that the consumer has read of each partition since its assignment.
    last_read: BTreeMap<i64, i64>,
    /// Number of rounds of each producer that has ended.
    rounds: BTreeMap<String, u64>,
    /// Set while several nodes are down at once. The consumer of kafka-python then reports refused
    /// connections.
    pub is_outage: bool,
    /// Violations that show without the final log.
    pub violations: Vec<String>,
}

pub fn position(line: &Value) -> Position {
    (
        line["partition"].as_i64().unwrap(),
        line["offset"].as_i64().unwrap(),
    )
}

impl History {
    pub fn add(&mut self, line: &Value) {
        let text = |name: &str| line[name].as_str().map(str::to_owned);
        let is_expected = |error: &str| {
            self.is_outage && error.starts_with("consumer") && error.contains("unable to dial")
        };
        let error = text("error").filter(|error| !is_expected(error));
        self.violations
            .extend(error.map(|error| format!("error in the application: {error}")));
        if line["offset"].is_null() {
            self.inferred
                .extend(line["partition"].as_i64().zip(text("acked")));
        } else {
            self.acked
                .extend(text("acked").map(|value| (position(line), value)));
        }
        self.committed.extend(text("committed"));
        self.rounds
            .extend(text("done").zip(line["rounds"].as_u64()));
        if line["assigned"] == true {
            // The consumer continues at its committed offsets.
            self.last_read.clear();
        }
        let Some(value) = text("read") else { return };
        let (partition, offset) = position(line);
        if self.last_read.insert(partition, offset) >= Some(offset) {
            self.violations.push(format!("offset went back: {line}"));
        }
        if let Some(before) = self
            .read
            .insert((partition, offset), value.clone())
            .filter(|before| *before != value)
        {
            self.violations
                .push(format!("record changed from {before:?}: {line}"));
        }
    }

    /// Counts the successes of the three producers and of the consumer.
    pub fn progress(&self) -> [usize; 4] {
        let acked = |mode| {
            self.acked
                .iter()
                .filter(|(_, value)| value.starts_with(mode))
                .count()
        };
        [
            acked("plain"),
            acked("idempotent"),
            self.committed.len(),
            self.read.len(),
        ]
    }

    /// Returns the last round of each producer that the consumer has read, for each partition.
    pub fn rounds_read(&self) -> BTreeMap<(String, i64), u64> {
        let rounds = self.read.iter().map(|((partition, _), value)| {
            let (mode, round) = value.split_once(' ').unwrap();
            ((mode.to_owned(), *partition), round.parse().unwrap())
        });
        rounds.collect()
    }

    /// Returns whether the producers have ended and the consumer has passed their last records.
    pub fn is_complete(&self) -> bool {
        let is_passed =
            |(partition, offset): &Position| self.last_read.get(partition) >= Some(offset);
        self.rounds.len() == MODES.len()
            && self
                .expected_records()
                .all(|(position, _)| is_passed(position))
    }

    /// Returns all violations.
    pub fn check(&self, log: &Log) -> Vec<String> {
        let mut found = self.violations.clone();
        let lost = self
            .expected_records()
            .filter(|(position, value)| log.get(position) != Some(value));
        found.extend(lost.map(|record| format!("lost write: {record:?}")));
        let is_stored = |(own, acked): &(i64, String)| {
            log.iter()
                .any(|((partition, _), value)| partition == own && value == acked)
        };
        let lost = self
            .inferred
            .iter()
            .filter(|record| !self.is_aborted(&record.1) && !is_stored(record));
        found.extend(lost.map(|record| format!("lost write: {record:?}")));
        let aborted = log
            .iter()
            .chain(&self.read)
            .filter(|(_, value)| self.is_aborted(value));
        found.extend(aborted.map(|record| format!("aborted read: {record:?}")));
        let vanished = self
            .read
            .iter()
            .filter(|(position, value)| log.get(position) != Some(value));
        found.extend(vanished.map(|record| format!("read but not in the log: {record:?}")));
        let is_behind =
            |(partition, offset): &Position| self.last_read.get(partition) > Some(offset);
        let skipped = log
            .iter()
            .filter(|(position, _)| is_behind(position) && !self.read.contains_key(position));
        found.extend(skipped.map(|record| format!("skipped by the consumer: {record:?}")));
        let answers = self.acked.len() + self.inferred.len();
        if self.rounds.values().sum::<u64>() * PARTITIONS != answers as u64 {
            found.push(format!(
                "unanswered writes: {answers} answers to the rounds {:?}",
                self.rounds
            ));
        }
        found.extend(out_of_sequence(log));
        found
    }

    fn expected_records(&self) -> impl Iterator<Item = &(Position, String)> {
        self.acked
            .iter()
            .filter(|(_, value)| !self.is_aborted(value))
    }

    fn is_aborted(&self, value: &str) -> bool {
        value.starts_with("transactional") && !self.committed.contains(value)
    }
}

/// Finds duplicates and reordered records. The retries of a producer without idempotence may cause
/// both.
fn out_of_sequence(log: &Log) -> Vec<String> {
    let mut last = BTreeMap::new();
    let mut found = Vec::new();
    for (position, value) in log {
        let (mode, round) = value.split_once(' ').unwrap();
        let round: u64 = round.parse().unwrap();
        if mode != "plain" && last.insert((position.0, mode), round) >= Some(round) {
            found.push(format!("duplicate or reordered: {value:?} at {position:?}"));
        }
    }
    found
}

#[test]
fn each_kind_of_violation_is_found() {
    let line = |kind: &str, value: &str, offset: i64| json!({kind: value, "partition": 0, "offset": offset});
    let cases: [(&str, Vec<Value>, &[&str]); 10] = [
        (
            "error in the application",
            vec![json!({"error": "timeout"})],
            &[],
        ),
        (
            "lost write",
            vec![line("acked", "plain 0", 0)],
            &["plain 1"],
        ),
        (
            "lost write",
            vec![json!({"acked": "plain 0", "partition": 0, "offset": null})],
            &["plain 1"],
        ),
        ("aborted read", vec![], &["transactional 2"]),
        ("duplicate", vec![], &["idempotent 0", "idempotent 0"]),
        (
            "offset went back",
            vec![line("read", "plain 0", 0); 2],
            &["plain 0"],
        ),
        (
            "record changed",
            vec![
                line("read", "a", 0),
                json!({"assigned": true}),
                line("read", "b", 0),
            ],
            &[],
        ),
        (
            "read but not in the log",
            vec![line("read", "plain 0", 0)],
            &[],
        ),
        (
            "skipped",
            vec![line("read", "plain 1", 1)],
            &["plain 0", "plain 1"],
        ),
        (
            "unanswered",
            vec![json!({"done": "plain", "rounds": 1})],
            &[],
        ),
    ];
    for (expected, lines, values) in cases {
        let mut history = History::default();
        lines.iter().for_each(|line| history.add(line));
        let log = (0..)
            .zip(values)
            .map(|(offset, value)| ((0, offset), (*value).to_owned()))
            .collect();
        let found = history.check(&log);
        assert!(
            found
                .first()
                .is_some_and(|first| first.starts_with(expected)),
            "{expected}: {found:?}"
        );
    }
}

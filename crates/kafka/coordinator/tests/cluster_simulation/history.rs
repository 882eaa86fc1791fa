//! Answers that clients got, and their check against the final logs.

use millstream_record::{Batch, Limits, RecordRef};
use millstream_txn::Outcome;
use millstream_types::Offset;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A record. Clients never write the same value to a partition twice.
pub type Entry = (Offset, String);

#[derive(Default)]
pub struct PartitionHistory {
    pub acknowledged: Vec<Entry>,
    /// Records that a reader of committed records got.
    pub read: Vec<Entry>,
    /// Latest offsets that brokers returned to this reader.
    pub latest: Vec<Offset>,
}

#[derive(Default)]
pub struct History {
    pub partitions: [RefCell<PartitionHistory>; 2],
    /// Outcome of each transaction, or `None` if its commit got no answer.
    pub transactions: RefCell<Vec<Option<Outcome>>>,
    /// Offsets whose commit was acknowledged.
    pub offsets: RefCell<Vec<Offset>>,
}

pub fn transaction_value(number: usize) -> String {
    format!("transaction {number}")
}

pub fn entries(batches: &[Batch]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for batch in batches.iter().filter(|batch| !batch.is_control()) {
        let add = |record: RecordRef<'_>| {
            entries.push((
                record.offset,
                String::from_utf8_lossy(record.value.unwrap()).into_owned(),
            ))
        };
        batch.for_each_record(&Limits::default(), add).unwrap();
    }
    entries
}

fn forbid(violation: &str, found: Option<impl std::fmt::Debug>) -> Result<(), String> {
    found.map_or(Ok(()), |found| Err(format!("{violation}: {found:?}")))
}

impl PartitionHistory {
    fn check(&self, log: &[Entry]) -> Result<(), String> {
        let mut values = BTreeSet::new();
        forbid(
            "duplicate",
            log.iter().find(|(_, value)| !values.insert(value)),
        )?;
        forbid(
            "lost write",
            self.acknowledged
                .iter()
                .find(|entry| log.binary_search(entry).is_err()),
        )?;
        forbid(
            "aborted or lost read",
            self.read
                .iter()
                .find(|entry| log.binary_search(entry).is_err()),
        )?;
        forbid(
            "skipped by a reader",
            log.iter()
                .zip(&self.read)
                .find(|(stored, read)| stored != read),
        )?;
        forbid(
            "write offset went back",
            self.acknowledged
                .windows(2)
                .find(|pair| pair[0].0 >= pair[1].0),
        )?;
        forbid(
            "latest offset went back",
            self.latest.windows(2).find(|pair| pair[0] > pair[1]),
        )
    }
}

impl History {
    /// Compares the history with the committed records and offsets at the end.
    pub fn check(&self, logs: &[Vec<Entry>; 2], offsets: &[Offset]) -> Result<(), String> {
        self.partitions
            .iter()
            .zip(logs)
            .try_for_each(|(seen, log)| seen.borrow().check(log))?;
        for (number, outcome) in self.transactions.borrow().iter().enumerate() {
            let value = transaction_value(number);
            let violation = match (
                outcome,
                logs.each_ref()
                    .map(|log| log.iter().any(|entry| entry.1 == value)),
            ) {
                (_, [true, false] | [false, true]) => "half a transaction",
                (Some(Outcome::Commit), [false, false]) => "lost transaction",
                (Some(Outcome::Abort), [true, true]) => "aborted transaction is visible",
                _ => continue,
            };
            return forbid(violation, Some(number));
        }
        forbid(
            "lost offset commit",
            self.offsets
                .borrow()
                .iter()
                .find(|offset| !offsets.contains(offset)),
        )
    }

    pub fn counts(&self) -> Vec<(&'static str, usize)> {
        let ended = |outcome| {
            self.transactions
                .borrow()
                .iter()
                .filter(|one| **one == Some(outcome))
                .count()
        };
        vec![
            (
                "acknowledged",
                self.partitions
                    .iter()
                    .map(|seen| seen.borrow().acknowledged.len())
                    .sum(),
            ),
            (
                "read",
                self.partitions
                    .iter()
                    .map(|seen| seen.borrow().read.len())
                    .sum(),
            ),
            ("committed", ended(Outcome::Commit)),
            ("aborted", ended(Outcome::Abort)),
            ("offsets", self.offsets.borrow().len()),
        ]
    }
}

#[test]
fn the_checker_names_each_violation() {
    type Change = fn(&mut History, &mut [Vec<Entry>; 2]);
    let table: [(&str, Change); 9] = [
        ("duplicate", |_, logs| logs[0].push((Offset(2), "a".into()))),
        ("lost write", |history, _| {
            history.partitions[0]
                .get_mut()
                .acknowledged
                .push((Offset(1), "b".into()))
        }),
        ("aborted or lost read", |history, _| {
            history.partitions[1]
                .get_mut()
                .read
                .push((Offset(0), "b".into()))
        }),
        ("skipped", |history, logs| {
            history.partitions[0]
                .get_mut()
                .read
                .push(logs[0][1].clone())
        }),
        ("latest offset went back", |history, _| {
            history.partitions[0].get_mut().latest = vec![Offset(2), Offset(1)]
        }),
        ("half a transaction", |_, logs| logs[1].clear()),
        ("lost transaction", |history, _| {
            history.transactions.get_mut().push(Some(Outcome::Commit))
        }),
        ("aborted transaction", |history, _| {
            history.transactions.get_mut()[0] = Some(Outcome::Abort)
        }),
        ("lost offset commit", |history, _| {
            history.offsets.get_mut().push(Offset(1))
        }),
    ];
    for (violation, change) in table {
        let mut history = History {
            transactions: vec![None].into(),
            ..History::default()
        };
        let mut logs = [(); 2].map(|()| {
            vec![
                (Offset(0), transaction_value(0)),
                (Offset(1), "a".to_owned()),
            ]
        });
        assert_eq!(history.check(&logs, &[]), Ok(()));
        change(&mut history, &mut logs);
        assert!(
            history
                .check(&logs, &[])
                .unwrap_err()
                .starts_with(violation),
            "{violation}"
        );
    }
}

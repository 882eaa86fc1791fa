//! Tracks transactions during a compaction: which data was aborted, and which markers have no data
//! left.

use crate::txn_index::AbortedTxn;
use millstream_types::{Offset, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// Type of a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkerKind {
    Abort,
    Commit,
    /// Control record of another type.
    Other,
    /// The control batch has no records left.
    Empty,
}

/// Decision about a control batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MarkerDecision {
    /// Set if the transaction has no data left. The marker can be removed after its delete horizon.
    pub is_discardable: bool,
    /// Entry that stays in the index of aborted transactions.
    pub aborted: Option<AbortedTxn>,
}

#[derive(Clone)]
struct Ongoing {
    txn: AbortedTxn,
    has_data: bool,
}

/// Transaction state at the current position of the compaction. Batches must be passed in order
/// from the log start. Compaction stays below the last stable offset, so every transaction it sees
/// is complete.
#[derive(Clone, Default)]
pub(crate) struct Transactions {
    /// Producers with committed data since their last marker.
    committed: BTreeSet<ProducerId>,
    aborted: BTreeMap<ProducerId, Ongoing>,
    /// Aborted transactions that start at a later offset.
    upcoming: BTreeMap<(Offset, ProducerId), AbortedTxn>,
}

impl Transactions {
    /// Adds aborted transactions that have data or their marker in the next batches. The same
    /// transaction can be added twice.
    pub fn expect(&mut self, aborted: impl IntoIterator<Item = AbortedTxn>) {
        self.upcoming.extend(
            aborted
                .into_iter()
                .map(|txn| ((txn.first_offset, txn.producer), txn)),
        );
    }

    /// Handles a data batch that ends at offset `last`. Returns whether its transaction was
    /// aborted.
    pub fn on_data_batch(
        &mut self,
        producer: ProducerId,
        is_transactional: bool,
        last: Offset,
    ) -> bool {
        self.begin_aborted_up_to(last);
        if !is_transactional {
            return false;
        }
        match self.aborted.get_mut(&producer) {
            Some(ongoing) => {
                ongoing.has_data = true;
                true
            }
            None => {
                self.committed.insert(producer);
                false
            }
        }
    }

    /// Handles a control batch that ends at offset `last`.
    pub fn on_control_batch(
        &mut self,
        producer: ProducerId,
        kind: MarkerKind,
        last: Offset,
    ) -> MarkerDecision {
        self.begin_aborted_up_to(last);
        match kind {
            MarkerKind::Abort => {
                let aborted = self
                    .aborted
                    .remove(&producer)
                    .filter(|ongoing| ongoing.has_data)
                    .map(|ongoing| ongoing.txn);
                MarkerDecision {
                    is_discardable: aborted.is_none(),
                    aborted,
                }
            }
            MarkerKind::Commit => MarkerDecision {
                is_discardable: !self.committed.remove(&producer),
                aborted: None,
            },
            MarkerKind::Empty => MarkerDecision {
                is_discardable: true,
                aborted: None,
            },
            MarkerKind::Other => MarkerDecision {
                is_discardable: false,
                aborted: None,
            },
        }
    }

    fn begin_aborted_up_to(&mut self, offset: Offset) {
        while let Some(entry) = self.upcoming.first_entry()
            && entry.key().0 <= offset
        {
            let txn = entry.remove();
            self.aborted.entry(txn.producer).or_insert(Ongoing {
                txn,
                has_data: false,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ProducerId = ProducerId(1);
    const B: ProducerId = ProducerId(2);

    fn txn(producer: ProducerId, first: i64, last: i64) -> AbortedTxn {
        AbortedTxn {
            producer,
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable: Offset(last + 1),
        }
    }

    const SPENT: MarkerDecision = MarkerDecision {
        is_discardable: true,
        aborted: None,
    };
    const STAYS: MarkerDecision = MarkerDecision {
        is_discardable: false,
        aborted: None,
    };

    #[test]
    fn data_is_aborted_from_its_transactions_first_offset_to_its_marker() {
        let mut passed = Transactions::default();
        passed.expect([txn(A, 10, 30), txn(A, 10, 30)]);
        assert!(
            !passed.on_data_batch(A, true, Offset(9)),
            "an earlier one of its own"
        );
        assert_eq!(
            passed.on_control_batch(A, MarkerKind::Commit, Offset(9)),
            STAYS
        );
        assert!(passed.on_data_batch(A, true, Offset(12)));
        assert!(!passed.on_data_batch(B, true, Offset(14)), "another's");
        assert!(
            !passed.on_data_batch(A, false, Offset(15)),
            "not of a transaction"
        );
        let fate = passed.on_control_batch(A, MarkerKind::Abort, Offset(30));
        assert_eq!(
            fate,
            MarkerDecision {
                is_discardable: false,
                aborted: Some(txn(A, 10, 30))
            }
        );
        assert!(!passed.on_data_batch(A, true, Offset(31)));
    }

    #[test]
    fn a_marker_without_data_is_discardable() {
        let mut passed = Transactions::default();
        passed.expect([txn(A, 10, 30)]);
        assert_eq!(
            passed.on_control_batch(A, MarkerKind::Abort, Offset(30)),
            SPENT
        );
        assert_eq!(
            passed.on_control_batch(B, MarkerKind::Commit, Offset(31)),
            SPENT
        );
        passed.on_data_batch(B, true, Offset(32));
        assert_eq!(
            passed.on_control_batch(B, MarkerKind::Commit, Offset(33)),
            STAYS
        );
        assert_eq!(
            passed.on_control_batch(B, MarkerKind::Commit, Offset(34)),
            SPENT
        );
        assert_eq!(
            passed.on_control_batch(A, MarkerKind::Empty, Offset(35)),
            SPENT
        );
        assert_eq!(
            passed.on_control_batch(A, MarkerKind::Other, Offset(36)),
            STAYS
        );
    }

    #[test]
    fn an_abort_reported_again_is_the_same_transaction() {
        let mut passed = Transactions::default();
        passed.expect([txn(A, 10, 130)]);
        assert!(passed.on_data_batch(A, true, Offset(12)));
        passed.expect([txn(A, 10, 130), txn(A, 150, 160)]);
        assert!(passed.on_data_batch(A, true, Offset(120)));
        assert_eq!(
            passed
                .on_control_batch(A, MarkerKind::Abort, Offset(130))
                .aborted,
            Some(txn(A, 10, 130))
        );
        assert!(!passed.on_data_batch(A, true, Offset(140)));
        assert!(passed.on_data_batch(A, true, Offset(155)));
    }
}

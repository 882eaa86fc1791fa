//! Decides which batches and records a round of compaction keeps. These are Kafka's rules, except
//! for [`Round::keeps_expired`] and [`Round::keeps_tombstones`].

use super::keys::KeyMap;
use millstream_record::RecordRef;
use millstream_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::BTreeMap;

/// Last record of an active producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of the last record, or `None` if the producer has written no record in its current
    /// epoch.
    pub offset: Option<Offset>,
    pub epoch: ProducerEpoch,
}

/// Properties of a batch that the verdict depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchSummary {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub is_control: bool,
    pub last: Offset,
    pub horizon: Option<TimestampMs>,
    /// Set for batches of an aborted transaction, and for markers whose transaction has no data
    /// left.
    pub is_discardable: bool,
}

/// Decision about a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// All records are removed, whatever their keys.
    pub drops_records: bool,
    /// The batch stays as a header if it has no records left, because it holds a producer's last
    /// sequence or the end of the round.
    pub keeps_header: bool,
    /// The batch gets a delete horizon if it has none.
    pub needs_horizon: bool,
}

/// One round of compaction.
pub(crate) struct Round<'a> {
    pub keys: &'a KeyMap,
    pub now: TimestampMs,
    /// See [`super::Dirty::keeps_expired`].
    pub keeps_expired: bool,
    /// See [`super::Dirty::keeps_tombstones`].
    pub keeps_tombstones: bool,
    /// End offset of the round's last segment.
    pub until: Offset,
    pub producers: &'a BTreeMap<ProducerId, LastRecord>,
}

impl Round<'_> {
    /// Decides about a batch.
    pub fn verdict(&self, batch: &BatchSummary) -> Verdict {
        Verdict {
            drops_records: batch.is_discardable
                && (!batch.is_control || self.has_expired(batch.horizon)),
            keeps_header: self.is_last_of_producer(batch) || batch.last + 1 == self.until,
            needs_horizon: batch.is_discardable && batch.is_control,
        }
    }

    /// Returns whether the batch holds the last known sequence of an active producer, or, if the
    /// producer has none, the marker with its epoch.
    fn is_last_of_producer(&self, batch: &BatchSummary) -> bool {
        batch.producer != ProducerId::NONE
            && self
                .producers
                .get(&batch.producer)
                .is_some_and(|last| match last.offset {
                    Some(offset) => batch.last == offset,
                    None => batch.is_control && batch.epoch == last.epoch,
                })
    }

    /// Returns whether a client's record stays. `horizon` is the delete horizon of its batch.
    pub fn keeps(&self, record: &RecordRef<'_>, horizon: Option<TimestampMs>) -> bool {
        if record.offset >= self.keys.mapped_to() {
            return true;
        }
        let Some(key) = record.key else { return false };
        let is_latest = self.keys.get(key).is_none_or(|last| record.offset >= last);
        is_latest && (record.value.is_some() || self.keeps_tombstones || !self.has_expired(horizon))
    }

    fn has_expired(&self, horizon: Option<TimestampMs>) -> bool {
        !self.keeps_expired && horizon.is_some_and(|horizon| horizon <= self.now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::{BatchBuilder, Codec, Limits};
    use millstream_types::LeaderEpoch;

    const NOW: TimestampMs = TimestampMs(1000);
    const P: ProducerId = ProducerId(7);

    fn keys() -> KeyMap {
        let mut keys = KeyMap::new(1 << 10, 0.9, 10, Offset::ZERO);
        assert!(keys.put(b"a", Offset(50)) && keys.put(b"b", Offset(60)));
        keys.map_to(Offset(100));
        keys
    }

    /// Evaluates a record with this offset, key, value and delete horizon.
    fn keeps(offset: i64, key: Option<&str>, value: Option<&str>, horizon: Option<i64>) -> bool {
        let keys = keys();
        let producers = BTreeMap::new();
        let round = Round {
            keys: &keys,
            now: NOW,
            keeps_expired: false,
            keeps_tombstones: false,
            until: Offset(200),
            producers: &producers,
        };
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(
            TimestampMs(1),
            key.map(str::as_bytes),
            value.map(str::as_bytes),
            [],
        );
        let mut kept = None;
        let batch = builder.build(Offset(offset), LeaderEpoch(0)).unwrap();
        batch
            .for_each_record(&Limits::default(), |record| {
                kept = Some(round.keeps(&record, horizon.map(TimestampMs)))
            })
            .unwrap();
        kept.unwrap()
    }

    #[test]
    fn the_latest_record_of_a_key_stays() {
        let table = [
            ((49, Some("a"), Some("1"), None), false),
            ((50, Some("a"), Some("1"), None), true),
            ((59, Some("b"), None, None), false),
            ((60, Some("b"), None, None), true),
            ((60, Some("b"), None, Some(1001)), true),
            ((60, Some("b"), None, Some(1000)), false),
            ((60, Some("b"), Some("1"), Some(1000)), true),
            ((10, Some("clean"), Some("1"), None), true),
            ((10, Some("clean"), None, Some(900)), false),
            ((10, None, Some("1"), None), false),
            ((100, None, Some("1"), None), true),
            ((100, Some("a"), None, Some(1)), true),
        ];
        for ((offset, key, value, horizon), expected) in table {
            assert_eq!(
                keeps(offset, key, value, horizon),
                expected,
                "{offset} {key:?} {value:?} {horizon:?}"
            );
        }
    }

    const DATA: BatchSummary = BatchSummary {
        producer: P,
        epoch: ProducerEpoch(2),
        is_control: false,
        last: Offset(20),
        horizon: None,
        is_discardable: false,
    };
    const MARKER: BatchSummary = BatchSummary {
        is_control: true,
        ..DATA
    };

    fn verdict(batch: BatchSummary, last: Option<LastRecord>) -> (bool, bool, bool) {
        let keys = keys();
        let producers = last.map(|last| (P, last)).into_iter().collect();
        let round = Round {
            keys: &keys,
            now: NOW,
            keeps_expired: false,
            keeps_tombstones: false,
            until: Offset(200),
            producers: &producers,
        };
        let Verdict {
            drops_records,
            keeps_header,
            needs_horizon,
        } = round.verdict(&batch);
        (drops_records, keeps_header, needs_horizon)
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "a table of cases")]
    fn the_verdict_depends_on_transaction_and_producer() {
        let last = |offset: Option<i64>, epoch| {
            Some(LastRecord {
                offset: offset.map(Offset),
                epoch: ProducerEpoch(epoch),
            })
        };
        let passed = Some(TimestampMs(1000));
        let table = [
            ("records", DATA, None, (false, false, false)),
            (
                "aborted",
                BatchSummary {
                    is_discardable: true,
                    ..DATA
                },
                None,
                (true, false, false),
            ),
            (
                "aborted, its producer's last",
                BatchSummary {
                    is_discardable: true,
                    ..DATA
                },
                last(Some(20), 2),
                (true, true, false),
            ),
            (
                "not its last",
                DATA,
                last(Some(21), 2),
                (false, false, false),
            ),
            (
                "the round's last",
                BatchSummary {
                    last: Offset(199),
                    ..DATA
                },
                None,
                (false, true, false),
            ),
            (
                "of no producer",
                BatchSummary {
                    producer: ProducerId::NONE,
                    ..DATA
                },
                None,
                (false, false, false),
            ),
            ("a marker", MARKER, None, (false, false, false)),
            (
                "a spent marker",
                BatchSummary {
                    is_discardable: true,
                    ..MARKER
                },
                None,
                (false, false, true),
            ),
            (
                "past its horizon",
                BatchSummary {
                    is_discardable: true,
                    horizon: passed,
                    ..MARKER
                },
                None,
                (true, false, true),
            ),
            (
                "past it, not spent",
                BatchSummary {
                    horizon: passed,
                    ..MARKER
                },
                None,
                (false, false, false),
            ),
            (
                "the marker of a producer's epoch",
                MARKER,
                last(None, 2),
                (false, true, false),
            ),
            (
                "a marker of an epoch before",
                MARKER,
                last(None, 3),
                (false, false, false),
            ),
            (
                "records of a producer with only a marker",
                DATA,
                last(None, 2),
                (false, false, false),
            ),
        ];
        for (what, batch, last, expected) in table {
            assert_eq!(verdict(batch, last), expected, "{what}");
        }
    }
}

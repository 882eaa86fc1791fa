//! Fetch response: header fields from a read pass, and slots for the records, which stay in their
//! files.

use crate::fetch::pass::PartitionRead;
use crate::fetch::session::{Key, Outcome, TopicKey};
use millstream_net::Part;
use millstream_partition::{AbortedTxn, Chunk, EpochEnd, Isolation};
use millstream_protocol::{
    AbortedTransaction, DivergingEpoch, Error, FetchAnswer, FetchFrame, PartitionAnswer, Piece,
    StrBytes, TopicAnswer, encode_fetch,
};
use millstream_types::{BrokerId, Offset, PartitionIndex, TopicId};

/// A response under construction.
pub(crate) struct FetchResponseBuilder {
    pub(crate) answer: FetchAnswer,
    /// Records by topic and partition of the response.
    records: Vec<Vec<Vec<Chunk>>>,
    last: Option<TopicKey>,
    isolation: Isolation,
}

impl FetchResponseBuilder {
    pub(crate) const fn new(answer: FetchAnswer, isolation: Isolation) -> Self {
        Self {
            answer,
            records: Vec::new(),
            last: None,
            isolation,
        }
    }

    /// Adds the result of one partition.
    pub(crate) fn add(&mut self, (topic, partition): &Key, found: PartitionRead) {
        if self.last.as_ref() != Some(topic) {
            self.answer.topics.push(topic_answer(topic));
            self.records.push(Vec::new());
            self.last = Some(topic.clone());
        }
        let (answer, chunks) = partition_answer(PartitionIndex(*partition), found, self.isolation);
        if let (Some(topic), Some(records)) =
            (self.answer.topics.last_mut(), self.records.last_mut())
        {
            topic.partitions.push(answer);
            records.push(chunks);
        }
    }

    /// Adds a topic whose partitions have no records.
    pub(crate) fn add_empty(&mut self, topic: TopicAnswer) {
        self.records
            .push(topic.partitions.iter().map(|_| Vec::new()).collect());
        self.answer.topics.push(topic);
    }

    /// Total size of the records in bytes.
    pub(crate) fn records_len(&self) -> usize {
        self.answer
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.records_len)
            .sum()
    }

    /// Encodes the frame. The records stay in their files.
    pub(crate) fn encode(self, version: i16, correlation_id: i32) -> Result<Vec<Part>, Error> {
        Ok(fill_slots(
            encode_fetch(&self.answer, version, correlation_id)?,
            self.records,
        ))
    }
}

/// Fills the slots of the frame. `records` is indexed by topic and partition of the response.
pub(crate) fn fill_slots(frame: FetchFrame, mut records: Vec<Vec<Vec<Chunk>>>) -> Vec<Part> {
    let mut parts = Vec::with_capacity(frame.pieces.len());
    for piece in frame.pieces {
        match piece {
            Piece::Bytes(bytes) => parts.push(Part::Bytes(bytes)),
            Piece::Payload { topic, partition } => {
                let slot = records
                    .get_mut(topic)
                    .and_then(|topic| topic.get_mut(partition));
                let chunks = std::mem::take(
                    slot.expect("one slot was made for each partition of the answer"),
                );
                parts.extend(chunks.into_iter().map(part));
            }
        }
    }
    parts
}

fn aborted_transaction(txn: &AbortedTxn) -> AbortedTransaction {
    AbortedTransaction {
        producer: txn.producer,
        first_offset: txn.first_offset,
    }
}

fn part(chunk: Chunk) -> Part {
    match chunk {
        Chunk::Bytes(bytes) => Part::Bytes(bytes),
        Chunk::File(range) => Part::File(range),
    }
}

fn topic_answer(topic: &TopicKey) -> TopicAnswer {
    let (name, id) = match topic {
        TopicKey::Id(id) => (StrBytes::default(), *id),
        TopicKey::Name(name) => (StrBytes::from_string(name.to_string()), TopicId::ZERO),
    };
    TopicAnswer {
        name,
        id,
        partitions: Vec::new(),
    }
}

/// Returns the fields that a session compares with the previous response.
pub(crate) fn session_outcome(found: &PartitionRead) -> Outcome {
    match found {
        PartitionRead::Read(read) => Outcome {
            high_watermark: read.bounds.high_watermark,
            log_start: read.bounds.log_start,
            bytes: read.len,
            is_mandatory: false,
        },
        PartitionRead::Diverges(_, bounds) | PartitionRead::Redirected(_, bounds) => Outcome {
            high_watermark: bounds.high_watermark,
            log_start: bounds.log_start,
            bytes: 0,
            is_mandatory: true,
        },
        PartitionRead::Failed(_) => Outcome {
            high_watermark: Offset::NONE,
            log_start: Offset::NONE,
            bytes: 0,
            is_mandatory: true,
        },
    }
}

fn partition_answer(
    partition: PartitionIndex,
    found: PartitionRead,
    isolation: Isolation,
) -> (PartitionAnswer, Vec<Chunk>) {
    let preferred_read_replica = match found {
        PartitionRead::Redirected(follower, _) => follower,
        _ => BrokerId::NONE,
    };
    let (bounds, records, records_len, diverging, aborted) = match found {
        PartitionRead::Failed(failure) => {
            return (
                PartitionAnswer::empty(partition, failure.code.code()),
                Vec::new(),
            );
        }
        PartitionRead::Read(read) => (read.bounds, read.records, read.len, None, read.aborted),
        PartitionRead::Redirected(_, bounds) => (bounds, Vec::new(), 0, None, Vec::new()),
        PartitionRead::Diverges(EpochEnd { epoch, end_offset }, bounds) => (
            bounds,
            Vec::new(),
            0,
            Some(DivergingEpoch { epoch, end_offset }),
            Vec::new(),
        ),
    };
    let answer = PartitionAnswer {
        high_watermark: bounds.high_watermark,
        last_stable: bounds.last_stable,
        log_start: bounds.log_start,
        diverging_epoch: diverging,
        aborted_transactions: (isolation == Isolation::ReadCommitted)
            .then(|| aborted.iter().map(aborted_transaction).collect()),
        records_len,
        preferred_read_replica,
        ..PartitionAnswer::empty(partition, 0)
    };
    (answer, records)
}

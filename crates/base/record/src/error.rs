//! Validation errors of batches, and the corresponding Kafka errors.

use crate::codec::Codec;
use millstream_types::ErrorKind;

/// Category of a rejected batch. The network layer converts it to the Kafka error code of the same
/// name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reason {
    /// `CORRUPT_MESSAGE`: the bytes are not a batch, or were changed in transit. The client can
    /// retry.
    CorruptMessage,
    /// `INVALID_RECORD`: the batch violates a rule. A retry cannot succeed.
    InvalidRecord,
    /// `MESSAGE_TOO_LARGE`.
    MessageTooLarge,
    /// `INVALID_TIMESTAMP`.
    InvalidTimestamp,
}

/// Well-formed record that violates a rule of its topic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    /// The record has no key, but the topic is compacted.
    #[error("record {index} of the batch has no key; a compacted topic needs one")]
    KeyMissing {
        /// Index of the record in its batch.
        index: usize,
    },
    /// The producer set LogAppendTime, which only the broker may do.
    #[error(
        "record {index} of the batch has the timestamp type LogAppendTime, which only the broker can set"
    )]
    TimestampType {
        /// Index of the record in its batch.
        index: usize,
    },
    /// The timestamp is too far from the broker's clock.
    #[error(
        "timestamp {timestamp} of record {index} is outside {earliest}..={latest}, which message.timestamp.before.max.ms and message.timestamp.after.max.ms allow"
    )]
    Timestamp {
        /// Index of the record in its batch.
        index: usize,
        timestamp: i64,
        /// Earliest valid timestamp.
        earliest: i64,
        /// Latest valid timestamp.
        latest: i64,
    },
    /// The topic's schema or function does not accept the record.
    #[error("record {index} of the batch: {reason}")]
    Rejected {
        /// Index of the record in its batch.
        index: usize,
        reason: String,
    },
}

impl InvalidRecord {
    /// Returns the index of the record in its batch.
    #[must_use]
    pub const fn index(&self) -> usize {
        match self {
            Self::KeyMissing { index }
            | Self::TimestampType { index }
            | Self::Rejected { index, .. }
            | Self::Timestamp { index, .. } => *index,
        }
    }

    const fn concerns_timestamp(&self) -> bool {
        matches!(self, Self::TimestampType { .. } | Self::Timestamp { .. })
    }
}

/// Describes the first invalid record and the number of the others.
fn summarize(invalid: &[InvalidRecord]) -> String {
    match invalid {
        [] => "no record is told".to_owned(),
        [one] => one.to_string(),
        [first, others @ ..] => format!(
            "{first}; {} more records of the batch are invalid",
            others.len()
        ),
    }
}

/// Error in a batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes end within a batch.
    #[error(
        "the bytes end within a batch: at {position} it needs {needed} bytes and {available} are there; send whole batches"
    )]
    Truncated {
        /// Start of the batch.
        position: usize,
        /// Size of the batch, or of a header if the size is unknown.
        needed: usize,
        /// Number of bytes from `position` to the end.
        available: usize,
    },
    /// The length field is smaller than a header.
    #[error("batch at {position} says its length is {length}; expected at least 49")]
    Length {
        /// Start of the batch.
        position: usize,
        /// Value of the length field.
        length: i32,
    },
    /// The record format is too old or unknown.
    #[error("record batch has magic {magic}; expected 2, as clients since Kafka 0.11 send")]
    Magic {
        /// Format number.
        magic: u8,
    },
    /// The CRC does not match the bytes.
    #[error(
        "CRC of the batch is {computed:#010x}, its header says {stored:#010x}; the bytes were changed in transit"
    )]
    Crc {
        /// CRC in the header.
        stored: u32,
        /// CRC of the bytes.
        computed: u32,
    },
    /// The codec number is unknown.
    #[error("the batch's codec is number {id}; expected 0 none, 1 gzip, 2 snappy, 3 lz4 or 4 zstd")]
    UnknownCodec {
        /// Number in the attributes field.
        id: u8,
    },
    /// The batch is larger than a limit.
    #[error("the batch has {bytes} bytes; the limit is {limit} ({option})")]
    TooLarge {
        /// Size of the batch.
        bytes: usize,
        limit: usize,
        /// Setting that defines the limit.
        option: &'static str,
    },
    /// The counts in the header contradict each other.
    #[error(
        "the header says {record_count} records and a last offset delta of {last_offset_delta}; expected delta + 1 = records > 0"
    )]
    Counts {
        /// Record count in the header.
        record_count: i32,
        /// Last offset delta in the header.
        last_offset_delta: i32,
    },
    /// The batch has more records than the limit.
    #[error("the header says {record_count} records; the limit is {limit}; send smaller batches")]
    TooManyRecords {
        /// Record count in the header.
        record_count: i32,
        limit: usize,
    },
    /// The request has no batch, or several batches instead of one.
    #[error("{batches} batches for one partition; expected exactly one")]
    BatchCount {
        /// Number of batches, counted up to two.
        batches: usize,
    },
    /// The base offset of a client's batch is not 0.
    #[error(
        "the batch's base offset is {base_offset}; expected 0, because the broker assigns offsets"
    )]
    BaseOffset { base_offset: i64 },
    /// A stored batch does not continue the previous one.
    #[error("a batch begins at offset {base_offset}; expected {expected} or later")]
    Order {
        base_offset: i64,
        /// Offset after the previous batch.
        expected: i64,
    },
    /// The batches of another cluster are too far from the end of their copy.
    #[error("the offsets jump from {from} to {to}; expected a gap of at most {limit}")]
    Gap { from: i64, to: i64, limit: i64 },
    /// A client sent a control batch.
    #[error("the batch is a control batch; only brokers write those")]
    Control,
    /// A batch of an idempotent producer has no sequence number.
    #[error(
        "the batch of producer {producer_id} has sequence {base_sequence}; expected at least 0"
    )]
    Sequence {
        producer_id: i64,
        base_sequence: i32,
    },
    /// A record cannot be parsed or violates a rule.
    #[error("record {index} of the batch: {problem}")]
    Record {
        /// Index of the record in its batch.
        index: usize,
        problem: &'static str,
    },
    /// Records violate a rule of their topic.
    #[error("{}", summarize(.0))]
    Records(Vec<InvalidRecord>),
    /// Bytes remain after the last record.
    #[error("{bytes} bytes are left after the {record_count} records of the batch; expected none")]
    Trailing {
        /// Number of remaining bytes.
        bytes: usize,
        /// Number of records before them.
        record_count: usize,
    },
    /// The records cannot be decompressed.
    #[error("the batch's {codec} bytes do not decompress: {problem}")]
    Decompression {
        codec: Codec,
        /// Error message of the codec.
        problem: String,
    },
    /// The decompressed records exceed the limit.
    #[error(
        "the batch's {codec} bytes decompress to more than {limit} bytes; send smaller batches"
    )]
    DecompressedTooLarge { codec: Codec, limit: usize },
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self.reason() {
            Reason::CorruptMessage => ErrorKind::Corrupt,
            Reason::InvalidRecord | Reason::MessageTooLarge | Reason::InvalidTimestamp => {
                ErrorKind::Invalid
            }
        }
    }

    /// Returns the corresponding Kafka error.
    #[must_use]
    pub fn reason(&self) -> Reason {
        match self {
            Self::Length { .. }
            | Self::Crc { .. }
            | Self::Order { .. }
            | Self::Gap { .. }
            | Self::Decompression { .. } => Reason::CorruptMessage,
            // Like Kafka, treat unknown formats as corruption and formats that are no longer
            // supported as invalid.
            Self::Magic { magic } if *magic > 2 => Reason::CorruptMessage,
            Self::TooLarge { .. } => Reason::MessageTooLarge,
            Self::Records(invalid) if invalid.iter().any(InvalidRecord::concerns_timestamp) => {
                Reason::InvalidTimestamp
            }
            // Like Kafka, ignore an incomplete batch. A request without a complete one is an
            // invalid record.
            Self::Truncated { .. }
            | Self::Magic { .. }
            | Self::UnknownCodec { .. }
            | Self::Counts { .. }
            | Self::TooManyRecords { .. }
            | Self::BatchCount { .. }
            | Self::BaseOffset { .. }
            | Self::Control
            | Self::Sequence { .. }
            | Self::Record { .. }
            | Self::Records(_)
            | Self::Trailing { .. }
            | Self::DecompressedTooLarge { .. } => Reason::InvalidRecord,
        }
    }
}

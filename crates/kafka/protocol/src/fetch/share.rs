//! Encodes ShareFetchResponse as bytes with slots for records. Everything except the records comes
//! from the `kafka-protocol` codec.

use super::writer::{Message, Writer};
use super::{FetchFrame, PartitionSlot};
use crate::{ApiKey, Encodable, Error, supported};
use bytes::BufMut;
use kafka_protocol::messages::ShareFetchResponse;
use kafka_protocol::messages::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};

const MESSAGE: &str = "ShareFetchResponse";
/// Capacity reserved for the header and for each partition. It fits most of them, so the buffer
/// rarely grows.
const FIXED_BYTES: usize = 64;
const PARTITION_BYTES: usize = 128;

/// ShareFetch response. `message` states which partitions have records, and the slots hold them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShareFetchAnswer {
    /// The response without records. A partition's records are `None`, or empty if they fill a
    /// slot.
    pub message: ShareFetchResponse,
    /// Length in bytes of the records, by topic and partition index of the message. Missing entries
    /// are 0.
    pub records_len: Vec<Vec<usize>>,
}

/// Encodes a response with a slot for each partition that has records.
///
/// # Errors
/// Returns [`Error::Encode`] if the version is not served or cannot represent a string, and
/// [`Error::TooLarge`] if the response exceeds the maximum frame length.
pub fn encode_share_fetch(
    answer: &ShareFetchAnswer,
    version: i16,
    correlation_id: i32,
) -> Result<FetchFrame, Error> {
    if !supported(ApiKey::ShareFetch).is_some_and(|range| range.contains(&version)) {
        return Err(Error::Encode {
            message: MESSAGE,
            version,
            reason: "the version is not served".to_owned(),
        });
    }
    let message = &answer.message;
    let partitions: usize = message
        .responses
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    let capacity = FIXED_BYTES + (message.responses.len() + partitions) * PARTITION_BYTES;
    let writer = Writer::new(
        Message {
            name: MESSAGE,
            version,
            is_flexible: true,
        },
        capacity,
        partitions,
    );
    let mut share = ShareWriter {
        writer,
        records_len: &answer.records_len,
    };
    share.answer(message, correlation_id)?;
    share.writer.finish()
}

struct ShareWriter<'a> {
    writer: Writer,
    records_len: &'a [Vec<usize>],
}

impl ShareWriter<'_> {
    fn answer(&mut self, answer: &ShareFetchResponse, correlation_id: i32) -> Result<(), Error> {
        self.writer.header(correlation_id);
        self.writer.buffer.put_i32(answer.throttle_time_ms);
        self.writer.buffer.put_i16(answer.error_code);
        self.writer
            .nullable_string(answer.error_message.as_deref())?;
        self.writer
            .buffer
            .put_i32(answer.acquisition_lock_timeout_ms);
        self.writer.count(answer.responses.len())?;
        for (topic_index, topic) in answer.responses.iter().enumerate() {
            self.topic(topic_index, topic)?;
        }
        self.put_structs(&answer.node_endpoints)?;
        self.writer.no_tags();
        Ok(())
    }

    fn topic(
        &mut self,
        topic_index: usize,
        topic: &ShareFetchableTopicResponse,
    ) -> Result<(), Error> {
        self.writer.buffer.put_slice(topic.topic_id.as_bytes());
        self.writer.count(topic.partitions.len())?;
        for (within, partition) in topic.partitions.iter().enumerate() {
            self.partition((topic_index, within), partition)?;
        }
        self.writer.no_tags();
        Ok(())
    }

    fn partition(&mut self, slot: PartitionSlot, partition: &PartitionData) -> Result<(), Error> {
        self.writer.buffer.put_i32(partition.partition_index);
        self.writer.buffer.put_i16(partition.error_code);
        self.writer
            .nullable_string(partition.error_message.as_deref())?;
        self.writer.buffer.put_i16(partition.acknowledge_error_code);
        self.writer
            .nullable_string(partition.acknowledge_error_message.as_deref())?;
        self.put_struct(&partition.current_leader)?;
        match &partition.records {
            None => self.writer.null_array(),
            Some(_) => {
                let len = self
                    .records_len
                    .get(slot.0)
                    .and_then(|topic| topic.get(slot.1))
                    .copied()
                    .unwrap_or(0);
                self.writer.records(slot, len)?;
            }
        }
        self.put_structs(&partition.acquired_records)?;
        self.writer.no_tags();
        Ok(())
    }

    fn put_structs<T: Encodable>(&mut self, all: &[T]) -> Result<(), Error> {
        self.writer.count(all.len())?;
        all.iter().try_for_each(|one| self.put_struct(one))
    }

    /// Writes a struct with the codec.
    fn put_struct<T: Encodable>(&mut self, one: &T) -> Result<(), Error> {
        let version = self.writer.message.version;
        let failed = |error: anyhow::Error| Error::Encode {
            message: MESSAGE,
            version,
            reason: error.to_string(),
        };
        one.encode(&mut self.writer.buffer, version).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Decodable, Piece};
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::share_fetch_response::{
        AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint,
    };
    use kafka_protocol::protocol::StrBytes;

    fn answer() -> ShareFetchAnswer {
        let acquired = AcquiredRecords::default()
            .with_first_offset(3)
            .with_last_offset(9)
            .with_delivery_count(2);
        let full = PartitionData::default()
            .with_partition_index(1)
            .with_acknowledge_error_code(121)
            .with_acknowledge_error_message(Some(StrBytes::from_static_str("too late")))
            .with_current_leader(
                LeaderIdAndEpoch::default()
                    .with_leader_id(1)
                    .with_leader_epoch(4),
            )
            .with_records(Some(Bytes::new()))
            .with_acquired_records(vec![acquired]);
        let failed = PartitionData::default()
            .with_partition_index(2)
            .with_error_code(6)
            .with_records(None);
        let topic = ShareFetchableTopicResponse::default()
            .with_topic_id(uuid::Uuid::from_u128(7))
            .with_partitions(vec![full, failed]);
        let endpoint = NodeEndpoint::default()
            .with_host(StrBytes::from_static_str("h"))
            .with_port(9092);
        let message = ShareFetchResponse::default()
            .with_throttle_time_ms(3)
            .with_acquisition_lock_timeout_ms(30_000)
            .with_responses(vec![topic])
            .with_node_endpoints(vec![endpoint]);
        ShareFetchAnswer {
            message,
            records_len: vec![vec![5, 0]],
        }
    }

    #[test]
    fn encoding_matches_the_codec() {
        let frame = encode_share_fetch(&answer(), 1, 42).unwrap();
        let mut bytes = BytesMut::new();
        for piece in &frame.pieces {
            match piece {
                Piece::Bytes(some) => bytes.extend_from_slice(some),
                Piece::Payload { topic, partition } => {
                    assert_eq!((*topic, *partition), (0, 0));
                    bytes.extend_from_slice(b"hello");
                }
            }
        }
        assert_eq!(bytes.len(), frame.len);
        assert_eq!(
            bytes[..4],
            i32::try_from(frame.len - 4).unwrap().to_be_bytes()
        );
        // The body follows the frame length, the correlation id and the header's tagged fields.
        let mut body = bytes.freeze().slice(9..);
        let decoded = ShareFetchResponse::decode(&mut body, 1).unwrap();
        let mut expected = answer().message;
        expected.responses[0].partitions[0].records = Some(Bytes::from_static(b"hello"));
        assert_eq!(decoded, expected);
        assert!(body.is_empty());
    }

    #[test]
    fn unsupported_version_is_refused() {
        assert!(encode_share_fetch(&answer(), 0, 1).is_err());
    }
}

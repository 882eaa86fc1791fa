//! Reads the committed batches of one partition and verifies them.

use crate::client::Client;
use crate::offsets::Partition;
use crate::{Error, codes, wire_string};
use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use millstream_record::{Batch, split};
use millstream_types::{ErrorKind, Offset};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time that a broker may wait for records, for example from tiered storage.
const WAIT_MS: i32 = 5_000;
pub const READ_COMMITTED: i8 = 1;

impl Client {
    /// Fetches at least one batch. `from` must be below the last stable offset.
    pub(crate) async fn fetch(
        &self,
        partition: &Partition,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, Error> {
        let topic = partition.0.as_str();
        let index = partition.1;
        let fetch_partition = FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(from.0)
            .with_partition_max_bytes(i32::try_from(bytes_max).unwrap_or(i32::MAX));
        let request = FetchRequest::default()
            .with_max_wait_ms(WAIT_MS)
            .with_min_bytes(1)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic(wire_string(topic))
                    .with_partitions(vec![fetch_partition]),
            ]);
        let action = format!("read offset {from} of partition {index} of topic {topic:?}");
        loop {
            let response = self
                .call(self.leader(topic, index).await?, &request)
                .await?;
            codes::check(response.error_code, None, &action)?;
            let found = response
                .responses
                .into_iter()
                .next()
                .and_then(|topic| topic.partitions.into_iter().next());
            let found = found.unwrap_or_default();
            codes::check(found.error_code, None, &action)?;
            let aborted = Aborted::new(&found.aborted_transactions.unwrap_or_default());
            let batches = committed_batches(found.records.unwrap_or_default(), aborted, &action)?;
            if !batches.is_empty() {
                return Ok(batches);
            }
            // An empty response must not end the partition: a quota, a new leader or slow storage
            // can cause it.
            match u64::try_from(response.throttle_time_ms) {
                Ok(throttle_ms @ 1..) => {
                    tokio::time::sleep(Duration::from_millis(throttle_ms)).await
                }
                _ => return Err(codes::missing_result(&action)),
            }
        }
    }
}

/// The aborted transactions of one response.
pub struct Aborted {
    /// First offsets and producer ids of the transactions that have not begun yet.
    ahead: BTreeSet<(i64, i64)>,
    open: BTreeSet<i64>,
}

impl Aborted {
    pub fn new(transactions: &[AbortedTransaction]) -> Self {
        let start = |one: &AbortedTransaction| (one.first_offset, one.producer_id.0);
        Self {
            ahead: transactions.iter().map(start).collect(),
            open: BTreeSet::new(),
        }
    }

    /// Returns whether a batch is aborted. It must see all batches of the response in order.
    pub fn contains(&mut self, batch: &Batch) -> bool {
        let last = batch.last_offset().0;
        while self.ahead.first().is_some_and(|(first, _)| *first <= last) {
            let producer = self.ahead.pop_first().map(|(_, producer)| producer);
            self.open.extend(producer);
        }
        // A producer has one transaction at a time, so its next marker ends the aborted one.
        if batch.is_control() {
            self.open.remove(&batch.producer_id().0);
        }
        batch.is_transactional() && self.open.contains(&batch.producer_id().0)
    }
}

/// Returns the batches up to the first damaged one, those of aborted transactions without their
/// records.
fn committed_batches(
    records: Bytes,
    mut aborted: Aborted,
    action: &str,
) -> Result<Vec<Bytes>, Error> {
    let batches = split(records)
        .map_err(|error| Error::new(ErrorKind::Corrupt, format!("can't {action}: {error}")))?;
    let mut kept = Vec::new();
    for batch in batches {
        if let Err(error) = batch.check_crc() {
            if !kept.is_empty() {
                break;
            }
            return Err(Error::damaged(
                batch.base_offset()..batch.next_offset(),
                format!("can't {action}: {error}"),
            ));
        }
        kept.push(
            if aborted.contains(&batch) {
                batch.without_records()
            } else {
                batch
            }
            .into_bytes(),
        );
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::{BatchBuilder, Codec};
    use millstream_types::{LeaderEpoch, ProducerEpoch, ProducerId, TimestampMs};

    /// Builds one transactional batch for each producer id. A negative id stands for the producer's
    /// marker.
    fn log(producers: &[i64]) -> Vec<u8> {
        let batch = |(offset, producer): (i64, &i64)| {
            let builder = BatchBuilder::new(Codec::None).producer(
                ProducerId(producer.abs()),
                ProducerEpoch(0),
                0,
            );
            let mut builder = if *producer < 0 {
                builder.control()
            } else {
                builder
            }
            .transactional();
            builder.push(TimestampMs(1), None, Some(b"x"), []);
            builder
                .build(Offset(offset), LeaderEpoch(0))
                .unwrap()
                .into_bytes()
                .to_vec()
        };
        (0..).zip(producers).flat_map(batch).collect()
    }

    #[test]
    fn only_aborted_transactions_lose_their_records() {
        let kept = committed_batches(
            log(&[1, -1, 1, 2, 1, -1, 1]).into(),
            Aborted::new(&[AbortedTransaction::default()
                .with_first_offset(2)
                .with_producer_id(1.into())]),
            "read",
        )
        .unwrap();
        let counts: Vec<i32> = kept
            .into_iter()
            .map(|bytes| split(bytes).unwrap()[0].record_count())
            .collect();
        assert_eq!(counts, [1, 1, 0, 1, 0, 1, 1]);
    }

    #[test]
    fn a_wrong_crc_ends_the_read_and_fails_the_next() {
        let mut bytes = log(&[1, 1]);
        *bytes.last_mut().unwrap() ^= 1;
        let bytes = Bytes::from(bytes);
        assert_eq!(
            committed_batches(bytes.clone(), Aborted::new(&[]), "read")
                .unwrap()
                .len(),
            1
        );
        let error = committed_batches(bytes.slice(bytes.len() / 2..), Aborted::new(&[]), "read")
            .unwrap_err();
        assert_eq!(error.damaged, Some(Offset(1)..Offset(2)));
    }
}

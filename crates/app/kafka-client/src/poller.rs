//! Long polls for all partitions that one broker leads, on a connection of their own.

use crate::client::Client;
use crate::connection::Connection;
use crate::fetch::{Aborted, READ_COMMITTED};
use crate::{Error, codes, wire_string};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use millstream_record::{Batch, split};
use millstream_types::{ErrorKind, Offset, TopicId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Size limit of the records of one response. A broker exceeds it only for a single batch.
pub const POLL_BYTES_MAX: usize = 8 << 20;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// First version of Fetch that names topics by id (KIP-516), and thus never reads a new topic of
/// the same name.
const BY_ID_VERSION: i16 = 13;
const THROTTLE_MAX: Duration = Duration::from_secs(30);
/// No real log is longer. A reader that fills holes would need memory for each 2³¹ offsets.
pub(crate) const OFFSET_MAX: i64 = 1 << 48;
/// Position of the format's number, which is the same in all formats.
const MAGIC_AT: usize = 16;

/// A place in a partition of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    pub topic: Arc<str>,
    /// `ZERO` if the cluster has no topic ids.
    pub topic_id: TopicId,
    pub partition: i32,
    /// A leader in another epoch refuses the request. With -1, none does.
    pub leader_epoch: i32,
    pub offset: Offset,
}

/// The committed batches of one partition from a cursor on.
#[derive(Debug, Clone, Default)]
pub struct Polled {
    /// Batches of aborted transactions have no records. The CRCs of the others are not checked.
    pub batches: Vec<Batch>,
    /// End of the last offsets whose records compaction has removed.
    pub gaps_end: Option<Offset>,
    pub log_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
}

/// Reads from one broker.
pub struct Poller {
    /// Size limit of the records of one partition in a response.
    pub partition_bytes_max: i32,
    client: Client,
    broker: i32,
    connection: Option<Connection>,
    /// Pause that the broker's quota demands before the next request (KIP-219).
    throttle: Duration,
}

impl Poller {
    #[must_use]
    pub const fn new(client: Client, broker: i32) -> Self {
        Self {
            partition_bytes_max: PARTITION_BYTES_MAX,
            client,
            broker,
            connection: None,
            throttle: Duration::ZERO,
        }
    }

    /// Waits up to `wait` for records, and returns an outcome for each cursor. The first cursors
    /// have priority if not all records fit. A broker that throttles the client returns no outcome.
    pub async fn poll(&mut self, cursors: &[Cursor], wait: Duration) -> Vec<Result<Polled, Error>> {
        match self.exchange(cursors, wait).await {
            Ok(outcomes) => outcomes,
            Err(error) => vec![Err(error); cursors.len()],
        }
    }

    async fn exchange(
        &mut self,
        cursors: &[Cursor],
        wait: Duration,
    ) -> Result<Vec<Result<Polled, Error>>, Error> {
        if !self.throttle.is_zero() {
            tokio::time::sleep(std::mem::take(&mut self.throttle)).await;
        }
        let mut connection = match self.connection.take().filter(|one| !one.is_expiring()) {
            Some(connection) => connection,
            None => self.client.dial(self.broker).await?,
        };
        let is_by_id = connection.serves::<FetchRequest>(BY_ID_VERSION)
            && cursors.iter().all(|one| one.topic_id != TopicId::ZERO);
        let request = request(cursors, wait, self.partition_bytes_max);
        let response = if is_by_id {
            connection.call_version(&request, BY_ID_VERSION).await?
        } else {
            connection.call(&request).await?
        };
        self.connection = Some(connection);
        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        self.throttle = Duration::from_millis(throttle_ms).min(THROTTLE_MAX);
        codes::check(response.error_code, None, "fetch")?;
        if throttle_ms > 0 && response.responses.is_empty() {
            return Ok(Vec::new());
        }
        let mut found = HashMap::new();
        for topic in &response.responses {
            for one in &topic.partitions {
                let id = TopicId(topic.topic_id);
                found.insert((id, topic.topic.as_str(), one.partition_index), one);
            }
        }
        let outcome = |cursor: &Cursor| {
            let key = if is_by_id {
                (cursor.topic_id, "", cursor.partition)
            } else {
                (TopicId::ZERO, &*cursor.topic, cursor.partition)
            };
            match found.get(&key) {
                Some(answer) => polled(answer, cursor.offset),
                None => Err(codes::missing_result("fetch")),
            }
        };
        Ok(cursors.iter().map(outcome).collect())
    }
}

fn request(cursors: &[Cursor], wait: Duration, partition_bytes_max: i32) -> FetchRequest {
    let partition = |cursor: &Cursor| {
        FetchPartition::default()
            .with_partition(cursor.partition)
            .with_current_leader_epoch(cursor.leader_epoch)
            .with_fetch_offset(cursor.offset.0)
            .with_partition_max_bytes(partition_bytes_max)
    };
    let topics = cursors.chunk_by(|a, b| a.topic == b.topic).map(|run| {
        FetchTopic::default()
            .with_topic(wire_string(&run[0].topic))
            .with_topic_id(run[0].topic_id.0)
            .with_partitions(run.iter().map(partition).collect())
    });
    FetchRequest::default()
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(1)
        .with_max_bytes(i32::try_from(POLL_BYTES_MAX).unwrap_or(i32::MAX))
        .with_isolation_level(READ_COMMITTED)
        .with_topics(topics.collect())
}

fn polled(answer: &PartitionData, from: Offset) -> Result<Polled, Error> {
    codes::check(answer.error_code, None, "fetch")?;
    let end = answer.high_watermark;
    if !(0..=OFFSET_MAX).contains(&end) {
        return Err(malformed(&format!("its high watermark is {end}")));
    }
    let last_stable = match answer.last_stable_offset {
        stable @ 0.. => stable.min(end),
        _ => end,
    };
    let mut polled = Polled {
        log_start: Offset(answer.log_start_offset.clamp(0, end)),
        last_stable: Offset(last_stable),
        high_watermark: Offset(end),
        ..Polled::default()
    };
    let records = answer.records.clone().unwrap_or_default();
    if let Some(magic @ (0 | 1)) = records.get(MAGIC_AT).copied() {
        return Err(old_format(magic));
    }
    let batches = split(records).map_err(|error| match error {
        millstream_record::Error::Magic {
            magic: magic @ (0 | 1),
        } => old_format(magic),
        error => malformed(&error),
    })?;
    let mut aborted = Aborted::new(answer.aborted_transactions.as_deref().unwrap_or_default());
    let mut next = from;
    for batch in batches {
        if batch.base_offset() < Offset::ZERO || batch.last_offset_delta() < 0 {
            return Err(malformed(&format!("it has the {batch:?}")));
        }
        // Kafka notes its offsets before it reads, so the batches can go further.
        if batch.next_offset() > polled.last_stable {
            break;
        }
        let is_aborted = aborted.contains(&batch);
        if batch.next_offset() <= from {
            continue;
        }
        if batch.base_offset() < next && next > from {
            return Err(malformed(&format!("the {batch:?} starts below {next}")));
        }
        if !batch.is_control() && batch.record_count() <= batch.last_offset_delta() {
            polled.gaps_end = Some(batch.next_offset());
        } else if batch.base_offset() > next {
            polled.gaps_end = Some(batch.base_offset());
        }
        next = batch.next_offset();
        if is_aborted {
            batch.check_crc().map_err(|error| malformed(&error))?;
            polled.batches.push(batch.without_records());
        } else {
            polled.batches.push(batch);
        }
    }
    Ok(polled)
}

fn old_format(magic: u8) -> Error {
    let message = format!(
        "the records have the message format {magic} of Kafka before 0.11, expected 2; delete the old records in the source, or exclude the topic and delete its copy"
    );
    Error::new(ErrorKind::Invalid, message)
}

pub(crate) fn malformed(reason: &dyn std::fmt::Display) -> Error {
    let message = format!("the broker's response is malformed: {reason}; check its log and disk");
    Error::new(ErrorKind::Corrupt, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::{BatchBuilder, Codec};
    use millstream_types::{LeaderEpoch, TimestampMs};

    /// Returns an answer with one record at each offset, of a log that ends at 10.
    fn answer(offsets: &[i64]) -> PartitionData {
        let batch = |offset: &i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(TimestampMs(1), None, Some(b"x"), []);
            let batch = builder.build(Offset(*offset), LeaderEpoch(0)).unwrap();
            batch.into_bytes().to_vec()
        };
        let records: Vec<u8> = offsets.iter().flat_map(batch).collect();
        PartitionData::default()
            .with_high_watermark(10)
            .with_last_stable_offset(8)
            .with_records(Some(records.into()))
    }

    #[test]
    fn batches_between_the_cursor_and_the_last_stable_offset_are_kept() {
        for (offsets, kept, gaps_end) in [
            (&[2, 3][..], &[2, 3][..], None),
            (&[1, 2], &[2], None),
            (&[4, 5], &[4, 5], Some(4)),
            (&[2, 7, 8], &[2, 7], Some(7)),
            (&[i64::MAX], &[], None),
        ] {
            let polled = polled(&answer(offsets), Offset(2)).unwrap();
            let bases: Vec<i64> = polled.batches.iter().map(|it| it.base_offset().0).collect();
            assert_eq!((&bases[..], polled.gaps_end), (kept, gaps_end.map(Offset)));
        }
    }

    #[test]
    fn bad_answers_are_refused() {
        let mut old = vec![0; 30];
        old[MAGIC_AT] = 1;
        for (answer, words) in [
            (answer(&[3, 3]), "starts below 4"),
            (answer(&[-5]), "malformed"),
            (answer(&[]).with_high_watermark(i64::MAX), "high watermark"),
            (
                answer(&[]).with_records(Some(old.into())),
                "message format 1",
            ),
            (
                answer(&[]).with_records(Some(vec![9; 99].into())),
                "malformed",
            ),
        ] {
            let error = polled(&answer, Offset(2)).unwrap_err();
            assert!(error.message.contains(words), "{error}");
        }
    }
}

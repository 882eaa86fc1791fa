//! Tells a topic from a new one of the same name, in a source without topic ids (before Kafka 2.8).
//!
//! A *sample* is the last record of a partition of the copy. Whenever the link surveys the
//! partition, the source must have the same record at that offset, unless it has removed it.

use crate::link::Link;
use millstream_kafka_client::{Cursor, Polled, Poller, Survey};
use millstream_record::{Batch, Crc32c, Limits, split};
use millstream_task::{Error, Topics};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TimestampMs, TopicPartition};
use std::time::Duration;

/// Number of batches without records that the search for a sample passes.
const EMPTY_BATCHES_MAX: usize = 1_000;
const PARTITION_BYTES_MAX: i32 = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Fingerprint {
    offset: Offset,
    timestamp: TimestampMs,
    checksum: u32,
}

#[derive(Clone, Copy)]
enum Sample {
    Record(Fingerprint),
    /// Retention has emptied the copy, so its last record was older than this time.
    ExpiredBefore(TimestampMs),
}

impl Link {
    /// Stops the topics whose samples differ. A partition that can't be compared gets an error in
    /// place of its survey.
    pub async fn compare_samples(
        &self,
        broker: i32,
        wanted: &[(Cursor, i32)],
        surveys: &mut [Result<Survey, Error>],
    ) {
        let mut open = Vec::new();
        for (index, (cursor, _)) in wanted.iter().enumerate() {
            let Ok(survey) = surveys[index] else { continue };
            match self.sample(cursor, survey).await {
                Ok(Some((offset, sample))) if offset >= survey.log_start => {
                    open.push((
                        index,
                        Cursor {
                            offset,
                            ..cursor.clone()
                        },
                        sample,
                    ));
                }
                Ok(_) => {}
                Err(error) => surveys[index] = Err(error),
            }
        }
        let mut poller = Poller::new(self.source.clone(), broker);
        poller.partition_bytes_max = PARTITION_BYTES_MAX;
        // A broker exceeds the limit for the first partition, so each poll settles at least that.
        while let Some(&(first, ..)) = open.first() {
            let cursors: Vec<Cursor> = open.iter().map(|(_, at, _)| at.clone()).collect();
            let mut outcomes = poller.poll(&cursors, Duration::ZERO).await.into_iter();
            for (index, at, sample) in std::mem::take(&mut open) {
                match outcomes.next() {
                    Some(Ok(polled)) if index == first || !polled.batches.is_empty() => {
                        match self.differs(sample, at.offset, polled).await {
                            Ok(true) => self.state.lock().replaced(&wanted[index].0, at.offset),
                            Ok(false) => {}
                            Err(error) => surveys[index] = Err(error),
                        }
                    }
                    Some(Err(error)) => surveys[index] = Err(error),
                    _ => open.push((index, at, sample)),
                }
            }
        }
    }

    async fn sample(
        &self,
        cursor: &Cursor,
        survey: Survey,
    ) -> Result<Option<(Offset, Sample)>, Error> {
        let lacks_id =
            (self.state.lock().topics.get(&cursor.topic)).is_some_and(|copy| copy.lacks_id);
        // The survey itself refuses a source that is shorter than the copy.
        let is_short = survey.epoch_end.unwrap_or(survey.high_watermark) < cursor.offset;
        let topic = self
            .router
            .quorum
            .image()
            .topic_named(&cursor.topic)
            .cloned();
        let Some(topic) = topic.filter(|_| lacks_id && !is_short) else {
            return Ok(None);
        };
        let partition = TopicPartition::new(topic.id, PartitionIndex(cursor.partition));
        let bounds = Topics::bounds(&self.router, partition).await?;
        let mut last = Offset(bounds.high_watermark.0 - 1);
        let time = match topic.config.retention_ms {
            retention @ 0.. => self.time().wall.0.saturating_sub(retention),
            _ => 0,
        };
        let of_empty_copy = (last, Sample::ExpiredBefore(TimestampMs(time)));
        if last < bounds.log_start {
            return Ok(Some(of_empty_copy));
        }
        for _ in 0..EMPTY_BATCHES_MAX {
            let read = Topics::read(&self.router, partition, last, 1).await?;
            let bytes = read.batches.into_iter().next().unwrap_or_default();
            let Some(batch) = split(bytes).map_err(unreadable)?.into_iter().next() else {
                break;
            };
            let start = batch.base_offset().min(last);
            if let Some(record) = self.last_record(batch, last).await? {
                return Ok(Some((record.offset, Sample::Record(record))));
            }
            if start <= bounds.log_start {
                // Only empty batches stand for the offsets that the source had removed. Compaction
                // can also empty a copy before it empties the source.
                return Ok((!topic.config.compact).then_some(of_empty_copy));
            }
            last = Offset(start.0 - 1);
        }
        Ok(None)
    }

    async fn differs(&self, sample: Sample, offset: Offset, polled: Polled) -> Result<bool, Error> {
        if polled.last_stable <= offset {
            let message = format!("the source does not serve the copied offset {offset} yet");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let Some(batch) = polled.batches.into_iter().next() else {
            return Ok(false);
        };
        batch.check_crc().map_err(unreadable)?;
        let found = self.last_record(batch, offset).await?;
        Ok(
            match (sample, found.filter(|record| record.offset == offset)) {
                (Sample::Record(ours), Some(theirs)) => ours != theirs,
                // Only compaction removes a record from the middle of a log.
                (Sample::Record(_), None) => polled.gaps_end.is_none(),
                (Sample::ExpiredBefore(time), theirs) => {
                    theirs.is_some_and(|one| one.timestamp > time)
                }
            },
        )
    }

    /// Returns the last record of a batch whose offset is at most `limit`.
    async fn last_record(&self, batch: Batch, limit: Offset) -> Result<Option<Fingerprint>, Error> {
        let search = async move {
            let mut last = None;
            // A batch that can't be parsed ends at the same record in both clusters.
            let _ = batch.for_each_record(&Limits::default(), |record| {
                if record.offset <= limit && !batch.is_control() {
                    let mut sum = Crc32c::new();
                    sum.update(record.key.unwrap_or_default());
                    sum.update(record.value.unwrap_or_default());
                    last = Some(Fingerprint {
                        offset: record.offset,
                        timestamp: record.timestamp,
                        checksum: sum.finish(),
                    });
                }
            });
            last
        };
        self.router
            .runtime
            .compute
            .run(search)
            .await
            .map_err(unreadable)
    }
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    let message = format!("can't compare the last copied record with the source: {error}");
    Error::new(ErrorKind::Corrupt, message)
}

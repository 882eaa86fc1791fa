//! Moves the records: one task fetches from each broker of the source, and one appends to each
//! partition that has records waiting.
//!
//! A batch is not decompressed. It is copied once if it has a producer to remove.

use crate::link::Link;
use crate::state::{Work, Write};
use millstream_kafka_client::{Cursor, POLL_BYTES_MAX, Poller};
use millstream_record::{Batch, BatchBuilder, Codec, Limits, gapless};
use millstream_schema::wire;
use millstream_task::Error;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs};
use std::sync::Arc;
use std::time::Duration;

const POLL_WAIT: Duration = Duration::from_millis(500);
/// Wait of a poll that leaves out a partition, and least duration of one without records.
const SHORT_WAIT: Duration = Duration::from_millis(10);
/// Longest sleep of a fetcher whose partitions all wait.
const IDLE_WAIT: Duration = Duration::from_millis(100);
/// Least duration of a small poll for each of its partitions. Without it, a trickle of records
/// would keep both sides busy with the lists of thousands of idle partitions.
const TIME_PER_PARTITION: Duration = Duration::from_micros(20);
/// Key and value of a commit marker.
const MARKER_KEY: [u8; 4] = [0, 0, 0, 1];
const MARKER_VALUE: [u8; 6] = [0; 6];

impl Link {
    /// Copies the partitions that a broker leads, until it leads none.
    pub async fn fetch_from(self: Arc<Self>, broker: i32) {
        let mut poller = Poller::new(self.source.clone(), broker);
        loop {
            let has_work = self.signals.work.notified();
            let work = self.state.lock().work(broker, self.elapsed());
            let Some(Work {
                writes,
                surveys,
                fetches,
                is_partial,
            }) = work
            else {
                return;
            };
            for write in writes {
                self.spawn("link: append", |link| link.append_all(write));
            }
            if !surveys.is_empty() {
                self.survey(broker, &surveys).await;
            }
            if !fetches.is_empty() {
                let is_short = is_partial || !surveys.is_empty();
                let wait = if is_short { SHORT_WAIT } else { POLL_WAIT };
                self.fetch(&mut poller, &fetches, wait).await;
            } else if surveys.is_empty() {
                tokio::select! {
                    biased;
                    () = has_work => {}
                    () = self.sleep(IDLE_WAIT) => {}
                }
            }
        }
    }

    async fn survey(&self, broker: i32, wanted: &[(Cursor, i32)]) {
        let mut outcomes = self.source.survey(broker, wanted).await;
        self.compare_samples(broker, wanted, &mut outcomes).await;
        if outcomes.iter().any(Result::is_err) {
            self.signals.routes.notify_one();
        }
        let mut state = self.state.lock();
        for ((cursor, _), outcome) in wanted.iter().zip(outcomes) {
            state.surveyed(cursor, outcome, self.elapsed());
        }
        if state.revision > state.stored_revision {
            self.signals.position.notify_one();
        }
    }

    async fn fetch(&self, poller: &mut Poller, cursors: &[Cursor], wait: Duration) {
        let began = self.time();
        let outcomes = poller.poll(cursors, wait).await;
        let (bytes, has_error) = self.state.lock().fetched(cursors, outcomes, began);
        if has_error {
            self.signals.routes.notify_one();
        }
        let count = u32::try_from(cursors.len()).unwrap_or(u32::MAX);
        let least = match bytes {
            0 => SHORT_WAIT.max(TIME_PER_PARTITION * count),
            _ if bytes < POLL_BYTES_MAX / 8 => TIME_PER_PARTITION * count,
            _ => Duration::ZERO,
        };
        let rest = (began.elapsed + least).saturating_sub(self.elapsed());
        // A timer takes at least a millisecond.
        if rest >= Duration::from_millis(1) {
            self.sleep(rest).await;
        }
    }

    /// Appends to a partition until no records wait.
    async fn append_all(self: Arc<Self>, mut write: Write) {
        loop {
            let outcome = self.append(&mut write).await;
            let next = self.state.lock().written(&write, outcome, self.elapsed());
            self.signals.work.notify_waiters();
            match next {
                Some(chunks) => write.chunks = chunks,
                None => return,
            }
        }
    }

    async fn append(&self, write: &mut Write) -> Result<Offset, Error> {
        let mut batches = Vec::new();
        for chunk in std::mem::take(&mut write.chunks) {
            let from = chunk.offsets.start;
            let copies = gapless(chunk.batches, from, chunk.offsets.end).map_err(|error| {
                let message = format!(
                    "the source has sent a bad batch after offset {from} ({error}); check the disk of its broker"
                );
                Error::new(ErrorKind::Corrupt, message)
            })?;
            batches.extend(copies);
        }
        // No reader may meet a record before its schema.
        if let Some(mirror) = &self.mirror {
            mirror
                .prepare(&write.topic, &batches, &self.router.runtime)
                .await?;
        } else {
            self.look_for_schema_ids(&write.topic, &batches).await;
        }
        end_with_marker(&mut batches);
        let _turn = self.signals.appends.read().await;
        self.router
            .append_at(&self.name, write.partition, batches)
            .await
    }

    /// Looks at the first batch that this run copies to a topic.
    async fn look_for_schema_ids(&self, topic: &str, batches: &[Batch]) {
        let is_new =
            (self.state.lock().topics.get(topic)).is_some_and(|copy| copy.has_schema_ids.is_none());
        let first = batches.iter().find(|one| is_new && one.record_count() > 0);
        let Some(batch) = first.cloned() else { return };
        let compute = &self.router.runtime.compute;
        let found = compute.run(async move { has_schema_ids(&batch) }).await;
        if let Some(copy) = self.state.lock().topics.get_mut(topic) {
            copy.has_schema_ids = found.ok();
        }
    }
}

fn has_schema_ids(batch: &Batch) -> bool {
    let mut found = false;
    // Readers report records that can't be parsed.
    let _ = batch.for_each_record(&Limits::default(), |record| {
        // A number of eight bytes often starts with a zero too.
        let value = record.value.filter(|value| value.len() != 8);
        found |= value.is_some_and(|value| wire::split(value).id > Some(0));
        let mut headers = record.headers;
        found |= headers.any(|header| millstream_schema::IdHeader::guid_in(header).is_some());
    });
    found
}

/// Gives the last offset of a trailing placeholder to a commit marker without a producer, which
/// ends no transaction. librdkafka reports an error after ten fetches that have only empty batches.
fn end_with_marker(batches: &mut Vec<Batch>) {
    let Some(hole) = batches.pop_if(|last| last.record_count() == 0) else {
        return;
    };
    let before = hole.base_offset()..hole.last_offset();
    if !before.is_empty() {
        batches.push(Batch::placeholder(&before, LeaderEpoch::NONE));
    }
    let mut marker = BatchBuilder::new(Codec::None).control();
    marker.push(TimestampMs(-1), Some(&MARKER_KEY), Some(&MARKER_VALUE), []);
    let marker = marker.build(before.end, LeaderEpoch::NONE);
    batches.push(marker.expect("one record of ten bytes fits in a batch"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(offset: i64, value: &[u8]) -> Batch {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(TimestampMs(1), None, Some(value), []);
        builder.build(Offset(offset), LeaderEpoch(0)).unwrap()
    }

    #[test]
    fn an_append_never_ends_with_an_empty_batch() {
        let start = [(0, 2, 0, false), (2, 3, 1, false)];
        for (end, rest) in [
            (3, vec![]),
            (4, vec![(3, 4, 1, true)]),
            (9, vec![(3, 8, 0, false), (8, 9, 1, true)]),
        ] {
            let mut batches = gapless(vec![data(2, b"x")], Offset(0), Offset(end)).unwrap();
            end_with_marker(&mut batches);
            let shapes = Vec::from_iter(batches.iter().map(|one| {
                let (from, to) = (one.base_offset().0, one.next_offset().0);
                (from, to, one.record_count(), one.is_control())
            }));
            assert_eq!(shapes, [&start[..], &rest[..]].concat());
        }
    }

    #[test]
    fn schema_ids_are_told_from_text_and_numbers() {
        for (value, expected) in [
            (vec![0, 0, 0, 0, 7, 2], true),
            (vec![0, 0, 0, 0, 0, 2], false),
            (b"{\"a\": 1}".to_vec(), false),
            (1_700_000_000_000_i64.to_be_bytes().to_vec(), false),
        ] {
            assert_eq!(has_schema_ids(&data(0, &value)), expected, "{value:?}");
        }
    }
}

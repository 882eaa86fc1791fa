//! Batches dead letters and writes them to their topic.
//!
//! If the topic refuses a dead letter, it is written again without the copied record, so that it
//! still contains the record's position. If the topic refuses that too, the write fails, and the
//! group keeps the record.

use crate::codes::Failure;
use crate::shares::open_partition::{OpenPartition, Outcome};
use crate::shares::registry::Registry;
use millstream_group::share::{Cause, DeadLetterRange};
use millstream_metadata::Topic;
use millstream_protocol::ResponseError;
use millstream_record::{BATCH_HEADER_BYTES, Codec, Columns, encode};
use millstream_types::{PartitionIndex, TopicPartition};

/// Maximum size of a batch in bytes, unless a single dead letter is larger or the topic's limit is
/// lower.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum overhead of a record or header in bytes.
const RECORD_BYTES_MAX: usize = 40;
const HEADER_BYTES_MAX: usize = 10;
/// Number of headers that describe where a record came from and why it was archived.
const ORIGIN: usize = 6;

/// Writer of dead letters for one share partition.
pub(super) struct DeadLetterWriter<'a> {
    opened: &'a OpenPartition,
    registry: &'a Registry,
    target: &'a Topic,
    now_ms: i64,
    /// Dead letters that are not written yet.
    waiting: Columns,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> DeadLetterWriter<'a> {
    pub(super) fn new(
        registry: &'a Registry,
        opened: &'a OpenPartition,
        target: &'a Topic,
    ) -> Self {
        let topic_max = usize::try_from(target.config.max_message_bytes).unwrap_or(0);
        let bytes_max = topic_max.min(BATCH_BYTES);
        Self {
            opened,
            registry,
            target,
            now_ms: registry.runtime.clock.now().0,
            waiting: Columns::default(),
            bytes: BATCH_HEADER_BYTES,
            bytes_max,
        }
    }

    /// Adds the dead letter of the record at `offset`, with a copy of the record if given. Writes
    /// the pending ones first if they fill a batch.
    pub(super) async fn add(
        &mut self,
        offset: i64,
        copy: Option<(&Columns, usize)>,
        archived: &DeadLetterRange,
    ) -> Outcome {
        let partition = self.opened.key.partition.to_string();
        let offset_text = offset.to_string();
        let count = archived.count.to_string();
        // Header names and values of Kafka 4.4.
        let origin: [(&str, &str); ORIGIN] = [
            ("__dlq.errors.topic", self.opened.log.topic()),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset_text),
            ("__dlq.errors.group", &self.opened.key.group),
            ("__dlq.errors.delivery.count", &count),
            ("__dlq.errors.message", reason(archived.cause)),
        ];
        let origin = origin
            .into_iter()
            .map(|(name, value)| (name, Some(value.as_bytes())));
        let mut letter = Columns::default();
        match copy {
            Some((records, at)) => {
                let headers = records.headers.get(at).chain(origin);
                letter.push(
                    self.now_ms,
                    records.keys.get(at),
                    records.values.get(at),
                    headers,
                );
            }
            None => letter.push(self.now_ms, None, None, origin),
        }
        let bytes = letter.payload_bytes()
            + RECORD_BYTES_MAX
            + letter.headers.get(0).count() * HEADER_BYTES_MAX;
        if self.bytes + bytes > self.bytes_max {
            self.flush().await?;
        }
        self.bytes += bytes;
        self.waiting.push(
            self.now_ms,
            letter.keys.get(0),
            letter.values.get(0),
            letter.headers.get(0),
        );
        Ok(())
    }

    /// Writes the pending dead letters.
    pub(super) async fn flush(&mut self) -> Outcome {
        self.bytes = BATCH_HEADER_BYTES;
        let letters = std::mem::take(&mut self.waiting);
        if letters.is_empty() || self.write(&letters).await?.is_ok() {
            return Ok(());
        }
        // Retry each dead letter separately, because the topic may refuse only a few of them.
        for at in 0..letters.len() {
            self.write_single(&letters, at).await?;
        }
        Ok(())
    }

    async fn write_single(&self, letters: &Columns, at: usize) -> Outcome {
        let headers: Vec<_> = letters.headers.get(at).collect();
        let mut letter = Columns::default();
        letter.push(
            self.now_ms,
            letters.keys.get(at),
            letters.values.get(at),
            headers.iter().copied(),
        );
        let Err(refused) = self.write(&letter).await? else {
            return Ok(());
        };
        let origin = &headers[headers.len() - ORIGIN..];
        let mut bare = Columns::default();
        bare.push(self.now_ms, None, None, origin.iter().copied());
        let outcome = self.write(&bare).await?;
        let group = &self.opened.key.group;
        let topic = self.opened.log.topic();
        let partition = self.opened.key.partition;
        let offset = String::from_utf8_lossy(origin[2].1.unwrap_or_default());
        let letters = &*self.target.name;
        if let Err(refused) = outcome {
            let message = format!("topic {letters:?} refuses dead letters: {refused}");
            return Err(Failure::new(ResponseError::UnknownServerError, message));
        }
        tracing::warn!(%group, topic, partition, %offset, letters, refused, "a dead letter has only the position of its record, because the dead-letter topic rejected the record");
        Ok(())
    }

    /// Writes dead letters. The inner error explains why the topic refuses them permanently.
    async fn write(&self, letters: &Columns) -> Result<Result<(), String>, Failure> {
        let batch = match encode(letters, Codec::None) {
            Ok(batch) => batch.into_bytes(),
            Err(refused) => return Ok(Err(refused.to_string())),
        };
        let partitions = i32::try_from(self.target.partitions.len()).unwrap_or(i32::MAX);
        let index = PartitionIndex(self.opened.key.partition.rem_euclid(partitions.max(1)));
        let target = TopicPartition::new(self.target.id, index);
        self.registry.append_dead_letters(target, batch).await
    }
}

/// Returns the reason why a record was archived, in Kafka's words.
const fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::DeliveryCountExceeded => "Offset delivery count exceeded the threshold.",
    }
}

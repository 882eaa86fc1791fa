//! Replaces the results of a view that is computed again. The new results are staged in the
//! changelog until they have caught up. One transaction then writes their difference from the old
//! results, so that readers never see a partial result.

use super::changelog::{self, Changes, RangeReader, STAGED};
use super::halt;
use super::task::StatefulTask;
use crate::Error;
use crate::context::Halt;
use millstream_record::Columns;
use millstream_types::ErrorKind;
use std::collections::BTreeMap;

/// Size at which a part of the difference is written.
const WRITE_BYTES: usize = 4 << 20;
/// Estimated memory of a row without its key and value.
const ROW_BYTES: usize = 96;

/// Results in the memory of the node.
#[derive(Default)]
struct Rows {
    by_key: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl StatefulTask<'_> {
    /// Writes the difference between the committed staged results and the output topic. Returns the
    /// changes that delete the staged results.
    pub(super) async fn write_difference(&self) -> Result<Changes, Halt> {
        let now = self.job.context.runtime.clock.now();
        let [old, new] = self
            .old_and_new_rows()
            .await
            .map_err(halt)?
            .map(|rows| rows.by_key);
        let deleted = old.keys().filter(|key| !new.contains_key(*key));
        let changed = new.keys().filter(|key| old.get(*key) != new.get(*key));
        let keys: Vec<&Vec<u8>> = deleted.chain(changed).collect();
        let mut records = Columns::default();
        for key in keys {
            records.push(
                now.0,
                Some(key.as_slice()),
                new.get(key).map(Vec::as_slice),
                [],
            );
            if records.payload_bytes() >= WRITE_BYTES {
                self.write(&std::mem::take(&mut records)).await?;
            }
        }
        self.write(&records).await?;
        let mut changes = Changes::new(now);
        new.keys().for_each(|key| changes.push(STAGED, key, None));
        Ok(changes)
    }

    async fn old_and_new_rows(&self) -> Result<[Rows; 2], Error> {
        let context = &self.job.context;
        let mut new = Rows::default();
        let reader = changelog::open(context, &self.job.key).await?;
        self.read_rows(reader, STAGED, &mut new).await?;
        let mut old = Rows::default();
        if let Some(topic) = context.topics.topic(&self.plan.outputs[0].topic) {
            for partition in topic.topic_partitions() {
                let bounds = context.topics.bounds(partition).await?;
                let range = bounds.log_start..bounds.high_watermark;
                let reader = RangeReader::new(topic.name.clone(), partition, range);
                self.read_rows(reader, &[], &mut old).await?;
            }
        }
        Ok([old, new])
    }

    /// Applies the records whose key starts with `prefix` to `rows`.
    async fn read_rows(
        &self,
        mut reader: RangeReader,
        prefix: &[u8],
        rows: &mut Rows,
    ) -> Result<(), Error> {
        let limit = self
            .store
            .call(|operator| operator.results_bytes_max())
            .await?;
        while let Some(records) = reader.read(&self.job.context).await? {
            for (key, value) in records.keys.iter().zip(records.values.iter()) {
                let Some(key) = key.and_then(|key| key.strip_prefix(prefix)) else {
                    continue;
                };
                let old = match value {
                    Some(value) => rows.by_key.insert(key.to_vec(), value.to_vec()),
                    None => rows.by_key.remove(key),
                };
                let size = |value: &[u8]| key.len() + value.len() + ROW_BYTES;
                rows.bytes = rows.bytes + value.map_or(0, size) - old.as_deref().map_or(0, size);
            }
            if rows.bytes > limit {
                let message = format!(
                    "the old or the new rows of {:?} need more than {limit} bytes of memory for their comparison; raise its option state_bytes, or drop it and create it again",
                    self.job.key.name
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Adds results to the changelog records of a transaction.
pub(super) fn stage(results: &Columns, changes: &mut Changes) {
    for (key, value) in results.keys.iter().zip(results.values.iter()) {
        changes.push(STAGED, key.unwrap_or_default(), value);
    }
}

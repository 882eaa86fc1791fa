//! Replaces the results of a view that is computed again. The new results are staged in the
//! changelog until they have caught up. One transaction then writes their difference from the old
//! results, so that readers never see a partial result.

use super::changelog::{self, Changes, RangeReader, STAGED};
use super::outputs::{has_records, is_compacted};
use super::task::StatefulTask;
use super::{StatefulMode, halt};
use crate::context::{Context, Halt};
use crate::{Error, TopicView};
use millstream_record::Columns;
use std::collections::BTreeMap;

/// Size at which a part of the difference is written.
const WRITE_BYTES: usize = 4 << 20;

/// Values by key.
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

impl StatefulTask<'_> {
    /// Returns whether the output topic has the results of an earlier state.
    pub(super) async fn must_stage(&self) -> Result<bool, Error> {
        match (&self.store.committed, self.view_topic()) {
            (Some(checkpoint), _) => Ok(checkpoint.is_staging),
            (None, Some(topic)) => has_records(&self.job.context, &topic).await,
            (None, None) => Ok(false),
        }
    }

    /// Writes the difference between the committed staged results and the output topic. Returns the
    /// changes that delete the staged results.
    pub(super) async fn write_difference(&self) -> Result<Changes, Halt> {
        let now = self.job.context.runtime.clock.now();
        let (old, new) = self.old_and_new_rows().await.map_err(halt)?;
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

    async fn old_and_new_rows(&self) -> Result<(Rows, Rows), Error> {
        let context = &self.job.context;
        let mut new = Rows::new();
        let reader = changelog::open(context, &self.job.key).await?;
        read_rows(context, reader, STAGED, &mut new).await?;
        let mut old = Rows::new();
        if let Some(topic) = self.view_topic() {
            for partition in topic.topic_partitions() {
                let bounds = context.topics.bounds(partition).await?;
                let range = bounds.log_start..bounds.high_watermark;
                let reader = RangeReader::new(topic.name.clone(), partition, range);
                read_rows(context, reader, &[], &mut old).await?;
            }
        }
        Ok((old, new))
    }

    /// Returns the output topic of a view whose results have keys.
    fn view_topic(&self) -> Option<TopicView> {
        let output = self.plan.outputs.first()?;
        let topic = self.job.context.topics.topic(&output.topic);
        topic.filter(|_| self.plan.mode == StatefulMode::View && is_compacted(output))
    }
}

/// Adds results to the changelog records of a transaction.
pub(super) fn stage(results: &Columns, changes: &mut Changes) {
    for (key, value) in results.keys.iter().zip(results.values.iter()) {
        changes.push(STAGED, key.unwrap_or_default(), value);
    }
}

/// Applies the records whose key starts with `prefix` to `rows`.
async fn read_rows(
    context: &Context,
    mut reader: RangeReader,
    prefix: &[u8],
    rows: &mut Rows,
) -> Result<(), Error> {
    while let Some(records) = reader.read(context).await? {
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            let Some(key) = key.and_then(|key| key.strip_prefix(prefix)) else {
                continue;
            };
            match value {
                Some(value) => rows.insert(key.to_vec(), value.to_vec()),
                None => rows.remove(key),
            };
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

//! End offsets at which a query sees each commit to its tables completely or not at all. The
//! partitions of a transaction become readable one after another.
//!
//! This covers the tables of `CREATE TABLE`. Their writers store no cuts, unlike a database source
//! (see `Host::whole_bounds`), so a query waits for a moment without an open transaction.

use super::Log;
use crate::{Error, is_sql_table};
use futures::future::try_join_all;
use millstream_record::split;
use millstream_runtime::{Backoff, Clock};
use millstream_task::{Bounds, Error as TaskError, TopicView, Topics};
use millstream_types::{Offset, TopicPartition};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a moment without an open transaction.
const WAIT_MAX: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(10));
const READ_BYTES_MAX: usize = 1 << 20;

impl Log {
    /// Fixes the bounds of the tables of `CREATE TABLE` that the plan names. Returns a warning if
    /// they always had an open transaction.
    pub(crate) async fn end_between_commits(
        &self,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<String>, Error> {
        let names = self.referenced.lock().clone();
        let mut tables: Vec<TopicView> = names
            .iter()
            .filter_map(|name| self.topics.topic(name))
            .collect();
        tables.retain(is_sql_table);
        let partitions: Vec<_> = tables
            .iter()
            .flat_map(TopicView::topic_partitions)
            .collect();
        if partitions.len() < 2 {
            return Ok(None);
        }
        let topics = self.topics.clone();
        let found = self.run(async move {
            let deadline = clock.elapsed() + WAIT_MAX;
            let mut backoff = BACKOFF;
            while clock.elapsed() < deadline {
                if let Some(bounds) = whole_bounds(topics.as_ref(), &partitions).await? {
                    return Ok(Some(Vec::from_iter(partitions.into_iter().zip(bounds))));
                }
                clock.sleep(backoff.next_delay()).await;
            }
            Ok::<_, TaskError>(None)
        });
        let Some(bounds) = found.await?? else {
            let names: Vec<&str> = tables.iter().map(|table| table.name.as_str()).collect();
            return Ok(Some(format!(
                "a transaction was open on {} for {} s, so the query may see a commit in only some partitions; run it again",
                names.join(" or "),
                WAIT_MAX.as_secs()
            )));
        };
        self.adopt_bounds(&bounds).await;
        Ok(None)
    }
}

/// Returns the bounds of the partitions, unless they may split a transaction. One that is readable
/// in any of them has already appended all its records, so the rest would be between the bounds and
/// the ends that are taken afterwards.
async fn whole_bounds(
    topics: &dyn Topics,
    partitions: &[TopicPartition],
) -> Result<Option<Vec<Bounds>>, TaskError> {
    let calls: Vec<_> = partitions.iter().map(|one| topics.bounds(*one)).collect();
    let bounds = try_join_all(calls).await?;
    let calls: Vec<_> = partitions.iter().map(|one| topics.log_end(*one)).collect();
    let ends = try_join_all(calls).await?;
    for (index, partition) in partitions.iter().enumerate() {
        if has_transaction(
            topics,
            *partition,
            bounds[index].high_watermark,
            ends[index],
        )
        .await?
        {
            return Ok(None);
        }
    }
    Ok(Some(bounds))
}

/// Returns whether the offsets from `from` to `end` have a batch of a transaction.
async fn has_transaction(
    topics: &dyn Topics,
    partition: TopicPartition,
    mut from: Offset,
    end: Offset,
) -> Result<bool, TaskError> {
    while from < end {
        let start = from;
        for bytes in topics.read(partition, from, READ_BYTES_MAX).await?.batches {
            // The scan reports batches that are malformed.
            for batch in split(bytes).unwrap_or_default() {
                if batch.base_offset() < end && batch.is_transactional() {
                    return Ok(true);
                }
                from = from.max(batch.next_offset());
            }
        }
        // Only an open transaction makes acknowledged records unreadable.
        if from == start {
            return Ok(true);
        }
    }
    Ok(false)
}

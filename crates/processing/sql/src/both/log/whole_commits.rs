//! End offsets at which a query sees each commit to its tables completely or not at all. The
//! partitions of a transaction become readable one after another.
//!
//! This covers the tables of `CREATE TABLE`. Their writers store no cuts, unlike a database source
//! (see `Host::whole_bounds`), so a query finds its own *cut*: it starts at the ends of the
//! partitions, and moves them behind the other records of each transaction that it has met. It needs
//! no moment without an open transaction, which steady writers never leave.

use super::Log;
use crate::{Error, is_sql_table, staging_topic};
use futures::future::try_join_all;
use millstream_record::split;
use millstream_runtime::{Backoff, Clock};
use millstream_task::{Bounds, Error as TaskError, TopicView, Topics};
use millstream_types::{ErrorKind, Offset, ProducerEpoch, ProducerId, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(10));
const READ_BYTES_MAX: usize = 1 << 20;

/// The transactions of the node have an epoch each. Those of an older Kafka client share one, and
/// so count as one until that client pauses.
type TransactionId = (ProducerId, ProducerEpoch);

/// The search for a cut. Its lists have one offset for each partition.
struct Search {
    topics: Arc<dyn Topics>,
    clock: Arc<dyn Clock>,
    partitions: Vec<TopicPartition>,
    read_to: Vec<Offset>,
    /// The offsets of each committed transaction that was read, by the index of the partition.
    transactions: BTreeMap<TransactionId, BTreeMap<usize, Range<Offset>>>,
}

impl Log {
    /// Fixes the bounds of the tables of `CREATE TABLE` that the plan names. It waits for their open
    /// transactions, and fails shortly before the query's `time_max` to name that cause.
    pub(crate) async fn end_between_commits(
        &self,
        clock: Arc<dyn Clock>,
        time_max: Duration,
    ) -> Result<(), Error> {
        let mut tables = self.referenced_topics();
        tables.retain(is_sql_table);
        let staged = |table: &TopicView| self.topics.topic(&staging_topic(table.id));
        let staged = Vec::from_iter(tables.iter().filter_map(staged));
        let partitions = Vec::from_iter(tables.iter().flat_map(TopicView::topic_partitions));
        if partitions.len() < 2 && staged.is_empty() {
            return Ok(());
        }
        let search = Search {
            topics: self.topics.clone(),
            clock: clock.clone(),
            partitions,
            read_to: Vec::new(),
            transactions: BTreeMap::new(),
        };
        let found = self.run(async move {
            for topic in &staged {
                search.topics.changed(&topic.name, Some(topic)).await;
            }
            search.whole_bounds().await
        });
        let bounds = tokio::select! {
            biased;
            found = found => found??,
            () = clock.sleep(time_max - time_max / 10) => {
                let names = Vec::from_iter(tables.iter().map(|table| format!("{:?}", table.name)));
                let message = format!(
                    "a transaction on {} did not end within sql.time.ms, and the query could see only a part of it; end that transaction, and run the query again",
                    names.join(" or ")
                );
                return Err(Error::Service { kind: ErrorKind::Timeout, message });
            }
        };
        self.adopt_bounds(&bounds).await;
        Ok(())
    }
}

impl Search {
    /// A transaction that is readable in any partition has already appended all its records. So the
    /// rest of them is before the ends that are taken afterwards.
    async fn whole_bounds(mut self) -> Result<Vec<(TopicPartition, Bounds)>, TaskError> {
        let calls = Vec::from_iter(self.partitions.iter().map(|one| self.topics.bounds(*one)));
        let mut bounds = try_join_all(calls).await?;
        self.read_to = bounds.iter().map(|one| one.high_watermark).collect();
        let mut cut = self.read_to_ends().await?;
        while !self.transactions.is_empty() {
            self.read_to_ends().await?;
            if !self.extend(&mut cut) {
                break;
            }
        }
        for (bounds, end) in bounds.iter_mut().zip(cut) {
            bounds.high_watermark = bounds.high_watermark.max(end);
        }
        Ok(self.partitions.into_iter().zip(bounds).collect())
    }

    /// Reads at least to the present ends of the partitions, and returns these.
    async fn read_to_ends(&mut self) -> Result<Vec<Offset>, TaskError> {
        let calls = Vec::from_iter(self.partitions.iter().map(|one| self.topics.log_end(*one)));
        let ends = try_join_all(calls).await?;
        for (index, end) in ends.iter().enumerate() {
            let mut backoff = BACKOFF;
            while self.read_to[index] < *end {
                let from = self.read_to[index];
                self.read(index).await?;
                // An open transaction makes acknowledged records unreadable.
                if self.read_to[index] == from {
                    self.clock.sleep(backoff.next_delay()).await;
                }
            }
        }
        Ok(ends)
    }

    async fn read(&mut self, index: usize) -> Result<(), TaskError> {
        let from = self.read_to[index];
        let partition = self.partitions[index];
        let fetched = self.topics.read(partition, from, READ_BYTES_MAX).await?;
        let mut next = from.max(fetched.bounds.log_start);
        let malformed =
            |error: millstream_record::Error| TaskError::new(error.kind(), error.to_string());
        for bytes in fetched.batches {
            for batch in split(bytes).map_err(malformed)? {
                next = next.max(batch.next_offset());
                // An aborted batch comes without its records.
                if batch.is_transactional() && !batch.is_control() && batch.record_count() > 0 {
                    let id = (batch.producer_id(), batch.producer_epoch());
                    let offsets = self.transactions.entry(id).or_default().entry(index);
                    offsets.or_insert(batch.base_offset()..next).end = next;
                }
            }
        }
        self.read_to[index] = next;
        Ok(())
    }

    /// Moves a cut behind all known transactions that it splits. Returns whether there was one.
    fn extend(&self, cut: &mut [Offset]) -> bool {
        let mut has_moved = false;
        while let Some(split) = self.transactions.values().find(|parts| {
            parts.iter().any(|(at, offsets)| offsets.start < cut[*at])
                && parts.iter().any(|(at, offsets)| offsets.end > cut[*at])
        }) {
            for (at, offsets) in split {
                cut[*at] = cut[*at].max(offsets.end);
            }
            has_moved = true;
        }
        has_moved
    }
}

//! Rows that the transaction of a query has not committed yet. The query reads them as records
//! after the end of their partitions.

use crate::both::log::Log;
use crate::{Error, Request};
use async_trait::async_trait;
use millstream_record::{Batch, BatchBuilder, Codec, Columns, split};
use millstream_task::{Bounds, Fetched};
use millstream_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use std::collections::HashMap;
use std::sync::Arc;

/// Id under which `INSERT ... ON CONFLICT` provides its proposed rows. No topic has it.
pub const EXCLUDED: TopicId = TopicId::ZERO;
/// Suffix of the table that has the columns of a topic and those rows.
pub(crate) const EXCLUDED_SUFFIX: &str = "$excluded";

/// Port to the records of an open transaction.
#[async_trait]
pub trait Uncommitted: Send + Sync + 'static {
    /// Returns the next records that the transaction has written to a partition, after the first
    /// `skipped` of them. The size of a result is limited, so the caller repeats the call for the
    /// rest.
    async fn records(&self, partition: TopicPartition, skipped: usize) -> Result<Columns, Error>;

    /// Returns the bounds that these partitions had at their first call, in the same order. A
    /// transaction without repeatable reads keeps the default.
    async fn pin(
        &self,
        present: Vec<(TopicPartition, Bounds)>,
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        Ok(present)
    }
}

/// Effect of an open transaction on one partition.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct Tail {
    pub partition: TopicPartition,
    /// Number of its records.
    pub records: usize,
    /// `TRUNCATE` removes the records before this offset.
    pub start: Offset,
}

/// The open transaction of one query.
pub(crate) struct Overlay {
    tails: HashMap<TopicPartition, Tail>,
    pub(crate) source: Arc<dyn Uncommitted>,
    pub(crate) is_repeatable: bool,
}

impl Overlay {
    /// Returns `None` if the transaction makes no difference to the query.
    pub(crate) fn of(
        request: &Request,
        source: Option<&Arc<dyn Uncommitted>>,
    ) -> Option<Arc<Self>> {
        if request.tails.is_empty() && request.pending.0.is_empty() && !request.is_repeatable {
            return None;
        }
        let tails = request.tails.iter().map(|tail| (tail.partition, *tail));
        Some(Arc::new(Self {
            tails: tails.collect(),
            source: source?.clone(),
            is_repeatable: request.is_repeatable,
        }))
    }
}

impl Log {
    pub(crate) fn tail(&self, partition: TopicPartition) -> Option<&Tail> {
        self.uncommitted.as_ref()?.tails.get(&partition)
    }

    /// Like [`Self::bounds`], with the uncommitted records.
    pub(crate) async fn visible_bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let mut bounds = self.bounds(partition).await?;
        if let Some(tail) = self.tail(partition) {
            bounds.log_start = bounds.log_start.max(tail.start).min(bounds.high_watermark);
            bounds.high_watermark.0 += tail.records as i64;
        }
        Ok(bounds)
    }

    /// Like [`Self::read`], with the uncommitted records.
    pub(crate) async fn read_visible(
        &self,
        partition: TopicPartition,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Fetched, Error> {
        let (Some(overlay), Some(_)) = (&self.uncommitted, self.tail(partition)) else {
            return self.read(partition, from, bytes_max).await;
        };
        let mut bounds = self.visible_bounds(partition).await?;
        let end = self.bounds(partition).await?.high_watermark;
        let mut batches = Vec::new();
        if from < end {
            let fetched = self.read(partition, from, bytes_max).await?;
            bounds.log_start = bounds.log_start.max(fetched.bounds.log_start.min(end));
            for bytes in fetched.batches {
                batches.extend(split(bytes).map_err(malformed)?);
            }
            // Newer records have the same offsets as the uncommitted ones.
            batches.retain(|batch| batch.base_offset() < end);
        }
        let first = from.max(end);
        if batches.is_empty() && first < bounds.high_watermark {
            let skipped = (first.0 - end.0) as usize;
            let records = overlay.source.records(partition, skipped).await?;
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push_columns(&records, 0..records.len());
            batches.push(builder.build(first, LeaderEpoch::NONE).map_err(malformed)?);
        }
        Ok(Fetched {
            batches: batches.into_iter().map(Batch::into_bytes).collect(),
            bounds,
        })
    }
}

fn malformed(error: millstream_record::Error) -> Error {
    Error::Service {
        kind: error.kind(),
        message: error.to_string(),
    }
}

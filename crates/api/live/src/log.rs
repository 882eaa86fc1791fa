//! Reads changes from the topic of a view, for its tail and for pages that are behind the tail.

use crate::budget::Reservation;
use crate::change::Change;
use crate::error::Error;
use crate::filter::Filter;
use crate::request::Position;
use bytes::Bytes;
use millstream_runtime::Compute;
use millstream_sql::{LiveView, decode_fetched};
use millstream_task::Topics;
use millstream_types::Offset;
use std::sync::Arc;

/// A page that is further behind gets a new snapshot.
const BYTES_MAX: usize = 16 << 20;
const FETCH_BYTES_MAX: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct Log {
    pub(crate) topics: Arc<dyn Topics>,
    pub(crate) compute: Compute,
    pub(crate) view: Arc<LiveView>,
}

pub(crate) enum Read {
    Changes {
        changes: Vec<Arc<Change>>,
        end: Offset,
        memory: Reservation,
    },
    /// Only a snapshot can take a page past these records.
    Gone,
    /// The partition has another leader epoch than the position.
    Elected,
}

impl Log {
    /// Reads the matching changes up to the last commit, on a compute thread. `from` must be before
    /// that commit's end.
    pub(crate) async fn read(
        &self,
        from: Position,
        filter: Arc<Filter>,
        memory: Reservation,
    ) -> Result<Read, Error> {
        let log = self.clone();
        let read = async move { log.read_here(from, &filter, memory).await };
        self.compute.run(read).await.map_err(Error::unavailable)?
    }

    async fn read_here(
        &self,
        from: Position,
        filter: &Filter,
        mut memory: Reservation,
    ) -> Result<Read, Error> {
        let mut changes = Vec::new();
        let mut next = from.offset;
        let mut end = Offset(i64::MAX);
        let mut log_bytes = 0;
        let mut bytes = 0;
        while next < end {
            let fetched = self.topics.read(self.view.partition, next, FETCH_BYTES_MAX);
            let fetched = fetched.await?;
            if fetched.bounds.leader_epoch != from.epoch {
                return Ok(Read::Elected);
            }
            // The view is the only writer, so the readable offsets always end at a commit.
            end = end.min(fetched.bounds.high_watermark);
            log_bytes += fetched.batches.iter().map(Bytes::len).sum::<usize>();
            // Compaction can have removed the tombstone of a row that the page has.
            let has_gap = next < fetched.bounds.log_start || fetched.gaps_end(next).is_some();
            if has_gap || log_bytes > BYTES_MAX {
                return Ok(Read::Gone);
            }
            let records;
            (records, next) = decode_fetched(fetched, next)?;
            // If the row that can't be encoded is current and the page's own, its snapshot fails.
            let Ok(mut found) = Change::all(&self.view, &records, filter) else {
                return Ok(Read::Gone);
            };
            found.retain(|change| change.offset < end);
            bytes += found.iter().map(Change::bytes).sum::<usize>();
            if bytes > memory.bytes_max() {
                return Ok(Read::Gone);
            }
            memory.resize(bytes)?;
            changes.extend(found.into_iter().map(Arc::new));
        }
        Ok(Read::Changes {
            changes,
            end,
            memory,
        })
    }
}

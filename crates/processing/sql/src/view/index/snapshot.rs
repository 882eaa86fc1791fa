//! Rows of a view at one commit, which are read in batches.

use crate::Error;
use crate::limits::{BATCH_ROWS_MAX, RESULT_BYTES_MAX};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use millstream_record::Columns;
use millstream_runtime::Compute;
use millstream_task::Error as TaskError;
use millstream_types::Offset;
use std::ops::Deref;

/// Rows of a view at a commit, in the order of their keys.
pub(crate) struct Snapshot {
    /// No batch is empty.
    pub(crate) batches: BoxStream<'static, Result<Columns, Error>>,
    /// Offset of the next change in each partition.
    pub(crate) next: Vec<Offset>,
}

impl Snapshot {
    /// Reads the first batch at once, which is all that a lookup needs. The others are read on
    /// `compute` as the reader takes them.
    pub(super) fn new<B: Deref<Target = [u8]> + 'static>(
        mut rows: impl Iterator<Item = Result<(B, B), TaskError>> + Send + 'static,
        next: Vec<Offset>,
        compute: Compute,
    ) -> Result<Self, Error> {
        let first = next_batch(&mut rows)?;
        let rest = is_full(&first).then_some((rows, compute));
        let rest = stream::try_unfold(rest, |rest| async move {
            let Some((mut rows, compute)) = rest else {
                return Ok(None);
            };
            let read = compute.run(async move { (next_batch(&mut rows), rows) });
            let (batch, rows) = read.await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })?;
            let batch = Some(batch?).filter(|batch| !batch.is_empty());
            Ok::<_, Error>(batch.map(|batch| (batch, Some((rows, compute)))))
        });
        let first = stream::iter((!first.is_empty()).then_some(Ok(first)));
        Ok(Self {
            batches: first.chain(rest).boxed(),
            next,
        })
    }
}

fn next_batch<B: Deref<Target = [u8]>>(
    rows: &mut impl Iterator<Item = Result<(B, B), TaskError>>,
) -> Result<Columns, Error> {
    let mut records = Columns::default();
    while !is_full(&records)
        && let Some((key, value)) = rows.next().transpose()?
    {
        records.push(0, Some(&*key), Some(&*value), []);
    }
    Ok(records)
}

fn is_full(records: &Columns) -> bool {
    records.len() >= BATCH_ROWS_MAX || records.payload_bytes() >= RESULT_BYTES_MAX
}

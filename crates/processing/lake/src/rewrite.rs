//! Changes of committed rows: position deletes for upserts, and files that are written again.

use crate::error::compute;
use crate::evolve::stored_schema;
use crate::folder::Folder;
use crate::manifests::{FileChange, Live};
use crate::scan::{BATCH_ROWS, Visitor, deletes_schema};
use crate::{Encoded, Encoder, Error, Table};
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Int32Type, Int64Type, SchemaRef, TimestampMicrosecondType};
use arrow::error::ArrowError;
use millstream_schema::layout::{OFFSET, PARTITION, TIMESTAMP};
use millstream_types::{Offset, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns true for each row of a batch that is to be deleted.
pub type Pick = Arc<dyn Fn(&RecordBatch) -> Vec<bool> + Send + Sync>;

impl Table {
    /// Stages the deletion of the rows that `pick` chooses among the committed and the staged ones.
    /// It sees the live rows in their order, with `columns` in their stored types.
    /// Returns the number of newly deleted rows.
    ///
    /// # Errors
    /// Those of the store, and [`Error::Damaged`].
    pub async fn delete_rows(&mut self, columns: &[&str], pick: Pick) -> Result<u64, Error> {
        self.require_writable()?;
        let folder = self.own_folder()?;
        let columns = self.stored_columns(columns)?;
        let mut count = 0;
        for file in self.files() {
            let picked = Picked {
                pick: pick.clone(),
                deleted: folder.deleted(&file).await?,
                positions: Vec::new(),
            };
            let positions = folder.scan(&file.data, &columns, picked).await?.positions;
            let deleted = positions.len() as u64;
            count += deleted - file.deleted_rows();
            if deleted == file.data.file.record_count() {
                self.staged.files.remove_with_deletes(&file);
            } else if deleted > file.deleted_rows() {
                self.stage_deletes(&file, positions).await?;
            }
        }
        Ok(count)
    }

    /// Replaces the delete file of a data file.
    async fn stage_deletes(&mut self, file: &Live, positions: Vec<i64>) -> Result<(), Error> {
        let url = file.data.file.file_path();
        let owned = url.to_owned();
        let encode = async move { encode_deletes(&owned, &positions) };
        let encoded = compute(&self.runtime, encode).await?;
        let entry = self
            .upload(encoded, file.data.name.order, Some(url))
            .await?;
        if let Some(former) = &file.deletes {
            self.staged.files.remove(former);
        }
        self.staged.files.added.push(entry);
        Ok(())
    }

    /// Writes the files that have these rows again without them, in one commit.
    pub(crate) async fn erase(
        &mut self,
        rows: BTreeSet<(PartitionIndex, Offset)>,
    ) -> Result<(), Error> {
        self.require_writable()?;
        let folder = self.own_folder()?;
        let mut change = self.change_with_notes();
        for (partition, offset) in &rows {
            let position = change.progress.partitions.get_mut(partition);
            let position = position.filter(|one| *offset < one.next).ok_or_else(|| {
                self.unsupported(format!("it lacks offset {offset} of partition {partition}"))
            })?;
            position.erased_to = position.erased_to.max(*offset + 1);
            position.exact_from = position.exact_from.max(position.erased_to);
        }
        let offsets: BTreeSet<i64> = rows.iter().map(|(_, offset)| offset.0).collect();
        let keep: Keep = Arc::new(move |row: &Row| !rows.contains(&(row.partition, row.offset)));
        for file in self.files() {
            let (first, last) = self.bounds(&file, OFFSET);
            let may_have = offsets.range(first..=last).next().is_some();
            if may_have && self.count_dropped(&folder, &file, &keep).await? > 0 {
                self.rewrite(&folder, &[file], Some(&keep), &mut change.files)
                    .await?;
            }
        }
        self.publish(change).await
    }

    /// Removes the rows from these offsets on, which the log has lost, and continues there. Rows
    /// that they had replaced in an upsert table do not come back.
    ///
    /// # Errors
    /// Those of a commit, and [`Error::Damaged`].
    pub async fn rewind(&mut self, to: &BTreeMap<PartitionIndex, Offset>) -> Result<(), Error> {
        self.require_writable()?;
        self.require_nothing_staged()?;
        let folder = self.own_folder()?;
        let Some(lowest) = to.values().min().copied() else {
            return Ok(());
        };
        let ends = to.clone();
        let keep: Keep =
            Arc::new(move |row: &Row| ends.get(&row.partition).is_none_or(|end| row.offset < *end));
        let mut change = self.change_with_notes();
        for file in self.files() {
            let (_, last) = self.bounds(&file, OFFSET);
            if last >= lowest.0 && self.count_dropped(&folder, &file, &keep).await? > 0 {
                self.rewrite(&folder, &[file], Some(&keep), &mut change.files)
                    .await?;
            }
        }
        for (partition, offset) in to {
            if let Some(position) = change.progress.partitions.get_mut(partition) {
                position.rewind(*offset);
            }
        }
        self.publish(change).await
    }

    /// Adds to `change` the replacement of neighbours by one file, without their deleted rows and
    /// those that `keep` refuses. The files must have the same partition value.
    pub(crate) async fn rewrite(
        &self,
        folder: &Folder,
        files: &[Live],
        keep: Option<&Keep>,
        change: &mut FileChange,
    ) -> Result<(), Error> {
        let Some(first) = files.first() else {
            return Ok(());
        };
        let _turn = folder.lake.0.rewriting.lock().await;
        let columns = stored_schema(self.metadata().current_schema())?;
        let mut encoder = self
            .encoder()?
            .with_partition(first.data.file.partition().clone());
        for file in files {
            let deleted = folder.deleted(file).await?;
            let copy = Copier {
                encoder,
                deleted,
                keep: keep.cloned(),
            };
            encoder = folder.scan(&file.data, &columns, copy).await?.encoder;
        }
        let encoded = compute(&self.runtime, async move { encoder.finish() }).await?;
        if encoded.rows > 0 {
            let entry = self.upload(encoded, first.data.name.order, None).await?;
            change.added.push(entry);
        }
        for file in files {
            change.remove_with_deletes(file);
        }
        Ok(())
    }

    /// Counts the rows of a file that `keep` refuses.
    pub(crate) async fn count_dropped(
        &self,
        folder: &Folder,
        file: &Live,
        keep: &Keep,
    ) -> Result<usize, Error> {
        let columns = self.stored_columns(&[PARTITION, OFFSET, TIMESTAMP])?;
        let counter = Dropped {
            keep: keep.clone(),
            count: 0,
        };
        Ok(folder.scan(&file.data, &columns, counter).await?.count)
    }

    /// Returns the bounds of a column in a file, or the widest ones if they are unknown.
    pub(crate) fn bounds(&self, file: &Live, column: &str) -> (i64, i64) {
        let id = self.metadata().current_schema().field_id_by_name(column);
        let bounds = id.and_then(|id| file.data.bounds(id));
        bounds.unwrap_or((i64::MIN, i64::MAX))
    }

    fn stored_columns(&self, names: &[&str]) -> Result<SchemaRef, Error> {
        let all = stored_schema(self.schema())?;
        let indexes = names.iter().map(|name| all.index_of(name));
        let indexes = indexes.collect::<Result<Vec<usize>, _>>()?;
        Ok(Arc::new(all.project(&indexes)?))
    }

    pub(crate) fn own_folder(&self) -> Result<Folder, Error> {
        self.folder.clone().ok_or_else(|| {
            self.unsupported("rows can only be appended to a table of an outside catalog")
        })
    }
}

/// Position and time of a row.
pub(crate) struct Row {
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub timestamp_micros: i64,
}

impl Row {
    pub fn is_below(&self, starts: &BTreeMap<PartitionIndex, Offset>) -> bool {
        let start = starts.get(&self.partition);
        start.is_some_and(|start| self.offset < *start)
    }
}

/// Returns whether a row stays.
pub(crate) type Keep = Arc<dyn Fn(&Row) -> bool + Send + Sync>;

/// Applies `keep` to each row of a batch in stored types.
pub(crate) fn kept(batch: &RecordBatch, keep: &Keep) -> Result<Vec<bool>, ArrowError> {
    let columns = || {
        let partitions = batch
            .column_by_name(PARTITION)?
            .as_primitive_opt::<Int32Type>()?;
        let offsets = batch
            .column_by_name(OFFSET)?
            .as_primitive_opt::<Int64Type>()?;
        let times = batch.column_by_name(TIMESTAMP)?;
        Some((
            partitions,
            offsets,
            times.as_primitive_opt::<TimestampMicrosecondType>()?,
        ))
    };
    let (partitions, offsets, times) = columns().ok_or_else(|| {
        ArrowError::SchemaError("the positions of the rows are missing".to_owned())
    })?;
    let rows = (0..batch.num_rows()).map(|index| Row {
        partition: PartitionIndex(partitions.value(index)),
        offset: Offset(offsets.value(index)),
        timestamp_micros: times.value(index),
    });
    Ok(rows.map(|row| keep(&row)).collect())
}

struct Picked {
    pick: Pick,
    deleted: Vec<i64>,
    /// The rows that were deleted or have been picked.
    positions: Vec<i64>,
}

impl Visitor for Picked {
    fn visit(&mut self, position: i64, batch: &RecordBatch) -> Result<(), Error> {
        let mut mask = vec![true; batch.num_rows()];
        clear_deleted(&mut mask, position, &self.deleted);
        let live = filter_record_batch(batch, &BooleanArray::from(mask.clone()))?;
        let mut picks = (self.pick)(&live).into_iter();
        for (position, is_live) in (position..).zip(mask) {
            if !is_live || picks.next() == Some(true) {
                self.positions.push(position);
            }
        }
        Ok(())
    }
}

struct Dropped {
    keep: Keep,
    count: usize,
}

impl Visitor for Dropped {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        let kept = kept(batch, &self.keep)?;
        self.count += kept.into_iter().filter(|is_kept| !is_kept).count();
        Ok(())
    }
}

struct Copier {
    encoder: Encoder,
    deleted: Vec<i64>,
    keep: Option<Keep>,
}

impl Visitor for Copier {
    fn visit(&mut self, position: i64, batch: &RecordBatch) -> Result<(), Error> {
        let mut mask = match &self.keep {
            Some(keep) => kept(batch, keep)?,
            None if self.deleted.is_empty() => return self.encoder.write(batch),
            None => vec![true; batch.num_rows()],
        };
        clear_deleted(&mut mask, position, &self.deleted);
        let rows = filter_record_batch(batch, &BooleanArray::from(mask))?;
        self.encoder.write(&rows)
    }
}

/// Clears the deleted rows in the mask of a batch that starts at `position` of its file.
fn clear_deleted(mask: &mut [bool], position: i64, deleted: &[i64]) {
    for one in &deleted[deleted.partition_point(|one| *one < position)..] {
        match mask.get_mut((one - position) as usize) {
            Some(is_live) => *is_live = false,
            None => break,
        }
    }
}

fn encode_deletes(data_url: &str, positions: &[i64]) -> Result<Encoded, Error> {
    let mut encoder = Encoder::new(Arc::new(deletes_schema()?))?;
    for chunk in positions.chunks(BATCH_ROWS) {
        let urls: ArrayRef = Arc::new(StringArray::from(vec![data_url; chunk.len()]));
        let positions: ArrayRef = Arc::new(Int64Array::from(chunk.to_vec()));
        encoder.write(&RecordBatch::try_from_iter([
            ("file_path", urls),
            ("pos", positions),
        ])?)?;
    }
    encoder.finish()
}

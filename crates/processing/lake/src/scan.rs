//! Scans of a table's files by its writer: one row group at a time, decoded on compute threads.

use crate::checksums::{self, Verified};
use crate::error::compute;
use crate::folder::Folder;
use crate::manifests::{Entry, Live};
use crate::{Error, convert_batch, evolve, field_id};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Int64Type, SchemaRef};
use iceberg::metadata_columns::{delete_file_path_field, delete_file_pos_field};
use iceberg::spec::Schema;
use parquet::DecodeResult;
use parquet::arrow::ProjectionMask;
use parquet::arrow::push_decoder::{ParquetPushDecoder, ParquetPushDecoderBuilder};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use std::sync::Arc;

pub(crate) const BATCH_ROWS: usize = 8192;

/// Receives the rows of a scan.
pub(crate) trait Visitor: Send + 'static {
    /// Takes the rows that start at `position` of the file.
    fn visit(&mut self, position: i64, batch: &RecordBatch) -> Result<(), Error>;
}

/// Returns the schema of delete files.
pub(crate) fn deletes_schema() -> Result<Schema, Error> {
    let fields = [delete_file_path_field(), delete_file_pos_field()];
    Ok(Schema::builder()
        .with_fields(fields.map(Arc::clone))
        .build()?)
}

impl Folder {
    /// Passes all rows of a file to `visitor`, with the columns and types of `columns`.
    pub(crate) async fn scan<V: Visitor>(
        &self,
        entry: &Entry,
        columns: &SchemaRef,
        visitor: V,
    ) -> Result<V, Error> {
        let file = Verified::open(self, entry.name, entry.file.file_size_in_bytes()).await?;
        self.scan_group(&file, None, columns, visitor).await
    }

    /// Like [`Self::scan`], for one row group or all. Positions count from the first row that is read.
    pub(crate) async fn scan_group<V: Visitor>(
        &self,
        file: &Verified,
        group: Option<usize>,
        columns: &SchemaRef,
        mut visitor: V,
    ) -> Result<V, Error> {
        let mut decoder = decoder(file, group, columns)?;
        let mut position = 0;
        loop {
            let next = decoder.try_next_reader()?;
            let reader = match next {
                DecodeResult::Finished => return Ok(visitor),
                DecodeResult::Data(reader) => reader,
                DecodeResult::NeedsData(ranges) => {
                    for range in ranges {
                        let content = file.read(range.clone()).await?;
                        decoder.push_range(range, content)?;
                    }
                    continue;
                }
            };
            let columns = columns.clone();
            let decode = async move {
                for batch in reader {
                    let batch = convert_batch(&batch?, &columns)?;
                    visitor.visit(position, &batch)?;
                    position += batch.num_rows() as i64;
                    tokio::task::yield_now().await;
                }
                Ok::<_, Error>((visitor, position))
            };
            (visitor, position) = compute(&self.lake.0.runtime, decode).await?;
        }
    }

    /// Returns the positions of a file's deleted rows, in ascending order.
    pub(crate) async fn deleted(&self, file: &Live) -> Result<Vec<i64>, Error> {
        let Some(deletes) = &file.deletes else {
            return Ok(Vec::new());
        };
        let positions = Arc::new(evolve::stored_schema(&deletes_schema()?)?.project(&[1])?);
        let found = self
            .scan(deletes, &positions, Positions(Vec::new()))
            .await?;
        Ok(found.0)
    }
}

struct Positions(Vec<i64>);

impl Visitor for Positions {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        let positions = batch.column(0).as_primitive::<Int64Type>();
        self.0.extend_from_slice(positions.values());
        Ok(())
    }
}

pub(crate) fn metadata(file: &Verified) -> Result<ParquetMetaData, Error> {
    let footer = checksums::footer(&file.tail).unwrap_or_default();
    Ok(ParquetMetaDataReader::decode_metadata(footer)?)
}

fn decoder(
    file: &Verified,
    group: Option<usize>,
    columns: &SchemaRef,
) -> Result<ParquetPushDecoder, Error> {
    let mut builder = ParquetPushDecoderBuilder::try_new_decoder(Arc::new(metadata(file)?))?;
    if let Some(group) = group {
        builder = builder.with_row_groups(vec![group]);
    }
    let wanted: Vec<Option<i32>> = columns.fields().iter().map(|one| field_id(one)).collect();
    let fields = builder.schema().fields().iter().enumerate();
    let roots = fields.filter(|(_, field)| wanted.contains(&field_id(field)));
    let mask = ProjectionMask::roots(builder.parquet_schema(), roots.map(|(index, _)| index));
    let builder = builder.with_projection(mask).with_batch_size(BATCH_ROWS);
    Ok(builder.build()?)
}

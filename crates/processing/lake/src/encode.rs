//! Parquet files in memory, with the statistics that a manifest needs.

use crate::convert::Conversion;
use crate::raw::{RAW_KEY, RAW_VALUE};
use crate::{Error, checksums, convert_batch, evolve};
use arrow::array::{Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use iceberg::metadata_columns::RESERVED_FIELD_ID_DELETE_FILE_PATH;
use iceberg::spec::{
    DataContentType, DataFile, DataFileBuilder, DataFileFormat, Datum, PrimitiveType, Schema,
    Struct,
};
use millstream_runtime::MemorySize;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, Type as PhysicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use std::collections::HashMap;
use std::sync::Arc;

/// Size of a full file.
const FILE_BYTES: usize = 64 << 20;
const ROW_GROUP_ROWS: usize = 128 << 10;
/// Size of a row group as Arrow arrays. It bounds the batches of every reader.
const ROW_GROUP_BYTES: usize = 64 << 20;

/// Encodes rows as one file. It does no I/O, and belongs on a compute thread.
pub struct Encoder {
    schema: Arc<Schema>,
    pub(crate) stored: SchemaRef,
    /// The stored schema with the names of the file.
    file: SchemaRef,
    writer: ArrowWriter<Vec<u8>>,
    conversion: Conversion,
    rows: u64,
    row_group_bytes: usize,
    partition: Struct,
}

impl Encoder {
    pub(crate) fn new(schema: Arc<Schema>) -> Result<Self, Error> {
        let stored = evolve::stored_schema(&schema)?;
        let file = evolve::file_schema(&schema)?;
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_row_count(Some(ROW_GROUP_ROWS));
        // Bounds leave out NaN, which SQL orders above all numbers. A reader would skip its rows.
        for column in ArrowSchemaConverter::new().convert(&file)?.columns() {
            if let PhysicalType::FLOAT | PhysicalType::DOUBLE = column.physical_type() {
                let path = column.path().clone();
                properties =
                    properties.set_column_statistics_enabled(path, EnabledStatistics::None);
            }
        }
        for (at, _) in [RAW_KEY, RAW_VALUE]
            .iter()
            .filter_map(|name| stored.fields().find(name))
        {
            let name = file.field(at).name().as_str();
            properties = properties
                .set_column_statistics_enabled(name.into(), EnabledStatistics::None)
                .set_column_dictionary_enabled(name.into(), false);
        }
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_skip_arrow_metadata(true);
        Ok(Self {
            writer: ArrowWriter::try_new_with_options(Vec::new(), file.clone(), options)?,
            schema,
            stored,
            file,
            conversion: Conversion {
                is_storing: true,
                clamped: 0,
            },
            rows: 0,
            row_group_bytes: 0,
            partition: Struct::empty(),
        })
    }

    /// Sets the partition value, which all rows of the file must have.
    #[must_use]
    pub fn with_partition(self, partition: Struct) -> Self {
        Self { partition, ..self }
    }

    /// Adds rows that have the columns of the topic.
    ///
    /// # Errors
    /// The rows have other columns.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let batch = self.conversion.batch(batch, &self.stored)?;
        let batch = convert_batch(&batch, &self.file)?;
        self.writer.write(&batch)?;
        self.rows += batch.num_rows() as u64;
        if self.writer.in_progress_rows() <= batch.num_rows() {
            self.row_group_bytes = 0;
        }
        for column in batch.columns() {
            self.row_group_bytes += column.to_data().get_slice_memory_size()?;
        }
        if self.row_group_bytes >= ROW_GROUP_BYTES {
            self.writer.flush()?;
        }
        Ok(())
    }

    #[must_use]
    pub const fn rows(&self) -> u64 {
        self.rows
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.writer.bytes_written() + self.writer.memory_size()
    }

    #[must_use]
    pub fn is_full(&self, size: MemorySize) -> bool {
        self.writer.bytes_written() + self.writer.in_progress_size() >= size.scale(FILE_BYTES)
    }

    /// Completes the file.
    ///
    /// # Errors
    /// Those of the Parquet writer.
    pub fn finish(mut self) -> Result<Encoded, Error> {
        let metadata = self.writer.finish()?;
        self.writer.sync().map_err(ParquetError::from)?;
        let mut content = std::mem::take(self.writer.inner_mut());
        let tail_bytes = checksums::insert(&mut content)
            .ok_or_else(|| ParquetError::General("the footer is missing".to_owned()))?;
        Ok(Encoded {
            content: content.into(),
            tail_bytes,
            rows: self.rows,
            clamped: self.conversion.clamped,
            statistics: Statistics::of(&metadata, &self.schema),
            partition: self.partition,
        })
    }
}

/// A complete file.
pub struct Encoded {
    pub(crate) content: Bytes,
    tail_bytes: usize,
    pub(crate) rows: u64,
    pub(crate) clamped: u64,
    statistics: Statistics,
    partition: Struct,
}

impl Encoded {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.content.len() as u64
    }

    pub(crate) fn tail(&self) -> &[u8] {
        &self.content[self.content.len() - self.tail_bytes..]
    }

    /// Describes the file for a manifest. `deletes_from` is the data file of a delete file.
    pub(crate) fn describe(
        self,
        url: String,
        deletes_from: Option<&str>,
    ) -> Result<DataFile, Error> {
        let bytes = self.bytes();
        let mut statistics = self.statistics;
        let mut content = DataContentType::Data;
        if let Some(data) = deletes_from {
            // Readers find the data file by equal bounds, and Parquet's are truncated.
            let id = RESERVED_FIELD_ID_DELETE_FILE_PATH;
            statistics.lower.insert(id, Datum::string(data));
            statistics.upper.insert(id, Datum::string(data));
            content = DataContentType::PositionDeletes;
        }
        DataFileBuilder::default()
            .content(content)
            .file_path(url)
            .file_format(DataFileFormat::Parquet)
            .partition(self.partition)
            .record_count(self.rows)
            .file_size_in_bytes(bytes)
            .value_counts(statistics.values)
            .null_value_counts(statistics.nulls)
            .lower_bounds(statistics.lower)
            .upper_bounds(statistics.upper)
            .referenced_data_file(deletes_from.map(str::to_owned))
            .build()
            .map_err(Error::iceberg)
    }
}

/// Statistics of the columns that are not nested, by field id. The `iceberg` crate leaves out row
/// groups with truncated bounds, which makes those of the file too narrow.
#[derive(Default)]
struct Statistics {
    values: HashMap<i32, u64>,
    nulls: HashMap<i32, u64>,
    lower: HashMap<i32, Datum>,
    upper: HashMap<i32, Datum>,
}

impl Statistics {
    fn of(metadata: &ParquetMetaData, schema: &Schema) -> Self {
        let mut all = Self::default();
        let leaves = metadata.file_metadata().schema_descr().columns();
        for (index, leaf) in leaves.iter().enumerate() {
            if leaf.path().parts().len() > 1 {
                continue;
            }
            let id = leaf.self_type().get_basic_info().id();
            let groups = metadata.row_groups().iter();
            let chunks: Vec<&ColumnChunkMetaData> = groups.map(|one| one.column(index)).collect();
            let nulls = chunks.iter().map(|one| one.statistics()?.null_count_opt());
            if let Some(nulls) = nulls.sum::<Option<u64>>() {
                let values = chunks.iter().map(|one| one.num_values() as u64);
                all.values.insert(id, values.sum());
                all.nulls.insert(id, nulls);
            }
            let field = schema.field_by_id(id);
            let stored = field.and_then(|field| field.field_type.as_primitive_type());
            if let Some((lower, upper)) = stored.and_then(|stored| bounds(&chunks, stored)) {
                all.lower.insert(id, lower);
                all.upper.insert(id, upper);
            }
        }
        all
    }
}

/// Returns the bounds of a column whose type Parquet and Iceberg encode alike. A truncated bound of
/// a string is still a bound.
fn bounds(chunks: &[&ColumnChunkMetaData], stored: &PrimitiveType) -> Option<(Datum, Datum)> {
    use PrimitiveType::{Boolean, Date, Int, Long, String as Text, Timestamp, Timestamptz};
    if !matches!(
        stored,
        Boolean | Int | Long | Date | Timestamp | Timestamptz | Text
    ) {
        return None;
    }
    let mut all: Option<(Datum, Datum)> = None;
    for chunk in chunks {
        let statistics = chunk.statistics()?;
        if statistics.null_count_opt() == Some(chunk.num_values() as u64) {
            continue;
        }
        let min = Datum::try_from_bytes(statistics.min_bytes_opt()?, stored.clone()).ok()?;
        let max = Datum::try_from_bytes(statistics.max_bytes_opt()?, stored.clone()).ok()?;
        all = Some(match all {
            None => (min, max),
            Some((lower, upper)) => (
                if min < lower { min } else { lower },
                if max > upper { max } else { upper },
            ),
        });
    }
    all
}

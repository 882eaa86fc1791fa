//! Decoded footers of Parquet files, which a process keeps between its queries.

use super::{DataFile, Files};
use crate::Error;
use arrow::datatypes::TimeUnit;
use datafusion::datasource::file_format::parquet::Int96Coercer;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The cache is emptied at this size, which an idle worker may keep.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// Cost of an entry without its footer.
const ENTRY_BYTES: usize = 1 << 10;
/// Size of the first read, which has most footers completely.
const TAIL_BYTES: u64 = 64 << 10;
/// A file ends with the length of its footer and these bytes.
const MAGIC: &[u8; 4] = b"PAR1";
const END_BYTES: usize = 8;

pub(crate) type Footer = ArrowReaderMetadata;

#[derive(Default)]
pub(crate) struct Footers(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    footers: HashMap<(String, String), Arc<OnceCell<Footer>>>,
    bytes: usize,
}

impl Footers {
    pub(crate) async fn get(&self, files: &dyn Files, file: &DataFile) -> Result<Footer, Error> {
        let entry = self.entry(file);
        let load = || async {
            self.0.lock().bytes += ENTRY_BYTES;
            let footer = load(files, file).await?;
            self.0.lock().bytes += footer.metadata().memory_size();
            Ok(footer)
        };
        entry.get_or_try_init(load).await.cloned()
    }

    fn entry(&self, file: &DataFile) -> Arc<OnceCell<Footer>> {
        let mut entries = self.0.lock();
        if entries.bytes > CACHE_BYTES_MAX {
            *entries = Entries::default();
        }
        let key = (file.name.clone(), file.version.clone());
        entries.footers.entry(key).or_default().clone()
    }
}

async fn load(files: &dyn Files, file: &DataFile) -> Result<Footer, Error> {
    let last = |bytes: u64| file.read(files, file.bytes.saturating_sub(bytes)..file.bytes);
    let mut tail = last(TAIL_BYTES).await?;
    let length = tail.strip_suffix(MAGIC).and_then(|rest| rest.last_chunk());
    let length = length.ok_or_else(|| file.damaged("it has no footer"))?;
    let length = u32::from_le_bytes(*length) as usize + END_BYTES;
    if length > tail.len() && length as u64 <= file.bytes {
        tail = last(length as u64).await?;
    }
    let start = tail.len().checked_sub(length);
    let start = start.ok_or_else(|| file.damaged("its footer is longer than it"))?;
    ParquetMetaDataReader::decode_metadata(&tail[start..tail.len() - END_BYTES])
        .and_then(with_types)
        .map_err(|error| file.damaged(error))
}

fn with_types(metadata: ParquetMetaData) -> Result<Footer, ParquetError> {
    // Arrow's own schema could ask for types that the functions of SQL do not take.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let footer = Footer::try_new(Arc::new(metadata), options)?;
    // As nanoseconds, Spark's timestamps would wrap around after the year 2262.
    let unit = TimeUnit::Microsecond;
    let Some(schema) = Int96Coercer::new(footer.parquet_schema(), footer.schema(), &unit).coerce()
    else {
        return Ok(footer);
    };
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    Footer::try_new(footer.metadata().clone(), options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::util::display::array_value_to_string;
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
    use parquet::data_type::{Int96, Int96Type};
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    #[test]
    fn an_int96_timestamp_reaches_the_year_9999() {
        const JULIAN_DAY: u32 = 5_373_484;
        let schema = parse_message_type("message m { required int96 at; }").unwrap();
        let writer = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::default());
        let mut writer = writer.unwrap();
        let mut group = writer.next_row_group().unwrap();
        let mut column = group.next_column().unwrap().unwrap();
        let values = [Int96::from(vec![0, 0, JULIAN_DAY])];
        let typed = column.typed::<Int96Type>();
        typed.write_batch(&values, None, None).unwrap();
        column.close().unwrap();
        group.close().unwrap();
        let file = bytes::Bytes::from(writer.into_inner().unwrap());
        let metadata = ParquetMetaDataReader::new().parse_and_finish(&file);
        let footer = with_types(metadata.unwrap()).unwrap();
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, footer);
        let batch = reader.build().unwrap().next().unwrap().unwrap();
        let text = array_value_to_string(batch.column(0), 0).unwrap();
        assert_eq!(text, "9999-12-31T00:00:00");
    }
}

//! Decoded footers of Parquet files, which a process keeps between its queries.

use super::{DataFile, Files};
use crate::Error;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::file::metadata::ParquetMetaDataReader;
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

pub(super) type Footer = ArrowReaderMetadata;

#[derive(Default)]
pub(super) struct Footers(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    footers: HashMap<(String, String), Arc<OnceCell<Footer>>>,
    bytes: usize,
}

impl Footers {
    pub(super) async fn get(&self, files: &dyn Files, file: &DataFile) -> Result<Footer, Error> {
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
    // Arrow's own schema could ask for types that the functions of SQL do not take.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    ParquetMetaDataReader::decode_metadata(&tail[start..tail.len() - END_BYTES])
        .and_then(|metadata| Footer::try_new(Arc::new(metadata), options))
        .map_err(|error| file.damaged(error))
}

//! Spill files. They lose their names at once, so the system frees them however the worker ends.
//! DataFusion's own files are read by new threads, whose stacks would exceed the worker's memory.

use crate::both::limits::no_disk;
use crate::{Error, Limits};
use bytes::Bytes;
use datafusion::common::{Result, resources_err};
use datafusion::execution::{SpillFile, SpillWriter, TempFileFactory};
use futures::stream::{self, BoxStream};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

const READ_BYTES: usize = 64 << 10;

/// The files of one query.
#[derive(Clone)]
pub(super) struct SpillFiles {
    limits: Limits,
    bytes: Arc<AtomicU64>,
    /// Arrow's writer keeps only the text of an error.
    failure: Arc<OnceLock<Error>>,
}

struct OpenFile {
    file: File,
    bytes: AtomicU64,
    all: SpillFiles,
}

struct Handle(Arc<OpenFile>);

impl SpillFiles {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            bytes: Arc::default(),
            failure: Arc::default(),
        }
    }

    pub(super) fn failure(&self) -> Option<Error> {
        self.failure.get().cloned()
    }

    fn create(&self) -> io::Result<File> {
        static FILES: AtomicU64 = AtomicU64::new(0);
        let name = format!("{}-{}", std::process::id(), FILES.fetch_add(1, Relaxed));
        let path = self.limits.spill_folder.join(name);
        fs::create_dir_all(&self.limits.spill_folder)?;
        let file = File::create_new(&path)?;
        fs::remove_file(path).map(|()| file)
    }

    fn fail(&self, error: &io::Error) {
        let folder = self.limits.spill_folder.display();
        let cause = format!("its files in {folder} failed: {error}; free disk space");
        self.failure.get_or_init(|| no_disk(&cause));
    }
}

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, description: &str) -> Result<Arc<dyn SpillFile>> {
        // This join can return wrong rows after it has spilled.
        if description.starts_with("NestedLoopJoin") {
            return resources_err!("a join without an equality can't use the disk");
        }
        Ok(Arc::new(Handle(Arc::new(OpenFile {
            file: self.create().inspect_err(|error| self.fail(error))?,
            bytes: AtomicU64::new(0),
            all: self.clone(),
        }))))
    }
}

impl SpillFile for Handle {
    fn size(&self) -> Option<u64> {
        Some(self.0.bytes.load(Relaxed))
    }

    fn read_stream(&self) -> Result<BoxStream<'static, Result<Bytes>>> {
        let open = self.0.clone();
        let end = open.bytes.load(Relaxed);
        let read = move |start: u64| -> Result<Bytes> {
            let mut chunk = vec![0; READ_BYTES.min((end - start) as usize)];
            open.file.read_exact_at(&mut chunk, start)?;
            Ok(chunk.into())
        };
        Ok(Box::pin(stream::iter(
            (0..end).step_by(READ_BYTES).map(read),
        )))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(Self(self.0.clone())))
    }
}

impl Write for Handle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let all = &self.0.all;
        let limit = all.limits.spill_bytes_max;
        let length = bytes.len() as u64;
        let start = self.0.bytes.fetch_add(length, Relaxed);
        if all.bytes.fetch_add(length, Relaxed) + length > limit {
            let cause = format!("needs more than {limit} bytes of disk; raise sql.spill.bytes");
            all.failure.get_or_init(|| no_disk(&cause));
            return Err(io::Error::other(cause));
        }
        let written = self.0.file.write_all_at(bytes, start);
        written.inspect_err(|error| all.fail(error))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SpillWriter for Handle {
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.all.bytes.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}

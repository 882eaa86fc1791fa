//! Sorted entries on disk that follow no topic, for work that needs more room than memory has.

use super::Copies;
use crate::Error;
use millstream_local_copy::{Limits, LocalCopy, Position};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

/// A local copy that only its holder writes. The node's sweep deletes one that was dropped.
pub struct Scratch {
    copies: Copies,
    folder: PathBuf,
    copy: Arc<Mutex<LocalCopy>>,
}

impl Copies {
    /// Creates an empty scratch copy, in place of an earlier one with this name.
    pub(crate) async fn scratch(&self, name: &str, memory_bytes: usize) -> Result<Scratch, Error> {
        let folder = self.root()?.join(format!("scratch-{name}"));
        // A buffer needs several times the size of its entries.
        let limits = Limits {
            cache_bytes: memory_bytes / 4,
            buffer_bytes: memory_bytes / 8,
        };
        let path = folder.clone();
        let created = self.blocking(move || LocalCopy::create(&path, limits));
        let copy = Arc::new(Mutex::new(created.await??));
        Ok(Scratch {
            copies: self.clone(),
            folder,
            copy,
        })
    }
}

impl Scratch {
    /// Lets `work` read and change the entries, on a thread that may block.
    ///
    /// # Errors
    /// Those of `work`, or the disk is short of space or has failed.
    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LocalCopy) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.copies.check_space().await?;
        let copy = self.copy.clone();
        let done = self.copies.blocking(move || {
            let mut copy = copy.lock();
            let result = work(&mut copy)?;
            copy.advance(Position {
                text: String::new(),
                is_urgent: false,
            })?;
            Ok(result)
        });
        done.await?
    }

    /// Deletes the files.
    pub async fn remove(self) {
        let copy = self.copy;
        if self.copies.blocking(move || drop(copy)).await.is_ok() {
            self.copies.remove(self.folder).await;
        }
    }
}

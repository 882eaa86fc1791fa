//! The local copies of a node. A *local copy* has the newest record of each key of a compacted
//! partition on disk, sorted by key, for state that does not fit in memory.
//!
//! Each copied partition has one folder for each purpose. A copy can be built again from the log,
//! so the log has priority on the disk, and a folder that is not open may be deleted at any time.

mod partition;
pub(crate) mod place;
mod scratch;

pub use partition::PartitionCopy;
pub use scratch::Scratch;

use crate::Error;
use crate::context::Context;
use millstream_local_copy::Limits;
use millstream_runtime::RESERVE_FREE_BYTES_MIN;
use millstream_types::{ErrorKind, TopicId, TopicPartition};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Copies leave a tenth of the disk to the log, but not more than this.
const RESERVED_BYTES_MAX: u64 = 10 << 30;
/// Time in which the holders of copies notice a lack of space, and close them.
const CLOSE_WAIT: Duration = Duration::from_secs(10);
/// Purpose of the copy of a changelog.
pub(crate) const STATE_PURPOSE: &str = "state";

/// The records that a copy has.
#[derive(Debug, Clone)]
pub struct CopySource {
    /// Topic name, for messages.
    pub topic: String,
    /// A partition of a compacted topic.
    pub partition: TopicPartition,
    /// The copy has the records whose keys start with it, and their keys without it. A null key
    /// counts as empty.
    pub prefix: &'static [u8],
    /// A word that separates the copies of one partition.
    pub purpose: String,
    /// Limits on the memory of the copy.
    pub limits: Limits,
}

impl CopySource {
    pub(crate) fn folder_name(&self) -> String {
        let TopicPartition { topic, partition } = self.partition;
        format!("{}-{partition}-{}", topic.0.simple(), self.purpose)
    }
}

/// Access to the local copies of a node.
#[derive(Clone)]
pub struct Copies {
    context: Arc<Context>,
    /// Limit of the space that the copies leave to the log.
    reserved_bytes_max: u64,
}

impl Copies {
    pub(crate) fn new(context: &Arc<Context>) -> Self {
        Self {
            context: context.clone(),
            reserved_bytes_max: RESERVED_BYTES_MAX,
        }
    }

    /// Returns access for copies that are deleted soon. They may take an eighth of the space that is
    /// free now, even of the log's share, so that small ones also fit on a full disk.
    pub(crate) async fn temporary(mut self) -> Self {
        if let Some((free, _)) = self.space().await {
            let left = free - free / 8;
            self.reserved_bytes_max = left.clamp(RESERVE_FREE_BYTES_MIN, RESERVED_BYTES_MAX);
        }
        self
    }

    /// Returns whether the host has a folder for copies.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.context.config.copies.is_some()
    }

    /// Returns whether the host has a folder for copies, and the log does not need its disk.
    pub async fn has_room(&self) -> bool {
        self.check_space().await.is_ok()
    }

    /// Returns whether a copy exists, however old it is.
    #[must_use]
    pub fn exists(&self, source: &CopySource) -> bool {
        let folder = self.root().map(|root| root.join(source.folder_name()));
        folder.is_ok_and(|folder| millstream_local_copy::exists(&folder))
    }

    /// Opens a copy, or an empty one in place of a missing or damaged one. It waits some seconds for
    /// another holder.
    ///
    /// # Errors
    /// The copy is still held, the disk is short of space or has failed, or errors of the log.
    pub async fn open(&self, source: CopySource) -> Result<PartitionCopy, Error> {
        let folder = self.root()?.join(source.folder_name());
        self.check_space().await?;
        PartitionCopy::open(self.clone(), source, folder).await
    }

    /// Fails, with a kind that is not retriable, if the log needs the rest of the disk.
    pub(crate) async fn check_space(&self) -> Result<(), Error> {
        let root = self.root()?;
        // A failed disk fails the next write.
        let Some((free, total)) = self.space().await else {
            return Ok(());
        };
        let reserved = (total / 10).min(self.reserved_bytes_max);
        if free >= reserved {
            return Ok(());
        }
        let message = format!(
            "the disk of {} has {} MiB free, and state on disk leaves {} MiB to the log: delete topics or enlarge the disk, then resume or try again",
            root.display(),
            free >> 20,
            reserved >> 20
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Deletes the copies of deleted topics and those with the folder names `unneeded`, and then
    /// others while the disk is short of space. Copies that are open stay. Returns false if there
    /// was an unneeded copy, which may then need another sweep.
    pub(crate) async fn sweep(&self, unneeded: BTreeSet<String>) -> bool {
        // The listing precedes that of the topics, so that it has no copy of a newer topic.
        let folders = self.folders().await;
        if folders.is_empty() {
            return true;
        }
        let count = folders.len();
        let topics = self.context.topics.topics().into_iter();
        let ids: BTreeSet<_> = topics.map(|one| one.id.0.simple().to_string()).collect();
        let mut needed = Vec::new();
        for folder in folders {
            let name = folder.file_name().unwrap_or_default().to_string_lossy();
            let topic = name.split('-').next().unwrap_or_default();
            if unneeded.contains(&*name) || !ids.contains(topic) {
                self.remove(folder).await;
            } else {
                needed.push((name.ends_with(STATE_PURPOSE), folder));
            }
        }
        let is_clean = needed.len() == count;
        if self.has_room().await {
            return is_clean;
        }
        self.context.runtime.clock.sleep(CLOSE_WAIT).await;
        // State comes last, because its deployment waits while it is built again.
        needed.sort_unstable();
        for (_, folder) in needed {
            if self.has_room().await {
                break;
            }
            self.remove(folder).await;
        }
        is_clean
    }

    /// Deletes the closed copies for whose topic and purpose `is_unneeded` returns true.
    pub async fn remove_where(&self, is_unneeded: impl Fn(TopicId, &str) -> bool) {
        for folder in self.folders().await {
            let name = folder.file_name().unwrap_or_default().to_string_lossy();
            if let [topic, _, purpose] = name.splitn(3, '-').collect::<Vec<_>>()[..]
                && topic
                    .parse()
                    .is_ok_and(|id| is_unneeded(TopicId(id), purpose))
            {
                self.remove(folder.clone()).await;
            }
        }
    }

    async fn folders(&self) -> Vec<PathBuf> {
        let Some(root) = self.root().ok().filter(|root| root.exists()).cloned() else {
            return Vec::new();
        };
        let listing = self.blocking(move || {
            let entries = root.read_dir().into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).collect()
        });
        listing.await.unwrap_or_default()
    }

    /// Deletes a copy unless it is open. The next sweep tries again after an error.
    async fn remove(&self, folder: PathBuf) {
        let removal = self.blocking(move || match millstream_local_copy::remove(&folder) {
            Ok(()) => tracing::info!(folder = %folder.display(), "deleted a local copy"),
            Err(error) => tracing::debug!(%error, "a local copy was not deleted"),
        });
        let _ = removal.await;
    }

    /// Returns the free and the total bytes of the disk.
    async fn space(&self) -> Option<(u64, u64)> {
        let root = self.root().ok()?;
        // The folder itself may not exist yet.
        let folder = root.parent().unwrap_or(root);
        self.context.runtime.disk.space(folder).await.ok()
    }

    fn root(&self) -> Result<&PathBuf, Error> {
        let missing = || Error::new(ErrorKind::Internal, "the host has no folder for copies");
        self.context.config.copies.as_ref().ok_or_else(missing)
    }

    /// Runs `work` on a thread that may block. Work that has begun is completed in any case.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = Box::pin(async move { drop(sender.send(work())) });
        // After a panic the receiver has the error.
        let _ = self.context.runtime.disk.run(work).await;
        receiver.await.map_err(|_| {
            let message = "the work on a local copy has ended without a result";
            Error::new(ErrorKind::Internal, message)
        })
    }
}

//! Writes of objects to a local folder that survive a power failure. The object_store crate syncs
//! nothing, so it only reads, lists and deletes there.
//!
//! An object is first a *staged file* `NAME#NUMBER`, which no listing shows. It gets its name after
//! its content is synced. Otherwise a power failure could leave an empty manifest under the highest
//! number, which no later write replaces. The name is durable after [`Folder::sync`].

#[cfg(test)]
mod tests;

use crate::error::Error;
use bytes::Bytes;
use millstream_runtime::{Disk, DiskFile, OpenMode, create_private_folder};
use object_store::PutMode;
use object_store::path::Path;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempPath;
use tokio::sync::oneshot;

/// A folder of objects on the real disk.
pub struct Folder {
    root: PathBuf,
    disk: Arc<dyn Disk>,
}

impl Folder {
    /// The caller has synced the entry of `root` itself.
    #[must_use]
    pub fn new(root: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self { root, disk }
    }

    /// Writes an object, which a power failure then leaves whole or not at all. Every mode but
    /// [`PutMode::Create`] replaces an existing one.
    ///
    /// # Errors
    /// [`object_store::Error::AlreadyExists`], and errors of the disk. The object is unchanged then.
    pub async fn put(
        &self,
        object: &Path,
        content: Bytes,
        mode: PutMode,
    ) -> object_store::Result<()> {
        let staged = self.stage(object).await?;
        staged.append(content).await?;
        staged.finish(mode).await
    }

    /// Syncs an object, and the folders from its own up to the root.
    ///
    /// # Errors
    /// [`Error::Sync`].
    pub async fn sync(&self, object: &Path) -> Result<(), Error> {
        let path = self.path_of(object);
        // Release 0.4 named an object before it synced the content.
        let synced = async { self.disk.open(&path, OpenMode::Read).await?.sync().await };
        synced.await.map_err(|error| sync_error(&path, error))?;
        self.sync_folders(path.parent().unwrap_or(&path)).await
    }

    /// Syncs `first` and the folders above it, up to the root.
    pub(crate) async fn sync_folders(&self, first: &std::path::Path) -> Result<(), Error> {
        for folder in first.ancestors() {
            if !folder.starts_with(&self.root) {
                break;
            }
            let synced = self.disk.sync_dir(folder).await;
            synced.map_err(|error| sync_error(folder, error))?;
        }
        Ok(())
    }

    /// Creates an empty staged file, and its missing folders.
    pub(crate) async fn stage(&self, object: &Path) -> object_store::Result<StagedFile> {
        let target = self.path_of(object);
        let created = on_pool(&*self.disk, StagedFile::create(self.disk.clone(), target));
        created.await.map_err(write_error)
    }

    pub(crate) fn path_of(&self, object: &Path) -> PathBuf {
        let mut path = self.root.clone();
        path.extend(object.parts().map(|part| part.as_ref().to_owned()));
        path
    }
}

/// An object that has no name yet. Dropping it removes the file.
pub(crate) struct StagedFile {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    path: TempPath,
    target: PathBuf,
}

impl StagedFile {
    /// Blocks, so it must run on the disk pool.
    async fn create(disk: Arc<dyn Disk>, target: PathBuf) -> io::Result<Self> {
        // `Disk::create_dir_all` would close the folders to the other users that read the objects.
        target.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut number = 1u64;
        loop {
            let mut path = target.clone();
            path.as_mut_os_string().push(format!("#{number}"));
            let opened = disk.open(&path, OpenMode::CreateNew).await;
            match opened {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(error),
                Ok(file) => {
                    return Ok(Self {
                        disk,
                        file,
                        path: TempPath::try_from_path(path)?,
                        target,
                    });
                }
            }
        }
    }

    pub async fn append(&self, content: Bytes) -> object_store::Result<()> {
        let file = self.file.clone();
        let append = async move { file.append(&[content]).await.map(drop) };
        on_pool(&*self.disk, append).await.map_err(write_error)
    }

    /// Syncs the content, and then gives the file the name of its object.
    pub async fn finish(self, mode: PutMode) -> object_store::Result<()> {
        let Self {
            disk,
            file,
            path,
            target,
        } = self;
        let name = target.display().to_string();
        let rename = async move {
            file.sync().await?;
            // Some FUSE file systems store a file only when it is closed.
            drop(file);
            let renamed = if mode == PutMode::Create {
                path.persist_noclobber(target)
            } else {
                path.persist(target)
            };
            renamed.map_err(|failure| failure.error)
        };
        match on_pool(&*disk, rename).await {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(object_store::Error::AlreadyExists {
                    path: name,
                    source: Box::new(error),
                })
            }
            outcome => outcome.map_err(write_error),
        }
    }
}

/// Creates the private root of a store, and syncs the entries of the new folders. Returns its path
/// without symbolic links. It blocks.
pub(crate) fn create_root(path: &str) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    create_private_folder(&path)?;
    for parent in path.ancestors().skip(1).take(missing) {
        std::fs::File::open(parent)?.sync_all()?;
    }
    path.canonicalize()
}

/// Runs `work` on a thread that may block.
async fn on_pool<T: Send + 'static>(
    disk: &dyn Disk,
    work: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let work = async move {
        // A caller that was dropped needs no answer.
        let _ = sender.send(work.await);
    };
    disk.run(Box::pin(work)).await?;
    receiver.await.map_err(io::Error::other)?
}

fn write_error(error: io::Error) -> object_store::Error {
    object_store::Error::Generic {
        store: "file system",
        source: Box::new(error),
    }
}

fn sync_error(path: &std::path::Path, source: io::Error) -> Error {
    Error::Sync {
        path: path.to_owned(),
        source,
    }
}

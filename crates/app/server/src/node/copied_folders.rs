//! Detection of further data folders (`log.dirs`) that were restored from a backup.
//!
//! The quorum notices only a copy of the first folder. An old copy of another folder lacks records,
//! but the node would still count as in sync, and its followers would truncate their logs. Each
//! further folder therefore has a file that contains its own birth time and is created again at
//! every start.

use crate::{Error, Settings};
use millstream_runtime::{Disk, OpenMode};
use std::io;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "millstream.birth";
/// Folder of the tasks' state on disk, in the first data folder.
pub const LOCAL_COPIES: &str = "local-copies";

/// Makes the quorum treat the whole node as a copy if one of its further folders is a copy, and
/// deletes the state on disk of such a node.
pub async fn check(disk: &Arc<dyn Disk>, settings: &Settings) -> Result<(), Error> {
    for folder in &settings.other_dirs {
        if is_copy(&**disk, &folder.join(FILE)).await {
            tracing::warn!(folder = %folder.display(), "this data folder is a copy, so all data of the node count as a copy");
            millstream_quorum::mark_as_copy(disk.clone(), &settings.data_dir).await?;
        }
    }
    if !millstream_quorum::is_copy(disk.clone(), &settings.data_dir).await {
        return Ok(());
    }
    // The state can be newer than the restored logs, which will repeat its offsets and epochs.
    let state = settings.data_dir.join(LOCAL_COPIES);
    let removed = match disk.remove_dir_all(&state).await {
        Ok(()) => disk.sync_dir(&settings.data_dir).await,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(|error| Error::Part {
        what: "the data folder is a copy, so its state on disk must be deleted",
        reason: format!("{}: {error}", state.display()),
    })
}

/// Declares the further folders to be originals. A folder whose disk is missing or full stays as it
/// is.
pub async fn renew(disk: &dyn Disk, settings: &Settings) {
    for folder in &settings.other_dirs {
        if let Err(error) = write_birth(disk, &folder.join(FILE)).await {
            tracing::warn!(folder = %folder.display(), %error, "could not write {FILE}; a restore of this folder may go unnoticed");
        }
    }
}

async fn is_copy(disk: &dyn Disk, path: &Path) -> bool {
    let (Ok(content), Ok(Some(birth))) = (disk.read(path).await, disk.birth(path).await) else {
        return false;
    };
    String::from_utf8_lossy(&content)
        .parse::<u64>()
        .is_ok_and(|stored| stored != birth)
}

async fn write_birth(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.exists(path).await? {
        disk.remove_file(path).await?;
    }
    let file = disk.open(path, OpenMode::CreateNew).await?;
    let Some(birth) = disk.birth(path).await? else {
        return Ok(());
    };
    file.append(&[birth.to_string().into()]).await?;
    file.sync().await
}

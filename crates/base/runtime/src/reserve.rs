//! Disk space reserved by a file in the data folder. On a full disk it is released for the writes
//! that make room: a lower retention, the deletion of a topic, the start of the node.

use crate::disk::{Disk, DiskFile, OpenMode};
use bytes::Bytes;
use std::io;
use std::path::Path;

/// File name in the data folder.
const FILE: &str = "millstream.reserve";
/// Number of pieces in a full reserve.
const PIECES: u64 = 16;
/// Bytes that are released at once. Producers can use up released space, so the reserve is released
/// one piece at a time.
const PIECE: u64 = 256 << 10;
/// Free bytes that a disk needs before its reserve is filled.
pub const RESERVE_FREE_BYTES_MIN: u64 = 4 * PIECES * PIECE;

/// Fills the reserve of a data folder. A disk with little free space keeps the reserve that it has.
///
/// # Errors
/// The disk rejects the writes.
pub async fn fill_reserve(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    let (free, _) = disk.space(folder).await?;
    if free < RESERVE_FREE_BYTES_MIN {
        return Ok(());
    }
    grow(
        &*disk.open(&folder.join(FILE), OpenMode::Append).await?,
        PIECES * PIECE,
    )
    .await
}

/// Fills the reserve again if the data folder has one.
///
/// # Errors
/// The disk rejects the writes.
pub async fn refill_reserve(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    if disk.exists(&folder.join(FILE)).await? {
        fill_reserve(disk, folder).await
    } else {
        Ok(())
    }
}

/// Releases one piece of the reserve. Returns false if nothing was left.
pub async fn release_reserve(disk: &dyn Disk, folder: &Path) -> bool {
    release_above(disk, folder, 0).await
}

/// Like [`release_reserve`], for a deletion that will free `freed` bytes. Small deletions are
/// frequent, and another writer may take each released piece. They therefore leave half of the
/// reserve for the metadata and the next start.
pub async fn release_for_deletion(disk: &dyn Disk, folder: &Path, freed: u64) -> bool {
    release_above(
        disk,
        folder,
        if freed < PIECES * PIECE {
            PIECES / 2 * PIECE
        } else {
            0
        },
    )
    .await
}

/// Reserves released pieces again after a deletion, as far as the disk has room, before other
/// writers take the freed space.
pub async fn restore_reserve(disk: &dyn Disk, folder: &Path, pieces: u64) {
    if pieces > 0
        && let Ok(file) = disk.open(&folder.join(FILE), OpenMode::Append).await
    {
        // A later refill adds what does not fit now.
        let _ = grow(&*file, file.len() + pieces * PIECE).await;
    }
}

/// Releases one piece of the reserve if the disk has no space for the files that a starting node
/// writes.
pub async fn release_for_start(disk: &dyn Disk, folder: &Path) -> bool {
    let is_full = disk.space(folder).await.is_ok_and(|(free, _)| free < PIECE);
    is_full && release_reserve(disk, folder).await
}

async fn grow(file: &dyn DiskFile, len: u64) -> io::Result<()> {
    let piece = [Bytes::from(vec![
        0;
        usize::try_from(PIECE)
            .map_err(io::Error::other)?
    ])];
    while file.len() < len.min(PIECES * PIECE) {
        file.append(&piece).await?;
    }
    Ok(())
}

async fn release_above(disk: &dyn Disk, folder: &Path, kept: u64) -> bool {
    let path = folder.join(FILE);
    let release = async {
        if !disk.exists(&path).await? {
            return Ok(false);
        }
        let file = disk.open(&path, OpenMode::Append).await?;
        if file.len() <= kept {
            return Ok(false);
        }
        file.truncate(file.len().saturating_sub(PIECE)).await?;
        io::Result::Ok(true)
    };
    release.await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    #[tokio::test]
    async fn small_deletions_leave_half_of_the_reserve() {
        let disk = SimDisk::new();
        let folder = Path::new("/data");
        let mut released = [0, 0];
        disk.create_dir_durable(folder).await.unwrap();
        fill_reserve(&disk, folder).await.unwrap();
        while release_for_deletion(&disk, folder, PIECE).await {
            released[0] += 1;
        }
        restore_reserve(&disk, folder, 1).await;
        while release_for_deletion(&disk, folder, PIECES * PIECE).await {
            released[1] += 1;
        }
        assert_eq!(released, [PIECES / 2, PIECES / 2 + 1]);
    }
}

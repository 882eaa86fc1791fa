//! Disk space reserved by a file in the data folder. On a full disk it is released for the writes that make room: a lower
//! retention, the deletion of a topic, the start of the node.

use crate::disk::{Disk, OpenMode};
use bytes::Bytes;
use std::io;
use std::path::Path;

/// File name in the data folder.
const FILE: &str = "millstream.reserve";
/// Number of pieces in a full reserve.
const PIECES: u64 = 16;
/// Bytes that are released at once. Producers can use up released space, so the reserve is released one piece at a time.
const PIECE: u64 = 256 << 10;
/// Free bytes that a disk needs before its reserve is filled.
pub const RESERVE_ROOM: u64 = 4 * PIECES * PIECE;

/// Fills the reserve of a data folder. A disk with little free space keeps the reserve that it has.
///
/// # Errors
/// The disk rejects the writes.
pub async fn fill_reserve(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    let (free, _) = disk.space(folder).await?;
    if free < RESERVE_ROOM {
        return Ok(());
    }
    let file = disk.open(&folder.join(FILE), OpenMode::Append).await?;
    let piece = [Bytes::from(vec![0; usize::try_from(PIECE).map_err(io::Error::other)?])];
    while file.len() < PIECES * PIECE {
        file.append(&piece).await?;
    }
    Ok(())
}

/// Fills the reserve again if the data folder has one.
///
/// # Errors
/// The disk rejects the writes.
pub async fn refill_reserve(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    if disk.exists(&folder.join(FILE)).await? { fill_reserve(disk, folder).await } else { Ok(()) }
}

/// Releases one piece of the reserve. Returns false if nothing was left.
pub async fn release_reserve(disk: &dyn Disk, folder: &Path) -> bool {
    release_above(disk, folder, 0).await
}

/// Like [`release_reserve`], but keeps half of the reserve for the metadata and the next start. Retention runs again and again,
/// and another program may take each released piece.
pub async fn release_for_retention(disk: &dyn Disk, folder: &Path) -> bool {
    release_above(disk, folder, PIECES / 2 * PIECE).await
}

/// Releases one piece of the reserve if the disk has no space for the files that a starting node writes.
pub async fn ease_start(disk: &dyn Disk, folder: &Path) -> bool {
    let is_full = disk.space(folder).await.is_ok_and(|(free, _)| free < PIECE);
    is_full && release_reserve(disk, folder).await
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
    async fn retention_leaves_half_of_the_reserve() {
        let (disk, folder, mut released) = (SimDisk::new(), Path::new("/data"), [0, 0]);
        disk.create_dir_durable(folder).await.unwrap();
        fill_reserve(&disk, folder).await.unwrap();
        while release_for_retention(&disk, folder).await {
            released[0] += 1;
        }
        while release_reserve(&disk, folder).await {
            released[1] += 1;
        }
        assert_eq!(released, [PIECES / 2; 2]);
    }
}

//! Number that shows whether a local file system has stayed mounted on this machine. See [`crate::Disk::mount_id`].
//!
//! Btrfs and ZFS get no number, because a snapshot can replace a folder without a new mount. Network and FUSE file systems get
//! none, because another machine can use them while they stay mounted here.

use rustix::fs::{AtFlags, CWD, StatxFlags};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Values of `statfs.f_type`.
const OVERLAYFS: u32 = 0x794c_7630;
const TMPFS: u32 = 0x0102_1994;
/// `STATX_MNT_ID_UNIQUE` of Linux 6.8: a mount id that is not reused until the machine reboots.
const UNIQUE_MOUNT_ID: StatxFlags = StatxFlags::from_bits_retain(0x4000);

/// Returns the number for the file system of `path`. Blocks.
pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    match u32::try_from(rustix::fs::statfs(path).ok()?.f_type).ok()? {
        // Its files end with the mount.
        TMPFS => Some(0),
        OVERLAYFS => unique_mount_id(path),
        _ => sysfs_inode(path),
    }
}

/// ext4, XFS and F2FS create a folder in sysfs at each mount, and sysfs does not reuse inode numbers. Unlike the unique mount id,
/// this number is the same in a new mount namespace, which systemd creates at each start of the service.
fn sysfs_inode(path: &Path) -> Option<u64> {
    let device = path.metadata().ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let link = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let folder = |kind| Path::new("/sys/fs").join(kind).join(link.file_name()?).metadata().ok();
    ["ext4", "xfs", "f2fs"].into_iter().find_map(folder).map(|folder| folder.ino())
}

fn unique_mount_id(path: &Path) -> Option<u64> {
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), UNIQUE_MOUNT_ID).ok()?;
    StatxFlags::from_bits_retain(found.stx_mask).contains(UNIQUE_MOUNT_ID).then_some(found.stx_mnt_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_file_systems_have_a_number() {
        assert_eq!(mount_id(Path::new("/dev/shm")), Some(0));
        assert_eq!(mount_id(Path::new("/proc")), None);
    }
}

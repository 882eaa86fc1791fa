//! The portable forms of the calls in `linux.rs`. A form does nothing only if that costs speed
//! alone, or if [`LIMITATIONS`] names the consequence.

use crate::lower_limit;
use rustix::net::SendFlags;
use rustix::process::{Resource, getrlimit};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

/// Weaknesses of this build, for `millstream doctor`.
pub const LIMITATIONS: &[&str] = &[
    "the memory limit of an SQL worker does not cover its libraries in C",
    "queries and functions run at the priority of requests, and can delay them",
    "fetches copy their records, and a group commit syncs each file: both are slower",
    "segments are not preallocated",
    "a connection to a dead machine can take minutes to fail",
    "a node must restart after its binary is replaced, or SQL workers run the new one",
    "a daemon that a connector's program starts can outlive the connector",
    "topic names must differ in more than case",
];

/// `OPEN_MAX` of macOS. Its hard limit is infinite, but it may refuse a soft limit above this one.
const OPEN_MAX: u64 = 10_240;

/// Syncs each file and folder. `sync(2)` would not do: it may return early, and reports no error.
pub fn sync_tree(folder: &Path) -> io::Result<()> {
    sync_entries(folder)?;
    // On macOS, `fsync` leaves the data in the drive's cache. This call flushes that whole cache.
    File::open(folder)?.sync_all()
}

pub fn open_noatime(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path)
}

/// Does nothing, because `posix_fallocate` would change the length of the file.
pub fn preallocate(_file: &File, _position: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

/// Any read may wait for the disk, so the caller reads on a thread that may block.
pub fn read_cached(_file: impl AsFd, _position: u64, _buffer: &mut [u8]) -> io::Result<usize> {
    Err(ErrorKind::WouldBlock.into())
}

/// No range counts as cached, so the caller reads each one and sends its bytes.
pub fn send_file(
    _socket: impl AsFd,
    _file: BorrowedFd<'_>,
    _position: u64,
    _len: usize,
) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}

/// A send to a closed socket needs no flag, because Rust programs ignore SIGPIPE from their start.
pub const fn send_flags(_more_follows: bool) -> SendFlags {
    SendFlags::empty()
}

/// Refuses, because the mark of BSD sockets also keeps reads from returning the bytes below it.
pub fn set_low_water(_socket: impl AsFd, _bytes: usize) -> bool {
    false
}

pub fn tcp_congestion(_socket: impl AsFd) -> io::Result<String> {
    Err(ErrorKind::Unsupported.into())
}

pub fn set_tcp_congestion(_socket: impl AsFd, _name: &str) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

pub fn set_tcp_user_timeout(_socket: impl AsFd, _timeout_ms: u32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Does nothing, because the `nice` of POSIX would lower the whole process, once for each thread.
pub fn lower_thread_priority(_niceness: i32) {}

pub fn use_short_time_slice() {}

pub fn use_default_time_slice() {}

pub fn open_files_max() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX);
    Some(limit.current?.max(allowed))
}

pub fn open_files() -> Option<usize> {
    crate::count_open_files("/dev/fd")
}

pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Only turns off core dumps, unless a sandbox forbids it.
pub fn become_worker(_name: &str) {
    let _ = lower_limit(Resource::Core, 0);
}

pub fn adopt_orphans() {}

/// Does nothing, because the data limit of POSIX need not count mapped memory.
pub fn limit_memory_growth(_bytes: usize) -> io::Result<()> {
    Ok(())
}

fn sync_entries(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        match sync_entry(&entry?) {
            // The entry was deleted meanwhile, or belongs to another user, as `lost+found` does.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied
                ) => {}
            synced => synced?,
        }
    }
    Ok(())
}

fn sync_entry(entry: &fs::DirEntry) -> io::Result<()> {
    let kind = entry.file_type()?;
    if kind.is_dir() {
        sync_entries(&entry.path())?;
    } else if !kind.is_file() {
        return Ok(());
    }
    let file = File::open(entry.path())?;
    Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(&file))?)
}

//! The calls that only Linux has.

mod time_slice;

pub use time_slice::{use_default_time_slice, use_short_time_slice};

use crate::lower_limit;
use crate::procfs::status_bytes;
use rustix::fs::{FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::net::{SendFlags, sockopt};
use rustix::process::{Resource, getrlimit};
use std::ffi::c_int;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Weaknesses of this build, for `millstream doctor`.
pub const LIMITATIONS: &[&str] = &[];

/// Makes all files and names below `folder` durable, by a sync of its whole file system.
pub fn sync_tree(folder: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(folder)?)?)
}

/// Opens a file with O_NOATIME, because an update of the access time costs more than the read of a
/// small file, and would follow each append to a log. Only the owner of a file can use this flag.
pub fn open_noatime(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let flags = OFlags::NOATIME.bits().cast_signed();
    match options.custom_flags(flags).open(path) {
        Err(error) if error.raw_os_error() == Some(Errno::PERM.raw_os_error()) => {
            options.custom_flags(0).open(path)
        }
        opened => opened,
    }
}

/// Preallocates space if the file system supports it. The length of the file does not change.
pub fn preallocate(file: &File, position: u64, len: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, position, len) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        reserved => Ok(reserved?),
    }
}

/// Reads only from the page cache. Fails with `WouldBlock` if the read may wait for the disk.
pub fn read_cached(file: impl AsFd, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut slices = [IoSliceMut::new(buffer)];
    let flags = ReadWriteFlags::NOWAIT;
    Ok(rustix::io::preadv2(file, &mut slices, position, flags)?)
}

/// Sends up to `len` bytes of a file, and returns their number. It is only for ranges for which
/// [`read_cached`] does not fail with `WouldBlock`.
pub fn send_file(
    socket: impl AsFd,
    file: BorrowedFd<'_>,
    mut position: u64,
    len: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(
        socket,
        file,
        Some(&mut position),
        len,
    )?)
}

/// Returns the flags of a send. With `more_follows`, it shares packets with the next one.
pub const fn send_flags(more_follows: bool) -> SendFlags {
    if more_follows {
        SendFlags::NOSIGNAL.union(SendFlags::MORE)
    } else {
        SendFlags::NOSIGNAL
    }
}

/// Makes `socket` readable only when `bytes` bytes have arrived, its receive buffer is full, or the
/// peer has closed the connection. The result of a read does not change. If enough bytes have
/// arrived already, the socket becomes readable immediately. Returns whether the option could be
/// set.
pub fn set_low_water(socket: impl AsFd, bytes: usize) -> bool {
    let Ok(value) = c_int::try_from(bytes) else {
        return false;
    };
    let len = u32::try_from(size_of::<c_int>()).expect("four bytes");
    let fd = socket.as_fd().as_raw_fd();
    #[expect(unsafe_code, reason = "no library has this option")]
    // SAFETY: the descriptor stays open while it is borrowed, and the option value is the integer
    // whose size the call passes.
    let set = unsafe {
        libc::setsockopt(
            fd,
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const value).cast(),
            len,
        )
    };
    set == 0
}

/// Returns the name of the socket's congestion control.
pub fn tcp_congestion(socket: impl AsFd) -> io::Result<String> {
    Ok(sockopt::tcp_congestion(socket)?)
}

pub fn set_tcp_congestion(socket: impl AsFd, name: &str) -> io::Result<()> {
    Ok(sockopt::set_tcp_congestion(socket, name)?)
}

/// Ends the connection when sent bytes stay unacknowledged for this long.
pub fn set_tcp_user_timeout(socket: impl AsFd, timeout_ms: u32) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, timeout_ms)?)
}

/// Lowers the priority of the calling thread, and of the threads that it starts afterwards.
pub fn lower_thread_priority(niceness: i32) {
    // Without the required permission the thread keeps its priority.
    let _ = rustix::process::nice(niceness);
}

/// Returns the limit of open files that this process can set, or `None` if there is no limit.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// Returns the number of open file descriptors of this process.
pub fn open_files() -> Option<usize> {
    crate::count_open_files("/proc/self/fd")
}

/// Returns a path that starts the running program, even after an upgrade has replaced its file.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Names this process, makes it the first to be killed for lack of memory, and turns off its core
/// dumps. A sandbox may forbid each step.
pub fn become_worker(name: &str) {
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let _ = fs::write("/proc/self/comm", name);
    // With 1, unlike 0, Linux also pipes no core dump to a program.
    let _ = lower_limit(Resource::Core, 1);
}

/// Makes this process the parent of all its descendants whose own parents end. A sandbox may forbid it.
pub fn adopt_orphans() {
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Makes allocations fail after this process has grown by `bytes`. Linux counts whole stacks as
/// data, so all threads must exist by now.
pub fn limit_memory_growth(bytes: usize) -> io::Result<()> {
    let Some(used) = status_bytes("self", "VmData:") else {
        return Ok(());
    };
    lower_limit(Resource::Data, bytes.saturating_add(used) as u64)
}

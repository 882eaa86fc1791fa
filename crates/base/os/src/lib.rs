//! System calls that differ between Linux and macOS.
//!
//! `linux.rs` has the calls that only Linux has, and states their contracts. `portable.rs` has a
//! *portable form* of each, which needs only POSIX. macOS uses those, and the feature `portable`
//! selects them on Linux for tests.
//!
//! POSIX has no call for the boot id, the path of an open file, or the usage of another process.
//! `procfs.rs` reads them on Linux, with or without the feature, and `macos.rs` on macOS.

mod allocator;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;
#[cfg(target_os = "linux")]
mod procfs;
#[cfg(test)]
mod tests;

pub use allocator::{CountingAllocator, HeapUsage, heap_usage, shrink_lease, start_leasing};
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
#[cfg(target_os = "linux")]
pub use procfs::*;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, setrlimit};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Set if this build uses the portable forms.
pub const IS_PORTABLE: bool = cfg!(any(not(target_os = "linux"), feature = "portable"));

/// Raises the soft limit of open files to [`open_files_max`]. Its default is too low for a node:
/// 1,024 on Linux and 256 on macOS.
pub fn raise_file_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let current = open_files_max();
    if limit.current != current {
        setrlimit(Resource::Nofile, Rlimit { current, ..limit })?;
    }
    Ok(())
}

/// Makes glibc's allocator keep up to 16 MiB of freed memory per arena. By default it returns the
/// buffers of each batch to the kernel, which must clear them again for the next one.
///
/// [`trim_memory`] cannot return that memory, so a node below 2 GiB keeps less, in four arenas.
pub fn keep_freed_buffers(node_bytes: usize) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "no library has this call")]
    // SAFETY: the calls take no pointers, and the allocator itself changes these two thresholds
    // while other threads run. It reads the limit of arenas only when it needs a new one.
    unsafe {
        let kept_mib = libc::c_int::try_from(node_bytes >> 27).map_or(16, |mib| mib.clamp(4, 16));
        libc::mallopt(libc::M_MMAP_THRESHOLD, kept_mib << 19);
        libc::mallopt(libc::M_TRIM_THRESHOLD, kept_mib << 20);
        if kept_mib < 16 {
            libc::mallopt(libc::M_ARENA_MAX, 4);
        }
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = node_bytes;
}

/// Returns the freed memory that glibc's allocator keeps to the kernel.
pub fn trim_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "no library has this call")]
    // SAFETY: the call takes no pointers, and locks each arena that it changes.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Returns whether the other end of a pipe or socket is closed. Returns false for a file.
pub fn is_reader_gone(output: impl AsFd) -> bool {
    // macOS reports a hang-up only if an event is requested, and answers NVAL for terminals.
    let mut polled = [PollFd::new(&output, PollFlags::OUT)];
    let closed = PollFlags::ERR | PollFlags::HUP;
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().intersects(closed)
}

/// Returns whether this process ignores SIGHUP, as after a start by `nohup`.
#[expect(unsafe_code, reason = "no library has this call")]
pub fn ignores_hangup() -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Prepares the start of this binary with a hidden command.
pub fn own_command(name: &str) -> io::Result<Command> {
    let mut command = Command::new(own_program()?);
    command
        .arg0("millstream")
        .arg(name)
        // The environment has secrets.
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
        // Ctrl-C must reach only the node, which then stops in order.
        .process_group(0);
    Ok(command)
}

/// Replaces the standard output and error by `/dev/null`, so that their readers see their end.
#[expect(
    unsafe_code,
    reason = "the library needs another feature for this call"
)]
pub fn close_outputs() -> io::Result<()> {
    let null = std::fs::File::options().write(true).open("/dev/null")?;
    for output in [libc::STDOUT_FILENO, libc::STDERR_FILENO] {
        // SAFETY: the call takes no pointers, and both descriptors stay open.
        if unsafe { libc::dup2(null.as_raw_fd(), output) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Kills a process, unless it has ended already.
pub fn kill(process: u32) {
    let _ = pid(process).map(|pid| rustix::process::kill_process(pid, Signal::KILL));
}

/// Kills the processes of a group, unless they have ended already.
pub fn kill_group(group: u32) {
    let _ = pid(group).map(|pid| rustix::process::kill_process_group(pid, Signal::KILL));
}

fn descendants_by(process: u32, mut children_of: impl FnMut(u32) -> Vec<u32>) -> Vec<u32> {
    let mut found = children_of(process);
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        found.extend(children_of(parent));
        next += 1;
    }
    found
}

/// Refuses 1, which as a group means all processes.
fn pid(process: u32) -> Option<Pid> {
    Pid::from_raw(process.try_into().ok().filter(|raw| *raw > 1)?)
}

/// Counts the entries of a folder of descriptors. A process at its limit cannot open that folder.
fn count_open_files(folder: &str) -> Option<usize> {
    match std::fs::read_dir(folder) {
        Ok(entries) => Some(entries.count()),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
            getrlimit(Resource::Nofile).current?.try_into().ok()
        }
        Err(_) => None,
    }
}

/// Lowers the soft and the hard limit, so that the process cannot raise them again.
fn lower_limit(resource: Resource, value: u64) -> io::Result<()> {
    let maximum = Some(getrlimit(resource).maximum.unwrap_or(value).min(value));
    let current = maximum;
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}

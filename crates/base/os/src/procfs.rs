//! Facts about the machine and its processes, from Linux's `/proc`.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::Duration;

/// Returns an id that changes with each start of the operating system.
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// Returns the real path of an open file, even if a link has changed since it was opened.
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Returns the user and system time of a process.
pub fn cpu_time(process: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The program's name, in parentheses, may contain spaces. A tick is 10 ms in Linux's ABI.
    let user_and_system = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    let ticks: Option<u64> = user_and_system.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks? * 10))
}

/// Returns the memory that a process occupies, without mapped files such as its program.
pub fn anonymous_bytes(process: u32) -> Option<usize> {
    status_bytes(process, "RssAnon:")
}

/// Returns the resident memory of this process.
pub fn resident_bytes() -> Option<usize> {
    status_bytes("self", "VmRSS:")
}

/// Returns the virtual memory of this process.
pub fn virtual_bytes() -> Option<usize> {
    status_bytes("self", "VmSize:")
}

/// Returns the number of threads of this process.
pub fn threads() -> Option<usize> {
    status("self", "Threads:")
}

pub(crate) fn status_bytes(process: impl Display, field: &str) -> Option<usize> {
    Some(status(process, field)? << 10)
}

fn status(process: impl Display, field: &str) -> Option<usize> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    value.split_ascii_whitespace().next()?.parse().ok()
}

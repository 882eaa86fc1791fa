//! Facts about the machine and its processes, from Linux's `/proc`.

use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Returns an id that changes with each start of the operating system.
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// Returns the memory that this process and its children should use: the limit of their container
/// or service, or else three quarters of the machine.
pub fn memory_bytes() -> Option<usize> {
    memory_below(Path::new("/"))
}

/// Reads the files below `root`. The limit of a cgroup also applies to the groups in it.
pub(crate) fn memory_below(root: &Path) -> Option<usize> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let machine = number(&root.join("proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
    let mut limits = Vec::new();
    for line in groups.lines() {
        let (mount, file, group) = match line
            .split_once(':')
            .and_then(|(_, rest)| rest.split_once(":/"))
        {
            Some(("", group)) => ("sys/fs/cgroup", "memory.max", group),
            Some(("memory", group)) => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        let limit = |group: &Path| number(&root.join(mount).join(group).join(file), "");
        limits.extend(Path::new(group).ancestors().map(limit));
    }
    // A group without a limit can show a huge number.
    let limits = limits.into_iter().flatten();
    let limit = limits.filter(|limit| machine.is_none_or(|machine| *limit <= machine));
    limit.min().or(machine.map(|bytes| bytes / 4 * 3))
}

/// Returns the real path of an open file, even if a link has changed since it was opened.
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Returns the user and system time of a process.
pub fn cpu_time(process: u32) -> Option<Duration> {
    let stat = stat(process)?;
    // A tick is 10 ms in Linux's ABI.
    let user_and_system = stat.split(' ').skip(11).take(2);
    let ticks: Option<u64> = user_and_system.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks? * 10))
}

/// Returns the memory that a process occupies, without mapped files such as its program.
pub fn anonymous_bytes(process: u32) -> Option<usize> {
    status_bytes(process, "RssAnon:")
}

/// Returns the children of a process, their children, and so on.
pub fn descendants(process: u32) -> Vec<u32> {
    let parent = |id| stat(id)?.split(' ').nth(1)?.parse::<u32>().ok();
    let mut others = Vec::from_iter(processes().filter_map(|id| Some((id, parent(id)?))));
    crate::descendants_by(process, |id| {
        let children = others.extract_if(.., |(_, parent)| *parent == id);
        children.map(|(child, _)| child).collect()
    })
}

/// Returns the processes of this user that were started with this value of a variable.
pub fn processes_with_variable(name: &str, value: &OsStr) -> Vec<u32> {
    let wanted = [name.as_bytes(), b"=", value.as_encoded_bytes()].concat();
    Vec::from_iter(processes().filter(|id| {
        let variables = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|one| one == wanted)
    }))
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

fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the fields after the program's name, which is in parentheses and may contain any bytes.
fn stat(process: u32) -> Option<String> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    Some(
        String::from_utf8_lossy(&stat)
            .rsplit_once(") ")?
            .1
            .to_owned(),
    )
}

fn status(process: impl Display, field: &str) -> Option<usize> {
    number(Path::new(&format!("/proc/{process}/status")), field)
}

/// Returns the number in the first line that starts with `field`.
fn number(file: &Path, field: &str) -> Option<usize> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    value.split_ascii_whitespace().next()?.parse().ok()
}

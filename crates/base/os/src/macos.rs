//! The facts of `procfs.rs`, from the calls of macOS.

#![expect(unsafe_code, reason = "no library has these calls")]

use std::ffi::{CStr, OsStr, OsString, c_int};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::ptr::null_mut;
use std::time::Duration;

pub fn boot_id() -> Option<String> {
    let name = c"kern.bootsessionuuid".as_ptr();
    let mut id = [0_u8; 64];
    let mut len = id.len();
    // SAFETY: the name ends with a zero, and the call writes at most `len` bytes.
    let status =
        unsafe { libc::sysctlbyname(name, id.as_mut_ptr().cast(), &raw mut len, null_mut(), 0) };
    let id = CStr::from_bytes_until_nul(&id).ok()?.to_str().ok()?;
    (status == 0 && !id.is_empty()).then(|| id.to_owned())
}

pub fn memory_bytes() -> Option<usize> {
    // SAFETY: the call takes no pointer.
    let value = |name| usize::try_from(unsafe { libc::sysconf(name) }).ok();
    value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)? / 4 * 3)
}

pub fn path_of(file: &File) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(rustix::fs::getpath(file)?.into_bytes()).into())
}

#[expect(deprecated, reason = "libc refers to another crate for the same call")]
pub fn cpu_time(process: u32) -> Option<Duration> {
    let usage = usage(process)?;
    let mut tick = libc::mach_timebase_info { numer: 0, denom: 0 };
    // SAFETY: the call writes only to the structure. After a failure, the division returns `None`.
    unsafe { libc::mach_timebase_info(&raw mut tick) };
    let ticks = usage.ri_user_time + usage.ri_system_time;
    let scaled = ticks.checked_mul(tick.numer.into())?;
    Some(Duration::from_nanos(scaled.checked_div(tick.denom.into())?))
}

pub fn anonymous_bytes(process: u32) -> Option<usize> {
    usage(process)?.ri_phys_footprint.try_into().ok()
}

pub fn descendants(process: u32) -> Vec<u32> {
    crate::descendants_by(process, |parent| {
        let mut ids = [0_u32; 1024];
        let size = c_int::try_from(size_of_val(&ids)).unwrap_or(0);
        // SAFETY: the call writes at most `size` bytes.
        unsafe { libc::proc_listchildpids(parent.cast_signed(), ids.as_mut_ptr().cast(), size) };
        ids.into_iter().take_while(|id| *id != 0).collect()
    })
}

/// Finds none; [`crate::LIMITATIONS`] names the consequence.
pub fn processes_with_variable(_name: &str, _value: &OsStr) -> Vec<u32> {
    Vec::new()
}

pub fn resident_bytes() -> Option<usize> {
    own_task()?.pti_resident_size.try_into().ok()
}

pub fn virtual_bytes() -> Option<usize> {
    own_task()?.pti_virtual_size.try_into().ok()
}

pub fn threads() -> Option<usize> {
    own_task()?.pti_threadnum.try_into().ok()
}

fn usage(process: u32) -> Option<libc::rusage_info_v2> {
    let process = c_int::try_from(process).ok()?;
    // SAFETY: the structure has only integers, and is the one that this version of the call writes.
    unsafe {
        let mut usage: libc::rusage_info_v2 = std::mem::zeroed();
        let status = libc::proc_pid_rusage(process, libc::RUSAGE_INFO_V2, (&raw mut usage).cast());
        (status == 0).then_some(usage)
    }
}

fn own_task() -> Option<libc::proc_taskinfo> {
    let process = c_int::try_from(std::process::id()).ok()?;
    let size = c_int::try_from(size_of::<libc::proc_taskinfo>()).ok()?;
    // SAFETY: the structure has only integers, and the call writes at most `size` bytes.
    unsafe {
        let mut task: libc::proc_taskinfo = std::mem::zeroed();
        let buffer = (&raw mut task).cast();
        let written = libc::proc_pidinfo(process, libc::PROC_PIDTASKINFO, 0, buffer, size);
        (written == size).then_some(task)
    }
}

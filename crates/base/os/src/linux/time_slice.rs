//! CPU time slices of threads.

/// Smallest time slice that Linux supports, in nanoseconds.
const SHORTEST_NS: u64 = 100_000;

/// Requests short time slices for the current thread. Its share of the CPU does not change, but
/// after a wakeup it runs before threads with longer slices. This reduces latency for threads that
/// mostly wait for requests or the disk. Linux 6.12 and later support it; older versions ignore it.
pub fn use_short_time_slice() {
    // If the system forbids the change, the thread keeps its default slice.
    let _ = set_time_slice(SHORTEST_NS);
}

/// Reverts [`use_short_time_slice`] on a thread that inherited the short time slice from the thread
/// that started it.
pub fn use_default_time_slice() {
    let _ = set_time_slice(0);
}

/// Changes only the time slice in this thread's scheduling attributes.
fn set_time_slice(ns: u64) -> Option<()> {
    let attributes = libc::sched_attr {
        sched_runtime: ns,
        ..attributes()?
    };
    #[expect(unsafe_code, reason = "no library has this call")]
    // SAFETY: the structure contains its own size and outlives the call, which only reads it; 0 is
    // the calling thread.
    let set = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    (set == 0).then_some(())
}

fn attributes() -> Option<libc::sched_attr> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).ok()?;
    let mut attributes = libc::sched_attr {
        size,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    #[expect(unsafe_code, reason = "no library has this call")]
    // SAFETY: the call writes at most the given size, and 0 is the calling thread.
    let got = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    (got == 0).then_some(attributes)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_short_time_slice_keeps_the_priority() {
        rustix::process::nice(3).unwrap();
        let before = attributes().unwrap();
        set_time_slice(SHORTEST_NS).unwrap();
        let after = attributes().unwrap();
        assert_eq!(
            (after.sched_policy, after.sched_nice),
            (before.sched_policy, before.sched_nice)
        );
        assert!(
            after.sched_runtime == SHORTEST_NS || after.sched_runtime == before.sched_runtime,
            "{after:?}"
        );
    }
}

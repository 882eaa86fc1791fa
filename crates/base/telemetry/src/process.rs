//! Metrics of the process, read from the kernel at each export.

use crate::definition::Definition;
use crate::definition::MetricKind::{self, Counter, Gauge};
use crate::definition::Unit::{self, Bytes, Count, Seconds};
use std::fmt::Write;
use std::fs;

/// Clock ticks per second in `/proc`, fixed by the Linux ABI on the supported platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Reads a value, or returns `None` if the kernel does not provide it.
type Reader = fn() -> Option<f64>;

/// Metrics of the process, with Prometheus's standard names.
static METRICS: [(Definition, Reader); 5] = [
    (
        define(
            "process_cpu_seconds_total",
            Counter,
            Seconds,
            "Time on processors, user and system, in seconds.",
        ),
        cpu_seconds,
    ),
    (
        define(
            "process_resident_memory_bytes",
            Gauge,
            Bytes,
            "Resident memory in bytes.",
        ),
        || status_bytes("VmRSS:"),
    ),
    (
        define(
            "process_virtual_memory_bytes",
            Gauge,
            Bytes,
            "Virtual memory in bytes.",
        ),
        || status_bytes("VmSize:"),
    ),
    (
        define("process_open_fds", Gauge, Count, "Open file descriptors."),
        open_files,
    ),
    (define("process_threads", Gauge, Count, "Threads."), || {
        status("Threads:")
    }),
];

/// Returns the metrics of the process, which the catalogue does not list.
pub fn definitions() -> impl Iterator<Item = &'static Definition> {
    METRICS.iter().map(|(definition, _)| definition)
}

/// Appends the metrics that have a value.
pub(crate) fn export(text: &mut String) {
    for (
        Definition {
            name, kind, help, ..
        },
        read,
    ) in &METRICS
    {
        let Some(value) = read() else { continue };
        let kind = if *kind == Counter { "counter" } else { "gauge" };
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n"
        );
    }
}

const fn define(
    name: &'static str,
    kind: MetricKind,
    unit: Unit,
    help: &'static str,
) -> Definition {
    Definition {
        name,
        kind,
        unit,
        labels: &[],
        help,
    }
}

fn open_files() -> Option<f64> {
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as f64)
}

fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is the program name in parentheses and may contain spaces, so fields are
    // counted after it. User time is field 14 of the whole line.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

fn status(field: &str) -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    value.split_ascii_whitespace().next()?.parse().ok()
}

fn status_bytes(field: &str) -> Option<f64> {
    status(field).map(|kib| kib * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_is_measured() {
        assert!(status_bytes("VmRSS:").is_some_and(|bytes| bytes > 100_000.0));
        assert!(status("Threads:").is_some_and(|threads| threads >= 1.0));
        let busy = (0..50_000_000u64).fold(0u64, |sum, step| {
            std::hint::black_box(sum.wrapping_add(step))
        });
        assert!(busy > 0 && cpu_seconds().is_some_and(|seconds| seconds > 0.0));
    }
}

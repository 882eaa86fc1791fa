//! Metrics of the process, read from the kernel at each export.

use crate::definition::Definition;
use crate::definition::MetricKind::{self, Counter, Gauge};
use crate::definition::Unit::{self, Bytes, Count, Seconds};
use std::fmt::Write;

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
        || Some(millstream_os::cpu_time(std::process::id())?.as_secs_f64()),
    ),
    (
        define(
            "process_resident_memory_bytes",
            Gauge,
            Bytes,
            "Resident memory in bytes.",
        ),
        || Some(millstream_os::resident_bytes()? as f64),
    ),
    (
        define(
            "process_virtual_memory_bytes",
            Gauge,
            Bytes,
            "Virtual memory in bytes.",
        ),
        || Some(millstream_os::virtual_bytes()? as f64),
    ),
    (
        define("process_open_fds", Gauge, Count, "Open file descriptors."),
        || Some(millstream_os::open_files()? as f64),
    ),
    (define("process_threads", Gauge, Count, "Threads."), || {
        Some(millstream_os::threads()? as f64)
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

//! Starts more jobs while the machine has idle time.

use std::fs;
use std::time::Duration;

/// One job per core always runs. More jobs start, up to this number per core, while the machine has
/// idle time.
const JOBS_PER_CORE_MAX: usize = 4;
/// Share of idle CPU time during the last [`LOAD_INTERVAL`] that lets one more job start.
const IDLE_PERCENT_MIN: u64 = 15;
const LOAD_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when the next job may start. `running` counts the jobs that have not ended.
pub fn wait_for_room(running: impl Fn() -> usize) {
    const POLLS: u32 = 10;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    loop {
        let before = cpu_ticks();
        for _ in 0..POLLS {
            if running() < cores {
                return;
            }
            std::thread::sleep(LOAD_INTERVAL / POLLS);
        }
        // Without `/proc` the load is unknown, and no further job starts.
        let is_idle = before.zip(cpu_ticks()).is_some_and(|(before, now)| {
            now.idle.saturating_sub(before.idle) * 100
                >= now.total.saturating_sub(before.total) * IDLE_PERCENT_MIN
        });
        if is_idle && running() < cores * JOBS_PER_CORE_MAX {
            return;
        }
    }
}

/// CPU time of the machine since its start.
struct Ticks {
    idle: u64,
    total: u64,
}

fn cpu_ticks() -> Option<Ticks> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.lines().next()?.split_whitespace();
    let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
    Some(Ticks {
        idle: *ticks.get(3)?,
        total: ticks.iter().sum(),
    })
}

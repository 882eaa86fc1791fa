//! The order of the jobs outside the first set, and the time that jobs may take.

use super::Job;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Time after `--start-until` at which running jobs are stopped.
const OVERTIME: Duration = Duration::from_secs(300);
/// Beginnings of the names of the slowest jobs. They start first, so that none runs alone at the
/// end.
const SLOWEST: &[&str] = &[
    "e2e tour::",
    "e2e differential::",
    "slt/",
    "e2e browser::",
    "e2e verbs::",
    "e2e cluster::faults::",
    "e2e sdks::",
    "function/",
    "coordinator/",
    "quorum",
    "connector-",
    "sql",
    "e2e cluster::",
    "e2e",
];

#[derive(clap::Args, Default)]
pub struct Schedule {
    /// Time after which a job is stopped and fails. Raise it for many seeds or a large scale.
    #[arg(long, value_name = "SECONDS", default_value_t = 1200)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    job_limit: u64,
    /// Start no job after this Unix time, and stop the running ones five minutes later. Those jobs
    /// are listed, and do not fail.
    #[arg(long, value_name = "UNIX_TIME", help_heading = "For CI")]
    start_until: Option<u64>,
    /// Start with the jobs of the crates that have these files.
    #[arg(long, value_name = "FILE", num_args = 0.., help_heading = "For CI")]
    changed: Vec<PathBuf>,
    /// Rotate the order of the jobs by this number, so that short runs differ in what they leave out.
    #[arg(long, value_name = "N", default_value_t = 0, help_heading = "For CI")]
    rotate: usize,
}

/// The time that a job may take, by its reason.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Limit {
    Job(Duration),
    Run(Duration),
}

impl Schedule {
    pub fn sort(&self, root: &Path, jobs: &mut [Job]) {
        jobs.sort_by_cached_key(|job| {
            let name = job.name();
            let rank = SLOWEST.iter().position(|start| name.starts_with(start));
            rank.unwrap_or(SLOWEST.len())
        });
        jobs.rotate_left(self.rotate % jobs.len().max(1));
        jobs.sort_by_cached_key(|job| !self.changed.iter().any(|file| job.has_source(root, file)));
    }

    /// Returns the limit of a job that starts now, or `None` if it is too late to start one.
    pub fn limit(&self) -> Option<Limit> {
        self.limit_at(UNIX_EPOCH.elapsed().unwrap_or_default())
    }

    fn limit_at(&self, now: Duration) -> Option<Limit> {
        let own = Duration::from_secs(self.job_limit);
        let Some(until) = self.start_until else {
            return Some(Limit::Job(own));
        };
        let left = Duration::from_secs(until).checked_sub(now)? + OVERTIME;
        Some(if left < own {
            Limit::Run(left)
        } else {
            Limit::Job(own)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_run_shortens_only_late_jobs() {
        let seconds = Duration::from_secs;
        let schedule = Schedule {
            job_limit: 900,
            start_until: Some(4200),
            ..Schedule::default()
        };
        for (now, limit) in [
            (3600, Some(Limit::Job(seconds(900)))),
            (3601, Some(Limit::Run(seconds(899)))),
            (4200, Some(Limit::Run(seconds(300)))),
            (4201, None),
        ] {
            assert_eq!(schedule.limit_at(seconds(now)), limit);
        }
    }

    #[test]
    fn changed_crates_come_first_and_the_others_rotate() {
        let root = Path::new("/source");
        let job = |name: &str| Job::new(name.to_owned(), &root.join(name), PathBuf::new());
        let mut jobs = ["a", "b", "c", "c-d"].map(job);
        let schedule = Schedule {
            changed: vec!["c-d/src/lib.rs".into()],
            rotate: 5,
            ..Schedule::default()
        };
        schedule.sort(root, &mut jobs);
        assert_eq!(jobs.map(|job| job.program), ["c-d", "b", "c", "a"]);
    }
}

//! Decides when the new records of a topic are committed, and how long a writer sleeps.

use millstream_task::TombstoneWatch;
use millstream_types::TopicConfig;
use std::time::Duration;

/// Size of the records after which a pass ends, and for which one is due.
pub(super) const PASS_BYTES: u64 = 128 << 20;
/// Longest time between two looks at a log that grows.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Longest time between two looks at the files, which expire by age, and at the log starts.
const UPKEEP_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// A commit is due after this part of the time or size at which the log deletes records.
const RETENTION_PARTS: u32 = 4;

/// The records that a table lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backlog {
    /// Estimated size; 0 without records.
    pub bytes: u64,
    /// Time since the start of the last pass.
    pub age: Duration,
    pub is_table_empty: bool,
}

impl Backlog {
    pub fn is_due(self, config: &TopicConfig) -> bool {
        let retained = u64::try_from(config.retention_bytes).ok();
        let retained = retained.filter(|_| config.delete).unwrap_or(u64::MAX);
        let bytes_max = PASS_BYTES.min(retained / u64::from(RETENTION_PARTS));
        self.bytes > 0
            && (self.is_table_empty || self.bytes >= bytes_max || self.age >= interval(config))
    }

    /// Returns the time until the next look if no record comes. Most upkeep follows a pass, so the
    /// looks become rarer with its age.
    pub fn sleep(self, config: &TopicConfig) -> Duration {
        let commit = (self.bytes > 0).then(|| interval(config).saturating_sub(self.age));
        let retention = duration(config.delete_retention_ms).filter(|_| config.compact);
        let others = commit
            .into_iter()
            .chain(retention.map(TombstoneWatch::interval));
        let upkeep = UPKEEP_INTERVAL_MAX.min(self.age / 2);
        others.fold(upkeep, Ord::min).max(poll_interval(config))
    }
}

pub(super) fn poll_interval(config: &TopicConfig) -> Duration {
    interval(config).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// Returns `None` for the negative values that remove a limit.
pub(super) fn duration(milliseconds: i64) -> Option<Duration> {
    u64::try_from(milliseconds).ok().map(Duration::from_millis)
}

fn interval(config: &TopicConfig) -> Duration {
    let records = duration(config.retention_ms).filter(|_| config.delete);
    let wanted = duration(config.lake_commit_interval_ms).unwrap_or_default();
    records
        .map(|limit| (limit / RETENTION_PARTS).max(POLL_INTERVAL_MAX))
        .map_or(wanted, |limit| limit.min(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(options: &str) -> TopicConfig {
        let pairs = options.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        TopicConfig::parse(&pairs.collect()).unwrap()
    }

    fn backlog(bytes: u64, seconds: u64) -> Backlog {
        Backlog {
            bytes,
            age: Duration::from_secs(seconds),
            is_table_empty: false,
        }
    }

    #[test]
    fn a_writer_sleeps_until_its_first_deadline() {
        for (options, bytes, seconds, expected) in [
            ("", 0, 0, 1),
            ("", 0, 20, 10),
            ("", 0, 290, 60),
            ("", 1, 290, 10),
            ("delete.retention.ms=80000", 0, 290, 60),
            (
                "delete.retention.ms=80000 cleanup.policy=compact",
                0,
                290,
                10,
            ),
        ] {
            let sleep = backlog(bytes, seconds).sleep(&config(options));
            assert_eq!(sleep.as_secs(), expected, "{options}: {bytes} {seconds}");
        }
    }

    #[test]
    fn a_commit_is_due_by_time_or_size_and_before_the_log_deletes() {
        for (options, bytes, seconds, expected) in [
            ("", 0, 9999, false),
            ("", 1, 299, false),
            ("", 1, 300, true),
            ("", PASS_BYTES, 0, true),
            ("retention.ms=60000", 1, 15, true),
            ("retention.ms=60000 cleanup.policy=compact", 1, 15, false),
            ("retention.bytes=4000", 1000, 0, true),
            ("delete.retention.ms=0 cleanup.policy=compact", 1, 1, false),
        ] {
            let backlog = backlog(bytes, seconds);
            assert_eq!(
                backlog.is_due(&config(options)),
                expected,
                "{options}: {backlog:?}"
            );
        }
    }
}

//! The stored results of a deployment's checks, and the rules for the problem `rows_differ`.

use crate::{CheckOutcome, CheckReport};
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Limit of the stored parts and problems, so that the note fits into a record.
const STORED_MAX: usize = 200;
/// Scheduled checks in a row that must fail before that is a problem.
const FAILURES_MAX: u32 = 2;
/// A schedule that begins further in the future comes from a wrong clock.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// The checks that tasks have asked for: the reason and the time, by topic.
pub(crate) type Requests = BTreeMap<String, (String, TimestampMs)>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub last: Option<CheckReport>,
    /// End of the last check, or the time at which the schedule began.
    pub since: Option<TimestampMs>,
    pub requests: Requests,
    /// Problem of each topic, until its part is equal or a user accepts it.
    pub problems: BTreeMap<String, String>,
    /// Scheduled checks in a row that could not finish.
    pub failures: u32,
}

/// A check that has ended.
pub(crate) struct Ended {
    pub report: CheckReport,
    /// The requests of tasks that it has begun after.
    pub requests: Requests,
    pub has_failed: bool,
    pub is_scheduled: bool,
}

impl History {
    pub fn add(&mut self, ended: &Ended) {
        let report = &ended.report;
        if !ended.has_failed {
            self.failures = 0;
        } else if ended.is_scheduled {
            self.failures += 1;
        }
        let part_of = |topic: &str| report.parts.iter().find(|part| part.topic == topic);
        self.problems.retain(|topic, _| match part_of(topic) {
            // The problem of a repaired part is replaced below, if any difference is left.
            Some(part) if part.is_finished && part.repaired > 0 => false,
            Some(part) => part.outcome != CheckOutcome::Equal,
            // A whole check has no part for a table that the deployment no longer has.
            None => report.reason.is_some(),
        });
        for (topic, (cause, _)) in &ended.requests {
            let part = part_of(topic);
            let reason = part.map_or(&report.reason, |part| &part.reason);
            if let Some(reason) = reason {
                let text = format!("{cause}, and its rows were not checked: {reason}");
                self.problems.entry(topic.clone()).or_insert(text);
            }
        }
        for part in &report.parts {
            self.problems
                .extend(part.problem().map(|text| (part.topic.clone(), text)));
        }
        self.requests
            .retain(|topic, request| ended.requests.get(topic) != Some(request));
        self.since = report.finished_at;
        self.last = Some(report.clone());
    }

    pub fn problem(&self) -> Option<String> {
        match (self.problems.values().next(), self.problems.len()) {
            (Some(only), 1) => Some(only.clone()),
            (Some(first), count) => Some(format!("{first} (one of {count} tables)")),
            (None, _) if self.failures >= FAILURES_MAX => Some(format!(
                "its last {} scheduled checks could not finish: {}",
                self.failures,
                self.last.as_ref()?.reason.as_ref()?
            )),
            (None, _) => None,
        }
    }

    /// Returns the time of the next scheduled check.
    pub fn next_check(&self, every: Duration, now: TimestampMs) -> Option<TimestampMs> {
        let since = self.since?;
        if since.0 > now.0 + CLOCK_SKEW_MS_MAX {
            return Some(now);
        }
        let every = i64::try_from(every.as_millis()).ok()?;
        Some(TimestampMs(since.0.saturating_add(every)))
    }

    /// Returns the form to store, which keeps the worst of very many parts.
    pub fn shortened(&self) -> Self {
        let mut short = self.clone();
        short.problems = short.problems.into_iter().take(STORED_MAX).collect();
        if let Some(last) = short.last.as_mut().filter(|it| it.parts.len() > STORED_MAX) {
            last.parts
                .sort_by_key(|part| std::cmp::Reverse(part.outcome));
            last.parts.truncate(STORED_MAX);
        }
        short
    }
}

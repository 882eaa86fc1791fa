//! Distinguishes a bad request from an outage of its server, without I/O.
//!
//! A request that fails for the first time makes its server unhealthy. The server is healthy again
//! once a later request succeeds at its first attempt. Only failures at a healthy server count
//! against a request.
//!
//! Functions, rules and the `http` sink share this policy. They supply only the [`Blame`] of each
//! failure, which [`crate::Response::blame`] and [`crate::Error::blame`] determine.

use millstream_runtime::Backoff;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

/// Minimum number and duration of the failures at a healthy server before a request is given up.
const STRIKES_MIN: i32 = 8;
const STRIKES_TIME_MIN: Duration = Duration::from_secs(5);
/// Number of such failures that suffices even at a server that fails now and then.
const STRIKES_MAX: i32 = 40;
/// Accepted probability that a request fails that often by chance.
const CHANCE_MAX: f64 = 1e-9;
/// Minimum number of requests that must fail in a row before their server counts as down.
const FAILING_MIN: usize = 8;
/// Pauses between new requests to a server that is down.
const PROBES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(10));
/// Number of probes after which the pause doubles.
const PROBES_PER_DELAY: usize = 5;
/// Maximum number of tracked servers. At this limit the map is cleared.
const SERVERS_MAX: usize = 4096;

/// Results of the requests to the servers that have had failures, by a name of the caller's choice.
#[derive(Default)]
pub struct Health(Mutex<HashMap<String, Server>>);

#[derive(Debug, Clone, Copy, Default)]
struct Server {
    /// Number of requests that have begun to fail.
    failed: u64,
    /// Number of requests that have begun to fail since the last success.
    failing: usize,
    /// Set if the content of the last failed request is its likely cause.
    blames_content: bool,
    is_healthy: bool,
    succeeded: u64,
    /// Number of requests that have succeeded after a failure.
    recovered: u64,
}

/// Number of failing requests of a server when an attempt was sent.
#[derive(Debug, Clone, Copy)]
pub struct Ticket(u64);

/// Failures of one request in all its attempts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Failures {
    /// The server at the first failure.
    first: Option<Server>,
    /// Number of failures at a healthy server.
    strikes: i32,
    first_strike: Duration,
    /// Set once only another success of the server is missing to give the request up.
    is_at_limit: bool,
}

/// The first attempt of one of several concurrent requests. A request that was never sent has
/// neither succeeded nor failed.
#[derive(Debug)]
pub struct FirstAttempt {
    /// Name of the server.
    pub server: String,
    /// Position in the order in which the requests were sent.
    pub index: usize,
    /// Set after a response that needs no retry.
    pub has_succeeded: bool,
    /// Set after a failure that is retried.
    pub failure: Option<Blame>,
}

/// Likelihood that the content of a request has caused its failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// As for a refused connection or a rate limit.
    None,
    /// As for a timeout or a status 503, with which an outage may have begun since the last success.
    /// So the server must succeed again after the request has reached its limit.
    Possible,
    /// The status 500.
    Likely,
}

/// Cause of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing shows that the server works. The request is retried without a limit.
    Outage,
    /// The server works, and the request gets more attempts.
    Suspect,
    /// The request is at fault, and is given up.
    BadRequest,
}

impl Health {
    /// Returns the ticket for [`Self::succeeded`]. The caller takes it before each attempt.
    #[must_use]
    pub fn ticket(&self, server: &str) -> Ticket {
        Ticket(self.0.lock().get(server).map_or(0, |known| known.failed))
    }

    /// Records a response that needs no retry. `failures` are the earlier ones of its request.
    pub fn succeeded(&self, server: &str, ticket: Ticket, failures: &Failures) {
        if let Some(known) = self.0.lock().get_mut(server) {
            known.succeeded += 1;
            known.failing = 0;
            known.recovered += u64::from(failures.exist());
            known.is_healthy |= !failures.exist() && ticket.0 == known.failed;
        }
    }

    /// Records the order of concurrent first attempts, given in the order of their ends, after the
    /// caller has recorded their failures.
    ///
    /// The server that failed first is healthy if both the last request that was sent to it and the
    /// last that ended have succeeded. That is unlikely when an outage begins. All its failures must
    /// have the status 500, because the others are mostly outages.
    pub fn round_ended(&self, attempts: &[FirstAttempt]) {
        let Some(failed) = attempts.iter().find(|one| one.failure.is_some()) else {
            return;
        };
        let own = || attempts.iter().filter(|one| one.server == failed.server);
        let has_succeeded = |one: &FirstAttempt| one.has_succeeded;
        let works = own().all(|one| matches!(one.failure, None | Some(Blame::Likely)))
            && own().max_by_key(|one| one.index).is_some_and(has_succeeded)
            && own().next_back().is_some_and(has_succeeded);
        if works && let Some(known) = self.0.lock().get_mut(&failed.server) {
            known.is_healthy = true;
        }
    }

    /// Returns the pause between new requests if the server is down, for a caller that sends
    /// `parallel` requests at once and gives each a limited number of attempts. The first pauses are
    /// short if the failures may come from a run of bad requests.
    #[must_use]
    pub fn probe_delay(&self, server: &str, parallel: usize) -> Option<Duration> {
        let known = *self.0.lock().get(server)?;
        let probes = known.failing.checked_sub(FAILING_MIN.max(2 * parallel))?;
        let step = u32::try_from(probes / PROBES_PER_DELAY).ok();
        Some(PROBES.delay(step.filter(|_| known.blames_content).unwrap_or(u32::MAX)))
    }

    /// Records a failed attempt.
    pub fn failed(
        &self,
        server: &str,
        failures: &mut Failures,
        blame: Blame,
        now: Duration,
    ) -> Verdict {
        let mut all = self.0.lock();
        if all.len() >= SERVERS_MAX {
            all.clear();
        }
        let known = all.entry(server.to_owned()).or_default();
        known.blames_content = blame == Blame::Likely;
        if !failures.exist() {
            known.failed += 1;
            known.failing += 1;
            known.is_healthy = false;
        }
        let first = *failures.first.get_or_insert(*known);
        if blame == Blame::None || !known.is_healthy {
            return Verdict::Outage;
        }
        if failures.strikes == 0 {
            failures.first_strike = now;
        }
        failures.strikes += 1;
        let chance = known.share_recovered_since(&first).powi(failures.strikes);
        let is_bad = failures.strikes >= STRIKES_MIN
            && now >= failures.first_strike + STRIKES_TIME_MIN
            && (chance < CHANCE_MAX || failures.strikes >= STRIKES_MAX);
        if !is_bad {
            return Verdict::Suspect;
        }
        if blame == Blame::Likely || failures.is_at_limit {
            return Verdict::BadRequest;
        }
        failures.is_at_limit = true;
        known.failed += 1;
        known.is_healthy = false;
        Verdict::Outage
    }
}

impl Server {
    /// Estimates the probability that an attempt of a good request fails.
    fn share_recovered_since(&self, earlier: &Self) -> f64 {
        let succeeded = self.succeeded.saturating_sub(earlier.succeeded);
        self.recovered.saturating_sub(earlier.recovered) as f64 / succeeded.max(1) as f64
    }
}

impl Failures {
    /// Returns whether an attempt has failed.
    #[must_use]
    pub const fn exist(&self) -> bool {
        self.first.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of attempts, `pause_ms` apart, after which a request is given up. The
    /// events follow its first failure: a new request succeeds (s), fails (f), or fails and then
    /// succeeds (r); an older one succeeds (o); a request to another server succeeds (x).
    fn attempts(events: &str, blame: Blame, pause_ms: u64) -> Option<u64> {
        let health = Health::default();
        let old = health.ticket("a");
        let mut failures = Failures::default();
        health.failed("a", &mut failures, blame, Duration::ZERO);
        for event in events.chars() {
            let mut other = Failures::default();
            if matches!(event, 'f' | 'r') {
                health.failed("a", &mut other, Blame::Likely, Duration::ZERO);
            }
            match event {
                's' | 'r' => health.succeeded("a", health.ticket("a"), &other),
                'o' => health.succeeded("a", old, &other),
                'x' => health.succeeded("b", health.ticket("b"), &other),
                _ => {}
            }
        }
        (1..1000).find(|attempt| {
            let now = Duration::from_millis(attempt * pause_ms);
            health.failed("a", &mut failures, blame, now) == Verdict::BadRequest
        })
    }

    #[test]
    fn a_request_is_given_up_only_while_later_ones_succeed() {
        for (events, blame, pause_ms, expected) in [
            ("s", Blame::Likely, 1000, Some(8)),
            ("fffs", Blame::Likely, 1000, Some(8)),
            ("s", Blame::Likely, 100, Some(51)),
            ("rs", Blame::Likely, 1000, Some(30)),
            ("rrrrrrrrrs", Blame::Likely, 1000, Some(40)),
            ("", Blame::Likely, 1000, None),
            ("ooo", Blame::Likely, 1000, None),
            ("sssf", Blame::Likely, 1000, None),
            ("rrr", Blame::Likely, 1000, None),
            ("x", Blame::Likely, 1000, None),
            ("s", Blame::None, 1000, None),
            ("s", Blame::Possible, 1000, None),
        ] {
            let found = attempts(events, blame, pause_ms);
            assert_eq!(found, expected, "{events:?} {blame:?} {pause_ms}");
        }
    }

    #[test]
    fn a_round_shows_health_only_if_its_last_requests_succeed() {
        for (ends, bad, blame, expected) in [
            ([0, 1, 2], 1, Blame::Likely, Verdict::Suspect),
            ([0, 1, 2], 1, Blame::Possible, Verdict::Outage),
            ([0, 2, 1], 1, Blame::Likely, Verdict::Outage),
            ([0, 2, 1], 2, Blame::Likely, Verdict::Outage),
        ] {
            let health = Health::default();
            let mut failures = Failures::default();
            health.failed("a", &mut failures, blame, Duration::ZERO);
            health.round_ended(&ends.map(|index| FirstAttempt {
                server: "a".to_owned(),
                index,
                has_succeeded: index != bad,
                failure: (index == bad).then_some(blame),
            }));
            let verdict = health.failed("a", &mut failures, blame, Duration::ZERO);
            assert_eq!(verdict, expected, "{ends:?} {bad} {blame:?}");
        }
    }

    #[test]
    fn a_status_503_needs_another_success_after_its_limit() {
        let health = Health::default();
        let mut failures = Failures::default();
        let mut fail = |seconds| {
            health.failed(
                "a",
                &mut failures,
                Blame::Possible,
                Duration::from_secs(seconds),
            )
        };
        let succeed = || health.succeeded("a", health.ticket("a"), &Failures::default());
        fail(0);
        succeed();
        assert!((1..100).all(|seconds| fail(seconds) != Verdict::BadRequest));
        succeed();
        assert_eq!(fail(100), Verdict::BadRequest);
    }
}

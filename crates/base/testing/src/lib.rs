//! Ports, folders and seeded random numbers, and the two environment variables that change the length
//! of tests or replay them. Only tests use this crate.
//!
//! - `MILLSTREAM_SEEDS` is a count `N`, which runs the seeds below it, or a range `A..B`, which
//!   replays these seeds. A share such as `10%` replays the first of each simulation's usual seeds.
//! - `MILLSTREAM_SCALE` is a factor on the rounds, kills, rows or frames of a test.
//!
//! A malformed value is a panic.

mod folders;
mod ports;
mod rng;

pub use folders::{FIXTURES_VARIABLE, fixture, server_folder};
pub use ports::{own_address, own_port, own_ports};
pub use rng::Rng;

use std::num::NonZeroU64;
use std::ops::Range;

/// The seeds that a simulation runs.
#[derive(Debug, PartialEq)]
pub enum Seeds {
    /// The seeds below this number.
    Count(u64),
    /// Chosen seeds.
    Replay(Range<u64>),
}

/// Returns the seeds of a simulation that runs `default` seeds unless the variable is set.
pub fn seeds(default: u64) -> Seeds {
    let expected = "a count such as 1000, a range such as 7..8, or a share such as 10%";
    let parse = |text: &str| Seeds::parse(text, default);
    variable("MILLSTREAM_SEEDS", expected, parse).unwrap_or(Seeds::Count(default))
}

/// Returns the seed of a test that has only one: the start of a range, or `default`. Prints the
/// value that replays it.
pub fn seed(default: u64) -> u64 {
    let seed = match seeds(1) {
        Seeds::Count(_) => default,
        Seeds::Replay(range) => range.start,
    };
    eprintln!("{}", replay_hint(seed));
    seed
}

/// Returns the factor on the size of a test, which is 1 by default.
pub fn scale() -> u64 {
    let parse = |text: &str| text.parse().ok();
    variable("MILLSTREAM_SCALE", "a whole number above 0", parse).map_or(1, NonZeroU64::get)
}

/// Returns whether the scale is above 1. Tests then run all their languages, suites or statements.
pub fn is_long() -> bool {
    scale() > 1
}

/// Returns the line that says how to run one seed again.
pub fn replay_hint(seed: u64) -> String {
    let end = seed.saturating_add(1);
    format!("MILLSTREAM_SEEDS={seed}..{end} replays this seed")
}

impl Seeds {
    /// Iterates over the seeds. A panic in the loop prints the value that replays the current one.
    pub fn iter(&self) -> impl Iterator<Item = u64> + use<> {
        let remaining = match self {
            Self::Count(count) => 0..*count,
            Self::Replay(range) => range.clone(),
        };
        Progress {
            remaining,
            current: None,
        }
    }

    /// Returns the number of seeds, from which a simulation computes how often each event must have
    /// happened. A replay has none, because a few seeds need not contain every event.
    pub fn count(&self) -> Option<u64> {
        match self {
            Self::Count(count) => Some(*count),
            Self::Replay(_) => None,
        }
    }

    fn parse(text: &str, default: u64) -> Option<Self> {
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.parse::<NonZeroU64>().ok()?.get();
            return Some(Self::Replay(0..default.checked_mul(percent)?.div_ceil(100)));
        }
        let Some((start, end)) = text.split_once("..") else {
            return Some(Self::Count(text.parse::<NonZeroU64>().ok()?.get()));
        };
        let range: Range<u64> = start.parse().ok()?..end.parse().ok()?;
        (!range.is_empty()).then_some(Self::Replay(range))
    }
}

struct Progress {
    remaining: Range<u64>,
    current: Option<u64>,
}

impl Iterator for Progress {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.current = self.remaining.next();
        self.current
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(seed) = self.current.filter(|_| std::thread::panicking()) {
            eprintln!("{}", replay_hint(seed));
        }
    }
}

fn variable<T>(name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    let text = std::env::var_os(name)?;
    let value = text.to_str().and_then(parse);
    assert!(value.is_some(), "{name} is {text:?}: expected {expected}");
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_starts_at_zero_and_a_range_is_half_open() {
        for (text, seeds, count) in [
            ("2", [0, 1], Some(2)),
            ("7..9", [7, 8], None),
            ("10%", [0, 1], None),
        ] {
            let parsed = Seeds::parse(text, 11).unwrap();
            assert_eq!(Vec::from_iter(parsed.iter()), seeds);
            assert_eq!(parsed.count(), count);
        }
    }

    #[test]
    fn a_value_without_seeds_is_refused() {
        for text in ["", "0", "0%", "all", "-1", "7..", "7..7", "7..=8"] {
            assert_eq!(Seeds::parse(text, 11), None, "{text}");
        }
    }
}

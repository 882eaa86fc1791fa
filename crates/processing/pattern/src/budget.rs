//! Limits the work of compiling a pattern and of matching an event. The size limits alone do not:
//! alternatives, tests and array elements multiply. Work is counted in steps and not in time, so
//! the result is the same on every machine.

use crate::error::Error;
use crate::test::{Scalar, Test, Text};
use std::cell::Cell;
use std::iter::Sum;
use std::ops::Add;

/// Steps for compiling a pattern. Each one copies about 32 bytes.
const COMPILE_STEPS_MAX: usize = 1_000_000;
/// Steps for matching an event. Each one is about one comparison of short values.
const MATCH_STEPS_MAX: usize = 20_000_000;
/// Bytes of text that one step compares or copies.
pub const STEP_BYTES: usize = 32;
/// Steps for an allocation or for an entry of a tree.
pub const ENTRY_STEPS: usize = 8;

/// Remaining steps.
pub struct Budget {
    left: Cell<usize>,
    exceeded: Error,
}

impl Budget {
    pub const fn for_compiling() -> Self {
        Self {
            left: Cell::new(COMPILE_STEPS_MAX),
            exceeded: Error::CostlyPattern {
                limit: COMPILE_STEPS_MAX,
            },
        }
    }

    pub const fn for_matching() -> Self {
        Self {
            left: Cell::new(MATCH_STEPS_MAX),
            exceeded: Error::CostlyMatch {
                limit: MATCH_STEPS_MAX,
            },
        }
    }

    /// Takes `steps` from the budget and returns whether enough were left. Once it returns false,
    /// all results are invalid and [`Self::check`] fails.
    pub fn take(&self, steps: usize) -> bool {
        self.left.set(self.left.get().saturating_sub(steps));
        self.left.get() > 0
    }

    pub fn spend(&self, steps: usize) -> Result<(), Error> {
        if self.take(steps) {
            Ok(())
        } else {
            Err(self.exceeded.clone())
        }
    }

    pub fn check(&self) -> Result<(), Error> {
        self.spend(0)
    }
}

/// Upper bound for the work of applying tests to one value.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cost {
    /// Steps that depend on the size of the tests.
    pub steps: usize,
    /// Number of passes over the whole value.
    scans: usize,
}

impl Cost {
    pub fn of(test: &Test) -> Self {
        match test {
            Test::Equals(scalar) => Self::of_bytes(bytes(scalar)),
            Test::NotAny(scalars) => scalars.iter().map(bytes).map(Self::of_bytes).sum(),
            Test::Text(text) => Self::of_text(text),
            Test::NotText(texts) => texts.iter().map(Self::of_text).sum(),
            Test::Address(_) | Test::InCidr(_) => Self {
                steps: ENTRY_STEPS,
                scans: 1,
            },
            Test::InRange(_) | Test::Exists | Test::Absent => Self::of_bytes(0),
        }
    }

    pub fn steps_for(self, value: &Scalar) -> usize {
        // A search takes longer per byte than a comparison.
        self.steps
            .saturating_add(self.scans.saturating_mul(bytes(value) / (STEP_BYTES / 4)))
    }

    fn of_text(text: &Text) -> Self {
        match text {
            Text::Prefix(text) | Text::Suffix(text) => Self::of_bytes(text.len()),
            Text::PrefixIgnoringCase(text)
            | Text::SuffixIgnoringCase(text)
            | Text::EqualsIgnoringCase(text) => Self {
                steps: 1 + text.bytes(),
                scans: 0,
            },
            Text::Wildcard(wildcard) => Self {
                steps: wildcard.bytes(),
                scans: 1,
            },
        }
    }

    const fn of_bytes(bytes: usize) -> Self {
        Self {
            steps: 1 + bytes / STEP_BYTES,
            scans: 0,
        }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            steps: self.steps + other.steps,
            scans: self.scans + other.scans,
        }
    }
}

impl Sum for Cost {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        costs.fold(Self::default(), Add::add)
    }
}

fn bytes(value: &Scalar) -> usize {
    if let Scalar::Text(text) = value {
        text.len()
    } else {
        0
    }
}

//! Finds the records that make a whole batch fail, without I/O.
//!
//! A *part* is a range of indexes into the batch, and the first part is the whole batch. The caller
//! attempts each part, and splits it if its records cause a failure. Parts come in the order of the
//! batch, so the good records take effect once and in order if a failed attempt has no effect.

use std::ops::Range;

/// The parts of a batch that wait for an attempt.
#[derive(Debug)]
pub struct Bisection {
    /// A stack with the next part on top. No part is empty.
    parts: Vec<Range<usize>>,
}

impl Bisection {
    /// Begins with a batch of `len` records.
    #[must_use]
    pub fn new(len: usize) -> Self {
        let mut bisection = Self { parts: Vec::new() };
        bisection.put_back(0..len);
        bisection
    }

    /// Removes and returns the next part, which is never empty.
    pub fn next_part(&mut self) -> Option<Range<usize>> {
        self.parts.pop()
    }

    /// Makes the halves of a failed part the next parts. Returns false if the part has only one
    /// record, which is then the bad one.
    pub fn split(&mut self, part: &Range<usize>) -> bool {
        if part.len() <= 1 {
            return false;
        }
        let middle = part.start.midpoint(part.end);
        self.parts.extend([middle..part.end, part.start..middle]);
        true
    }

    /// Makes `part` the next part, unless it is empty.
    pub(crate) fn put_back(&mut self, part: Range<usize>) {
        if !part.is_empty() {
            self.parts.push(part);
        }
    }

    /// Returns the index of the first record that waits.
    pub(crate) fn next_index(&self) -> Option<usize> {
        self.parts.last().map(|part| part.start)
    }

    /// Gives up the waiting parts.
    pub(crate) fn clear(&mut self) {
        self.parts.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the records in the order in which they were settled, each with whether it was
    /// blamed, and the number of attempts.
    fn search(len: usize, is_bad: impl Fn(usize) -> bool) -> (Vec<(usize, bool)>, u32) {
        let mut bisection = Bisection::new(len);
        let mut settled = Vec::new();
        let mut attempts = 0;
        while let Some(part) = bisection.next_part() {
            assert!(!part.is_empty());
            attempts += 1;
            let fails = part.clone().any(&is_bad);
            if !fails || !bisection.split(&part) {
                settled.extend(part.map(|at| (at, fails)));
            }
            assert_eq!(bisection.next_index().unwrap_or(len), settled.len());
        }
        (settled, attempts)
    }

    #[test]
    fn every_set_of_bad_records_is_found_in_order_with_few_attempts() {
        for len in 0..=12_usize {
            let depth = len.next_power_of_two().ilog2();
            for bad in 0..(1_u32 << len) {
                let is_bad = |at: usize| (bad >> at) & 1 == 1;
                let (settled, attempts) = search(len, is_bad);
                assert_eq!(settled, Vec::from_iter((0..len).map(|at| (at, is_bad(at)))));
                assert!(
                    attempts <= 1 + 2 * depth * bad.count_ones(),
                    "{len} {bad:b}"
                );
            }
        }
    }
}

//! A sum of floats without rounding errors, so that a retracted value leaves no trace, however
//! large it was.
//!
//! The sum is an expansion: floats whose bits do not overlap (Shewchuk, "Adaptive Precision
//! Floating-Point Arithmetic and Fast Robust Geometric Predicates", 1997).

use crate::store::Blob;
use smallvec::SmallVec;

#[derive(Debug, Default)]
pub struct FloatSum {
    count: i64,
    /// Number of positive infinities. NaN counts as an infinity of both signs.
    positive_infinities: i64,
    /// Number of negative infinities.
    negative_infinities: i64,
    /// Parts in ascending magnitude.
    parts: SmallVec<f64, 4>,
}

impl FloatSum {
    pub fn read(cell: &[u8]) -> Self {
        let [count, positive_infinities, negative_infinities, parts @ ..] = cell.as_chunks::<8>().0
        else {
            return Self::default();
        };
        let [count, positive_infinities, negative_infinities] =
            [*count, *positive_infinities, *negative_infinities].map(i64::from_le_bytes);
        Self {
            count,
            positive_infinities,
            negative_infinities,
            parts: parts.iter().copied().map(f64::from_le_bytes).collect(),
        }
    }

    pub fn write(&self) -> Blob {
        let mut cell = Blob::with_capacity(8 * (3 + self.parts.len()));
        cell.extend(
            [
                self.count,
                self.positive_infinities,
                self.negative_infinities,
            ]
            .map(i64::to_le_bytes)
            .as_flattened(),
        );
        self.parts
            .iter()
            .for_each(|part| cell.extend(part.to_le_bytes()));
        cell
    }

    /// Adds `weight` copies of a value. Returns `None` if finite values overflow.
    pub fn add(&mut self, value: f64, weight: i64) -> Option<()> {
        self.count += weight;
        if !value.is_finite() {
            self.positive_infinities += if value == f64::NEG_INFINITY {
                0
            } else {
                weight
            };
            self.negative_infinities += if value == f64::INFINITY { 0 } else { weight };
            return Some(());
        }
        let product = value * weight as f64;
        if weight.abs() > 1 {
            self.grow(value.mul_add(weight as f64, -product))?;
        }
        self.grow(product)
    }

    /// Adds the values of another sum. Returns `None` if finite values overflow.
    pub fn merge(&mut self, other: &Self) -> Option<()> {
        self.count += other.count;
        self.positive_infinities += other.positive_infinities;
        self.negative_infinities += other.negative_infinities;
        other.parts.iter().try_for_each(|part| self.grow(*part))
    }

    pub fn total(&self) -> Option<f64> {
        (self.count != 0).then(
            || match (self.positive_infinities, self.negative_infinities) {
                (0, 0) => self.rounded(),
                (_, 0) => f64::INFINITY,
                (0, _) => f64::NEG_INFINITY,
                _ => f64::NAN,
            },
        )
    }

    pub fn average(&self) -> Option<f64> {
        Some(self.total()? / self.count as f64)
    }

    /// Returns the float nearest to the sum, which does not depend on the order of the values.
    fn rounded(&self) -> f64 {
        let mut parts = self.parts.iter().rev().copied();
        let mut high = 0.0_f64;
        while let Some(part) = parts.next() {
            let sum = high + part;
            let low = part - (sum - high);
            high = sum;
            if low != 0.0 {
                // If `low` is half a unit of `high`, the next part breaks the tie.
                let away = high + 2.0 * low;
                let is_beyond = parts.next().is_some_and(|next| (next < 0.0) == (low < 0.0));
                let is_tie = away - high == 2.0 * low;
                return if is_tie && is_beyond { away } else { high };
            }
        }
        high
    }

    fn grow(&mut self, mut carry: f64) -> Option<()> {
        self.parts.retain_mut(|part| {
            let sum = carry + *part;
            let absorbed = sum - carry;
            *part = (carry - (sum - absorbed)) + (*part - absorbed);
            carry = sum;
            *part != 0.0
        });
        self.parts.push(carry);
        carry.is_finite().then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retracted_values_leave_no_trace() {
        let mut sum = FloatSum::default();
        let others = [1e300, 1e150, 0.3, f64::NAN, f64::INFINITY, -1e-200];
        sum.add(0.1, 1).unwrap();
        others.iter().for_each(|value| sum.add(*value, 3).unwrap());
        assert!(sum.total().unwrap().is_nan());
        let mut sum = FloatSum::read(&sum.write());
        others
            .repeat(3)
            .iter()
            .for_each(|value| sum.add(*value, -1).unwrap());
        assert_eq!(sum.total(), Some(0.1));
    }

    #[test]
    fn the_total_is_the_nearest_float_in_any_order() {
        use millstream_runtime::{Random, SeededRandom};
        for seed in 0..2000 {
            let random = SeededRandom::new(seed);
            // Powers of two often add up to the middle between two floats.
            let power = |_| (1_i128 << random.below(110)) * (1 - 2 * i128::from(random.below(2)));
            let values = Vec::from_iter((0..12).map(power));
            let mut sums = [FloatSum::default(), FloatSum::default()];
            for value in &values {
                let sum = &mut sums[random.below(2) as usize];
                sum.add(*value as f64, 1).unwrap();
            }
            let [mut sum, other] = sums;
            sum.merge(&other).unwrap();
            let exact: i128 = values.iter().sum();
            assert_eq!(sum.total(), Some(exact as f64), "{values:?}");
        }
    }
}

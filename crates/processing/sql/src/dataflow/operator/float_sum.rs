//! A sum of floats without rounding errors, so that a retracted value leaves no trace, however
//! large it was.
//!
//! The sum is an expansion: floats whose bits do not overlap (Shewchuk, "Adaptive Precision
//! Floating-Point Arithmetic and Fast Robust Geometric Predicates", 1997).

use crate::dataflow::store::Blob;
use smallvec::SmallVec;

#[derive(Default)]
pub(super) struct FloatSum {
    count: i64,
    /// Number of positive infinities. NaN counts as an infinity of both signs.
    positive_infinities: i64,
    /// Number of negative infinities.
    negative_infinities: i64,
    /// Parts in ascending magnitude.
    parts: SmallVec<[f64; 4]>,
}

impl FloatSum {
    pub(super) fn read(cell: &[u8]) -> Self {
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

    pub(super) fn write(&self) -> Blob {
        let mut cell = Blob::with_capacity(8 * (3 + self.parts.len()));
        cell.extend_from_slice(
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
            .for_each(|part| cell.extend_from_slice(&part.to_le_bytes()));
        cell
    }

    /// Adds `weight` copies of a value. Returns `None` if finite values overflow.
    pub(super) fn add(&mut self, value: f64, weight: i64) -> Option<()> {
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

    pub(super) fn total(&self) -> Option<f64> {
        (self.count != 0).then(
            || match (self.positive_infinities, self.negative_infinities) {
                (0, 0) => self.parts.iter().rev().fold(0.0, |sum, part| sum + part),
                (_, 0) => f64::INFINITY,
                (0, _) => f64::NEG_INFINITY,
                _ => f64::NAN,
            },
        )
    }

    pub(super) fn average(&self) -> Option<f64> {
        Some(self.total()? / self.count as f64)
    }

    fn grow(&mut self, mut carry: f64) -> Option<()> {
        self.parts.retain(|part| {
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
}

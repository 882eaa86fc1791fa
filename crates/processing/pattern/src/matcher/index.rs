//! Index of the tests of one field, in which a value finds the tests that accept it.
//!
//! Exact values, case-insensitive values, prefixes and suffixes are looked up, and ranges are found
//! by their bounds. `anything-but` tests and address blocks are evaluated one by one, because the
//! former accept almost every value and the latter are few.

use super::Condition;
use crate::budget::Cost;
use crate::number::Number;
use crate::test::{Range, Scalar, Test, Text};
use crate::text::{address, fold};
use crate::wildcard::Wildcard;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Debug, Default)]
pub struct Index {
    /// Total cost of all tests but exact values, which is the worst case for a lookup.
    pub cost: Cost,
    exact: BTreeMap<Scalar, Vec<Condition>>,
    addresses: BTreeMap<IpAddr, Vec<Condition>>,
    /// Wildcards are indexed by their literal prefix.
    prefixes: Affixes<Option<Wildcard>>,
    suffixes: Affixes<()>,
    /// Case-insensitive texts are indexed by their folded form; the test itself is evaluated
    /// afterwards.
    any_case: BTreeMap<String, Vec<(Condition, Text)>>,
    any_case_prefixes: Affixes<Text>,
    any_case_suffixes: Affixes<Text>,
    /// Ranges with only a lower bound, ascending. A prefix of this list contains the lower bounds
    /// below a value.
    above: Vec<(Number, Range, Condition)>,
    /// Ranges with only an upper bound, descending. A prefix of this list contains the upper bounds
    /// above a value.
    below: Vec<(Number, Range, Condition)>,
    /// Ranges with both bounds, ascending by lower bound. Each has the largest upper bound of
    /// itself and all previous ones.
    between: Vec<(Number, Range, Condition, Number)>,
    any: Vec<Condition>,
    others: Vec<(Test, Condition)>,
}

/// Index of prefixes or suffixes.
#[derive(Debug)]
struct Affixes<T> {
    texts: BTreeMap<String, Vec<(Condition, T)>>,
    lens: BTreeSet<usize>,
}

impl<T> Default for Affixes<T> {
    fn default() -> Self {
        Self {
            texts: BTreeMap::new(),
            lens: BTreeSet::new(),
        }
    }
}

impl<T> Affixes<T> {
    fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    fn add(&mut self, text: &str, condition: Condition, more: T) {
        self.lens.insert(text.len());
        self.texts
            .entry(text.to_owned())
            .or_default()
            .push((condition, more));
    }

    /// Returns the entries for all parts of `text`. `cut` returns the part with a given length.
    fn look_up<'a>(
        &'a self,
        text: &'a str,
        cut: impl Fn(&'a str, usize) -> Option<&'a str>,
    ) -> impl Iterator<Item = &'a (Condition, T)> {
        let lens = self.lens.range(..=text.len());
        lens.filter_map(move |len| cut(text, *len))
            .filter_map(|part| self.texts.get(part))
            .flatten()
    }
}

/// Returns the name of a test's entry in an index, and an estimate of how many values find it.
pub fn entry(test: &Test) -> (String, usize) {
    match test {
        Test::Equals(_) | Test::Address(_) => (format!("{test:?}"), 1),
        Test::Text(Text::Wildcard(wildcard)) => (wildcard.prefix().to_owned(), 4),
        Test::Text(_) => (format!("{test:?}"), 4),
        Test::InRange(Range {
            low: Some(_),
            high: Some(_),
        }) => (format!("{test:?}"), 16),
        Test::InRange(_)
        | Test::InCidr(_)
        | Test::NotAny(_)
        | Test::NotText(_)
        | Test::Exists
        | Test::Absent => (String::new(), 64),
    }
}

fn front(text: &str, len: usize) -> Option<&str> {
    text.get(..len)
}

fn back(text: &str, len: usize) -> Option<&str> {
    text.get(text.len() - len..)
}

impl Index {
    /// Adds a test of a condition.
    pub fn add(&mut self, condition: Condition, test: &Test) {
        if !matches!(test, Test::Equals(_)) {
            self.cost = self.cost + Cost::of(test);
        }
        match test {
            Test::Equals(scalar) => self
                .exact
                .entry(scalar.clone())
                .or_default()
                .push(condition),
            Test::Text(Text::Prefix(text)) => self.prefixes.add(text, condition, None),
            Test::Text(Text::Wildcard(wildcard)) => {
                self.prefixes
                    .add(wildcard.prefix(), condition, Some(wildcard.clone()))
            }
            Test::Text(Text::Suffix(text)) => self.suffixes.add(text, condition, ()),
            Test::Text(test @ Text::PrefixIgnoringCase(text)) => {
                self.any_case_prefixes
                    .add(&text.folded(), condition, test.clone());
            }
            Test::Text(test @ Text::SuffixIgnoringCase(text)) => {
                self.any_case_suffixes
                    .add(&text.folded(), condition, test.clone());
            }
            Test::Text(test @ Text::EqualsIgnoringCase(text)) => {
                self.any_case
                    .entry(text.folded())
                    .or_default()
                    .push((condition, test.clone()));
            }
            Test::Address(address) => self.addresses.entry(*address).or_default().push(condition),
            Test::InRange(range) => self.add_range(condition, *range),
            Test::Exists => self.any.push(condition),
            Test::InCidr(_) | Test::NotAny(_) | Test::NotText(_) => {
                self.others.push((test.clone(), condition))
            }
            // No value satisfies this test. The alternative itself contains the field as optional.
            Test::Absent => {}
        }
    }

    fn add_range(&mut self, condition: Condition, range: Range) {
        match (range.low, range.high) {
            (Some((low, true)), Some((high, true))) if low == high => {
                self.exact
                    .entry(Scalar::Number(low))
                    .or_default()
                    .push(condition);
            }
            (Some((low, _)), Some((high, _))) => self.between.push((low, range, condition, high)),
            (Some((low, _)), None) => self.above.push((low, range, condition)),
            (None, Some((high, _))) => self.below.push((high, range, condition)),
            (None, None) => self.others.push((Test::InRange(range), condition)),
        }
    }

    /// Sorts the ranges after all tests were added.
    pub fn seal(&mut self) {
        self.above.sort_by_key(|(low, ..)| *low);
        self.below
            .sort_by_key(|(high, ..)| std::cmp::Reverse(*high));
        self.between.sort_by_key(|(low, ..)| *low);
        let mut largest: Option<Number> = None;
        for (_, _, _, high) in &mut self.between {
            let so_far = largest.map_or(*high, |known| known.max(*high));
            largest = Some(so_far);
            *high = so_far;
        }
    }

    /// Calls `found` for each condition that the value satisfies, possibly more than once.
    pub fn look_up(&self, value: &Scalar, found: &mut impl FnMut(Condition)) {
        self.any.iter().copied().for_each(&mut *found);
        if let Some(conditions) = self.exact.get(value) {
            conditions.iter().copied().for_each(&mut *found);
        }
        for (test, condition) in &self.others {
            if test.accepts(value) {
                found(*condition);
            }
        }
        match value {
            Scalar::Text(text) => self.look_up_text(text, found),
            Scalar::Number(number) => self.look_up_number(*number, found),
            Scalar::Null | Scalar::Boolean(_) => {}
        }
    }

    fn look_up_text(&self, text: &str, found: &mut impl FnMut(Condition)) {
        for (condition, wildcard) in self.prefixes.look_up(text, front) {
            if wildcard
                .as_ref()
                .is_none_or(|wildcard| wildcard.accepts(text))
            {
                found(*condition);
            }
        }
        self.suffixes
            .look_up(text, back)
            .for_each(|(condition, ())| found(*condition));
        if !self.addresses.is_empty()
            && let Some(conditions) = address(text).and_then(|address| self.addresses.get(&address))
        {
            conditions.iter().copied().for_each(&mut *found);
        }
        if !self.any_case.is_empty()
            || !self.any_case_prefixes.is_empty()
            || !self.any_case_suffixes.is_empty()
        {
            let folded = fold(text);
            let equal = self.any_case.get(&folded).into_iter().flatten();
            let prefixes = self.any_case_prefixes.look_up(&folded, front);
            let suffixes = self.any_case_suffixes.look_up(&folded, back);
            let accepted = equal
                .chain(prefixes)
                .chain(suffixes)
                .filter(|(_, test)| test.accepts(text));
            accepted.for_each(|(condition, _)| found(*condition));
        }
    }

    fn look_up_number(&self, number: Number, found: &mut impl FnMut(Condition)) {
        let above = self
            .above
            .iter()
            .take_while(|(low, ..)| *low <= number)
            .map(|(_, range, condition)| (range, condition));
        let below = self
            .below
            .iter()
            .take_while(|(high, ..)| *high >= number)
            .map(|(_, range, condition)| (range, condition));
        // Starts at the last range whose lower bound is at most the number, and goes back until no
        // earlier range reaches the number.
        let end = self.between.partition_point(|(low, ..)| *low <= number);
        let between = self.between[..end]
            .iter()
            .rev()
            .take_while(|(.., largest)| *largest >= number);
        let between = between.map(|(_, range, condition, _)| (range, condition));
        for (range, condition) in above.chain(below).chain(between) {
            if range.contains(number) {
                found(*condition);
            }
        }
    }
}

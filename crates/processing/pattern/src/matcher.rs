//! Matches an event against many patterns at once: every test is indexed by its field and value,
//! and the event's values are looked up.
//!
//! A pattern is a list of alternatives, each a conjunction of conditions on fields. An alternative
//! is a candidate if the event's values satisfy all conditions that need a value. If values come
//! from different elements of arrays, the candidates' patterns are evaluated individually.

mod index;

use crate::budget::Budget;
use crate::error::Error;
use crate::json::Event;
use crate::path_tree::PathTree;
use crate::pattern::{Alternative, Pattern};
use crate::test::Test;
use index::Index;
use std::collections::{BTreeMap, BTreeSet};

/// Index over many patterns. The rule number of a pattern is its index in the original list.
#[derive(Debug, Default)]
pub struct Matcher {
    patterns: Vec<Pattern>,
    alternatives: Vec<Conjunction>,
    /// Alternatives whose fields may all be absent. No lookup by value finds them.
    free: Vec<usize>,
    steps: PathTree,
    /// Index of the tests of each field.
    indexes: Vec<Index>,
}

/// One alternative of one pattern.
#[derive(Debug)]
struct Conjunction {
    rule: usize,
    /// Conditions `0..needed` need a value.
    needed: usize,
    /// Fields of the other conditions, which an absent field satisfies too.
    optional: Vec<usize>,
}

/// A condition: the index of its alternative, and its number within the alternative.
type Condition = (usize, usize);

/// Conditions that an event satisfies.
#[derive(Default)]
struct Hits {
    satisfied: BTreeSet<Condition>,
    present: BTreeSet<usize>,
    is_from_arrays: bool,
}

impl Matcher {
    /// Compiles patterns.
    #[must_use]
    pub fn new(patterns: Vec<Pattern>) -> Self {
        let mut matcher = Self::default();
        for (rule, pattern) in patterns.iter().enumerate() {
            pattern
                .alternatives
                .iter()
                .for_each(|alternative| matcher.add(rule, pattern, alternative));
        }
        matcher.indexes.iter_mut().for_each(Index::seal);
        matcher.patterns = patterns;
        matcher
    }

    fn add(&mut self, rule: usize, pattern: &Pattern, alternative: &Alternative) {
        let (optional, needed): (Vec<_>, Vec<_>) = alternative
            .fields
            .iter()
            .partition(|(_, tests)| tests.contains(&Test::Absent));
        let mut fields = Vec::with_capacity(alternative.fields.len());
        for (number, (field, tests)) in needed.iter().chain(&optional).enumerate() {
            let field = self.steps.field(pattern.path(*field));
            self.indexes.resize_with(self.steps.len(), Index::default);
            tests
                .iter()
                .for_each(|test| self.indexes[field].add((self.alternatives.len(), number), test));
            fields.push(field);
        }
        if needed.is_empty() {
            self.free.push(self.alternatives.len());
        }
        self.alternatives.push(Conjunction {
            rule,
            needed: needed.len(),
            optional: fields.split_off(needed.len()),
        });
    }

    /// Returns the matching rules in order.
    ///
    /// # Errors
    /// [`Error::Json`] and [`Error::TooLarge`].
    pub fn matches(&self, event: &[u8]) -> Result<Vec<usize>, Error> {
        self.matches_event(&Event::parse(event)?)
    }

    /// Returns the matching rules of a parsed event in order.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the event's arrays have too many combinations, and
    /// [`Error::CostlyMatch`].
    pub fn matches_event(&self, event: &Event) -> Result<Vec<usize>, Error> {
        let budget = Budget::for_matching();
        let Some(hits) = self.look_up(event, &budget) else {
            return Ok(Vec::new());
        };
        budget.check()?;
        let mut counts: BTreeMap<usize, usize> = self
            .free
            .iter()
            .map(|alternative| (*alternative, 0))
            .collect();
        for (alternative, number) in &hits.satisfied {
            if *number < self.alternatives[*alternative].needed {
                *counts.entry(*alternative).or_default() += 1;
            }
        }
        let candidates = counts
            .into_iter()
            .filter(|(alternative, count)| self.alternatives[*alternative].needed == *count);
        let mut rules = BTreeSet::new();
        let mut evaluated = BTreeSet::new();
        for (alternative, _) in candidates {
            let conjunction = &self.alternatives[alternative];
            let is_match = if hits.is_from_arrays {
                evaluated.insert(conjunction.rule)
                    && self.patterns[conjunction.rule].matches_within(event, &budget)?
            } else {
                let mut optional = conjunction.optional.iter().zip(conjunction.needed..);
                optional.all(|(field, number)| {
                    !hits.present.contains(field) || hits.satisfied.contains(&(alternative, number))
                })
            };
            if is_match {
                rules.insert(conjunction.rule);
            }
        }
        Ok(rules.into_iter().collect())
    }

    /// Returns the conditions that the event's values satisfy, or `None` if the event is not an
    /// object.
    fn look_up(&self, event: &Event, budget: &Budget) -> Option<Hits> {
        let mut hits = Hits::default();
        let is_object = self.steps.visit(event, &mut |field, leaf| {
            if !budget.take(self.indexes[field].cost.steps_for(leaf.value)) {
                return;
            }
            hits.present.insert(field);
            hits.is_from_arrays |= !leaf.within.is_empty();
            self.indexes[field].look_up(leaf.value, &mut |condition| {
                hits.satisfied.insert(condition);
            });
        });
        is_object.then_some(hits)
    }

    /// Returns the number of patterns.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.patterns.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }
}

#[cfg(test)]
#[path = "matcher_tests.rs"]
mod tests;

//! Matches an event against many patterns at once.
//!
//! A pattern is a list of alternatives, each a conjunction of conditions on fields. Only the most
//! selective condition of an alternative is indexed, so a value that thousands of patterns share
//! costs nothing. The event's values find the candidates, whose other conditions are then tested.

mod index;

use crate::array_consistency::Leaf;
use crate::budget::{Budget, Cost, ENTRY_STEPS};
use crate::error::Error;
use crate::json::Event;
use crate::path_tree::PathTree;
use crate::pattern::Pattern;
use crate::test::Test;
use index::Index;
use std::collections::HashMap;
use std::sync::Arc;

/// Index over many patterns. The rule number of a pattern is its index in the original list.
#[derive(Debug, Default)]
pub struct Matcher {
    patterns: Vec<Arc<Pattern>>,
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
    /// Number of the alternative in its pattern.
    number: usize,
    /// Field of the matcher and cost of each of its conditions.
    fields: Vec<(usize, Cost)>,
}

/// An indexed condition, by the number of its alternative.
type Condition = usize;

/// Result of the lookup of an event.
struct Hits<'a> {
    /// Alternatives that may match, in order.
    candidates: Vec<usize>,
    /// Values of the event, sorted by field.
    leaves: Vec<(usize, Leaf<'a>)>,
}

impl Matcher {
    /// Compiles patterns.
    #[must_use]
    pub fn new(patterns: Vec<Pattern>) -> Self {
        Self::sharing(patterns.into_iter().map(Arc::new).collect())
    }

    /// Compiles patterns that have other users too.
    #[must_use]
    pub fn sharing(patterns: Vec<Arc<Pattern>>) -> Self {
        let mut matcher = Self::default();
        let mut uses: HashMap<(usize, String), usize> = HashMap::new();
        for (rule, pattern) in patterns.iter().enumerate() {
            for (number, alternative) in pattern.alternatives.iter().enumerate() {
                let mut fields = Vec::with_capacity(alternative.fields.len());
                for (field, tests) in &alternative.fields {
                    let field = matcher.steps.field(pattern.path(*field));
                    for test in tests {
                        *uses.entry((field, index::entry(test).0)).or_default() += 1;
                    }
                    fields.push((field, tests.iter().map(Cost::of).sum()));
                }
                matcher.alternatives.push(Conjunction {
                    rule,
                    number,
                    fields,
                });
            }
        }
        matcher
            .indexes
            .resize_with(matcher.steps.len(), Index::default);
        let hits = |field: usize, test: &Test| {
            let (entry, width) = index::entry(test);
            uses[&(field, entry)] * width
        };
        for (at, conjunction) in matcher.alternatives.iter().enumerate() {
            let needed = conjunction
                .conditions(&patterns)
                .filter(|(_, _, tests)| !tests.contains(&Test::Absent));
            let best = needed.min_by_key(|(field, _, tests)| {
                tests.iter().map(|test| hits(*field, test)).sum::<usize>()
            });
            match best {
                Some((field, _, tests)) => tests
                    .iter()
                    .for_each(|test| matcher.indexes[field].add(at, test)),
                None => matcher.free.push(at),
            }
        }
        matcher.indexes.iter_mut().for_each(Index::seal);
        matcher.patterns = patterns;
        matcher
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
        let has_arrays = hits.leaves.iter().any(|(_, leaf)| !leaf.within.is_empty());
        let mut rules = Vec::new();
        let mut decided = None;
        for conjunction in hits.candidates.iter().map(|at| &self.alternatives[*at]) {
            let rule = conjunction.rule;
            let holds = |(field, cost, tests): (usize, Cost, &[Test])| {
                let values = hits.values(field);
                let is_accepted = |(_, leaf): &(usize, Leaf<'_>)| {
                    budget.take(cost.steps_for(leaf.value))
                        && tests.iter().any(|test| test.accepts(leaf.value))
                };
                values.iter().any(is_accepted)
                    || (values.is_empty() || has_arrays) && tests.contains(&Test::Absent)
            };
            if decided != Some(rule) && conjunction.conditions(&self.patterns).all(holds) {
                decided = Some(rule);
                // Values of one array must also come from the same element.
                if !has_arrays || self.patterns[rule].matches_within(event, &budget)? {
                    rules.push(rule);
                }
            }
            budget.check()?;
        }
        Ok(rules)
    }

    /// Looks up the event's values. Returns `None` if the event is not an object.
    fn look_up<'a>(&self, event: &'a Event, budget: &Budget) -> Option<Hits<'a>> {
        let mut candidates = self.free.clone();
        let mut leaves = Vec::new();
        let is_object = self.steps.visit(event, &mut |field, leaf| {
            let index = &self.indexes[field];
            if !budget.take(index.cost.steps_for(leaf.value) + leaf.steps()) {
                return;
            }
            index.look_up(leaf.value, &mut |alternative| {
                if budget.take(ENTRY_STEPS) {
                    candidates.push(alternative);
                }
            });
            leaves.push((field, leaf));
        });
        candidates.sort_unstable();
        candidates.dedup();
        leaves.sort_by_key(|(field, _)| *field);
        is_object.then_some(Hits { candidates, leaves })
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

impl Conjunction {
    fn conditions<'a>(
        &'a self,
        patterns: &'a [Arc<Pattern>],
    ) -> impl Iterator<Item = (usize, Cost, &'a [Test])> {
        let tests = &patterns[self.rule].alternatives[self.number].fields;
        self.fields
            .iter()
            .zip(tests)
            .map(|((field, cost), (_, tests))| (*field, *cost, tests.as_slice()))
    }
}

impl<'a> Hits<'a> {
    fn values(&self, field: usize) -> &[(usize, Leaf<'a>)] {
        let from = |field| self.leaves.partition_point(|(known, _)| *known < field);
        &self.leaves[from(field)..from(field + 1)]
    }
}

#[cfg(test)]
#[path = "matcher_tests.rs"]
mod tests;

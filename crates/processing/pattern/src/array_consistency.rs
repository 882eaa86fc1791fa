//! Matches values in arrays of objects: all values that a match uses from one array must come from
//! the same element.
//!
//! The fields of an `Alternative` of a pattern are evaluated in order. Each step
//! has a set of choices of array elements, and keeps those that are compatible with a passing
//! value. An element is removed from a choice when no later field has values in its array, so a
//! step usually has at most about as many choices as the event has elements.

use crate::budget::{Budget, Cost, ENTRY_STEPS};
use crate::error::Error;
use crate::test::{Scalar, Test};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of choices per step. Only an event with several arrays under one path
/// (`{"a.b": [...], "a": {"b": [...]}}`) can exceed it.
const CHOICES_MAX: usize = 200_000;

/// One element of one array of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Element {
    pub array: u32,
    pub at: u32,
}

/// A scalar value with the array elements that contain it, outermost first.
#[derive(Debug, Clone)]
pub struct Leaf<'a> {
    pub value: &'a Scalar,
    pub within: Box<[Element]>,
}

impl Leaf<'_> {
    /// Returns the work of storing the leaf.
    pub fn steps(&self) -> usize {
        1 + self.within.len() * ENTRY_STEPS
    }
}

/// Array elements from which a match has used values, sorted by array.
type Choice = Vec<Element>;

/// Returns whether each field has a value that passes one of its tests, using a single element of
/// each array.
pub fn match_fields(
    fields: &[(usize, Vec<Test>)],
    leaves: &[Vec<Leaf<'_>>],
    budget: &Budget,
) -> Result<bool, Error> {
    for (field, tests) in fields {
        let leaves = &leaves[*field];
        let cost = tests.iter().map(Cost::of).sum::<Cost>();
        budget.spend(
            leaves
                .iter()
                .map(|leaf| cost.steps_for(leaf.value) + leaf.steps())
                .sum(),
        )?;
        if !tests.contains(&Test::Absent) && !leaves.iter().any(|leaf| accepts(tests, leaf)) {
            return Ok(false);
        }
    }
    let last = last_fields(fields, leaves);
    let mut choices = BTreeSet::from([Choice::default()]);
    for (at, (field, tests)) in fields.iter().enumerate() {
        let leaves = &leaves[*field];
        let accepted = Elements::of(leaves.iter().filter(|leaf| accepts(tests, leaf)));
        let present = tests
            .contains(&Test::Absent)
            .then(|| Elements::of(leaves.iter()));
        let mut next = BTreeSet::new();
        let mut keep = |mut choice: Choice| {
            choice.retain(|element| last.get(&element.array).is_some_and(|last| *last > at));
            next.insert(choice);
            next.len() <= CHOICES_MAX
        };
        for choice in &choices {
            let is_absent = present
                .as_ref()
                .is_some_and(|present| present.join(choice, budget, &mut |_| false));
            let is_followed = (!is_absent || keep(choice.clone()))
                && accepted.join(choice, budget, &mut |elements| {
                    keep(merged(choice, elements))
                });
            budget.check()?;
            if !is_followed {
                let unit = "combinations of elements of arrays under one path";
                return Err(Error::TooLarge {
                    what: "event",
                    found: CHOICES_MAX + 1,
                    limit: CHOICES_MAX,
                    unit,
                });
            }
        }
        choices = next;
    }
    Ok(!choices.is_empty())
}

fn accepts(tests: &[Test], leaf: &Leaf<'_>) -> bool {
    tests.iter().any(|test| test.accepts(leaf.value))
}

/// Returns the index of the last field with values in each array.
fn last_fields(fields: &[(usize, Vec<Test>)], leaves: &[Vec<Leaf<'_>>]) -> BTreeMap<u32, usize> {
    let mut last = BTreeMap::new();
    for (at, (field, _)) in fields.iter().enumerate() {
        last.extend(
            leaves[*field]
                .iter()
                .flat_map(|leaf| &leaf.within)
                .map(|element| (element.array, at)),
        );
    }
    last
}

fn merged(choice: &[Element], more: &[Element]) -> Choice {
    let mut all: Choice = choice.iter().chain(more).copied().collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Element lists as a trie, in which the lists that are compatible with a choice are found without
/// visiting the others.
#[derive(Default)]
struct Elements {
    /// Set if a list ends here.
    is_end: bool,
    /// Children by array and by index in the array.
    next: BTreeMap<u32, BTreeMap<u32, Elements>>,
}

impl Elements {
    fn of<'l>(leaves: impl Iterator<Item = &'l Leaf<'l>>) -> Self {
        let mut root = Self::default();
        for leaf in leaves {
            let mut node = &mut root;
            for element in &leaf.within {
                node = node
                    .next
                    .entry(element.array)
                    .or_default()
                    .entry(element.at)
                    .or_default();
            }
            node.is_end = true;
        }
        root
    }

    /// Calls `found` with each list that is compatible with the choice, which means that it
    /// contains no other element of an array in the choice. Stops and returns false when `found`
    /// returns false or the budget is used up.
    fn join(
        &self,
        choice: &[Element],
        budget: &Budget,
        found: &mut impl FnMut(&[Element]) -> bool,
    ) -> bool {
        self.join_after(&mut Vec::new(), choice, budget, found)
    }

    fn join_after(
        &self,
        so_far: &mut Vec<Element>,
        choice: &[Element],
        budget: &Budget,
        found: &mut impl FnMut(&[Element]) -> bool,
    ) -> bool {
        let steps = (ENTRY_STEPS + choice.len() + so_far.len()) * (1 + self.next.len());
        if !budget.take(steps) || self.is_end && !found(so_far) {
            return false;
        }
        for (array, elements) in &self.next {
            let chosen = choice
                .iter()
                .find(|element| element.array == *array)
                .map(|element| element.at);
            let range = chosen.map_or(0..=u32::MAX, |at| at..=at);
            for (at, next) in elements.range(range) {
                so_far.push(Element {
                    array: *array,
                    at: *at,
                });
                let goes_on = next.join_after(so_far, choice, budget, found);
                so_far.pop();
                if !goes_on {
                    return false;
                }
            }
        }
        true
    }
}

//! Finds the end and the groups of a match by PostgreSQL's rules. The whole match takes the length
//! that it prefers. Then its parts do so from left to right, as far as the rest still fits.

use super::{Bounds, Kind, Node, Preference, Spans};
use crate::{Error, SqlState};
use regex::Regex;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::slice::from_ref;

/// Most steps for all matches in one text, beside [`STEPS_PER_BYTE_MAX`].
const STEPS_MAX: usize = 1_000_000;
const STEPS_PER_BYTE_MAX: usize = 64;

/// Byte offsets in the text, in ascending order.
type Positions = Vec<usize>;

pub(super) struct Search<'a> {
    pub(super) text: &'a str,
    pub(super) atoms: &'a [Atom],
    pub(super) steps: &'a Cell<usize>,
}

pub(super) struct Atom {
    regex: Regex,
    /// The answer for each ASCII character that the atom has met.
    ascii: [OnceCell<bool>; 128],
}

impl Atom {
    pub(super) const fn new(regex: Regex) -> Self {
        let ascii = [const { OnceCell::new() }; 128];
        Self { regex, ascii }
    }

    fn character_end(&self, text: &str, at: usize) -> Option<usize> {
        let first = usize::from(*text.as_bytes().get(at)?);
        let end = text.ceil_char_boundary(at + 1);
        let test = || self.regex.is_match(&text[at..end]);
        let known = self.ascii.get(first);
        let is_match = known.map_or_else(test, |known| *known.get_or_init(test));
        is_match.then_some(end)
    }

    /// A constraint sees only the characters on both sides, so that it does not search further.
    fn holds_at(&self, text: &str, at: usize) -> bool {
        let from = text.floor_char_boundary(at.saturating_sub(1));
        let window = &text[from..text.ceil_char_boundary(at + 1)];
        let found = self.regex.find_at(window, at - from);
        found.is_some_and(|found| from + found.start() == at)
    }
}

impl Search<'_> {
    /// Fills in the spans of the match that starts at `start`.
    pub(super) fn run(&self, root: &Node, start: usize, spans: &mut Spans) -> Result<(), Error> {
        let ends = self.ends(from_ref(root), vec![start]);
        let end = preferred(ends, root.preference, |_| true);
        spans[0] = end.map(|end| start..end);
        self.assign(root, start..end.unwrap_or(start), spans);
        if self.is_exhausted() {
            return Err(SqlState::TooLarge.error(format!(
                "a regular expression has too many ways to match a text; the limit is {STEPS_MAX} steps, so simplify its alternatives and repeated groups"
            )));
        }
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.steps.get() > STEPS_MAX + STEPS_PER_BYTE_MAX * self.text.len()
    }

    /// Returns the positions at which a row of nodes can end.
    fn ends(&self, nodes: &[Node], mut positions: Positions) -> Positions {
        for node in nodes {
            self.steps.set(self.steps.get() + positions.len());
            if positions.is_empty() || self.is_exhausted() {
                return Vec::new();
            }
            positions = match &node.kind {
                Kind::Character(index) => {
                    let end = |at| self.atoms[*index].character_end(self.text, at);
                    positions.into_iter().filter_map(end).collect()
                }
                Kind::Constraint(index) => {
                    positions.retain(|at| self.atoms[*index].holds_at(self.text, *at));
                    positions
                }
                Kind::Choice(branches) => {
                    let ends = |branch| self.ends(from_ref(branch), positions.clone());
                    Vec::from_iter(BTreeSet::from_iter(branches.iter().flat_map(ends)))
                }
                Kind::Repeat(bounds, inner) => self.repeated_ends(inner, *bounds, positions),
                other => self.ends(other.parts(), positions),
            };
        }
        positions
    }

    fn repeated_ends(&self, node: &Node, bounds: Bounds, mut newest: Positions) -> Positions {
        for _ in 0..bounds.min {
            newest = self.ends(from_ref(node), newest);
        }
        let mut all = BTreeSet::from_iter(newest.iter().copied());
        for _ in bounds.min..bounds.max.unwrap_or(u32::MAX) {
            newest = self.ends(from_ref(node), newest);
            newest.retain(|end| all.insert(*end));
            if newest.is_empty() {
                break;
            }
        }
        Vec::from_iter(all)
    }

    fn fits(&self, nodes: &[Node], span: Range<usize>) -> bool {
        span.start <= span.end && self.ends(nodes, vec![span.start]).contains(&span.end)
    }

    /// Sets the groups of a node that matches exactly `span`.
    fn assign(&self, node: &Node, span: Range<usize>, spans: &mut Spans) -> Option<()> {
        match &node.kind {
            Kind::Group(number, inner) => {
                spans[*number] = Some(span.clone());
                self.assign(inner, span, spans)
            }
            Kind::Sequence(parts) if node.has_groups => self.assign_parts(parts, span, spans),
            Kind::Choice(branches) if node.has_groups => {
                let fits = |branch: &&Node| self.fits(from_ref(*branch), span.clone());
                self.assign(branches.iter().find(fits)?, span, spans)
            }
            // A repeated group keeps its last round.
            Kind::Repeat(bounds, inner) if node.has_groups => {
                let start = match bounds.min.checked_sub(1) {
                    None => self.last_round(inner, bounds.max, span.clone())?,
                    Some(min) => {
                        let max = bounds.max.map(|max| max - 1);
                        let ends = self.repeated_ends(inner, Bounds { min, max }, vec![span.start]);
                        let fits = |at: &usize| self.fits(from_ref(inner), *at..span.end);
                        preferred(ends, node.preference, fits)?
                    }
                };
                self.assign(inner, start..span.end, spans)
            }
            _ => None,
        }
    }

    /// Neighbors without groups and with one preference choose their length together.
    fn assign_parts(
        &self,
        mut parts: &[Node],
        span: Range<usize>,
        spans: &mut Spans,
    ) -> Option<()> {
        let mut start = span.start;
        while parts.iter().any(|part| part.has_groups) {
            let mut preference = None;
            let plain = parts.iter().take_while(|part| {
                preference = preference.or(part.preference);
                !part.has_groups && !part.clashes_with(preference)
            });
            let (first, rest) = parts.split_at(plain.count().max(1));
            let preference = first.iter().find_map(|part| part.preference);
            let ends = self.ends(first, vec![start]);
            let end = preferred(ends, preference, |at| self.fits(rest, *at..span.end))?;
            self.assign(&first[0], start..end, spans);
            start = end;
            parts = rest;
        }
        Some(())
    }

    /// Divides a span into at most `max` rounds of a node, and returns the start of the last one.
    fn last_round(&self, node: &Node, max: Option<u32>, span: Range<usize>) -> Option<usize> {
        let is_lazy = node.preference == Some(Preference::Shortest);
        if span.is_empty() {
            let has_round = !is_lazy && max != Some(0) && self.fits(from_ref(node), span.clone());
            return has_round.then_some(span.start);
        }
        let mut tried = HashSet::new();
        let mut open = vec![(span.start..span.start, max)];
        while let Some((round, left)) = open.pop() {
            if round.end == span.end {
                return Some(round.start);
            }
            if left == Some(0) || !tried.insert((round.end, left)) {
                continue;
            }
            let mut ends = self.ends(from_ref(node), vec![round.end]);
            ends.retain(|end| (round.end + 1..=span.end).contains(end));
            if is_lazy {
                ends.reverse();
            }
            let left = left.map(|left| left - 1);
            open.extend(ends.into_iter().map(|end| (round.end..end, left)));
        }
        None
    }
}

fn preferred(
    ends: Positions,
    preference: Option<Preference>,
    is_possible: impl Fn(&usize) -> bool,
) -> Option<usize> {
    match preference {
        Some(Preference::Shortest) => ends.into_iter().find(is_possible),
        _ => ends.into_iter().rfind(is_possible),
    }
}

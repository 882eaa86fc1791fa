//! Matches each event once for all rules that read its topic.

use crate::route::{Route, Source};
use crate::spec::Envelope;
use millstream_pattern::{Event, Matcher};
use millstream_record::Columns;
use millstream_task::{Filter, Selector, TARGET_HEADER};
use millstream_types::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;

type Pick = (usize, Option<Arc<str>>);

#[derive(Default)]
struct RuleSelector {
    groups: Vec<Group>,
    /// Filters with a costly pattern. Their operators match, so that other rules do not wait.
    costly: Vec<usize>,
    /// Filters for dead letters, by rule and target.
    redeliveries: BTreeMap<(String, String), Vec<usize>>,
}

/// The filters that see events in one envelope.
struct Group {
    envelope: Envelope,
    matcher: Matcher,
    filters: Vec<(usize, Arc<Route>)>,
}

/// Builds the selector for filters, each of which is a [`Route`].
pub fn build(filters: &[Filter]) -> Box<dyn Selector> {
    let mut selector = RuleSelector::default();
    let mut groups: BTreeMap<Envelope, Vec<(usize, Arc<Route>)>> = BTreeMap::new();
    for (number, filter) in filters.iter().enumerate() {
        let Ok(route) = filter.clone().downcast::<Route>() else {
            continue;
        };
        match route.source {
            Source::DeadLetters => {
                let owner = (route.rule.name.clone(), route.target().id.clone());
                selector.redeliveries.entry(owner).or_default().push(number);
            }
            _ if route.matches_itself => selector.costly.push(number),
            _ => groups
                .entry(route.rule.envelope)
                .or_default()
                .push((number, route)),
        }
    }
    for (envelope, filters) in groups {
        let patterns = filters.iter().map(|(_, route)| route.rule.pattern.clone());
        let matcher = Matcher::sharing(patterns.collect());
        selector.groups.push(Group {
            envelope,
            matcher,
            filters,
        });
    }
    Box::new(selector)
}

/// Returns the last value of a header.
pub fn header<'a>(records: &'a Columns, at: usize, name: &str) -> Option<&'a str> {
    let values = records.headers.get(at).filter(|(known, _)| *known == name);
    std::str::from_utf8(values.last()?.1?).ok()
}

/// Returns the rule and the target of a dead letter.
pub fn failed_target(records: &Columns, at: usize) -> Option<(String, String)> {
    let rule = header(records, at, "millstream.deployment")?.strip_prefix("rule/")?;
    let target = header(records, at, TARGET_HEADER)?;
    Some((rule.to_owned(), target.to_owned()))
}

/// Returns the index of the partition and the offset that a dead letter names as its origin.
pub fn origin_of(records: &Columns, at: usize) -> Option<(usize, Offset)> {
    let index = header(records, at, "millstream.source.partition")?;
    let offset = header(records, at, "millstream.source.offset")?;
    Some((index.parse().ok()?, Offset(offset.parse().ok()?)))
}

impl Selector for RuleSelector {
    fn select(&self, records: &Columns, at: usize) -> Vec<Pick> {
        let mut picks = Vec::new();
        if let Some(filters) =
            failed_target(records, at).and_then(|owner| self.redeliveries.get(&owner))
        {
            picks.extend(filters.iter().map(|filter| (*filter, None)));
        }
        if records.values.get(at).is_none() {
            return picks;
        }
        picks.extend(self.costly.iter().map(|filter| (*filter, None)));
        let filters = || self.groups.iter().flat_map(|group| &group.filters);
        match filters()
            .next()
            .map(|(_, route)| route.values.json(records, at))
        {
            Some(Ok(json)) => {
                (self.groups.iter()).for_each(|group| group.select(&json, &mut picks))
            }
            // The operators wait for the schema, or report why the record cannot be decoded.
            _ => picks.extend(filters().map(|(filter, _)| (*filter, None))),
        }
        picks
    }
}

impl Group {
    fn select(&self, stored: &[u8], picks: &mut Vec<Pick>) {
        let event = match Event::parse(&self.envelope.wrap(stored)) {
            Ok(event) => event,
            Err(error) => {
                let reason: Arc<str> = error.to_string().into();
                return picks.extend(
                    self.filters
                        .iter()
                        .filter(|(_, route)| !route.rule.is_disabled)
                        .map(|(filter, _)| (*filter, Some(reason.clone()))),
                );
            }
        };
        if let Ok(matches) = self.matcher.matches_event(&event) {
            return picks.extend(matches.into_iter().map(|at| (self.filters[at].0, None)));
        }
        // The event exceeds the budget of all patterns together, so each gets its own.
        for (filter, route) in &self.filters {
            match route.rule.pattern.matches(&event) {
                Ok(false) => {}
                Ok(true) => picks.push((*filter, None)),
                Err(error) => picks.push((*filter, Some(error.to_string().into()))),
            }
        }
    }
}

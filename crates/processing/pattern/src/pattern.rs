//! Parser for a pattern, and its evaluation on one event.

use crate::array_consistency::{Leaf, match_fields};
use crate::budget::{Budget, Cost, ENTRY_STEPS, STEP_BYTES};
use crate::error::Error;
use crate::json::{Event, distinct};
use crate::path_tree::PathTree;
use crate::test::{Test, abbreviate, invalid};
use serde_json::{Deserializer, Map, Value};
use std::collections::BTreeMap;

/// Maximum size of a pattern in bytes.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;
/// Maximum size of an event in bytes.
pub const EVENT_BYTES_MAX: usize = 1 << 20;
/// Maximum depth of nested objects in a pattern.
pub const DEPTH_MAX: usize = 32;
/// Maximum number of alternatives of a pattern after all its `$or` lists are expanded.
pub const ALTERNATIVES_MAX: usize = 1_000;
/// Maximum number of names in the path of a field. Dots nest like objects, and the tree of paths is
/// recursive.
const PATH_NAMES_MAX: usize = 128;

/// Work of all tests for one short value, above which a pattern is costly.
const COSTLY_STEPS: usize = 2_000;

/// Keyword for alternatives.
const OR: &str = "$or";
/// Names that Event Ruler reserves for tests, which cannot be field names within `$or`.
const RESERVED: [&str; 24] = [
    "exactly",
    "equals-ignore-case",
    "prefix",
    "suffix",
    "anything-but",
    "exists",
    "wildcard",
    "numeric",
    "cidr",
    "=",
    "<",
    "<=",
    ">",
    ">=",
    "regex",
    "not-wildcard",
    "not-equals-ignore-case",
    "date-after",
    "date-on-or-after",
    "date-before",
    "date-on-or-before",
    "in-date-range",
    "ip-address-in-range",
    "ip-address-not-in-range",
];

/// A compiled event pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    /// Paths of the tested fields.
    steps: PathTree,
    /// Alternatives: an event matches if it satisfies any of them.
    pub(crate) alternatives: Vec<Alternative>,
}

/// Tests by field: an event satisfies an alternative if each field has a value that passes one of
/// its tests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Alternative {
    /// Fields sorted by path, which is also Event Ruler's order of evaluation.
    pub fields: Vec<(usize, Vec<Test>)>,
}

/// Tests by the dotted path of their field.
type Draft = BTreeMap<String, Vec<Test>>;

impl Pattern {
    /// Parses a pattern from JSON text.
    ///
    /// # Errors
    /// [`Error::Json`], also for a repeated field in an object; [`Error::TooLarge`]; and
    /// [`Error::Pattern`] with the position in the pattern and the expected content.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        check_size("pattern", text.len(), PATTERN_BYTES_MAX)?;
        let mut reader = Deserializer::from_slice(text);
        let value = distinct(&mut reader).and_then(|value| reader.end().map(|()| value));
        Self::from_value(&value.map_err(|error| Error::Json {
            what: "pattern",
            problem: error.to_string(),
        })?)
    }

    /// Parses a pattern from a JSON value.
    ///
    /// # Errors
    /// See [`Pattern::parse`].
    pub fn from_value(value: &Value) -> Result<Self, Error> {
        let Value::Object(object) = value else {
            return Err(invalid(
                "$",
                "an object whose fields are lists of tests, or objects",
                abbreviate(value),
            ));
        };
        check_size("pattern", value.to_string().len(), PATTERN_BYTES_MAX)?;
        let budget = &Budget::for_compiling();
        // As in Event Ruler, `$or` is an ordinary field name if its content is not a list of
        // alternatives.
        let drafts = Grammar {
            has_or: true,
            budget,
        }
        .object(&PatternPath::default(), object, 1)
        .or_else(|error| {
            Grammar {
                has_or: false,
                budget,
            }
            .object(&PatternPath::default(), object, 1)
            .map_err(|_| error)
        })?;
        let mut steps = PathTree::default();
        let alternative = |draft: Draft| Alternative {
            fields: draft
                .into_iter()
                .map(|(path, tests)| (steps.field(&path), tests))
                .collect(),
        };
        let alternatives = drafts.into_iter().map(alternative).collect();
        Ok(Self {
            steps,
            alternatives,
        })
    }

    /// Returns whether an event matches. For many patterns use a [`crate::Matcher`].
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the event's arrays have too many combinations, and
    /// [`Error::CostlyMatch`].
    pub fn matches(&self, event: &Event) -> Result<bool, Error> {
        self.matches_within(event, &Budget::for_matching())
    }

    pub(crate) fn matches_within(&self, event: &Event, budget: &Budget) -> Result<bool, Error> {
        let mut leaves: Vec<Vec<Leaf<'_>>> = vec![Vec::new(); self.steps.len()];
        let is_object = self.steps.visit(event, &mut |field, leaf| {
            if budget.take(leaf.steps()) {
                leaves[field].push(leaf);
            }
        });
        budget.check()?;
        if !is_object {
            return Ok(false);
        }
        for alternative in &self.alternatives {
            if match_fields(&alternative.fields, &leaves, budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the pattern has so many tests that it would slow down a shared matcher.
    #[must_use]
    pub fn is_costly(&self) -> bool {
        let fields = self.alternatives.iter().flat_map(|one| &one.fields);
        let cost: Cost = fields.flat_map(|(_, tests)| tests).map(Cost::of).sum();
        cost.steps > COSTLY_STEPS
    }

    /// Returns the path of a field by its number.
    pub(crate) fn path(&self, field: usize) -> &str {
        self.steps.path(field)
    }
}

pub(crate) fn check_size(what: &'static str, found: usize, limit: usize) -> Result<(), Error> {
    if found > limit {
        Err(Error::TooLarge {
            what,
            found,
            limit,
            unit: "bytes",
        })
    } else {
        Ok(())
    }
}

/// Position in a pattern.
#[derive(Debug, Clone, Default)]
struct PatternPath {
    /// Path of the event's field that is tested here.
    path: String,
    /// Position for messages, including `$or[1]` within an alternative.
    shown: String,
    is_in_or: bool,
}

impl PatternPath {
    fn field(&self, name: &str) -> Self {
        Self {
            path: joined(&self.path, name),
            shown: joined(&self.shown, name),
            is_in_or: self.is_in_or,
        }
    }

    fn alternative(&self, at: usize) -> Self {
        let shown = joined(&self.shown, &format!("{OR}[{at}]"));
        Self {
            path: self.path.clone(),
            shown,
            is_in_or: true,
        }
    }

    fn refuse(&self, expected: &str, found: String) -> Error {
        invalid(
            if self.shown.is_empty() {
                "$"
            } else {
                &self.shown
            },
            expected,
            found,
        )
    }
}

fn joined(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

/// Parser with or without support for `$or`.
#[derive(Clone, Copy)]
struct Grammar<'a> {
    budget: &'a Budget,
    has_or: bool,
}

impl Grammar<'_> {
    fn object(
        self,
        place: &PatternPath,
        object: &Map<String, Value>,
        depth: usize,
    ) -> Result<Vec<Draft>, Error> {
        if depth > DEPTH_MAX {
            let unit = "objects within objects";
            return Err(Error::TooLarge {
                what: "pattern",
                found: depth,
                limit: DEPTH_MAX,
                unit,
            });
        }
        if object.is_empty() {
            let expected = "at least one field; {\"name\": [{\"exists\": true}]} accepts any event with that field";
            return Err(place.refuse(expected, "{}".into()));
        }
        let mut all = vec![Draft::default()];
        for (name, value) in object {
            let within = place.field(name);
            check_path(&within.path)?;
            let alternatives = match value {
                Value::Array(alternatives) if name == OR && self.has_or => {
                    self.alternatives(place, alternatives, depth)?
                }
                _ if place.is_in_or && RESERVED.contains(&name.as_str()) => {
                    return Err(within.refuse(
                        "a field: this is the name of a test, and tests belong in lists",
                        abbreviate(value),
                    ));
                }
                Value::Object(inner) => self.object(&within, inner, depth + 1)?,
                Value::Array(tests) if !tests.is_empty() => {
                    let parse = |(at, test)| Test::parse(&format!("{}[{at}]", within.shown), test);
                    let tests = tests
                        .iter()
                        .enumerate()
                        .map(parse)
                        .collect::<Result<_, _>>()?;
                    vec![Draft::from([(within.path.clone(), tests)])]
                }
                other => {
                    return Err(within.refuse("a list of tests, or an object", abbreviate(other)));
                }
            };
            all = product(all, &alternatives, &within, self.budget)?;
        }
        Ok(all)
    }

    fn alternatives(
        self,
        place: &PatternPath,
        alternatives: &[Value],
        depth: usize,
    ) -> Result<Vec<Draft>, Error> {
        let within = place.field(OR);
        if alternatives.len() < 2 {
            return Err(within.refuse(
                "a list of two or more patterns",
                abbreviate(&Value::from(alternatives)),
            ));
        }
        let mut all = Vec::new();
        for (at, alternative) in alternatives.iter().enumerate() {
            let within = place.alternative(at);
            let object = alternative
                .as_object()
                .ok_or_else(|| within.refuse("a pattern", abbreviate(alternative)))?;
            all.append(&mut self.object(&within, object, depth + 1)?);
            check_alternative_count(all.len())?;
        }
        Ok(all)
    }
}

/// Combines each draft of the first list with each of the second.
fn product(
    one: Vec<Draft>,
    two: &[Draft],
    place: &PatternPath,
    budget: &Budget,
) -> Result<Vec<Draft>, Error> {
    check_alternative_count(one.len().saturating_mul(two.len()))?;
    budget.spend(copy_steps(two) * one.len())?;
    if two.len() > 1 {
        budget.spend(copy_steps(&one) * (two.len() - 1))?;
    }
    let mut all = Vec::with_capacity(one.len() * two.len());
    for first in one {
        for (mut joined, second) in std::iter::repeat_n(first, two.len()).zip(two) {
            for (path, tests) in second {
                if joined.insert(path.clone(), tests.clone()).is_some() {
                    let expected = "one list of tests for each field of the event";
                    return Err(place.refuse(expected, format!("a second one for {path}")));
                }
            }
            all.push(joined);
        }
    }
    Ok(all)
}

fn copy_steps(drafts: &[Draft]) -> usize {
    let steps = |(path, tests): (&String, &Vec<Test>)| {
        ENTRY_STEPS + path.len() / STEP_BYTES + tests.iter().map(Cost::of).sum::<Cost>().steps
    };
    drafts.iter().flatten().map(steps).sum()
}

fn check_path(path: &str) -> Result<(), Error> {
    let found = path.split('.').count();
    let limit = PATH_NAMES_MAX;
    let unit = "names in the path of a field";
    if found > limit {
        Err(Error::TooLarge {
            what: "pattern",
            found,
            limit,
            unit,
        })
    } else {
        Ok(())
    }
}

fn check_alternative_count(found: usize) -> Result<(), Error> {
    let unit = "combinations of alternatives";
    if found > ALTERNATIVES_MAX {
        Err(Error::TooLarge {
            what: "pattern",
            found,
            limit: ALTERNATIVES_MAX,
            unit,
        })
    } else {
        Ok(())
    }
}

#[cfg(test)]
#[path = "pattern_tests.rs"]
mod tests;

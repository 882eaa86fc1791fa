//! The table of all operators, functions and casts, which is read from `signatures.txt`.

mod declared;
mod resolve;
mod sql_body;

pub(crate) use declared::{Code, Declared, declared};
pub use declared::{declare_function, is_declared, limited_text, written_field};
pub(crate) use resolve::{Context, Resolved, can_cast, common_type, resolve};
pub(crate) use sql_body::SqlBody;
pub use sql_body::{SqlDefinition, declare_sql_function};

use crate::types::{Category, Type};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{LazyLock, OnceLock};

/// Implementation of a signature that PostgreSQL has and we lack.
pub(crate) const REFUSED: &str = "refused";

static TABLE: LazyLock<Table> = LazyLock::new(Table::read);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Operator,
    Function,
    /// A function that returns rows. Its implementation returns them as an array.
    Rows,
    Aggregate,
    /// An aggregate with `WITHIN GROUP`, whose sorted value is its first argument.
    OrderedSet,
    Window,
    Cast,
}

const KINDS: [(Kind, &str); 7] = [
    (Kind::Operator, "operator"),
    (Kind::Function, "function"),
    (Kind::Rows, "rows"),
    (Kind::Aggregate, "aggregate"),
    (Kind::OrderedSet, "ordered-set"),
    (Kind::Window, "window"),
    (Kind::Cast, "cast"),
];

/// The type of an argument or a result. The pseudo-types are those of PostgreSQL's chapter
/// "Polymorphic Types".
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Parameter {
    Of(Type),
    Any,
    Element,
    NonArray,
    Array,
    Struct,
    Map,
    Compatible,
    CompatibleArray,
}

static PSEUDO_TYPES: [(Parameter, &str); 8] = [
    (Parameter::Any, "any"),
    (Parameter::Element, "anyelement"),
    (Parameter::NonArray, "anynonarray"),
    (Parameter::Array, "anyarray"),
    (Parameter::Struct, "anystruct"),
    (Parameter::Map, "anymap"),
    (Parameter::Compatible, "anycompatible"),
    (Parameter::CompatibleArray, "anycompatiblearray"),
];

#[derive(Debug, Clone)]
pub(crate) struct Signature {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) parameters: Vec<Parameter>,
    /// Set if the last parameter stands for one or more arguments.
    pub(crate) is_variadic: bool,
    pub(crate) result: Parameter,
    /// Set if PostgreSQL lacks this signature.
    pub(crate) is_ours: bool,
    pub(crate) implementation: &'static str,
    /// The function that the implementation calls.
    pub(crate) function: String,
}

/// A signature as `SHOW FUNCTIONS` lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub kind: &'static str,
    /// Names of the types, joined by commas.
    pub arguments: String,
    pub result: String,
    /// `postgres` or `ours`.
    pub origin: &'static str,
}

/// Returns all signatures that have an implementation, by name.
#[must_use]
pub fn list_signatures() -> Vec<Listed> {
    let all = TABLE.names.keys().flat_map(|name| signatures(name));
    let listed = all.filter(|one| one.implementation != REFUSED);
    Vec::from_iter(listed.map(|one| Listed {
        name: one.name.clone(),
        kind: (KINDS.iter().find(|(kind, _)| *kind == one.kind)).map_or("", |found| found.1),
        arguments: one.arguments(),
        result: one.result.to_string(),
        origin: if one.is_ours { "ours" } else { "postgres" },
    }))
}

/// Returns whether the table has a function of this name.
#[must_use]
pub fn is_built_in(name: &str) -> bool {
    signatures(name).iter().any(|one| one.kind != Kind::Cast)
}

/// Returns whether the table has an aggregate of this name.
#[must_use]
pub fn is_aggregate(name: &str) -> bool {
    has(name, &[Kind::Aggregate, Kind::OrderedSet])
}

pub(crate) fn has(name: &str, kinds: &[Kind]) -> bool {
    signatures(name).iter().any(|one| kinds.contains(&one.kind))
}

/// Returns the signatures of a name. The name of a cast is its context.
pub(crate) fn signatures(name: &str) -> &'static [Signature] {
    let Some((name, overloads)) = TABLE.names.get_key_value(name) else {
        return &[];
    };
    overloads.signatures.get_or_init(|| {
        let lines = overloads.lines.iter();
        Vec::from_iter(lines.flat_map(|line| TABLE.expand(name, line).unwrap_or_default()))
    })
}

impl Signature {
    /// Returns the parameter for the argument at `index`.
    fn parameter(&self, index: usize) -> &Parameter {
        &self.parameters[index.min(self.parameters.len() - 1)]
    }

    fn takes(&self, count: usize) -> bool {
        count == self.parameters.len() || (self.is_variadic && count > self.parameters.len())
    }

    fn arguments(&self) -> String {
        let mut names = Vec::from_iter(self.parameters.iter().map(ToString::to_string));
        if self.is_variadic
            && let Some(last) = names.last_mut()
        {
            last.insert_str(0, "VARIADIC ");
        }
        names.join(", ")
    }
}

impl Parameter {
    fn named(name: &str) -> Option<Self> {
        let pseudo = PSEUDO_TYPES.iter().find(|(_, other)| *other == name);
        pseudo.map_or_else(|| Type::listed(name).map(Self::Of), |it| Some(it.0.clone()))
    }

    pub(crate) const fn as_type(&self) -> Option<&Type> {
        match self {
            Self::Of(kind) => Some(kind),
            _ => None,
        }
    }

    fn category(&self) -> Category {
        self.as_type().map_or(Category::Pseudo, Type::category)
    }

    fn is_preferred(&self) -> bool {
        self.as_type().is_some_and(Type::is_preferred)
    }
}

impl fmt::Display for Parameter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pseudo = PSEUDO_TYPES.iter().find(|(other, _)| other == self);
        match self {
            Self::Of(kind) => f.write_str(&kind.listed_name()),
            _ => f.write_str(pseudo.map_or("", |(_, name)| name)),
        }
    }
}

#[derive(Default)]
struct Table {
    /// Names for several types, such as `int`.
    choices: HashMap<&'static str, &'static str>,
    names: BTreeMap<&'static str, Overloads>,
}

/// The lines of one name. They are expanded at its first use, because a worker is often new.
#[derive(Default)]
struct Overloads {
    lines: Vec<&'static str>,
    signatures: OnceLock<Vec<Signature>>,
}

impl Table {
    fn read() -> Self {
        let mut table = Self::default();
        for line in include_str!("signatures.txt").lines() {
            let mut words = line.split(' ');
            match words.next() {
                Some("choice") => table.choices.extend(words.next().zip(words.next())),
                Some("#" | "") | None => {}
                Some(_) => {
                    for name in words.take_while(|word| !word.starts_with('(')) {
                        table.names.entry(name).or_default().lines.push(line);
                    }
                }
            }
        }
        table
    }

    /// Returns the signatures of one name in a line, or `None` if the line is malformed.
    fn expand(&self, name: &str, line: &'static str) -> Option<Vec<Signature>> {
        let (head, rest) = line.split_once(" (")?;
        let (arguments, tail) = rest.split_once(") ")?;
        let [results, origin, target] = Vec::from_iter(tail.split(' '))[..] else {
            return None;
        };
        let (implementation, function) = target.split_once(':').unwrap_or((target, ""));
        let word = head.split(' ').next()?;
        let kind = KINDS.iter().find(|(_, other)| *other == word)?.0;
        let mut signatures = Vec::new();
        for parameters in self.parameter_lists(arguments)? {
            for result in self.choose(results, &parameters)? {
                signatures.push(Signature {
                    name: name.to_owned(),
                    kind,
                    is_variadic: arguments.contains("...") && !parameters.is_empty(),
                    parameters: parameters.clone(),
                    result,
                    is_ours: origin == "ours",
                    implementation,
                    function: if function.is_empty() { name } else { function }.to_owned(),
                });
            }
        }
        Some(signatures)
    }

    fn parameter_lists(&self, arguments: &str) -> Option<Vec<Vec<Parameter>>> {
        let mut complete = Vec::new();
        let mut lists = vec![Vec::new()];
        for argument in arguments.split(", ").filter(|one| !one.is_empty()) {
            if argument.starts_with('?') {
                complete.extend_from_slice(&lists);
            }
            let mut longer = Vec::new();
            for list in &lists {
                for choice in self.choose(argument.trim_start_matches(['?', '.']), list)? {
                    longer.push([&list[..], &[choice]].concat());
                }
            }
            lists = longer;
        }
        complete.append(&mut lists);
        Some(complete)
    }

    fn choose(&self, choices: &str, earlier: &[Parameter]) -> Option<Vec<Parameter>> {
        let names = choices.split('/');
        let names = names.flat_map(|name| self.choices.get(name).unwrap_or(&name).split('/'));
        let parameter = |name: &str| match name {
            "1" => earlier.first().cloned(),
            "common" => {
                let types = earlier.iter().filter_map(Parameter::as_type);
                common_type(types, "").ok().map(Parameter::Of)
            }
            _ => Parameter::named(name),
        };
        names.map(parameter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_well_formed() {
        for (name, overloads) in &TABLE.names {
            for line in &overloads.lines {
                assert!(TABLE.expand(name, line).is_some(), "{line}");
            }
        }
    }
}

//! PostgreSQL's regular expressions, on the crate `regex`. A pattern is parsed into a tree, which
//! gives its *source*: the same pattern in the syntax of that crate.
//!
//! The source decides whether a text matches, and where the match starts. For the end and the
//! groups, the crate takes the first way that fits, and PostgreSQL the longest or the shortest. If
//! these can differ, [`search`] finds PostgreSQL's.

mod parser;
mod search;

use crate::{Error, SqlState};
use regex::Regex;
use search::{Atom, Search};
use std::cell::Cell;
use std::ops::Range;

/// The bytes of a match, and then those of each group that took part in it.
pub(super) type Spans = Vec<Option<Range<usize>>>;

/// A compiled regular expression.
pub(super) struct Pattern {
    regex: Regex,
    /// The tree and its atoms, if the crate could choose another match than PostgreSQL.
    exact: Option<(Node, Vec<Atom>)>,
}

/// A parsed regular expression.
pub(super) struct Tree {
    root: Node,
    /// The sources of the parts that match one character, or one position such as `^`.
    atoms: Vec<String>,
    ignores_case: bool,
}

struct Node {
    kind: Kind,
    /// `None` if the node has no choice of lengths.
    preference: Option<Preference>,
    /// Set if the node has parts with both preferences.
    is_mixed: bool,
    has_groups: bool,
}

enum Kind {
    /// The index of an atom that matches one character.
    Character(usize),
    /// The index of an atom that matches a position.
    Constraint(usize),
    Sequence(Vec<Node>),
    Choice(Vec<Node>),
    Group(usize, Box<Node>),
    Repeat(Bounds, Box<Node>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Preference {
    Longest,
    Shortest,
}

#[derive(Clone, Copy)]
struct Bounds {
    min: u32,
    max: Option<u32>,
}

impl Pattern {
    pub(super) fn new(pattern: &str, flags: &str) -> Result<Self, Error> {
        let tree = Tree::parse(pattern, flags)?;
        let regex = compile(pattern, &tree.source())?;
        if tree.root.is_flat() {
            return Ok(Self { regex, exact: None });
        }
        let atom =
            |atom: &String| compile(pattern, &format!("{}{atom}", tree.options())).map(Atom::new);
        let atoms = tree.atoms.iter().map(atom).collect::<Result<_, _>>()?;
        let exact = Some((tree.root, atoms));
        Ok(Self { regex, exact })
    }

    /// Takes a pattern with the syntax and the rules of the crate, which resemble Java's.
    pub(super) fn untranslated(source: &str) -> Result<Self, Error> {
        let regex = compile(source, source)?;
        Ok(Self { regex, exact: None })
    }

    /// Returns the matches after `skipped` characters. Unlike the crate, PostgreSQL also finds an
    /// empty match right after another match.
    pub(super) fn matches(
        &self,
        text: &str,
        skipped: usize,
    ) -> impl Iterator<Item = Result<Spans, Error>> {
        let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
        let mut start = starts.nth(skipped);
        let steps = Cell::new(0);
        std::iter::from_fn(move || {
            let found = self.find(text, start.take()?, &steps)?;
            if let Ok([Some(whole), ..]) = found.as_deref() {
                start = Some(whole.end);
                if whole.is_empty() {
                    let next = text[whole.end..].chars().next();
                    start = next.map(|next| whole.end + next.len_utf8());
                }
            }
            Some(found)
        })
    }

    fn find(&self, text: &str, start: usize, steps: &Cell<usize>) -> Option<Result<Spans, Error>> {
        let Some((root, atoms)) = &self.exact else {
            let found = self.regex.captures_at(text, start)?;
            return Some(Ok(found.iter().map(|it| Some(it?.range())).collect()));
        };
        let start = self.regex.find_at(text, start)?.start();
        let mut spans = vec![None; root.last_group() + 1];
        let search = Search { text, atoms, steps };
        Some(search.run(root, start, &mut spans).map(|()| spans))
    }
}

impl Tree {
    pub(super) fn source(&self) -> String {
        let mut source = self.options().to_owned();
        self.write(&self.root, &mut source);
        source
    }

    const fn options(&self) -> &'static str {
        if self.ignores_case { "(?is)" } else { "(?s)" }
    }

    fn write(&self, node: &Node, source: &mut String) {
        match &node.kind {
            Kind::Character(index) | Kind::Constraint(index) => {
                source.push_str(&self.atoms[*index]);
            }
            Kind::Sequence(parts) => parts.iter().for_each(|part| self.write(part, source)),
            Kind::Choice(branches) => {
                for (index, branch) in branches.iter().enumerate() {
                    source.push_str(if index == 0 { "(?:" } else { "|" });
                    self.write(branch, source);
                }
                source.push(')');
            }
            Kind::Group(_, inner) => {
                source.push('(');
                self.write(inner, source);
                source.push(')');
            }
            Kind::Repeat(Bounds { min, max }, inner) => {
                source.push_str("(?:");
                self.write(inner, source);
                let max = max.map(|max| max.to_string()).unwrap_or_default();
                source.push_str(&format!("){{{min},{max}}}"));
                if node.preference == Some(Preference::Shortest) {
                    source.push('?');
                }
            }
        }
    }
}

impl Node {
    /// A node without a preference of its own takes the first one of its parts.
    fn new(kind: Kind, own: Option<Preference>) -> Self {
        let parts = kind.parts();
        let preference = own.or_else(|| parts.iter().find_map(|part| part.preference));
        Self {
            preference,
            is_mixed: parts.iter().any(|part| part.clashes_with(preference)),
            has_groups: matches!(kind, Kind::Group(..)) || parts.iter().any(|it| it.has_groups),
            kind,
        }
    }

    fn clashes_with(&self, preference: Option<Preference>) -> bool {
        let both = self.preference.zip(preference);
        self.is_mixed || both.is_some_and(|(own, other)| own != other)
    }

    /// Returns whether the node is a row of repeated atoms with one preference. Its first way to
    /// match then has the longest, or the shortest, extent at each atom.
    fn is_flat(&self) -> bool {
        match &self.kind {
            _ if self.is_mixed => false,
            Kind::Choice(_) => false,
            Kind::Repeat(_, inner) => matches!(inner.kind, Kind::Character(_)),
            other => other.parts().iter().all(Self::is_flat),
        }
    }

    fn last_group(&self) -> usize {
        let inner = self.kind.parts().iter().map(Self::last_group).max();
        match self.kind {
            Kind::Group(number, _) => number.max(inner.unwrap_or(0)),
            _ => inner.unwrap_or(0),
        }
    }
}

impl Kind {
    fn parts(&self) -> &[Node] {
        match self {
            Self::Character(_) | Self::Constraint(_) => &[],
            Self::Sequence(parts) | Self::Choice(parts) => parts,
            Self::Group(_, inner) | Self::Repeat(_, inner) => std::slice::from_ref(inner),
        }
    }
}

pub(super) fn compile(pattern: &str, source: &str) -> Result<Regex, Error> {
    Regex::new(source).map_err(|error| {
        let error = error.to_string();
        invalid(pattern, error.rsplit("error: ").next().unwrap_or_default())
    })
}

fn invalid(pattern: &str, cause: &str) -> Error {
    let reason = format!("the regular expression {pattern:?} is invalid: {cause}");
    SqlState::InvalidRegex.error(reason)
}

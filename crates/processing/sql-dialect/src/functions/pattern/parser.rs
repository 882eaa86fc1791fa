//! Parses the syntax that PostgreSQL calls advanced regular expressions.

use super::{Bounds, Kind, Node, Preference, Tree, invalid};
use crate::statement::unsupported;
use crate::{Error, SqlState};
use std::collections::HashMap;

/// Most parentheses around a part. The parser and the search are recursive.
const DEPTH_MAX: usize = 40;
/// Largest number in `{m,n}`, as in PostgreSQL.
const BOUND_MAX: u32 = 255;
const PATTERN_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
struct Parser<'a> {
    pattern: &'a str,
    rest: &'a str,
    /// The index of each atom's source.
    atoms: HashMap<String, usize>,
    groups: usize,
    ignores_case: bool,
    /// Set if `.` and `[^x]` do not match a line break.
    stops_at_lines: bool,
    /// Set if `^` and `$` match at line breaks.
    anchors_at_lines: bool,
    /// Set if white space and comments after `#` have no meaning.
    is_expanded: bool,
    is_literal: bool,
}

/// The meaning of an escape, or of a member of a bracket expression.
enum Item {
    /// A code, which need not be that of a character.
    Code(u32),
    /// The source of a set of characters.
    Class(String),
}

impl Tree {
    pub(in crate::functions) fn parse(pattern: &str, flags: &str) -> Result<Self, Error> {
        if pattern.len() > PATTERN_BYTES_MAX {
            let reason =
                format!("a regular expression is too long; the limit is {PATTERN_BYTES_MAX} bytes");
            return Err(SqlState::InvalidRegex.error(reason));
        }
        let mut parser = Parser {
            pattern,
            rest: pattern,
            ..Parser::default()
        };
        for flag in flags.chars().filter(|flag| *flag != 'g') {
            if !parser.set_option(flag)? {
                let reason = format!("regular expressions have no flag {flag:?}; leave it out");
                return Err(SqlState::InvalidParameter.error(reason));
            }
        }
        parser.prefixes()?;
        let root = parser.choice(0)?;
        if !parser.rest.is_empty() {
            return Err(parser.invalid("unopened group"));
        }
        let mut atoms = Vec::from_iter(parser.atoms);
        atoms.sort_by_key(|(_, index)| *index);
        Ok(Self {
            root,
            atoms: atoms.into_iter().map(|(source, _)| source).collect(),
            ignores_case: parser.ignores_case,
        })
    }
}

impl Parser<'_> {
    /// Returns whether the letter is an option.
    fn set_option(&mut self, letter: char) -> Result<bool, Error> {
        match letter {
            'i' | 'c' => self.ignores_case = letter == 'i',
            'x' | 't' => self.is_expanded = letter == 'x',
            'q' => self.is_literal = true,
            'm' | 'n' | 'p' | 'w' | 's' => {
                self.stops_at_lines = !matches!(letter, 'w' | 's');
                self.anchors_at_lines = !matches!(letter, 'p' | 's');
            }
            'b' | 'e' => return Err(self.refused("the option b or e", "leave it out")),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads `***=`, `***:` and options such as `(?i)`.
    fn prefixes(&mut self) -> Result<(), Error> {
        self.is_literal = self.is_literal || self.eat("***=");
        if self.is_literal {
            return Ok(());
        }
        self.eat("***:");
        let options = self.rest.strip_prefix("(?");
        if let Some(options) = options.filter(|it| it.starts_with(char::is_alphabetic)) {
            self.rest = options;
            while !self.eat(")") {
                let letter = self.next("unclosed options")?;
                if !self.set_option(letter)? {
                    return Err(self.invalid("unknown option"));
                }
            }
        }
        Ok(())
    }

    fn choice(&mut self, depth: usize) -> Result<Node, Error> {
        if depth > DEPTH_MAX {
            return Err(self.invalid("its groups are nested too deeply"));
        }
        let mut branches = vec![self.sequence(depth)?];
        while self.eat("|") {
            branches.push(self.sequence(depth)?);
        }
        if branches.len() == 1 {
            return Ok(branches.remove(0));
        }
        Ok(Node::new(Kind::Choice(branches), Some(Preference::Longest)))
    }

    fn sequence(&mut self, depth: usize) -> Result<Node, Error> {
        let mut parts = Vec::new();
        while self.is_literal && !self.rest.is_empty() {
            let code = self.next("")?.into();
            parts.push(self.atom(Kind::Character, Item::Code(code).source()));
        }
        self.skip_comments();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            parts.push(match self.constraint() {
                Some(source) => self.atom(Kind::Constraint, source.to_owned()),
                None => {
                    let operand = self.operand(depth)?;
                    self.quantified(operand)?
                }
            });
            self.skip_comments();
        }
        Ok(Node::new(Kind::Sequence(parts), None))
    }

    /// Reads an atom that matches a position, and returns its source.
    fn constraint(&mut self) -> Option<&'static str> {
        let lines = self.anchors_at_lines;
        let all = [
            ("^", if lines { "(?m:^)" } else { "^" }),
            ("$", if lines { "(?m:$)" } else { "$" }),
            (r"\A", "^"),
            (r"\Z", "$"),
            (r"\m", r"\b{start}"),
            (r"\M", r"\b{end}"),
            ("[[:<:]]", r"\b{start}"),
            ("[[:>:]]", r"\b{end}"),
            (r"\y", r"\b"),
            (r"\Y", r"\B"),
        ];
        let found = all.into_iter().find(|(written, _)| self.eat(written));
        found.map(|(_, source)| source)
    }

    fn operand(&mut self, depth: usize) -> Result<Node, Error> {
        if self.rest.starts_with(['*', '+', '?']) || self.eat_bounds_start() {
            return Err(self.invalid("a quantifier has nothing to repeat"));
        }
        let source = match self.next("")? {
            '(' => return self.group(depth),
            '[' => self.bracket()?,
            '.' if self.stops_at_lines => r"[^\n]".to_owned(),
            '.' => ".".to_owned(),
            '\\' => self.escape()?.source(),
            plain => Item::Code(plain.into()).source(),
        };
        Ok(self.atom(Kind::Character, source))
    }

    fn group(&mut self, depth: usize) -> Result<Node, Error> {
        if ["?=", "?!", "?<=", "?<!"].iter().any(|it| self.eat(it)) {
            let instead = "match that text too, and put the wanted part into a group";
            return Err(self.refused("a lookahead or lookbehind", instead));
        }
        let captures = !self.eat("?:");
        self.groups += usize::from(captures);
        let number = self.groups;
        let inner = self.choice(depth + 1)?;
        if !self.eat(")") {
            return Err(self.invalid("unclosed group"));
        }
        if captures {
            return Ok(Node::new(Kind::Group(number, Box::new(inner)), None));
        }
        Ok(inner)
    }

    fn quantified(&mut self, operand: Node) -> Result<Node, Error> {
        self.skip_comments();
        let mut is_exact = false;
        let (min, max) = if self.eat("*") {
            (0, None)
        } else if self.eat("+") {
            (1, None)
        } else if self.eat("?") {
            (0, Some(1))
        } else if self.eat_bounds_start() {
            let min = self.bound().unwrap_or(0);
            is_exact = !self.eat(",");
            let max = if is_exact { Some(min) } else { self.bound() };
            if !self.eat("}") || !(min..=BOUND_MAX).contains(&max.unwrap_or(min)) {
                return Err(self.invalid("expected {m}, {m,} or {m,n} with m <= n <= 255"));
            }
            (min, max)
        } else {
            return Ok(operand);
        };
        let preference = if self.eat("?") {
            Preference::Shortest
        } else {
            Preference::Longest
        };
        let kind = Kind::Repeat(Bounds { min, max }, Box::new(operand));
        let mut node = Node::new(kind, (!is_exact).then_some(preference));
        if max == Some(0) {
            node.preference = None;
            node.is_mixed = false;
        }
        Ok(node)
    }

    /// A brace without a digit after it is a plain character.
    fn eat_bounds_start(&mut self) -> bool {
        let before = self.rest;
        if self.eat("{") {
            self.skip_spaces();
            if self.rest.starts_with(|next: char| next.is_ascii_digit()) {
                return true;
            }
        }
        self.rest = before;
        false
    }

    fn bound(&mut self) -> Option<u32> {
        self.skip_spaces();
        let bound = self.number(10, 1..=usize::MAX);
        self.skip_spaces();
        bound
    }

    /// Reads a bracket expression after its `[`, and returns its source.
    fn bracket(&mut self) -> Result<String, Error> {
        let is_negated = self.eat("^");
        let mut members = String::new();
        while members.is_empty() || !self.eat("]") {
            if !members.is_empty() && self.is_at_range() {
                return Err(self.invalid("a range has no start"));
            }
            let first = self.member()?;
            members.push_str(&first.source());
            if self.is_at_range() && self.eat("-") {
                match (first, self.member()?) {
                    (Item::Code(from), _) if char::from_u32(from).is_none() => {
                        let what = "a range whose start is no character";
                        return Err(self.refused(what, "start it at a character"));
                    }
                    (Item::Code(from), Item::Code(to)) if from <= to => {
                        members.push_str(&format!(r"-\x{{{:x}}}", to.min(char::MAX.into())));
                    }
                    _ => return Err(self.invalid("invalid range of characters")),
                }
            }
        }
        Ok(match (is_negated, self.stops_at_lines) {
            (false, _) => format!("[{members}]"),
            (true, false) => format!("[^{members}]"),
            (true, true) => format!(r"[^{members}\n]"),
        })
    }

    fn is_at_range(&self) -> bool {
        self.rest.starts_with('-') && !self.rest.starts_with("-]")
    }

    fn member(&mut self) -> Result<Item, Error> {
        const UNCLOSED: &str = "unclosed character class";
        let forms = [("[:", ":]"), ("[.", ".]"), ("[=", "=]")];
        let Some((_, end)) = forms.into_iter().find(|(start, _)| self.eat(start)) else {
            return match self.next(UNCLOSED)? {
                '\\' => self.escape(),
                plain => Ok(Item::Code(plain.into())),
            };
        };
        let parts = self.rest.split_once(end);
        let (name, rest) = parts.ok_or_else(|| self.invalid(UNCLOSED))?;
        self.rest = rest;
        match (end, name.parse::<char>()) {
            (":]", _) => self.class(name).map(Item::Class),
            (".]", Ok(one)) => Ok(Item::Code(one.into())),
            (_, Ok(one)) => Ok(Item::Class(Item::Code(one.into()).source())),
            _ => Err(self.refused("the name of a character", "write the character")),
        }
    }

    /// Returns the source of a class, with the members that it has in a UTF-8 locale of glibc.
    fn class(&self, name: &str) -> Result<String, Error> {
        const ALNUM: &str = r"\p{Alphabetic}\p{Nd}";
        const SPACE: &str = r"[\s--[\x85\xa0\u2007\u202f]]";
        const UNPRINTABLE: &str = r"\p{Cc}\p{Cn}\u2028\u2029";
        Ok(match name {
            "upper" | "lower" if self.ignores_case => return self.class("alpha"),
            "alpha" => format!("[{ALNUM}--0-9]"),
            "alnum" => format!("[{ALNUM}]"),
            "word" => format!("[{ALNUM}_]"),
            "upper" => r"[\p{Uppercase}\p{Lt}]".to_owned(),
            "lower" => r"[\p{Lowercase}\u01c5\u01c8\u01cb\u01f2]".to_owned(),
            "space" => SPACE.to_owned(),
            "cntrl" => r"\p{Cc}".to_owned(),
            "print" => format!("[^{UNPRINTABLE}]"),
            "graph" => format!("[^{UNPRINTABLE}{SPACE}]"),
            "punct" => format!("[^{UNPRINTABLE}{SPACE}{ALNUM}]"),
            "ascii" | "blank" | "digit" | "xdigit" => format!("[[:{name}:]]"),
            _ => return Err(self.invalid("unknown character class")),
        })
    }

    /// Reads an escape after its backslash.
    fn escape(&mut self) -> Result<Item, Error> {
        const INVALID: &str = "invalid escape after a backslash";
        let before = self.rest;
        let letter = self.next(INVALID)?;
        let class = match letter.to_ascii_lowercase() {
            'd' => Some("digit"),
            's' => Some("space"),
            'w' => Some("word"),
            _ => None,
        };
        if let Some(name) = class {
            let negation = if letter.is_uppercase() { "^" } else { "" };
            return Ok(Item::Class(format!("[{negation}{}]", self.class(name)?)));
        }
        let code = match letter {
            'a' => Some(7),
            'b' => Some(8),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            'e' => Some(27),
            'B' => Some('\\'.into()),
            'c' => Some(u32::from(self.next(INVALID)?) & 0x1f),
            'u' => self.number(16, 4..=4),
            'U' => self.number(16, 8..=8),
            'x' => self.number(16, 1..=255),
            '0'..='9' => {
                self.rest = before;
                let number = self.number(10, 1..=255).unwrap_or(0);
                if letter != '0' && number as usize <= self.groups {
                    let instead = "compare the groups of regexp_match";
                    return Err(self.refused("a back reference", instead));
                }
                self.rest = before;
                let digits_max = if letter < '4' { 3 } else { 2 };
                let is_octal = letter == '0' || number > 9;
                self.number(8, 1..=digits_max).filter(|_| is_octal)
            }
            _ => (!letter.is_ascii_alphabetic()).then_some(letter.into()),
        };
        let code = code.filter(|code| *code < i32::MAX as u32);
        code.map(Item::Code).ok_or_else(|| self.invalid(INVALID))
    }

    fn number(&mut self, radix: u32, digits: std::ops::RangeInclusive<usize>) -> Option<u32> {
        let all = self.rest.chars().take(*digits.end());
        let count = all.take_while(|digit| digit.is_digit(radix)).count();
        let (number, rest) = self.rest.split_at(count);
        self.rest = rest;
        let number = u32::from_str_radix(number, radix).unwrap_or(u32::MAX);
        digits.contains(&count).then_some(number)
    }

    fn atom(&mut self, kind: fn(usize) -> Kind, source: String) -> Node {
        let next = self.atoms.len();
        Node::new(kind(*self.atoms.entry(source).or_insert(next)), None)
    }

    fn skip_comments(&mut self) {
        self.skip_spaces();
        while self.eat("(?#") {
            self.rest = self.rest.split_once(')').unwrap_or_default().1;
            self.skip_spaces();
        }
    }

    fn skip_spaces(&mut self) {
        while self.is_expanded {
            self.rest = self.rest.trim_start();
            if !self.eat("#") {
                break;
            }
            self.rest = self.rest.split_once('\n').unwrap_or_default().1;
        }
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Takes a character. `cause` is the error at the end of the pattern.
    fn next(&mut self, cause: &str) -> Result<char, Error> {
        let mut characters = self.rest.chars();
        let next = characters.next().ok_or_else(|| self.invalid(cause))?;
        self.rest = characters.as_str();
        Ok(next)
    }

    fn invalid(&self, cause: &str) -> Error {
        invalid(self.pattern, cause)
    }

    fn refused(&self, what: &str, instead: &str) -> Error {
        let what = format!("{what} in the regular expression {:?}", self.pattern);
        unsupported(&what, instead)
    }
}

impl Item {
    fn source(&self) -> String {
        match self {
            Self::Class(source) => source.clone(),
            Self::Code(code) => match char::from_u32(*code) {
                Some(character) => regex::escape(&character.to_string()),
                None => "[a&&b]".to_owned(),
            },
        }
    }
}

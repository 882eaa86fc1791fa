//! PostgreSQL's regular expressions, on the crate `regex`. A *source* is a pattern with its flags
//! in the syntax of that crate.

use super::by_row::Type::{Integer, Text};
use super::by_row::{Answer, Definition, Row, field, list, text_field, text_list, texts_field};
use super::kernel::{Arguments, Kernel, map_texts};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use regex::{Captures, Match, Regex};
use std::collections::HashSet;
use std::iter::{successors, zip};
use std::sync::Arc;

/// Flink's function, whose patterns are those of Java.
const EXTRACT: &str = "regexp_extract";
const MATCHES: &str = "regexp_matches";
const REPLACE: &str = "regexp_replace";

pub(super) const KERNELS: &[&Kernel] = &[&REGEX, &SIMILAR_PATTERN];

/// `regex_source(pattern, flags)` returns the source for DataFusion's operator `~`.
pub(crate) static REGEX: Kernel = Kernel {
    name: "regex_source",
    body: checked_sources,
};

/// `similar_pattern(pattern, escape)` converts a pattern of `SIMILAR TO` to one of `~`.
pub(crate) static SIMILAR_PATTERN: Kernel = Kernel {
    name: "similar_pattern",
    body: |args| {
        let escape = args.text(1);
        map_texts::<StringArray, _>(&args.column(0)?, |it| Ok(similar_pattern(it, escape)))
    },
};

const SPLIT: Definition = Definition {
    name: "regexp_split_to_array",
    arguments: &[Text, Text, Text],
    returns: texts_field,
    body: split,
};

const SUBSTRING: Definition = Definition {
    name: "regexp_substring",
    returns: text_field,
    body: substring,
    ..SPLIT
};

pub(super) const ALL: [Definition; 10] = [
    SPLIT,
    SUBSTRING,
    Definition {
        name: "regexp_split_to_table",
        ..SPLIT
    },
    Definition {
        name: "regexp_match",
        body: first_match,
        ..SPLIT
    },
    Definition {
        name: MATCHES,
        returns: || field(DataType::List(texts_field())),
        body: all_matches,
        ..SPLIT
    },
    Definition {
        name: "regexp_count",
        arguments: &[Text, Text, Integer, Text],
        returns: || field(DataType::Int32),
        body: count,
    },
    Definition {
        name: "regexp_instr",
        arguments: &[Text, Text, Integer, Integer, Integer, Text, Integer],
        returns: || field(DataType::Int32),
        body: position,
    },
    Definition {
        name: "regexp_substr",
        arguments: &[Text, Text, Integer, Integer, Text, Integer],
        body: |row| Ok(nth_match(row, 4)?.map(|found| found.as_str().into())),
        ..SUBSTRING
    },
    Definition {
        name: REPLACE,
        arguments: &[Text, Text, Text, Text],
        body: replace,
        ..SUBSTRING
    },
    Definition {
        name: EXTRACT,
        arguments: &[Text, Text, Integer],
        body: extract,
        ..SUBSTRING
    },
];

/// An empty match does not split at either end, or right after another match.
fn split(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let mut parts = Vec::new();
    let mut start = 0;
    for found in regex(row, flags)?.find_iter(text) {
        if !found.is_empty() || (found.start() > start && found.start() < text.len()) {
            parts.push(Some(&text[start..found.start()]));
            start = found.end();
        }
    }
    parts.push(Some(&text[start..]));
    Ok(Some(text_list(parts)))
}

fn first_match(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let found = regex(row, flags)?.captures(text);
    Ok(found.map(|found| text_list(groups(&found))))
}

fn all_matches(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let mut all = ListBuilder::new(StringBuilder::new());
    for found in matches(regex(row, flags)?, text, 0).take(matches_max(flags)) {
        all.append_value(groups(&found));
    }
    Ok(Some(list(Arc::new(all.finish()))))
}

/// `substring(text FROM pattern)`
fn substring(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let found = regex(row, "")?.captures(text);
    Ok(found.and_then(|found| groups(&found).next()?.map(Into::into)))
}

fn extract(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let group = usize::try_from(row.integer(2).unwrap_or(0)).ok();
    let groups = regex(row, "")?.captures(text);
    let found = groups.and_then(|groups| groups.get(group?));
    Ok(found.map(|found| found.as_str().into()))
}

fn count(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(3);
    let skipped = above(row, 2, 1)?;
    let count = matches(regex(row, flags)?, text, skipped).count();
    Ok(Some(ScalarValue::Int32(count.try_into().ok())))
}

fn position(row: &mut Row<'_>) -> Answer {
    let end = match row.integer(4).unwrap_or(0) {
        0 => Match::start,
        1 => Match::end,
        other => {
            let reason = format!("argument 5 of regexp_instr is {other}; expected 0 or 1");
            return Err(SqlState::InvalidParameter.error(reason));
        }
    };
    let found = nth_match(row, 5)?;
    let position = found.map_or(0, |it| row.text(0)[..end(&it)].chars().count() + 1);
    Ok(Some(ScalarValue::Int32(position.try_into().ok())))
}

/// The arguments 2 and 3 are the start and the number of the match. The group follows the flags.
fn nth_match<'a>(row: &mut Row<'a>, flags_index: usize) -> Result<Option<Match<'a>>, Error> {
    let text = row.text(0);
    let flags = row.text(flags_index);
    let skipped = above(row, 2, 1)?;
    let earlier = above(row, 3, 1)?;
    let group = above(row, flags_index + 1, 0)?;
    let found = matches(regex(row, flags)?, text, skipped).nth(earlier);
    // A pattern without groups counts as its own first group.
    Ok(found.and_then(|found| match (found.len(), group) {
        (1, 1) => found.get(0),
        _ => found.get(group),
    }))
}

/// In the replacement, `\1` to `\9` are groups, and `\&` is the whole match.
fn replace(row: &mut Row<'_>) -> Answer {
    let [text, replacement, flags] = [0, 2, 3].map(|index| row.text(index));
    let mut replaced = String::new();
    let mut start = 0;
    for found in matches(regex(row, flags)?, text, 0).take(matches_max(flags)) {
        replaced.push_str(&text[start..found.get_match().start()]);
        start = found.get_match().end();
        let group = |index: u8| found.get(index.into()).map_or("", |it| it.as_str());
        let mut rest = replacement;
        while let Some((plain, escaped)) = rest.split_once('\\') {
            let (inserted, length) = match escaped.bytes().next() {
                Some(b'&') => (group(0), 1),
                Some(digit @ b'1'..=b'9') => (group(digit - b'0'), 1),
                next => ("\\", usize::from(next == Some(b'\\'))),
            };
            replaced.extend([plain, inserted]);
            rest = &escaped[length..];
        }
        replaced.push_str(rest);
    }
    Ok(Some((replaced + &text[start..]).into()))
}

/// Returns the amount by which an optional argument exceeds its least value.
fn above(row: &Row<'_>, index: usize, least: i64) -> Result<usize, Error> {
    let value = row.integer(index).unwrap_or(least);
    usize::try_from(value - least).map_err(|_| {
        let (position, name) = (index + 1, row.name);
        SqlState::InvalidParameter.error(format!(
            "argument {position} of {name} is {value}; expected at least {least}"
        ))
    })
}

/// Returns the matches after `skipped` characters. Unlike `captures_iter`, PostgreSQL also finds an
/// empty match right after another match.
fn matches<'a>(regex: &Regex, text: &'a str, skipped: usize) -> impl Iterator<Item = Captures<'a>> {
    let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let first = starts.nth(skipped);
    let first = first.and_then(|start| regex.captures_at(text, start));
    successors(first, move |earlier| {
        let whole = earlier.get_match();
        let mut start = whole.end();
        if whole.is_empty() {
            start += text[start..].chars().next()?.len_utf8();
        }
        regex.captures_at(text, start)
    })
}

fn matches_max(flags: &str) -> usize {
    if flags.contains('g') { usize::MAX } else { 1 }
}

/// Returns the groups of a match, or the whole match if the pattern has none.
fn groups<'a>(found: &Captures<'a>) -> impl Iterator<Item = Option<&'a str>> {
    let wanted = found.iter().skip(usize::from(found.len() > 1));
    wanted.map(|group| group.map(|group| group.as_str()))
}

/// Returns the pattern, which is the second argument. The row keeps it for the next one.
fn regex<'a>(row: &'a mut Row<'_>, flags: &str) -> Result<&'a Regex, Error> {
    let pattern = row.text(1);
    let is_same = |key: &str| key.split_once('\0') == Some((flags, pattern));
    let entry = match row.regex.take().filter(|(key, _)| is_same(key)) {
        Some(entry) => entry,
        None => {
            let regex = match row.name {
                EXTRACT => compile(pattern, pattern)?,
                name => compile(pattern, &source(pattern, flags, name)?)?,
            };
            (format!("{flags}\0{pattern}"), regex)
        }
    };
    Ok(&row.regex.insert(entry).1)
}

fn checked_sources(args: &Arguments<'_>) -> Result<ArrayRef> {
    let (patterns, flags) = (args.column(0)?, args.column(1)?);
    let mut checked = HashSet::new();
    let mut sources = StringBuilder::new();
    for row in zip(patterns.as_string::<i32>(), flags.as_string::<i32>()) {
        let (Some(pattern), Some(flags)) = row else {
            sources.append_null();
            continue;
        };
        let mut source = source(pattern, flags, "regexp_like")?;
        if checked.insert(row) {
            compile(pattern, &source)?;
        }
        // The optimizer turns a test for plain text into LIKE without escaping its backslashes. An
        // empty group prevents that.
        if source.contains(r"\\") {
            source.push_str("()");
        }
        sources.append_value(source);
    }
    Ok(Arc::new(sources.finish()))
}

fn compile(pattern: &str, source: &str) -> Result<Regex, Error> {
    Regex::new(source).map_err(|error| {
        let error = error.to_string();
        let cause = error.rsplit("error: ").next().unwrap_or_default();
        let reason = format!("the regular expression {pattern:?} is invalid: {cause}");
        SqlState::InvalidRegex.error(reason)
    })
}

fn source(pattern: &str, flags: &str, function: &str) -> Result<String, Error> {
    let mut case = "";
    let mut lines = "s";
    for flag in flags.chars() {
        match flag {
            'i' => case = "i",
            'c' => case = "",
            'm' | 'n' => lines = "m",
            's' => lines = "s",
            'g' if matches!(function, MATCHES | REPLACE) => {}
            _ => {
                let reason = format!("{function} has no flag {flag:?}; leave it out");
                return Err(SqlState::InvalidParameter.error(reason));
            }
        }
    }
    let mut source = format!("(?{case}{lines})");
    let mut rest = pattern;
    let mut in_class = false;
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let (length, replacement) = match (first, after.chars().next()) {
            ('\\', Some(next)) => (1 + next.len_utf8(), other_escape(next)),
            ('[', Some(':')) if in_class => (rest.find(":]").map_or(1, |end| end + 2), None),
            ('[', _) if in_class => (1, Some(r"\[")),
            ('&', _) if in_class => (1, Some(r"\&")),
            ('~', _) if in_class => (1, Some(r"\~")),
            ('{', next) if !next.is_some_and(|it| it.is_ascii_digit()) => (1, Some(r"\{")),
            // A bracket at the start of a class does not end it.
            ('[', _) => {
                in_class = true;
                let starts = ["[^]", "[]"].into_iter();
                let start = starts.filter(|start| rest.starts_with(start));
                (start.map(str::len).max().unwrap_or(1), None)
            }
            _ => {
                in_class &= first != ']';
                (first.len_utf8(), None)
            }
        };
        source.push_str(replacement.unwrap_or(&rest[..length]));
        rest = &rest[length..];
    }
    Ok(source)
}

/// Returns the source of an escape that has another meaning in the crate `regex`.
const fn other_escape(letter: char) -> Option<&'static str> {
    Some(match letter {
        'm' => r"\b{start}",
        'M' => r"\b{end}",
        'y' => r"\b",
        'Y' => r"\B",
        'Z' => r"\z",
        'b' => r"\x08",
        'B' => r"\\",
        '<' => "<",
        '>' => ">",
        _ => return None,
    })
}

/// `SIMILAR TO` matches the whole text, and has the wildcards `%` and `_`.
fn similar_pattern(pattern: &str, escape: &str) -> String {
    let mut regex = "^(?:".to_owned();
    let mut in_class = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => {
                regex.extend(characters.next().iter().flat_map(|next| ['\\', *next]));
            }
            '[' | ']' => {
                in_class = character == '[';
                regex.push(character);
            }
            '%' if !in_class => regex.push_str(".*"),
            '_' if !in_class => regex.push('.'),
            '.' | '^' | '$' if !in_class => regex.extend(['\\', character]),
            '\\' => regex.push_str(r"\\"),
            _ => regex.push(character),
        }
    }
    regex + ")$"
}

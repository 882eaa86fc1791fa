//! The functions that take a regular expression. [`super::pattern`] translates it.

use super::by_row::Type::{Integer, Text};
use super::by_row::{Answer, Definition, Row, field, list, text_field, text_list, texts_field};
use super::kernel::{Arguments, Kernel};
use super::pattern::{Pattern, Spans, Tree, compile};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use std::collections::HashMap;
use std::ops::Range;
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
        let patterns = args.column(0)?;
        let escapes = args.column(1)?;
        let [patterns, escapes] = [&patterns, &escapes].map(|it| it.as_string::<i32>());
        let converted = args.strict(|row| similar_pattern(patterns.value(row), escapes.value(row)));
        Ok(Arc::<StringArray>::new(converted?))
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
        body: |row| Ok(nth_match(row, 4)?.map(|span| row.text(0)[span].into())),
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
    for found in regex(row, flags)?.matches(text, 0) {
        let found = whole(&found?);
        if found.end > start && found.start < text.len() {
            parts.push(Some(&text[start..found.start]));
            start = found.end;
        }
    }
    parts.push(Some(&text[start..]));
    Ok(Some(text_list(parts)))
}

fn first_match(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let found = regex(row, flags)?.matches(text, 0).next().transpose()?;
    Ok(found.map(|found| text_list(groups(text, found))))
}

fn all_matches(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(2);
    let mut all = ListBuilder::new(StringBuilder::new());
    for found in regex(row, flags)?.matches(text, 0).take(matches_max(flags)) {
        all.append_value(groups(text, found?));
    }
    Ok(Some(list(Arc::new(all.finish()))))
}

/// `substring(text FROM pattern)`
fn substring(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let found = regex(row, "")?.matches(text, 0).next().transpose()?;
    Ok(found.and_then(|found| groups(text, found).next()?.map(Into::into)))
}

fn extract(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let group = usize::try_from(row.integer(2).unwrap_or(0)).ok();
    let spans = regex(row, "")?.matches(text, 0).next().transpose()?;
    let found = spans.and_then(|spans| spans.get(group?)?.clone());
    Ok(found.map(|span| text[span].into()))
}

fn count(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let flags = row.text(3);
    let skipped = above(row, 2, 1)?;
    let mut matches = regex(row, flags)?.matches(text, skipped);
    let count = matches.try_fold(0, |count: i32, found| found.map(|_| count + 1))?;
    Ok(Some(count.into()))
}

fn position(row: &mut Row<'_>) -> Answer {
    let end: fn(Range<usize>) -> usize = match row.integer(4).unwrap_or(0) {
        0 => |span| span.start,
        1 => |span| span.end,
        other => {
            let reason = format!("argument 5 of regexp_instr is {other}; expected 0 or 1");
            return Err(SqlState::InvalidParameter.error(reason));
        }
    };
    let found = nth_match(row, 5)?;
    let position = found.map_or(0, |it| row.text(0)[..end(it)].chars().count() + 1);
    Ok(Some(ScalarValue::Int32(position.try_into().ok())))
}

/// The arguments 2 and 3 are the start and the number of the match. The group follows the flags.
fn nth_match(row: &mut Row<'_>, flags_index: usize) -> Result<Option<Range<usize>>, Error> {
    let text = row.text(0);
    let flags = row.text(flags_index);
    let skipped = above(row, 2, 1)?;
    let earlier = above(row, 3, 1)?;
    let group = above(row, flags_index + 1, 0)?;
    let mut matches = regex(row, flags)?.matches(text, skipped).enumerate();
    let found = matches.find(|(index, found)| *index == earlier || found.is_err());
    let found = found.map(|(_, found)| found).transpose()?;
    // A pattern without groups counts as its own first group.
    Ok(found.and_then(|found| match (found.len(), group) {
        (1, 1) => found[0].clone(),
        _ => found.get(group)?.clone(),
    }))
}

/// In the replacement, `\1` to `\9` are groups, and `\&` is the whole match.
fn replace(row: &mut Row<'_>) -> Answer {
    let [text, replacement, flags] = [0, 2, 3].map(|index| row.text(index));
    let mut replaced = String::new();
    let mut start = 0;
    for found in regex(row, flags)?.matches(text, 0).take(matches_max(flags)) {
        let found = found?;
        replaced.push_str(&text[start..whole(&found).start]);
        start = whole(&found).end;
        let span = |index: u8| found.get(usize::from(index))?.clone();
        let group = |index: u8| span(index).map_or("", |span| &text[span]);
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

fn whole(found: &Spans) -> Range<usize> {
    found[0].clone().unwrap_or_default()
}

fn matches_max(flags: &str) -> usize {
    if flags.contains('g') { usize::MAX } else { 1 }
}

/// Returns the groups of a match, or the whole match if the pattern has none.
fn groups(text: &str, found: Spans) -> impl Iterator<Item = Option<&str>> {
    let skipped = usize::from(found.len() > 1);
    (found.into_iter().skip(skipped)).map(|span| Some(&text[span?]))
}

/// Returns the pattern, which is the second argument. The row keeps it for the next one.
fn regex<'a>(row: &'a mut Row<'_>, flags: &str) -> Result<&'a Pattern, Error> {
    let pattern = row.text(1);
    let is_same = |key: &str| key.split_once('\0') == Some((flags, pattern));
    let entry = match row.regex.take().filter(|(key, _)| is_same(key)) {
        Some(entry) => entry,
        None => {
            let regex = match row.name {
                EXTRACT => Pattern::untranslated(pattern)?,
                name => Pattern::new(pattern, checked_flags(flags, name)?)?,
            };
            (format!("{flags}\0{pattern}"), regex)
        }
    };
    Ok(&row.regex.insert(entry).1)
}

fn checked_sources(args: &Arguments<'_>) -> Result<ArrayRef> {
    let patterns = args.column(0)?;
    let flags = args.column(1)?;
    let [patterns, flags] = [&patterns, &flags].map(|it| it.as_string::<i32>());
    let mut known: HashMap<_, String> = HashMap::new();
    let sources: StringArray = args.strict(|row| {
        let key @ (pattern, flags) = (patterns.value(row), flags.value(row));
        if let Some(source) = known.get(&key) {
            return Ok(source.clone());
        }
        let mut source = Tree::parse(pattern, checked_flags(flags, "regexp_like")?)?.source();
        compile(pattern, &source)?;
        // The optimizer turns a test for plain text into LIKE without escaping its backslashes. An
        // empty group prevents that.
        if source.contains(r"\\") || source.contains(r"\x{5c}") {
            source.push_str("()");
        }
        known.insert(key, source.clone());
        Ok(source)
    })?;
    Ok(Arc::new(sources))
}

fn checked_flags<'a>(flags: &'a str, function: &str) -> Result<&'a str, Error> {
    if flags.contains('g') && !matches!(function, MATCHES | REPLACE) {
        let reason = format!("{function} has no flag 'g'; leave it out");
        return Err(SqlState::InvalidParameter.error(reason));
    }
    Ok(flags)
}

/// `SIMILAR TO` matches the whole text, and has the wildcards `%` and `_`. Two escaped double quotes
/// enclose the part that `substring` returns.
fn similar_pattern(pattern: &str, escape: &str) -> Result<String, Error> {
    if escape.chars().count() > 1 {
        let reason = format!("the escape of a pattern is {escape:?}; expected one character");
        return Err(SqlState::InvalidEscape.error(reason));
    }
    let mut regex = "^(?:".to_owned();
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let mut brackets = 0;
    let mut members_start = 0;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => match characters.next() {
                Some('"') if brackets == 0 => {
                    regex.push_str(separators.next().ok_or_else(|| {
                        let reason =
                            format!("the pattern {pattern:?} has more than two escaped quotes");
                        SqlState::InvalidEscapeUse.error(reason)
                    })?)
                }
                next => regex.extend(next.iter().flat_map(|next| ['\\', *next])),
            },
            '\\' => regex.push_str(r"\\"),
            '[' => {
                regex.push('[');
                if brackets == 0 {
                    members_start = regex.len();
                }
                brackets += 1;
            }
            // A bracket at the start of a class does not end it.
            ']' if brackets > 0 && !matches!(&regex[members_start..], "" | "^") => {
                regex.push(']');
                brackets -= 1;
            }
            _ if brackets > 0 => regex.push(character),
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            '(' => regex.push_str("(?:"),
            '.' | '^' | '$' => regex.extend(['\\', character]),
            _ => regex.push(character),
        }
    }
    Ok(regex + ")$")
}

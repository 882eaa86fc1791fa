//! `format`, and the functions that quote names and values for SQL.

use super::kernel::{Arguments, Kernel, map_texts};
use crate::statement::unsupported;
use crate::{Error, SqlState};
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::common::Result;
use std::sync::Arc;

/// PostgreSQL's keywords that cannot be a name in every place.
const KEYWORDS: &str = "\
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit \
    boolean both case cast char character check coalesce collate collation column concurrently \
    constraint create cross current_catalog current_date current_role current_schema \
    current_time current_timestamp current_user dec decimal default deferrable desc distinct do \
    else end except exists extract false fetch float for foreign freeze from full grant \
    greatest group grouping having ilike in initially inner inout int integer intersect \
    interval into is isnull join lateral leading least left like limit localtime localtimestamp \
    national natural nchar none normalize not notnull null nullif numeric offset on only or \
    order out outer overlaps overlay placing position precision primary real references \
    returning right row select session_user setof similar smallint some substring symmetric \
    table tablesample then time timestamp to trailing treat trim true union unique user using \
    values varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement \
    xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

/// Size limit of the results of `format` for one batch.
const BATCH_BYTES_MAX: usize = 256 << 20;

pub(super) const KERNELS: &[&Kernel] = &[
    &FORMAT,
    &Kernel {
        name: "quote_ident",
        body: |args| map_texts::<StringArray, _>(&args.column(0)?, |it| Ok(quote_ident(it))),
    },
    &Kernel {
        name: "quote_literal",
        body: |args| map_texts::<StringArray, _>(&args.column(0)?, |it| Ok(quoted(Some(it)))),
    },
    &Kernel {
        name: "quote_nullable",
        body: |args| {
            let texts = args.column(0)?;
            let texts = texts.as_string::<i32>().iter().map(quoted);
            Ok(Arc::new(StringArray::from_iter_values(texts)))
        },
    },
];

/// `format(template, texts...)`
pub(crate) static FORMAT: Kernel = Kernel {
    name: "format_texts",
    body: format_rows,
};

/// Puts a name in double quotes if PostgreSQL needs them.
#[must_use]
pub fn quote_ident(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && (name.chars()).all(|character| matches!(character, 'a'..='z' | '0'..='9' | '_'))
        && !KEYWORDS.split(' ').any(|keyword| keyword == name);
    if is_plain {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quoted(text: Option<&str>) -> String {
    let Some(text) = text else {
        return "NULL".to_owned();
    };
    let prefix = if text.contains('\\') { "E" } else { "" };
    let escaped = text.replace('\'', "''").replace('\\', r"\\");
    format!("{prefix}'{escaped}'")
}

fn format_rows(args: &Arguments<'_>) -> Result<ArrayRef> {
    // A constant stays one value for all rows.
    let columns = args.values.iter().map(|value| value.to_array(1));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let mut bytes_left = BATCH_BYTES_MAX;
    let texts = (0..args.rows).map(|row| {
        let values = Vec::from_iter(columns.iter().map(|column| {
            let at = row.min(column.len() - 1);
            (column.is_valid(at)).then(|| column.as_string::<i32>().value(at))
        }));
        let text = values[0].map(|template| format(template, &values, &mut bytes_left));
        text.transpose()
    });
    Ok(Arc::new(texts.collect::<Result<StringArray, Error>>()?))
}

/// A specifier is `%[position$][-][width]type`. The first value has the index 1.
fn format(
    template: &str,
    values: &[Option<&str>],
    bytes_left: &mut usize,
) -> Result<String, Error> {
    let invalid = |cause: &str| {
        SqlState::InvalidParameter.error(format!("the template {template:?} of format {cause}"))
    };
    let mut spend = |bytes: usize| -> Result<(), Error> {
        let reason = || {
            format!(
                "format writes too much; the limit is {BATCH_BYTES_MAX} bytes for a batch of rows"
            )
        };
        let left = bytes_left.checked_sub(bytes);
        *bytes_left = left.ok_or_else(|| SqlState::TooLarge.error(reason()))?;
        Ok(())
    };
    spend(template.len())?;
    let mut text = String::new();
    let mut rest = template;
    let mut position = 0;
    while let Some((plain, specifier)) = rest.split_once('%') {
        text.push_str(plain);
        if let Some(after) = specifier.strip_prefix('%') {
            text.push('%');
            rest = after;
            continue;
        }
        let (number, after) = leading_number(specifier);
        let explicit = after.strip_prefix('$').filter(|_| after != specifier);
        position = explicit.map_or(position + 1, |_| number);
        let flags = explicit.unwrap_or(specifier);
        let (width, kind) = leading_number(flags.trim_start_matches('-'));
        let value = values.get(position).copied().filter(|_| position > 0);
        let value = match (kind.chars().next(), value) {
            (Some('*'), _) => return Err(unsupported("the width * in format", "use lpad or rpad")),
            (Some('s'), Some(value)) => value.unwrap_or_default().to_owned(),
            (Some('L'), Some(value)) => quoted(value),
            (Some('I'), Some(Some(name))) => quote_ident(name),
            (Some('I'), Some(None)) => {
                return Err(SqlState::NullValue.error("format got NULL for %I; expected a name"));
            }
            (Some('s' | 'L' | 'I'), None) => return Err(invalid("needs more arguments")),
            _ => return Err(invalid("has an unknown specifier; write %s, %I, %L or %%")),
        };
        spend(width.max(value.len()))?;
        let padding = " ".repeat(width.saturating_sub(value.chars().count()));
        if flags.starts_with('-') {
            text.extend([value, padding]);
        } else {
            text.extend([padding, value]);
        }
        rest = &kind[1..];
    }
    Ok(text + rest)
}

/// Splits a text after its leading digits. The number is 0 if there are none.
fn leading_number(text: &str) -> (usize, &str) {
    let rest = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let digits = text[..text.len() - rest.len()].bytes();
    let append = |number: usize, digit: u8| {
        (number.saturating_mul(10)).saturating_add((digit - b'0').into())
    };
    (digits.fold(0, append), rest)
}

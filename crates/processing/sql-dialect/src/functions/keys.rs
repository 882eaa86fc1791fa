//! Kernels for the keys of values. See `bind::keys`.

use super::kernel::{Arguments, Kernel, map_texts};
use crate::SqlState;
use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, StringArray};
use arrow::compute::SortOptions;
use arrow::row::{RowConverter, Rows, SortField};
use datafusion::common::Result;
use millstream_schema::Comparison;
use std::sync::Arc;

/// Added to the exponent in a number's key, which then has seven digits and no sign.
const EXPONENT_BIAS: i64 = 5_000_000;

pub(super) const KERNELS: &[&Kernel] = &[
    &NUMBER, &TRIMMED, &TIME, &UUID, &PADDED, &CASELESS, &SORTABLE, &RANKED, &UNRANKED,
];

pub(crate) static NUMBER: Kernel = Kernel {
    name: "numeric_key",
    body: |args| map_keys(args, "a number", number_key),
};
/// A number without zeros at the end of its fraction.
pub(crate) static TRIMMED: Kernel = Kernel {
    name: "numeric_trimmed",
    body: |args| map_keys(args, "a number", trimmed),
};
pub(crate) static TIME: Kernel = Kernel {
    name: "time_key",
    body: |args| map_keys(args, "a time such as '10:30:00'", time_key),
};
/// A text that is no UUID stays as it is, and so equals none.
pub(crate) static UUID: Kernel = Kernel {
    name: "uuid_key",
    body: |args| map_keys(args, "", |it| uuid_key(it).or_else(|| Some(it.to_owned()))),
};
pub(crate) static PADDED: Kernel = Kernel {
    name: "padded_key",
    body: |args| map_keys(args, "", padded_key),
};
pub(crate) static CASELESS: Kernel = Kernel {
    name: "caseless_key",
    body: |args| map_keys(args, "", caseless_key),
};
/// Returns bytes that sort as an array or a struct does, with its null parts last.
pub(crate) static SORTABLE: Kernel = Kernel {
    name: "sortable",
    body: |args| {
        let values = args.column(0)?;
        let order = SortOptions::default().nulls_last();
        let field = SortField::new_with_options(values.data_type().clone(), order);
        let rows =
            RowConverter::new(vec![field])?.convert_columns(std::slice::from_ref(&values))?;
        Ok(bytes_of(&rows, &values))
    },
};
/// Takes a value and its key, and returns both in Arrow's row format, the key first.
pub(crate) static RANKED: Kernel = Kernel {
    name: "ranked",
    body: |args| {
        let values = args.column(0)?;
        let rows = row_format(args)?.convert_columns(&[args.column(1)?, values.clone()])?;
        Ok(bytes_of(&rows, &values))
    },
};
/// Takes nulls in the layouts of a value and of its key, and a result of [`RANKED`].
pub(crate) static UNRANKED: Kernel = Kernel {
    name: "unranked",
    body: |args| {
        let format = row_format(args)?;
        let null =
            format.convert_columns(&[args.values[1].to_array(1)?, args.values[0].to_array(1)?])?;
        let parser = format.parser();
        let ranks = args.column(2)?;
        let ranks = ranks.as_binary::<i32>().iter();
        let rows = ranks.map(|rank| rank.map_or_else(|| null.row(0), |it| parser.parse(it)));
        Ok(format.convert_rows(rows)?.swap_remove(1))
    },
};

/// Returns the name and the body of the function through which queries compare such a column with
/// a value, for the types that can be in a key.
#[must_use]
pub fn key_function(
    comparison: Comparison,
) -> Option<(&'static str, impl Fn(&str) -> Option<String>)> {
    let (kernel, body): (_, fn(&str) -> Option<String>) = match comparison {
        Comparison::Number => (&NUMBER, number_key),
        Comparison::Padded => (&PADDED, padded_key),
        Comparison::Caseless => (&CASELESS, caseless_key),
        _ => return None,
    };
    Some((kernel.name, body))
}

/// Returns the bytes of each row, or null where `values` has one.
fn bytes_of(rows: &Rows, values: &ArrayRef) -> ArrayRef {
    let bytes = (0..values.len()).map(|at| values.is_valid(at).then(|| rows.row(at).data()));
    Arc::new(bytes.collect::<BinaryArray>())
}

fn row_format(args: &Arguments<'_>) -> Result<RowConverter> {
    let fields = [1, 0].map(|at| SortField::new(args.values[at].data_type()));
    Ok(RowConverter::new(fields.into())?)
}

/// `key` returns `None` for a text that is not what `expected` describes.
fn map_keys(
    args: &Arguments<'_>,
    expected: &str,
    key: fn(&str) -> Option<String>,
) -> Result<ArrayRef> {
    map_texts::<StringArray, _>(&args.column(0)?, |text| {
        key(text).ok_or_else(|| {
            let reason =
                format!("{text:?} cannot be compared with the column: expected {expected}");
            SqlState::InvalidText.error(reason)
        })
    })
}

fn trimmed(number: &str) -> Option<String> {
    if !number.contains('.') || number.contains(['e', 'E']) {
        return Some(number.to_owned());
    }
    Some(
        number
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned(),
    )
}

fn padded_key(text: &str) -> Option<String> {
    Some(text.trim_end_matches(' ').to_owned())
}

fn caseless_key(text: &str) -> Option<String> {
    Some(text.to_lowercase())
}

/// Returns the class of a number, its exponent and its significant digits. A negative number has
/// the complement of these. As in PostgreSQL, NaN is the largest.
fn number_key(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let is_negative = text.starts_with('-');
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
    match (unsigned, is_negative) {
        ("inf" | "infinity", true) => return Some("0".to_owned()),
        ("inf" | "infinity", false) => return Some("4".to_owned()),
        ("nan", _) => return Some("5".to_owned()),
        _ => {}
    }
    let (mantissa, exponent) = unsigned.split_once('e').unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_start_matches('0');
    let exponent =
        i64::from(exponent.parse::<i32>().ok()?) + significant.len() as i64 - fraction.len() as i64;
    if significant.is_empty() {
        return Some("2".to_owned());
    }
    let biased = (exponent.abs() < EXPONENT_BIAS).then_some(exponent + EXPONENT_BIAS)?;
    let key = format!("{biased:07}{}", significant.trim_end_matches('0'));
    if !is_negative {
        return Some(format!("3{key}"));
    }
    let complement: String = key
        .bytes()
        .map(|digit| char::from(b'9' - digit + b'0'))
        .collect();
    Some(format!("1{complement}~"))
}

/// Returns the key of the seconds of `[-]H:MM[:SS[.fraction]]`.
fn time_key(text: &str) -> Option<String> {
    let text = text.trim();
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (clock, fraction) = text.split_once('.').unwrap_or((text, ""));
    let parts: Option<Vec<u32>> = clock.split(':').map(|part| part.parse().ok()).collect();
    let (hours, minutes, seconds) = match *parts?.as_slice() {
        [hours, minutes] if fraction.is_empty() => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };
    let seconds = u64::from(hours) * 3600 + u64::from(minutes) * 60 + u64::from(seconds);
    number_key(&format!("{sign}{seconds}.{fraction}"))
}

/// Returns PostgreSQL's spelling of a UUID, or `None` for any other text.
#[must_use]
pub fn uuid_key(text: &str) -> Option<String> {
    let mut digits = text.replace(['-', '{', '}'], "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for at in [20, 16, 12, 8] {
        digits.insert(at, '-');
    }
    Some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_values() {
        let numbers = "-Infinity -1e40 -100 -12.51 -12.5 -12 -0.05 0 0.05 0.5 9 10 10.01 90 200 1e40 Infinity NaN";
        for (function, ascending) in [
            (number_key as fn(&str) -> _, numbers),
            (
                time_key,
                "-100:00:00 -09:00:00.5 -9:00 00:00:00 9:00 10:00:00 10:00:00.5 100:00:00",
            ),
        ] {
            let keys = ascending.split(' ').map(|text| function(text).unwrap());
            assert!(keys.is_sorted_by(|a, b| a < b), "{ascending}");
        }
        for (a, b) in [
            ("1.50", "+1.5"),
            ("-0.0", "0"),
            ("1200", "1.2E3"),
            (".5", "00.50"),
        ] {
            assert_eq!(number_key(a).unwrap(), number_key(b).unwrap(), "{a}");
        }
        for text in ["", ".", "1x", "1e", "--1"] {
            assert_eq!(number_key(text), None, "{text}");
        }
    }
}

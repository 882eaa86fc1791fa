//! Types as a statement writes them, such as `numeric(10, 2)[]`.

use super::Type;
use crate::foreign::our_form;
use crate::statement::{no_sequences, unsupported};
use crate::{Error, SqlState};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType};
use millstream_schema::type_arguments;

/// Most bits of a `float(p)` that is a `real`.
const REAL_BITS_MAX: u32 = 24;

/// A type with the limit that a cast to it applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Written {
    pub(crate) kind: Type,
    /// The limit of the value, or of the elements of an array.
    pub(crate) modifier: Option<Modifier>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Modifier {
    /// The layout of `numeric(p, s)`.
    Digits(DataType),
    /// The length of `varchar(n)`.
    Length(u32),
    /// The length of `char(n)`, whose spaces at the end have no meaning.
    PaddedLength(u32),
    /// The digits after the seconds of a time.
    Precision(u32),
}

impl Written {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let lower = text.trim().to_ascii_lowercase();
        let inner = lower.strip_prefix("array<");
        let inner = inner.and_then(|rest| rest.strip_suffix('>'));
        let sized = || Some(lower.strip_suffix(']')?.rsplit_once('[')?.0);
        if let Some(element) = inner.or_else(sized) {
            let Self { kind, modifier } = Self::parse(element)?;
            let kind = kind.array();
            return Ok(Self { kind, modifier });
        }
        let (before, rest) = lower.split_once('(').unwrap_or((&lower, ")"));
        let after = rest.split_once(')').unwrap_or_default().1;
        let name = format!("{}{after}", before.trim_start_matches("pg_catalog."));
        let (size, scale) = type_arguments(&lower);
        let missing = || {
            let instead = our_form("type", &name).unwrap_or("cast to another type");
            unsupported(&format!("the type {text}"), instead)
        };
        let (kind, modifier) = match (name.as_str(), Type::written(&name), size) {
            ("char" | "character", ..) => {
                (Type::Text, Some(Modifier::PaddedLength(size.unwrap_or(1))))
            }
            _ if name.contains("serial") => return Err(no_sequences()),
            (_, None, _) => return Err(missing()),
            _ if rest.contains('-') => return Err(missing()),
            (_, Some(kind), None) => (kind, None),
            ("float", _, Some(..=REAL_BITS_MAX)) => (Type::Real, None),
            (_, Some(Type::Text), Some(length)) => (Type::Text, Some(Modifier::Length(length))),
            (_, Some(Type::Numeric), Some(precision)) => {
                (Type::Numeric, Some(digits(precision, scale.unwrap_or(0))?))
            }
            (_, Some(kind @ (Type::Time | Type::Timestamp | Type::TimestampTz)), Some(digits)) => {
                (kind, (digits < 6).then_some(Modifier::Precision(digits)))
            }
            (_, Some(Type::Interval), Some(_)) => return Err(missing()),
            (_, Some(kind), Some(_)) => (kind, None),
        };
        Ok(Self { kind, modifier })
    }

    /// Returns the layout of a column of this type.
    pub(crate) fn layout(&self) -> DataType {
        match (&self.kind, &self.modifier) {
            (Type::Array(element), modifier) => {
                let element = Self {
                    kind: element.as_ref().clone(),
                    modifier: modifier.clone(),
                };
                DataType::new_list(element.layout(), true)
            }
            (_, Some(Modifier::Digits(layout))) => layout.clone(),
            (kind, _) => kind.layout(),
        }
    }
}

fn digits(precision: u32, scale: u32) -> Result<Modifier, Error> {
    let digits_max = u32::from(DECIMAL256_MAX_PRECISION);
    if !(scale.max(1)..=digits_max).contains(&precision) {
        return Err(SqlState::InvalidParameter.error(format!(
            "numeric({precision}, {scale}) is not supported; expected 1 to {digits_max} digits, which include the decimal places"
        )));
    }
    Ok(Modifier::Digits(
        if precision <= u32::from(DECIMAL128_MAX_PRECISION) {
            DataType::Decimal128(precision as u8, scale as i8)
        } else {
            DataType::Decimal256(precision as u8, scale as i8)
        },
    ))
}

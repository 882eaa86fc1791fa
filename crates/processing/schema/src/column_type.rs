//! The logical type of a column, which sources, steps and sinks share: its layout in Arrow, and
//! which type holds which.

use crate::keyword::TYPE;
use crate::{Comparison, FieldShape, JSON_TEXT, Shape};
use arrow::datatypes::{DataType, Field, TimeUnit};

/// Type of a field or of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnType {
    Boolean,
    /// Signed integer with this number of bits. An unsigned one counts one bit more.
    Integer(u32),
    Float32,
    Float64,
    Decimal {
        precision: u32,
        scale: u32,
    },
    /// Decimal without a limit.
    Numeric,
    Char(u32),
    VarChar(u32),
    Text,
    Json,
    Uuid,
    Bytes,
    Date,
    /// Time with this number of digits after the seconds.
    Time(u32),
    /// Timestamp without a time zone, with this number of digits after the seconds.
    Timestamp(u32),
    /// Like [`Self::Timestamp`], for a point in time.
    TimestampTz(u32),
    Array(Box<Self>),
    /// A type whose values only the database understands.
    Other,
}

impl ColumnType {
    /// Returns the type in a field's metadata if it fits the field, and otherwise that of its
    /// Arrow type.
    #[must_use]
    pub fn of(field: &Field) -> Self {
        let plain = Self::of_layout(field, field.data_type());
        let marked = field.metadata().get(TYPE).and_then(|it| Self::parse(it));
        marked.filter(|kind| kind.refines(&plain)).unwrap_or(plain)
    }

    /// Notes this type in the metadata of a field, if it says more than the field's Arrow type.
    #[must_use]
    pub fn mark(&self, mut field: Field) -> Field {
        field.metadata_mut().remove(TYPE);
        let plain = Self::of(&field);
        if *self != plain && self.refines(&plain) {
            (field.metadata_mut()).insert(TYPE.to_owned(), self.to_string());
        }
        field
    }

    /// Returns the field that a reader gets for JSON values of this type.
    #[must_use]
    pub fn field(&self, name: &str) -> Field {
        let mut field = FieldShape::new(name, self.shape()).with_kind(Some(self.clone()));
        field.comparison = self.comparison();
        field.arrow().as_ref().clone()
    }

    /// Returns the layout of JSON values of this type.
    pub(crate) fn shape(&self) -> Shape {
        match *self {
            Self::Boolean => Shape::Boolean,
            Self::Integer(_) => Shape::Int64,
            Self::Float32 => Shape::Float32,
            Self::Float64 => Shape::Float64,
            Self::Decimal { precision, scale } if (scale.max(1)..=38).contains(&precision) => {
                Shape::Decimal(precision as u8, scale as i8)
            }
            Self::Bytes => Shape::Binary,
            Self::Date => Shape::Date,
            Self::Timestamp(_) => Shape::Timestamp(TimeUnit::Microsecond, false),
            Self::TimestampTz(_) => Shape::Timestamp(TimeUnit::Microsecond, true),
            Self::Array(ref item) => Shape::List(Box::new(item.shape())),
            _ => Shape::Text,
        }
    }

    /// Returns the comparison of a type whose layout is text.
    pub(crate) fn comparison(&self) -> Option<Comparison> {
        match self {
            Self::Array(item) => item.comparison(),
            Self::Uuid => Some(Comparison::Uuid),
            Self::Time(_) => Some(Comparison::Time),
            _ => (self.is_number() && self.shape() == Shape::Text).then_some(Comparison::Number),
        }
    }

    /// Returns whether values of this type can have the layout of the type `plain`.
    pub(crate) fn refines(&self, plain: &Self) -> bool {
        match (self, plain) {
            (Self::Array(own), Self::Array(plain)) => own.refines(plain),
            (_, Self::Text | Self::Integer(_) | Self::Timestamp(_) | Self::TimestampTz(_)) => {
                self.shape() == plain.shape()
            }
            _ => false,
        }
    }

    fn of_layout(field: &Field, layout: &DataType) -> Self {
        use DataType as T;
        // The units of Arrow, from seconds to nanoseconds, are three digits apart.
        let digits = |unit: &TimeUnit| (3 * *unit as u32).min(6);
        let decimal = |precision: u8, scale: i8| {
            let precision = u32::from(precision);
            u32::try_from(scale).map_or(Self::Numeric, |scale| Self::Decimal { precision, scale })
        };
        match layout {
            T::Boolean => Self::Boolean,
            T::Int8 | T::UInt8 | T::Int16 => Self::Integer(16),
            T::UInt16 | T::Int32 => Self::Integer(32),
            T::UInt32 | T::Int64 => Self::Integer(64),
            T::UInt64 => decimal(20, 0),
            T::Float16 | T::Float32 => Self::Float32,
            T::Float64 => Self::Float64,
            T::Decimal32(precision, scale)
            | T::Decimal64(precision, scale)
            | T::Decimal128(precision, scale)
            | T::Decimal256(precision, scale) => decimal(*precision, *scale),
            T::Binary | T::LargeBinary | T::BinaryView | T::FixedSizeBinary(_) => Self::Bytes,
            T::Date32 => Self::Date,
            T::Date64 => Self::Timestamp(3),
            T::Time32(unit) | T::Time64(unit) => Self::Time(digits(unit)),
            T::Timestamp(unit, None) => Self::Timestamp(digits(unit)),
            T::Timestamp(unit, Some(_)) => Self::TimestampTz(digits(unit)),
            T::Dictionary(_, values) => Self::of_layout(field, values),
            T::List(item) | T::LargeList(item) | T::FixedSizeList(item, _) => {
                match Self::of_layout(item, item.data_type()) {
                    Self::Json | Self::Array(_) => Self::Json,
                    item => Self::Array(Box::new(item)),
                }
            }
            other if other.is_nested() || field.metadata().contains_key(JSON_TEXT) => Self::Json,
            _ => Self::Text,
        }
    }

    #[must_use]
    pub const fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Integer(_) | Self::Float32 | Self::Float64 | Self::Decimal { .. } | Self::Numeric
        )
    }

    pub const fn is_text(&self) -> bool {
        matches!(self, Self::Char(_) | Self::VarChar(_) | Self::Text)
    }

    /// Returns the most characters of a text, or of each text in an array.
    #[must_use]
    pub fn length(&self) -> Option<u32> {
        match self {
            Self::Char(length) | Self::VarChar(length) => Some(*length),
            Self::Array(item) => item.length(),
            _ => None,
        }
    }

    /// Returns whether a column of this type stores the meaning of a text, and not its letters.
    pub const fn parses_text(&self) -> bool {
        !self.is_text()
            && !matches!(
                self,
                Self::Bytes | Self::Json | Self::Array(_) | Self::Other
            )
    }

    /// Returns whether every value of `other` is a value of this type.
    pub fn holds(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Text | Self::Json | Self::Other, _) | (Self::Integer(_), Self::Boolean) => true,
            (Self::Timestamp(_) | Self::TimestampTz(_), Self::Date) => true,
            (Self::Numeric, other) => other.is_number(),
            (Self::Float64, Self::Float32 | Self::Integer(..=53)) => true,
            (Self::Integer(own), Self::Integer(other))
            | (Self::Char(own) | Self::VarChar(own), Self::Char(other) | Self::VarChar(other))
            | (Self::Time(own), Self::Time(other))
            | (
                Self::Timestamp(own) | Self::TimestampTz(own),
                Self::Timestamp(other) | Self::TimestampTz(other),
            ) => own >= other,
            (Self::Decimal { .. }, _) => {
                let both = self.digits().zip(other.digits());
                both.is_some_and(|(own, other)| own.0 >= other.0 && own.1 >= other.1)
            }
            (Self::Array(own), Self::Array(other)) => own.holds(other),
            _ => self == other,
        }
    }

    /// Returns a type of the same family that holds the values of this type and of `wanted`, if
    /// this type is too narrow and there is one.
    pub fn widened(&self, wanted: &Self) -> Option<Self> {
        match (self, wanted) {
            _ if self.holds(wanted) => None,
            (Self::Array(own), Self::Array(wanted)) => {
                own.widened(wanted).map(|item| Self::Array(Box::new(item)))
            }
            (Self::Char(_) | Self::VarChar(_), Self::Text) => Some(Self::Text),
            (_, Self::Text | Self::Json | Self::Other) | (Self::Boolean, _) => None,
            _ if wanted.holds(self) => Some(wanted.clone()),
            (Self::Integer(_) | Self::Decimal { .. }, _) if wanted.is_number() => {
                let both = self.digits().zip(wanted.digits());
                Some(both.map_or(Self::Numeric, |(own, wanted)| Self::Decimal {
                    precision: own.0.max(wanted.0) + own.1.max(wanted.1),
                    scale: own.1.max(wanted.1),
                }))
            }
            _ => None,
        }
    }

    /// Returns the digits of an exact number before and after the point.
    const fn digits(&self) -> Option<(u32, u32)> {
        match *self {
            Self::Integer(bits) => Some((bits.saturating_sub(1) * 301 / 1000 + 1, 0)),
            Self::Decimal { precision, scale } => Some((precision.saturating_sub(scale), scale)),
            _ => None,
        }
    }
}

/// Returns the numbers in the parentheses of an SQL type: 10 and 2 for `numeric(10,2)`.
#[must_use]
pub fn type_arguments(sql: &str) -> (Option<u32>, Option<u32>) {
    let inside = sql.split(['(', ')']).nth(1).unwrap_or_default();
    let mut numbers = inside.split(',').map(|number| number.trim().parse().ok());
    (numbers.next().flatten(), numbers.next().flatten())
}

#[cfg(test)]
mod tests {
    use super::ColumnType as T;

    const fn decimal(precision: u32, scale: u32) -> T {
        T::Decimal { precision, scale }
    }

    #[test]
    fn a_type_is_widened_only_without_loss() {
        for (column, wanted, expected) in [
            (T::Integer(32), T::Integer(64), Some(T::Integer(64))),
            (T::Integer(64), T::Integer(32), None),
            (T::Integer(32), T::Float64, Some(T::Float64)),
            (T::Integer(64), T::Float64, Some(T::Numeric)),
            (T::Float64, T::Integer(64), None),
            (decimal(10, 2), decimal(10, 4), Some(decimal(12, 4))),
            (T::VarChar(5), T::VarChar(9), Some(T::VarChar(9))),
            (T::VarChar(5), T::Text, Some(T::Text)),
            (T::Timestamp(0), T::Timestamp(3), Some(T::Timestamp(3))),
            (T::Integer(64), T::Text, None),
            (T::Date, T::Json, None),
        ] {
            assert_eq!(column.widened(&wanted), expected, "{column:?} {wanted:?}");
        }
    }
}

//! Types of columns in the terms that the sinks' databases share, and which type holds which.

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

    /// Returns whether a column of this type drops digits of a value of `other` without an error.
    pub fn rounds(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Decimal { scale, .. }, _) if other.is_number() => {
                other.digits().is_none_or(|(_, wanted)| wanted > *scale)
            }
            (Self::Float32 | Self::Float64, Self::Decimal { .. } | Self::Numeric)
            | (Self::Float32, Self::Float64)
            | (Self::Date, Self::Timestamp(_) | Self::TimestampTz(_)) => true,
            (Self::Time(_), Self::Time(_))
            | (
                Self::Timestamp(_) | Self::TimestampTz(_),
                Self::Timestamp(_) | Self::TimestampTz(_),
            ) => !self.holds(other),
            (Self::Array(own), Self::Array(other)) => own.rounds(other),
            _ => false,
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

//! Types of a database whose values travel as text, but do not compare as text.

use arrow::datatypes::{DataType, Field};

/// The way in which the texts of a column, or of its array items, compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Comparison {
    /// A decimal of any size and scale.
    Number,
    /// Text whose spaces at the end do not count.
    Padded,
    /// Text whose case does not count.
    Caseless,
    /// A UUID in lower case.
    Uuid,
    /// A UUID that the database sorts in an order of its own.
    UnorderedUuid,
    /// A time of day.
    Time,
    /// Like a time, but also negative and above 24 hours.
    Duration,
    /// Months, days and a time, which compare by their length.
    Interval,
    /// A name that has one spelling, in an order that only the database knows.
    Label,
    /// A value that the database prints in one way, reads in several, and sorts by its meaning.
    Canonical,
    /// A value that only the database can compare.
    Opaque,
}

const NAMES: [(Comparison, &str); 11] = [
    (Comparison::Number, "number"),
    (Comparison::Padded, "padded"),
    (Comparison::Caseless, "caseless"),
    (Comparison::Uuid, "uuid"),
    (Comparison::UnorderedUuid, "unordered-uuid"),
    (Comparison::Time, "time"),
    (Comparison::Duration, "duration"),
    (Comparison::Interval, "interval"),
    (Comparison::Label, "label"),
    (Comparison::Canonical, "canonical"),
    (Comparison::Opaque, "opaque"),
];

impl Comparison {
    /// Keyword in JSON Schemas, and key in the metadata of Arrow fields.
    pub const KEYWORD: &'static str = "millstream.compare";

    /// Returns the name in schemas; stored: never rename.
    #[must_use]
    pub fn name(self) -> &'static str {
        let found = NAMES.iter().find(|(comparison, _)| *comparison == self);
        found.map_or("", |(_, name)| name)
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let found = NAMES.iter().find(|(_, other)| *other == name);
        found.map(|(comparison, _)| *comparison)
    }

    /// Returns the comparison in a field's metadata. A cast to another type keeps that, without
    /// meaning.
    #[must_use]
    pub fn of(field: &Field) -> Option<Self> {
        let comparison = Self::parse(field.metadata().get(Self::KEYWORD)?);
        comparison.filter(|_| Self::applies_to(field.data_type()))
    }

    /// Returns the comparison of the texts that JSON has for the values of a type.
    pub(crate) fn of_encoded(data_type: &DataType) -> Option<Self> {
        match data_type {
            DataType::Time32(_) | DataType::Time64(_) => Some(Self::Time),
            DataType::Duration(_) | DataType::Interval(_) => Some(Self::Interval),
            DataType::List(item) => Self::of_encoded(item.data_type()),
            _ => None,
        }
    }

    /// Returns whether a type is text, or an array of text.
    #[must_use]
    pub fn applies_to(data_type: &DataType) -> bool {
        match data_type {
            DataType::List(item) | DataType::LargeList(item) => Self::applies_to(item.data_type()),
            other => other.is_string(),
        }
    }
}

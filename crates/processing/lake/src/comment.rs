//! The comment of a column in the Iceberg schema. It stores what the column's name and type cannot:
//! the name in the topic if that differs, and the meaning of the values, such as "nanoseconds since
//! 1970".

use arrow::datatypes::Field;
use iceberg::spec::NestedField;

/// Units: the meanings of values that their stored type does not tell.
pub(crate) const TIME_OF_DAY: &str = "microseconds since midnight";
pub(crate) const NANOSECONDS: &str = "nanoseconds since 1970";
pub(crate) const PRESENCE: &str = "true if the empty record is present";
pub(crate) const JSON: &str = "JSON text";

const NAME: &str = "its name in the topic is ";
const SUCCESSOR: &str = "former values of ";
const SEPARATOR: &str = "; ";
/// Key under which the `iceberg` crate puts a comment into the metadata of an Arrow field.
const ARROW_KEY: &str = "doc";

#[derive(Default, Clone, Copy)]
pub(crate) struct Comment<'a> {
    pub unit: Option<&'static str>,
    /// The topic's name of a column that needs another one in the table.
    pub name: Option<&'a str>,
    /// The topic's name of a column that was retired because it got another type.
    pub successor: Option<&'a str>,
}

impl<'a> Comment<'a> {
    pub fn of(field: &'a NestedField) -> Self {
        field.doc.as_deref().map(Self::parse).unwrap_or_default()
    }

    pub fn of_stored(field: &'a Field) -> Self {
        let text = field.metadata().get(ARROW_KEY);
        text.map(|text| Self::parse(text)).unwrap_or_default()
    }

    pub fn text(self) -> Option<String> {
        let name = self.name.map(|name| format!("{NAME}{name}"));
        let successor = self.successor.map(|name| format!("{SUCCESSOR}{name}"));
        let parts = [self.unit.map(str::to_owned), successor.or(name)];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        (!parts.is_empty()).then(|| parts.join(SEPARATOR))
    }

    fn parse(text: &'a str) -> Self {
        let (first, second) = text.split_once(SEPARATOR).unwrap_or((text, ""));
        let mut units = [TIME_OF_DAY, NANOSECONDS, PRESENCE, JSON].into_iter();
        let unit = units.find(|unit| *unit == first);
        let rest = if unit.is_some() { second } else { text };
        Self {
            unit,
            name: rest.strip_prefix(NAME),
            successor: rest.strip_prefix(SUCCESSOR),
        }
    }
}

//! The stored notes of a sink about the columns of one target: the types of their fields, and the
//! warnings that it has given.
//!
//! A user may have given a column another type on purpose. So a sink changes a column to another
//! family of types only when the field's type differs from the stored one, and not whenever column
//! and field differ.

use super::{ColumnType, RowField};
use crate::{OperatorError, Report, SinkContext};
use std::collections::{BTreeMap, HashSet};

/// Types by the names of their fields; stored.
type Types = BTreeMap<String, String>;

pub struct ColumnNotes {
    /// Handle of the task, from `report_to`.
    pub report: Option<Report>,
    connector: String,
    /// A name such as "index orders".
    target: String,
    stored: Types,
    pending: Types,
    /// The fields whose types were not stored, each with whether it has had another type.
    new_types: BTreeMap<String, bool>,
    warned: HashSet<String>,
    /// Columns with times, and whether those have a zone, as far as this task has stored them.
    zones: HashSet<(String, bool)>,
}

impl ColumnNotes {
    pub fn new(context: &SinkContext, target: String) -> Self {
        Self {
            report: None,
            connector: context.connector.clone(),
            target,
            stored: Types::new(),
            pending: Types::new(),
            new_types: BTreeMap::new(),
            warned: HashSet::new(),
            zones: HashSet::new(),
        }
    }

    /// Compares the types of the next rows with the stored ones. The sink then alters its target,
    /// and calls [`Self::settle_types`].
    pub async fn compare_types(
        &mut self,
        fields: Vec<(&String, &ColumnType)>,
    ) -> Result<(), OperatorError> {
        self.pending = fields
            .into_iter()
            .map(|(name, kind)| (name.clone(), kind.to_string()))
            .collect();
        let is_known = self
            .pending
            .iter()
            .all(|(name, kind)| self.stored.get(name) == Some(kind));
        if !is_known && let Some(report) = &self.report {
            self.stored = report.load_fact(&self.fact()).await?.unwrap_or_default();
        }
        self.pending
            .retain(|name, kind| self.stored.get(name) != Some(&*kind));
        self.new_types.clear();
        for name in self.pending.keys() {
            // A user's column keeps its type in a snapshot, so its warning must come back.
            let fact = format!("{}{name} of {} was retyped", Report::PERMANENT, self.target);
            let mut had_type = self.stored.contains_key(name);
            match &self.report {
                Some(report) if had_type => report.remember(&fact).await?,
                Some(report) => had_type = report.remembers(&fact).await?,
                None => {}
            }
            self.new_types.insert(name.clone(), had_type);
        }
        Ok(())
    }

    /// Like [`Self::compare_types`], for those fields that a schema declares.
    pub async fn compare_fields(&mut self, fields: &[RowField]) -> Result<(), OperatorError> {
        let declared = fields.iter().filter(|it| it.is_declared);
        let types = Vec::from_iter(declared.map(|it| (&it.name, &it.kind)));
        self.compare_types(types).await
    }

    /// Returns whether a field has had another type, or `None` if its type is not new.
    pub fn had_type(&self, field: &str) -> Option<bool> {
        self.new_types.get(field).copied()
    }

    /// Returns whether a column of another type than its field is drift, and not a user's choice.
    /// `is_own` is set if no user has chosen the column's type.
    pub fn must_fit(&self, field: &str, is_own: bool) -> bool {
        self.had_type(field)
            .is_some_and(|had_type| had_type || is_own)
    }

    /// Warns of the columns that [must fit](Self::must_fit) but do not, and then stores the types.
    pub async fn settle_types(&mut self, differences: Vec<String>) -> Result<(), OperatorError> {
        for difference in differences {
            self.warn_of_type(&difference).await?;
        }
        if !self.pending.is_empty()
            && let Some(report) = &self.report
        {
            let mut all = self.stored.clone();
            all.append(&mut self.pending);
            report.store_fact(&self.fact(), &all).await?;
            self.stored = all;
        }
        Ok(())
    }

    /// Warns of a column that [`misreads`] its field.
    pub async fn warn_of_type(&mut self, difference: &str) -> Result<(), OperatorError> {
        self.warn(&format!(
            "compares values as another type: {difference}; `millstream connector snapshot {}` writes it again, with the topic's types if the sink has created it",
            self.connector
        )).await
    }

    pub async fn warn_of_rounding(&mut self, column: &str) -> Result<(), OperatorError> {
        self.warn(&format!(
            "rounds values of column {column}, which the topic has exactly; round them in a view, or give the column a type with more digits"
        )).await
    }

    /// Warns once a column of times has got JSON values with a zone and without one. Most servers
    /// have one type for both, so only a stored fact tells which ones a column has.
    pub async fn check_zones<T: AsRef<[u8]> + Sync>(
        &mut self,
        column: &str,
        times: &[T],
    ) -> Result<(), OperatorError> {
        for is_zoned in [false, true] {
            let seen = (column.to_owned(), is_zoned);
            if !self.zones.contains(&seen)
                && times
                    .iter()
                    .any(|it| has_zone(it.as_ref()) == Some(is_zoned))
                && let Some(report) = &self.report
            {
                let [own, other] = [is_zoned, !is_zoned]
                    .map(|it| format!("{column} of {} has zone {it}", self.target));
                report.remember(&own).await?;
                if report.remembers(&other).await? {
                    self.warn(&format!(
                        "has times with and without a zone in column {column}, and compares them as if the local ones were in UTC; give all of them a zone in a view"
                    )).await?;
                }
                self.zones.insert(seen);
            }
        }
        Ok(())
    }

    /// Gives a lasting warning whose subject is the target. An accepted one does not come back.
    pub async fn warn(&mut self, predicate: &str) -> Result<(), OperatorError> {
        let message = format!("{} {predicate}", self.target);
        if !self.warned.contains(&message)
            && let Some(report) = &self.report
            && !report.remembers(&message).await?
        {
            let accept = format!("`millstream connector accept {}`", self.connector);
            report
                .warn(format!("{message}. {accept} ends this warning"))
                .await?;
            report.remember(&message).await?;
        }
        self.warned.insert(message);
        Ok(())
    }

    fn fact(&self) -> String {
        format!("types of {}", self.target)
    }
}

/// Returns whether a column orders or shows values differently than a `wanted` one of any width.
pub fn misreads(column: &ColumnType, wanted: &ColumnType) -> bool {
    use ColumnType::{Array, Date, Decimal, Float32, Float64, Numeric, Timestamp, TimestampTz};
    match (column, wanted) {
        (Array(column), Array(wanted)) => misreads(column, wanted),
        (Float32 | Float64, Decimal { .. } | Numeric) => true,
        (Timestamp(_) | TimestampTz(_), Date) => false,
        _ if column.is_number() => !wanted.is_number(),
        _ if column.is_text() => !wanted.is_text(),
        _ => std::mem::discriminant(column) != std::mem::discriminant(wanted),
    }
}

/// Returns whether an offset or a name such as UTC follows the time of day, if a text has one.
fn has_zone(json: &[u8]) -> Option<bool> {
    let time = json.splitn(2, |byte| *byte == b':').nth(1)?;
    Some(time.iter().any(|byte| b"ZzTt+-".contains(byte)))
}

//! Writes the values that need a decision into a row. The snapshot and the binlog share this code,
//! so that they give equal rows.

use super::shape::Shape;
use super::temporal::{DateTime, Time};
use millstream_connector_database::source::{Row, RowLimit, Table, json};
use std::collections::BTreeMap;
use std::io::Write;

/// Counts the dates that are not in the calendar, such as `0000-00-00`, by table and column.
#[derive(Debug, Default)]
pub(super) struct ZeroDates(BTreeMap<String, u64>);

impl ZeroDates {
    pub fn warnings(&self) -> Vec<String> {
        let warning = |(column, count)| {
            format!(
                "column {column}: {count} zero or invalid dates, such as 0000-00-00, became null"
            )
        };
        self.0.iter().map(warning).collect()
    }
}

/// A row of `table` under construction.
pub(super) struct Cells<'a> {
    pub row: Row,
    pub table: &'a Table,
    pub limit: RowLimit,
    /// `None` for the old row of a change, whose dates were counted when they were new.
    pub zero_dates: Option<&'a mut ZeroDates>,
}

impl Cells<'_> {
    /// Returns whether a value of this size may be added. Otherwise it adds the value as too large.
    pub fn admits(&mut self, bytes: usize) -> bool {
        let fits = self.limit.admits(self.row.bytes(), bytes);
        if !fits {
            self.row.push_too_large(bytes, self.limit);
        }
        fits
    }

    pub fn signed(&mut self, number: i64) {
        self.row.push_with(|out| json::integer(number, out));
    }

    pub fn unsigned(&mut self, number: u64, shape: Shape) {
        match i64::try_from(number) {
            _ if shape == (Shape::Bit { bits: 1 }) => {
                self.row.push(if number == 0 { b"f" } else { b"t" })
            }
            Ok(number) => self.signed(number),
            Err(_) => self.row.push_display(number),
        }
    }

    /// Writes the shortest digits that give the same number.
    pub fn float(&mut self, number: impl std::fmt::Debug) {
        self.row.push_display(format_args!("{number:?}"));
    }

    pub fn time(&mut self, time: Time) {
        self.row.push_with(|out| with_short_fraction(time, out));
    }

    pub fn date(&mut self, value: DateTime, shape: Shape) {
        if value.date.is_valid() {
            return match shape {
                Shape::Date => self.row.push_display(value.date),
                _ => self.row.push_with(|out| with_short_fraction(value, out)),
            };
        }
        let index = self.row.len();
        if self.table.key.contains(&index) {
            // A key cannot be null. No type accepts this text, so the error policy gets the row.
            return self.row.push_display(format_args!("{value} (invalid)"));
        }
        if let (Some(counts), Some(column)) = (&mut self.zero_dates, self.table.columns.get(index))
            && !column.is_left_out
        {
            let name = format!("{}.{}", self.table.name, column.name);
            *counts.0.entry(name).or_default() += 1;
        }
        self.row.push_null();
    }
}

/// Writes a value that ends with a fraction, without the zeros at its end.
fn with_short_fraction(value: impl std::fmt::Display, out: &mut Vec<u8>) {
    _ = write!(out, "{value}");
    while out.pop_if(|byte| *byte == b'0').is_some() {}
    out.pop_if(|byte| *byte == b'.');
}

//! Converts changes to the values of a table's columns, and groups them into statements.

use super::definition::has_numbers;
use super::mapping::{Layout, MIXED_KEYS, Source};
use super::target::Mapped;
use super::{Column, Table};
use millstream_connect::Failure;
use millstream_connect::changes::{
    Change, Changes, ColumnType, Entry, Field, Form, UNAVAILABLE, rounds,
};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;

/// Maximum number of bytes of a value in a message.
const SHOWN_BYTES_MAX: usize = 60;
const NO_ROUNDING: &str = "it would be rounded, and no user has declared this column; round it in a view, or remove the comment \"Created by Millstream\" from the table or column, which then rounds";

/// Effect of a [`Statement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Delete,
    Upsert,
    Insert,
    /// Inserts the rows whose [`Statement::record_key`] no row of the table has.
    InsertMissing,
}

/// A value for a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Value<'a> {
    pub form: Form,
    pub bytes: &'a [u8],
}

/// Rows with the same operation and the same columns.
pub struct Statement<'a> {
    pub operation: Operation,
    pub table: &'a Table,
    /// Columns of the values. Those of the key come first, and a delete has no others.
    pub columns: Vec<&'a Column>,
    /// Number of key columns of an upsert.
    pub key_len: usize,
    /// Key columns that are NULL in all rows to delete. They are not among `columns`.
    pub null_columns: Vec<&'a Column>,
    /// Columns with the key of the records, if the rows are appended.
    pub record_key: Vec<&'a Column>,
    cells: Vec<Cell>,
    text: &'a [u8],
}

impl Statement<'_> {
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.cells
            .len()
            .checked_div(self.columns.len())
            .unwrap_or(1)
    }

    /// Returns the value of a row for one of `columns`.
    #[must_use]
    pub fn value(&self, row: usize, column: usize) -> Value<'_> {
        self.cells[row * self.columns.len() + column].value(self.text)
    }
}

/// A converted value in the text of its rows.
#[derive(Debug, Clone, Copy)]
struct Cell {
    /// `None` leaves the column out: a new row gets its default, and an existing row keeps it.
    form: Option<Form>,
    start: usize,
    end: usize,
}

impl Cell {
    const KEEP: Self = Self::empty(None);
    const NULL: Self = Self::empty(Some(Form::Null));

    const fn empty(form: Option<Form>) -> Self {
        Self {
            form,
            start: 0,
            end: 0,
        }
    }

    fn is_null(&self) -> bool {
        self.form == Some(Form::Null)
    }

    fn value(self, text: &[u8]) -> Value<'_> {
        Value {
            form: self.form.unwrap_or(Form::Null),
            bytes: &text[self.start..self.end],
        }
    }
}

/// Changes in the order of the log, with a value for each column that they write.
pub(super) struct Rows<'a> {
    table: &'a Table,
    /// Written columns, those of the key first.
    pub columns: Vec<&'a Column>,
    key_len: usize,
    /// Indexes of the columns with the key of the records; empty unless the table has all of them.
    record_key: Vec<usize>,
    pub entries: Vec<Entry>,
    /// Set if changes were left out because of [`has_former_key`].
    pub has_former_keys: bool,
    /// Columns that drop digits of a time, and the user's columns that round a number.
    pub rounded: BTreeSet<&'a str>,
    cells: Vec<Cell>,
    /// The index of each change, after [`Self::numbered`].
    numbers: Vec<Cell>,
    text: Vec<u8>,
}

/// A written column, and the origin of its values.
struct Slot<'a> {
    column: &'a Column,
    source: Option<&'a Source<'a>>,
    /// Cell for a record without the field.
    absent: Cell,
}

impl<'a> Rows<'a> {
    /// Converts changes. Adds a failure for each one that has no row. Appends leave out deletes.
    pub fn new(mapped: &'a Mapped<'_>, skips_repeats: bool, failures: &mut Vec<Failure>) -> Self {
        let changes = mapped.changes;
        let layout = &mapped.layout;
        let table: &Table = &mapped.table;
        let (slots, columns) = slots(layout, table);
        let is_in_key = |at: &usize| slots[*at].source.is_some_and(|it| it.in_key.is_some());
        let mut record_key = Vec::from_iter((0..slots.len()).filter(is_in_key));
        if record_key.len() != changes.key.fields.len() {
            record_key.clear();
        }
        let mut rows = Self {
            record_key,
            table,
            columns,
            key_len: layout.key_len,
            entries: Vec::new(),
            has_former_keys: false,
            rounded: BTreeSet::new(),
            cells: Vec::new(),
            numbers: Vec::new(),
            text: Vec::new(),
        };
        for change in changes.iter() {
            let is_skipped = skips_repeats && change.entry.is_repeat;
            if (change.entry.is_delete || is_skipped) && layout.key_len == 0 {
                continue;
            }
            if has_former_key(changes, &change, layout) {
                rows.has_former_keys = true;
                continue;
            }
            match rows.push(changes, &change, &slots) {
                Ok(()) => rows.entries.push(change.entry),
                Err(message) => {
                    rows.cells.truncate(rows.entries.len() * slots.len());
                    let input = change.entry.input;
                    failures.push(Failure { input, message });
                }
            }
        }
        rows
    }

    /// Returns statements with the effect of the changes with these ascending indexes.
    pub fn statements(&self, chosen: &[usize]) -> Vec<Statement<'_>> {
        if self.key_len == 0 {
            return self.appends(chosen);
        }
        // All tasks write in the order of the keys, so they cannot deadlock each other.
        let mut order = chosen.to_vec();
        order.sort_by(|a, b| self.compare_keys(*a, *b));
        let mut groups = Groups::default();
        let mut row = Vec::new();
        for changes in order.chunk_by(|a, b| self.compare_keys(*a, *b).is_eq()) {
            let last_delete = changes.iter().rposition(|at| self.entries[*at].is_delete);
            let upserts = &changes[last_delete.map_or(0, |at| at + 1)..];
            let key = &self.row(changes[0])[..self.key_len];
            // No unique index finds a key with NULL.
            let has_null = key.iter().any(Cell::is_null);
            row.clear();
            row.resize(self.columns.len(), Cell::KEEP);
            for upsert in upserts {
                let cells = row.iter_mut().zip(self.row(*upsert));
                cells
                    .filter(|(_, new)| new.form.is_some())
                    .for_each(|(cell, new)| *cell = *new);
            }
            let is_partial = row.iter().any(|cell| cell.form.is_none());
            if has_null || upserts.is_empty() || (last_delete.is_some() && is_partial) {
                groups.add(Operation::Delete, key, |cell| !cell.is_null());
            }
            if !upserts.is_empty() {
                let operation = if has_null {
                    Operation::Insert
                } else {
                    Operation::Upsert
                };
                groups.add(operation, &row, |cell| cell.form.is_some());
            }
        }
        let statement = |((operation, mask), cells): ((_, Vec<bool>), _)| {
            self.statement(operation, &mask, cells)
        };
        groups.cells.into_iter().map(statement).collect()
    }

    /// Prepares for [`Self::copy`].
    pub fn numbered(mut self) -> Self {
        for at in 0..self.entries.len() {
            let start = self.text.len();
            self.text.extend_from_slice(at.to_string().as_bytes());
            self.numbers.push(Cell {
                form: Some(Form::Number),
                start,
                end: self.text.len(),
            });
        }
        self
    }

    /// Returns a statement that inserts one row for each of these changes into a table with the same
    /// columns. `into` describes only its further column, which gets the index of the change.
    pub fn copy<'s>(&'s self, into: &'s Table, changes: Range<usize>) -> Statement<'s> {
        let cells = changes.flat_map(|at| self.row(at).iter().chain([&self.numbers[at]]));
        Statement {
            operation: Operation::Insert,
            table: into,
            columns: self.columns.iter().copied().chain(&into.columns).collect(),
            key_len: 0,
            null_columns: Vec::new(),
            record_key: Vec::new(),
            cells: cells.copied().collect(),
            text: &self.text,
        }
    }

    /// Returns whether a change gives a column a value or NULL.
    pub fn writes(&self, at: usize, column: usize) -> bool {
        self.row(at)[column].form.is_some()
    }

    /// Returns for each column of a change's key whether it is NULL.
    pub fn null_keys(&self, at: usize) -> Vec<bool> {
        self.row(at)[..self.key_len]
            .iter()
            .map(Cell::is_null)
            .collect()
    }

    fn appends(&self, order: &[usize]) -> Vec<Statement<'_>> {
        let mask = |at: usize| self.row(at).iter().map(|cell| cell.form.is_some());
        // A snapshot repeats rows, and only the table knows which of them it has got: compaction
        // may have removed the first record before or after the sink read it.
        let may_repeat = |at: usize| {
            let has = |column: &usize| self.row(at)[*column].form.is_some();
            self.entries[at].may_repeat
                && !self.record_key.is_empty()
                && self.record_key.iter().all(has)
        };
        let mut repeated = HashSet::new();
        let mut order = order.to_vec();
        order.retain(|at| {
            let key = self.record_key.iter().map(|column| self.row(*at)[*column]);
            let key = key.map(|cell| cell.value(&self.text).bytes);
            !may_repeat(*at) || repeated.insert(Vec::from_iter(key))
        });
        let statement = |rows: &[usize]| {
            let cells = rows.iter().flat_map(|at| self.row(*at));
            let cells = cells.filter(|cell| cell.form.is_some()).copied().collect();
            let operation = if may_repeat(rows[0]) {
                Operation::InsertMissing
            } else {
                Operation::Insert
            };
            self.statement(operation, &Vec::from_iter(mask(rows[0])), cells)
        };
        order
            .chunk_by(|a, b| mask(*a).eq(mask(*b)) && may_repeat(*a) == may_repeat(*b))
            .map(statement)
            .collect()
    }

    fn statement(&self, operation: Operation, mask: &[bool], cells: Vec<Cell>) -> Statement<'_> {
        let with = |wanted: bool| {
            let columns = self.columns.iter().zip(mask);
            columns
                .filter(|(_, is_in)| **is_in == wanted)
                .map(|(column, _)| *column)
                .collect()
        };
        Statement {
            operation,
            table: self.table,
            columns: with(true),
            key_len: self.key_len,
            null_columns: if operation == Operation::Delete {
                with(false)
            } else {
                Vec::new()
            },
            record_key: self.record_key.iter().map(|at| self.columns[*at]).collect(),
            cells,
            text: &self.text,
        }
    }

    fn row(&self, at: usize) -> &[Cell] {
        &self.cells[at * self.columns.len()..][..self.columns.len()]
    }

    /// Orders keys by length first, which is the order of the index for positive integers.
    fn compare_keys(&self, a: usize, b: usize) -> Ordering {
        let key = |at: usize| {
            self.row(at)[..self.key_len].iter().map(|cell| {
                let value = cell.value(&self.text);
                (cell.is_null(), value.bytes.len(), value.bytes)
            })
        };
        key(a).cmp(key(b))
    }

    /// Converts a value for the column with this index.
    fn cell(&mut self, at: usize, field: &Field, json: &[u8]) -> Result<Cell, String> {
        let column = self.columns[at];
        let start = self.text.len();
        let form = field.convert(json, &column.kind, &mut self.text);
        let form = form.map_err(|reason| unfit(self.table, column, json, &reason))?;
        let may_round = match column.kind {
            // A `number` of JSON Schema can have any digits, unlike a database's float.
            ColumnType::Float64 if field.native.is_none() => true,
            ColumnType::Array(ref item)
                if **item == ColumnType::Float64 && field.native.is_none() =>
            {
                true
            }
            ColumnType::Float32 | ColumnType::Float64 => {
                field.is_untyped() || field.kind != column.kind || !json.contains(&b'.')
            }
            ColumnType::Array(ref item)
                if matches!(**item, ColumnType::Float32 | ColumnType::Float64) =>
            {
                field.kind != column.kind
            }
            ColumnType::Integer(_) | ColumnType::Json | ColumnType::Bytes => false,
            _ => !column.kind.is_text(),
        };
        if may_round && rounds(&column.kind, &String::from_utf8_lossy(&self.text[start..])) {
            let refuse = |reason| Err(unfit(self.table, column, json, reason));
            if at < self.key_len {
                return refuse("a rounded key could replace another row");
            }
            if (self.table.is_own || column.is_own) && has_numbers(&column.kind) {
                return refuse(NO_ROUNDING);
            }
            self.rounded.insert(&column.name);
        }
        Ok(Cell {
            form: Some(form),
            start,
            end: self.text.len(),
        })
    }

    fn push(
        &mut self,
        changes: &Changes<'_>,
        change: &Change<'_>,
        slots: &[Slot<'_>],
    ) -> Result<(), String> {
        let table = &self.table.name;
        let mut has_field = false;
        for (at, slot) in slots.iter().enumerate() {
            let is_key = at < self.key_len;
            let column = slot.column;
            if let Some((metadata, partition)) = slot.source.and_then(|it| it.metadata) {
                let cell = match metadata.json(change.record, partition) {
                    Some(json) => self.cell(at, metadata.field(), json.as_bytes())?,
                    None => slot.absent,
                };
                self.cells.push(cell);
                continue;
            }
            let found = slot
                .source
                .filter(|_| is_key || !change.entry.is_delete)
                .and_then(|source| {
                    let key = source
                        .in_key
                        .and_then(|at| Some((&changes.key.fields[at], change.key[at]?)));
                    let value = source
                        .in_value
                        .and_then(|at| Some((source.field, change.value[at]?)));
                    // Tombstones have only the key, so its fields identify the row.
                    let is_named = key.is_some_and(|(field, _)| field.name == source.field.name);
                    if is_key && is_named {
                        key
                    } else {
                        value.or(key)
                    }
                });
            let cell = match found {
                None if is_key => {
                    return Err(format!(
                        "it lacks the key column {:?} of table {table}{MIXED_KEYS}",
                        column.name
                    ));
                }
                None => slot.absent,
                Some((_, json))
                    if changes.has_envelopes && !is_key && UNAVAILABLE.contains(&json) =>
                {
                    Cell::KEEP
                }
                Some((field, json)) => {
                    has_field = true;
                    self.cell(at, field, json)?
                }
            };
            // A schema may allow a row of nulls.
            has_field |= changes.value.is_declared && cell.is_null();
            self.cells.push(cell);
        }
        if !has_field {
            return Err(format!("none of its fields has a column in table {table}"));
        }
        Ok(())
    }
}

/// Rows by operation and columns. Deletes sort first, which frees their values in unique indexes.
#[derive(Default)]
struct Groups {
    cells: BTreeMap<(Operation, Vec<bool>), Vec<Cell>>,
    /// Reused for lookups.
    mask: Vec<bool>,
}

impl Groups {
    fn add(&mut self, operation: Operation, row: &[Cell], is_written: fn(&Cell) -> bool) {
        let mut group = (operation, std::mem::take(&mut self.mask));
        group.1.clear();
        group.1.extend(row.iter().map(is_written));
        let written = row.iter().copied().filter(is_written);
        match self.cells.get_mut(&group) {
            Some(cells) => cells.extend(written),
            None => drop(self.cells.insert(group.clone(), written.collect())),
        }
        self.mask = group.1;
    }
}

/// Returns whether one of our sources wrote a change before its table got other key columns. The
/// source copies all rows again after that.
fn has_former_key(changes: &Changes<'_>, change: &Change<'_>, layout: &Layout<'_>) -> bool {
    let key = layout.sources[..layout.key_len].iter();
    key.filter_map(|source| source.in_key)
        .any(|at| change.key[at].is_none() && changes.key.fields[at].native.is_some())
}

fn slots<'a, 't: 'a>(layout: &'a Layout<'a>, table: &'t Table) -> (Vec<Slot<'a>>, Vec<&'t Column>) {
    let mut sources: Vec<_> = layout
        .sources
        .iter()
        .filter_map(|source| Some((source.column?, Some(source))))
        .collect();
    let knows_fields = layout.is_declared || table.is_own || layout.key_len == 0;
    sources.extend(layout.cleared.iter().map(|at| (*at, None)));
    sources.retain(|(at, source)| {
        !table.columns[*at].is_generated || source.is_some_and(|source| source.is_key)
    });
    let slot = |(at, source): (usize, _)| {
        let column = &table.columns[at];
        let absent = if column.has_default || !knows_fields {
            Cell::KEEP
        } else {
            Cell::NULL
        };
        (
            Slot {
                column,
                source,
                absent,
            },
            column,
        )
    };
    sources.into_iter().map(slot).unzip()
}

fn unfit(table: &Table, column: &Column, json: &[u8], reason: &str) -> String {
    let shown = String::from_utf8_lossy(&json[..json.len().min(SHOWN_BYTES_MAX)]);
    format!(
        "column {:?} of table {} is {} and cannot take {shown}: {reason}; change the column's type with ALTER TABLE",
        column.name, table.name, column.sql_type
    )
}

//! The values of one row, as texts in one buffer.

use millstream_runtime::Runtime;
use std::fmt::Display;
use std::io::Write;

/// Maximum size of the texts of a row. A source checks it before it copies a value, because a row
/// is copied several times on its way to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowLimit(pub usize);

impl RowLimit {
    /// Values up to this size are always kept, so that a row that is too large still has its key.
    pub const SMALL_VALUE_BYTES: usize = 8 << 10;

    #[must_use]
    pub fn of(runtime: &Runtime) -> Self {
        Self((runtime.memory.size().0 / 16).min(1 << 30))
    }

    /// Returns whether a row that has `row_bytes` so far keeps its next value.
    #[must_use]
    pub const fn admits(self, row_bytes: usize, value_bytes: usize) -> bool {
        value_bytes <= Self::SMALL_VALUE_BYTES || row_bytes.saturating_add(value_bytes) <= self.0
    }
}

/// A value of a row. [`Type`](super::Type) defines the text for each type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    /// The log omits the value because the update did not change it (PostgreSQL's TOAST).
    Unchanged,
    Text(&'a [u8]),
    /// The value has this size, and was not read. Its row gets a record only if the column is excluded.
    TooLarge(usize, RowLimit),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cell {
    Null,
    Unchanged,
    Text { start: usize, end: usize },
    TooLarge(usize, RowLimit),
}

/// Values in the order of a table's columns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row {
    cells: Vec<Cell>,
    texts: Vec<u8>,
}

impl Row {
    #[must_use]
    pub fn with_capacity(columns: usize, bytes: usize) -> Self {
        Self {
            cells: Vec::with_capacity(columns),
            texts: Vec::with_capacity(bytes),
        }
    }

    pub fn push(&mut self, text: &[u8]) {
        self.push_with(|out| out.extend_from_slice(text));
    }

    pub fn push_null(&mut self) {
        self.cells.push(Cell::Null);
    }

    pub fn push_unchanged(&mut self) {
        self.cells.push(Cell::Unchanged);
    }

    pub fn push_too_large(&mut self, bytes: usize, limit: RowLimit) {
        self.cells.push(Cell::TooLarge(bytes, limit));
    }

    /// Adds the text that `write` appends to the buffer.
    pub fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.texts.len();
        write(&mut self.texts);
        let end = self.texts.len();
        self.cells.push(Cell::Text { start, end });
    }

    pub fn push_display(&mut self, value: impl Display) {
        // A write to a vector cannot fail.
        self.push_with(|out| drop(write!(out, "{value}")));
    }

    /// Adds a value of [`Type::Bytes`](super::Type::Bytes).
    pub fn push_binary(&mut self, bytes: &[u8]) {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        self.push_with(|out| {
            out.reserve(2 + 2 * bytes.len());
            out.extend_from_slice(b"\\x");
            for byte in bytes {
                out.push(DIGITS[usize::from(byte >> 4)]);
                out.push(DIGITS[usize::from(byte & 15)]);
            }
        });
    }

    /// Replaces the value of a column.
    pub fn set(&mut self, column: usize, value: Value<'_>) {
        match value {
            Value::Text(text) => self.push(text),
            Value::Null => self.push_null(),
            Value::Unchanged => self.push_unchanged(),
            Value::TooLarge(bytes, limit) => self.push_too_large(bytes, limit),
        }
        if column < self.cells.len() {
            self.cells.swap_remove(column);
        }
    }

    /// Returns the value of a column, or null if the row is shorter.
    #[must_use]
    pub fn get(&self, column: usize) -> Value<'_> {
        match self.cells.get(column) {
            None | Some(Cell::Null) => Value::Null,
            Some(Cell::Unchanged) => Value::Unchanged,
            Some(Cell::TooLarge(bytes, limit)) => Value::TooLarge(*bytes, *limit),
            Some(Cell::Text { start, end }) => Value::Text(&self.texts[*start..*end]),
        }
    }

    /// Returns the columns whose values are [`Value::Unchanged`].
    pub fn unchanged(&self) -> impl Iterator<Item = usize> {
        (0..self.cells.len()).filter(|column| matches!(self.cells[*column], Cell::Unchanged))
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Returns the row's size in memory, which the limit of a chunk refers to.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.texts.len() + self.cells.len() * size_of::<Cell>()
    }
}

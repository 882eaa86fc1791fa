//! Decodes the rows of row events.
//!
//! Per row it allocates the two buffers of a `Row`. Text in UTF-8 is copied once.

use super::catalog::Described;
use super::cells::{Cells, ZeroDates};
use super::charset::{Charset, utf8};
use super::events::{compression, inflate};
use super::reader::{Malformed, Reader};
use super::shape::{Flags, Shape};
use super::table_map::{MappedColumn, Storage, TableMap};
use super::temporal::{Date, DateTime, Time};
use super::{decimal, json};
use millstream_connector_database::source::{Row, RowLimit, Scope, Table, TableName};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// MariaDB logs a hidden column with this prefix for each unique key over long values.
const HIDDEN_PREFIX: &str = "DB_ROW_HASH_";

/// A table at one place in the binlog, and the way to read its rows.
pub(super) struct Layout {
    pub table: Arc<Table>,
    /// The columns of `table`, and then the hidden ones.
    fields: Vec<Field>,
}

struct Field {
    storage: Storage,
    shape: Shape,
    /// `None` for bytes.
    charset: Option<Arc<Charset>>,
    labels: Vec<String>,
}

impl Layout {
    /// `charsets` has an entry for each column of the map. `known` lists descriptions from the
    /// catalog, the newest first; they may be older or newer than the map.
    pub fn new(
        name: TableName,
        map: TableMap,
        charsets: Vec<Option<Arc<Charset>>>,
        (known, scope): (&[&Described], &Scope),
    ) -> Self {
        let mut table = Table {
            name,
            key: map.key,
            ..Table::default()
        };
        let mut fields = Vec::new();
        for (mapped, charset) in map.columns.into_iter().zip(charsets) {
            let declared = known.iter().find_map(|described| {
                let mut columns = described.table.columns.iter().zip(&described.shapes);
                columns.find(|(column, _)| column.name == mapped.name)
            });
            let field = Field::new(&mapped, charset, declared.map(|(_, shape)| *shape));
            let mut column = match declared {
                Some((column, shape)) if *shape == field.shape => column.clone(),
                _ => field.shape.column(&mapped.name, None),
            };
            column.is_nullable = mapped.is_nullable;
            // The binlog also has the columns that the account may not read.
            let limited = known.first().filter(|it| it.table.is_limited);
            column.is_left_out = scope.excludes(&table.name, &column.name)
                || !scope.contains(&table.name)
                || limited.is_some_and(|it| it.table.column(&column.name).is_none());
            if declared.is_some() || !mapped.name.starts_with(HIDDEN_PREFIX) {
                table.columns.push(column);
            }
            fields.push(field);
        }
        let table = Arc::new(table);
        Self { table, fields }
    }

    /// Returns the number of columns in row events.
    pub fn width(&self) -> usize {
        self.fields.len()
    }

    /// Reads one row that has all columns.
    pub fn read(
        &self,
        reader: &mut Reader<'_>,
        zero_dates: Option<&mut ZeroDates>,
        limit: RowLimit,
    ) -> Result<Row, Malformed> {
        let nulls = reader.bytes(self.fields.len().div_ceil(8))?;
        let visible = self.table.columns.len();
        let mut cells = Cells {
            row: Row::with_capacity(visible, 24 * visible),
            table: &self.table,
            limit,
            zero_dates,
        };
        for (index, field) in self.fields.iter().enumerate() {
            let is_null = nulls[index / 8] >> (index % 8) & 1 == 1;
            match (index < visible, is_null) {
                (true, true) => cells.row.push_null(),
                (true, false) => field.read(reader, &mut cells)?,
                (false, true) => {}
                (false, false) => _ = reader.bytes(size_of::<u64>())?,
            }
        }
        Ok(cells.row)
    }
}

impl Field {
    fn new(mapped: &MappedColumn, charset: Option<Arc<Charset>>, declared: Option<Shape>) -> Self {
        let flags = Flags {
            is_unsigned: mapped.is_unsigned,
            is_binary: charset.is_none(),
        };
        let decode = |label: &Vec<u8>| match &charset {
            Some(charset) => charset.decode(label).into_owned(),
            None => utf8(label).into_owned(),
        };
        Self {
            storage: mapped.storage,
            shape: Shape::logged(mapped.storage, flags, declared),
            labels: mapped.labels.iter().map(decode).collect(),
            charset,
        }
    }

    fn read(&self, reader: &mut Reader<'_>, cells: &mut Cells<'_>) -> Result<(), Malformed> {
        let shape = self.shape;
        match self.storage {
            Storage::Integer { bytes } => match shape {
                Shape::Integer {
                    is_unsigned: true, ..
                } => cells.unsigned(reader.little(bytes)?, shape),
                _ => cells.signed(reader.signed(bytes)?),
            },
            Storage::Float => cells.float(f32::from_bits(reader.little(4)? as u32)),
            Storage::Double => cells.float(f64::from_bits(reader.little(8)?)),
            Storage::Decimal { precision, scale } => {
                printed(cells, |out| decimal::print(precision, scale, reader, out))?;
            }
            Storage::Bit { bits } => cells.unsigned(reader.big(bits.div_ceil(8).into())?, shape),
            Storage::Year => cells.signed(match reader.byte()? {
                0 => 0,
                since_1900 => 1900 + i64::from(since_1900),
            }),
            Storage::Date => {
                let date = Date::read(reader)?;
                let time = Time::default();
                cells.date(DateTime { date, time }, shape);
            }
            Storage::Time { digits } => cells.time(Time::read(reader, digits)?),
            Storage::DateTime { digits } => cells.date(DateTime::read(reader, digits)?, shape),
            Storage::Timestamp { digits } => {
                cells.date(DateTime::read_timestamp(reader, digits)?, shape);
            }
            Storage::Fixed { bytes } => {
                let value = reader.prefixed(if bytes > 255 { 2 } else { 1 })?;
                self.fixed(value, bytes, cells);
            }
            Storage::Variable { prefix } => self.string(reader.prefixed(prefix)?, cells),
            Storage::Compressed { prefix } => self.compressed(reader.prefixed(prefix)?, cells)?,
            Storage::Enum { bytes } => {
                // Number 0 is the empty text that stands for an invalid value.
                let index = (reader.little(bytes)? as usize).checked_sub(1);
                let label = index.and_then(|index| self.labels.get(index));
                cells.row.push(label.map_or(b"", |label| label.as_bytes()));
            }
            Storage::Set { bytes } => cells
                .row
                .push(self.members(reader.little(bytes)?).as_bytes()),
            Storage::Json { prefix } => {
                let document = reader.prefixed(prefix)?;
                if cells.admits(document.len()) {
                    printed(cells, |out| json::print(document, out))?;
                }
            }
            Storage::Geometry { prefix } => {
                let value = reader.prefixed(prefix)?;
                if cells.admits(2 * value.len()) {
                    cells.row.push_binary(value);
                }
            }
        }
        Ok(())
    }

    fn string(&self, value: &[u8], cells: &mut Cells<'_>) {
        if !cells.admits(self.text_bytes(value.len())) {
            return;
        }
        match &self.charset {
            Some(charset) => cells.row.push(charset.decode(value).as_bytes()),
            None => cells.row.push_binary(value),
        }
    }

    /// Reads a value of one of MariaDB's `COMPRESSED` columns. A short one follows a zero byte.
    fn compressed(&self, stored: &[u8], cells: &mut Cells<'_>) -> Result<(), Malformed> {
        if let plain @ [] | [0, plain @ ..] = stored {
            self.string(plain, cells);
            return Ok(());
        }
        let bytes = compression(&mut Reader(stored))?.1 as usize;
        if cells.admits(self.text_bytes(bytes)) {
            self.string(&inflate(stored, bytes)?, cells);
        }
        Ok(())
    }

    const fn text_bytes(&self, bytes: usize) -> usize {
        if self.charset.is_some() {
            bytes
        } else {
            2 * bytes
        }
    }

    /// The binlog omits the padding. A query omits it from `CHAR`, and returns that of `BINARY`.
    fn fixed(&self, value: &[u8], length: usize, cells: &mut Cells<'_>) {
        if self.charset.is_some() {
            return self.string(value, cells);
        }
        let row = &mut cells.row;
        let mut padded = value.to_vec();
        padded.resize(length, 0);
        let number = || {
            padded
                .iter()
                .fold(0, |sum, byte| sum << 8 | u128::from(*byte))
        };
        match self.shape {
            Shape::Uuid => row.push_display(uuid::Uuid::from_u128(number())),
            Shape::Inet4 => row.push_display(Ipv4Addr::from_bits(number() as u32)),
            Shape::Inet6 => row.push_display(Ipv6Addr::from_bits(number())),
            _ => row.push_binary(&padded),
        }
    }

    fn members(&self, bits: u64) -> String {
        let mut text = String::new();
        for (_, label) in (0..64)
            .zip(&self.labels)
            .filter(|(bit, _)| bits >> bit & 1 == 1)
        {
            if !text.is_empty() {
                text.push(',');
            }
            text.push_str(label);
        }
        text
    }
}

fn printed(
    cells: &mut Cells<'_>,
    print: impl FnOnce(&mut String) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let mut text = String::with_capacity(32);
    print(&mut text)?;
    cells.row.push(text.as_bytes());
    Ok(())
}

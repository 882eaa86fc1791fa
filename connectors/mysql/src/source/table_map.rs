//! Parses the event that describes a table before its rows (`Table_map_log_event`).
//!
//! The driver's parser is not used, because it lacks MariaDB's types and counts its columns like
//! MySQL's when it assigns character sets.

use super::reader::{Malformed, Reader};
use super::statement::Name;
use crate::connection::Flavor;

/// The encoding of a column in row events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Integer {
        bytes: usize,
    },
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit {
        bits: u16,
    },
    Year,
    Date,
    Time {
        digits: u8,
    },
    DateTime {
        digits: u8,
    },
    Timestamp {
        digits: u8,
    },
    /// `CHAR` and `BINARY`, without their padding.
    Fixed {
        bytes: usize,
    },
    /// `VARCHAR`, `TEXT` and their binary forms, after a length of `prefix` bytes.
    Variable {
        prefix: usize,
    },
    /// MariaDB's `COMPRESSED` columns.
    Compressed {
        prefix: usize,
    },
    Enum {
        bytes: usize,
    },
    Set {
        bytes: usize,
    },
    Json {
        prefix: usize,
    },
    Geometry {
        prefix: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MappedColumn {
    /// Empty unless `binlog_row_metadata` is `FULL`.
    pub name: String,
    pub storage: Storage,
    pub is_nullable: bool,
    pub is_unsigned: bool,
    pub collation: Option<usize>,
    /// Labels of an `ENUM` or `SET`, in the column's character set.
    pub labels: Vec<Vec<u8>>,
}

/// The columns of a table at one place in the binlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TableMap {
    pub columns: Vec<MappedColumn>,
    /// Indexes of the primary key's columns.
    pub key: Vec<usize>,
}

/// Returns the id and the name of the table, and the rest of the event for [`TableMap::parse`].
pub(super) fn header(event: &[u8]) -> Result<(u64, Name, &[u8]), Malformed> {
    let mut reader = Reader(event);
    let id = reader.little(6)?;
    reader.bytes(2)?;
    let mut text = || {
        let text = String::from_utf8_lossy(reader.prefixed(1)?).into_owned();
        reader.byte().map(|_| text)
    };
    let name = Name {
        database: text()?,
        table: text()?,
    };
    Ok((id, name, reader.0))
}

impl TableMap {
    pub fn parse(body: &[u8], flavor: Flavor) -> Result<Self, Malformed> {
        let mut reader = Reader(body);
        let types = reader.packed_bytes()?;
        let mut parameters = Reader(reader.packed_bytes()?);
        let nullable = reader.bytes(types.len().div_ceil(8))?;
        let mut map = Self {
            columns: Vec::new(),
            key: Vec::new(),
        };
        for (index, code) in types.iter().enumerate() {
            map.columns.push(MappedColumn {
                name: String::new(),
                storage: storage(*code, &mut parameters)?,
                is_nullable: nullable[index / 8] >> (index % 8) & 1 == 1,
                is_unsigned: false,
                collation: None,
                labels: Vec::new(),
            });
        }
        while !reader.is_empty() {
            let field = reader.byte()?;
            map.apply(field, Reader(reader.packed_bytes()?), flavor)?;
        }
        if map.key.iter().any(|index| *index >= types.len()) {
            return Err(Malformed("the key has an unknown column"));
        }
        Ok(map)
    }

    /// Applies one field of the optional metadata. Most list values for the columns of some types.
    fn apply(
        &mut self,
        field: u8,
        mut values: Reader<'_>,
        flavor: Flavor,
    ) -> Result<(), Malformed> {
        let concerns = |storage: Storage| match (field, storage) {
            (1, Storage::Integer { .. } | Storage::Decimal { .. })
            | (1, Storage::Float | Storage::Double | Storage::Year)
            | (2 | 3, Storage::Fixed { .. } | Storage::Variable { .. })
            | (2 | 3, Storage::Compressed { .. })
            | (4, _)
            | (5 | 10 | 11, Storage::Set { .. })
            | (6 | 10 | 11, Storage::Enum { .. }) => true,
            (2 | 3, Storage::Geometry { .. }) => flavor == Flavor::MariaDb,
            _ => false,
        };
        let columns = self.columns.iter_mut();
        let mut columns: Vec<_> = columns.filter(|it| concerns(it.storage)).collect();
        let default_collation = matches!(field, 2 | 10)
            .then(|| values.packed())
            .transpose()?;
        for (index, column) in columns.iter_mut().enumerate() {
            match field {
                1 => {
                    let byte = values.0.get(index / 8).copied().unwrap_or(0);
                    column.is_unsigned = byte & 0x80 >> (index % 8) != 0;
                }
                2 | 10 => column.collation = default_collation,
                3 | 11 => column.collation = Some(values.packed()?),
                4 => column.name = String::from_utf8_lossy(values.packed_bytes()?).into_owned(),
                _ => {
                    for _ in 0..values.packed()? {
                        column.labels.push(values.packed_bytes()?.to_vec());
                    }
                }
            }
        }
        while matches!(field, 2 | 8 | 9 | 10) && !values.is_empty() {
            let index = values.packed()?;
            match field {
                8 => self.key.push(index),
                // The second number is the length of the indexed prefix.
                9 => values.packed().map(|_| self.key.push(index))?,
                _ => {
                    let column = columns.get_mut(index);
                    let column = column.ok_or(Malformed("a collation has no column"))?;
                    column.collation = Some(values.packed()?);
                }
            }
        }
        Ok(())
    }
}

/// Returns the storage for one of the server's `MYSQL_TYPE_` codes, and reads its parameters.
fn storage(code: u8, parameters: &mut Reader<'_>) -> Result<Storage, Malformed> {
    let mut byte = || parameters.byte();
    Ok(match code {
        1 => Storage::Integer { bytes: 1 },
        2 => Storage::Integer { bytes: 2 },
        9 => Storage::Integer { bytes: 3 },
        3 => Storage::Integer { bytes: 4 },
        8 => Storage::Integer { bytes: 8 },
        4 => byte().map(|_| Storage::Float)?,
        5 => byte().map(|_| Storage::Double)?,
        246 => Storage::Decimal {
            precision: byte()?,
            scale: byte()?,
        },
        16 => Storage::Bit {
            bits: u16::from(byte()?) + 8 * u16::from(byte()?),
        },
        13 => Storage::Year,
        10 | 14 => Storage::Date,
        19 => Storage::Time { digits: byte()? },
        18 => Storage::DateTime { digits: byte()? },
        17 => Storage::Timestamp { digits: byte()? },
        15 | 141 => {
            let prefix = if parameters.little(2)? > 255 { 2 } else { 1 };
            match code {
                15 => Storage::Variable { prefix },
                _ => Storage::Compressed { prefix },
            }
        }
        140 | 242 | 245 | 252 | 255 => match (code, usize::from(byte()?)) {
            (_, 0 | 5..) => return Err(Malformed("a length has an invalid size")),
            (140, prefix) => Storage::Compressed { prefix },
            (245, prefix) => Storage::Json { prefix },
            (255, prefix) => Storage::Geometry { prefix },
            (_, prefix) => Storage::Variable { prefix },
        },
        254 => match (byte()?, usize::from(byte()?)) {
            (247, bytes @ 1..=2) => Storage::Enum { bytes },
            (248, bytes @ 1..=8) => Storage::Set { bytes },
            // Two inverted bits of the type extend the length.
            (real_type, low) => Storage::Fixed {
                bytes: usize::from(!real_type & 0x30) << 4 | low,
            },
        },
        7 | 11 | 12 => {
            return Err(Malformed(
                "a time column has the format of MySQL 5.5, which ALTER TABLE ... FORCE converts",
            ));
        }
        _ => return Err(Malformed("a column has an unknown type")),
    })
}

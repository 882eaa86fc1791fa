//! Walks over footers and page headers in Thrift's compact protocol, and keeps none of their values.
//!
//! The library reads a known field by its id and ignores the type on the wire. So this walk refuses
//! other types than those of `parquet.thrift`: a file could otherwise hide a list in a string.

use super::{at_most, take, varint, zigzag};
use Shape::{Any, Binary, Bool, Byte, Double, Int, List, Struct};
use parquet::errors::{ParquetError, Result};

const DEPTH_MAX: u64 = 32;
const LIST_ITEMS_MAX: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// A field that the library skips.
    Any,
    Bool,
    Byte,
    Int,
    Double,
    Binary,
    List(&'static Shape),
    /// A struct or union, with the fields from id 1 on.
    Struct(&'static [Shape]),
}

const EMPTY: Shape = Struct(&[]);
const INTS: Shape = List(&Int);
const PAIRS: Shape = List(&Struct(&[Binary, Binary]));
const TIME: Shape = Struct(&[Bool, Struct(&[EMPTY; 3])]);
const STATISTICS: Shape = Struct(&[Binary, Binary, Int, Int, Binary, Binary, Bool, Bool]);
#[rustfmt::skip]
const LOGICAL_TYPE: Shape = Struct(&[
    EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Int, Int]), EMPTY, TIME, TIME, Any, Struct(&[Byte, Bool]),
    EMPTY, EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Byte]), Struct(&[Binary]), Struct(&[Binary, Int]),
]);
const FIELD: Shape = Struct(&[Int, Int, Int, Binary, Int, Int, Int, Int, Int, LOGICAL_TYPE]);
#[rustfmt::skip]
const COLUMN: Shape = Struct(&[
    Int, INTS, List(&Binary), Int, Int, Int, Int, PAIRS, Int, Int,
    Int, STATISTICS, List(&Struct(&[Int; 3])), Int, Int, Struct(&[Int, INTS, INTS]), GEOSPATIAL,
]);
const GEOSPATIAL: Shape = Struct(&[Struct(&[Double; 8]), INTS]);
const KEY: Shape = Struct(&[EMPTY, Struct(&[List(&Binary), Binary])]);
const CHUNK: Shape = Struct(&[Binary, Int, COLUMN, Int, Int, Int, Int, KEY, Binary]);
const SORTING: Shape = List(&Struct(&[Int, Bool, Bool]));
const GROUPS: Shape = List(&Struct(&[List(&CHUNK), Int, Int, SORTING, Int, Int, Int]));
const SCHEMA: Shape = List(&FIELD);
const ORDERS: Shape = List(&Struct(&[EMPTY; 2]));
const CIPHER: Shape = Struct(&[Struct(&[Binary, Binary, Bool]); 2]);
const DATA: Shape = Struct(&[Int, Int, Int, Int, STATISTICS]);
const DATA_V2: Shape = Struct(&[Int, Int, Int, Int, Int, Int, Bool, STATISTICS]);
const DICTIONARY: Shape = Struct(&[Int, Int, Bool]);

pub(super) const FOOTER: &[Shape] = &[
    Int, SCHEMA, Int, GROUPS, PAIRS, Binary, ORDERS, CIPHER, Binary,
];
pub(super) const IN_SCHEMA: &[i16] = &[2];
pub(super) const IN_COLUMNS: &[i16] = &[4, 1];

pub(super) const PAGE_HEADER: &[Shape] = &[Int, Int, Int, Int, DATA, EMPTY, DICTIONARY, DATA_V2];
pub(super) const IN_DATA: &[i16] = &[5];
pub(super) const IN_DICTIONARY: &[i16] = &[7];
pub(super) const IN_DATA_V2: &[i16] = &[8];

/// Receives each struct at its end: the field ids that lead to it, and its first six fields. An
/// integer is given as 32 bits without a sign, a string as its length, and everything else as 0.
type Visit<'a> = dyn FnMut(&[i16], [u64; 6]) -> Result<()> + 'a;

/// Advances `bytes` over one struct.
pub(super) fn walk(bytes: &mut &[u8], fields: &[Shape], visit: &mut Visit<'_>) -> Result<()> {
    let place = Vec::new();
    Walk { place, visit }.fields(bytes, fields)
}

struct Walk<'a, 'v> {
    place: Vec<i16>,
    visit: &'a mut Visit<'v>,
}

impl Walk<'_, '_> {
    fn fields(&mut self, bytes: &mut &[u8], shapes: &[Shape]) -> Result<()> {
        at_most(self.place.len() as u64, DEPTH_MAX, "levels of metadata")?;
        let mut numbers = [0; 6];
        let mut id = 0_i16;
        loop {
            let header = take(bytes, 1)?[0];
            id = match (header >> 4, header & 15) {
                (_, 0) => return (self.visit)(&self.place, numbers),
                (0, _) => zigzag(bytes)? as i16,
                (delta, _) => id.saturating_add(delta.into()),
            };
            let index = (id as usize).wrapping_sub(1);
            self.place.push(id);
            let value = self.value(bytes, header & 15, *shapes.get(index).unwrap_or(&Any))?;
            self.place.pop();
            if let Some(number) = numbers.get_mut(index) {
                *number = value;
            }
        }
    }

    fn value(&mut self, bytes: &mut &[u8], wire_type: u8, shape: Shape) -> Result<u64> {
        match (wire_type, shape) {
            (1 | 2, Bool | Any) => Ok(0),
            (3, Byte | Any) => take(bytes, 1).map(|_| 0),
            (4..=6, Int | Any) => Ok(u64::from(zigzag(bytes)? as u32)),
            (7, Double | Any) => take(bytes, 8).map(|_| 0),
            (8, Binary | Any) => {
                let length = varint(bytes)?;
                take(bytes, length).map(|_| length)
            }
            (9, List(item)) => self.list(bytes, *item),
            (9, Any) => self.list(bytes, Any),
            (12, Struct(shapes)) => self.fields(bytes, shapes).map(|()| 0),
            (12, Any) => self.fields(bytes, &[]).map(|()| 0),
            _ => Err(self.wrong_type()),
        }
    }

    fn list(&mut self, bytes: &mut &[u8], item: Shape) -> Result<u64> {
        let header = take(bytes, 1)?[0];
        let count = match header >> 4 {
            15 => varint(bytes)?,
            count => count.into(),
        };
        at_most(count, LIST_ITEMS_MAX.min(bytes.len() as u64), "list items")?;
        for _ in 0..count {
            // These structs have no lists of booleans or of lists, which would escape the limits.
            if matches!(header & 15, 1 | 2 | 9) {
                return Err(self.wrong_type());
            }
            self.value(bytes, header & 15, item)?;
        }
        Ok(0)
    }

    fn wrong_type(&self) -> ParquetError {
        ParquetError::General(format!("metadata field {:?} has a wrong type", self.place))
    }
}

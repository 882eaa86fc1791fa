//! Rows as bytes that can be hashed, compared and stored, in Arrow's row format.

use super::delta::conform;
use super::store::Store;
use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::{SortOptions, take};
use arrow::datatypes::{DataType, Schema};
use arrow::row::{RowConverter, Rows, SortField};
use datafusion::common::utils::normalize_float_zero;
use datafusion::common::{HashMap, Result};
use millstream_sql_dialect::unsupported;

pub struct Codec {
    converter: RowConverter,
    pub(super) types: Vec<DataType>,
    pub(super) orders: Vec<SortOptions>,
}

impl Codec {
    pub(super) fn new(types: impl IntoIterator<Item = DataType>) -> Result<Self> {
        Self::ordered(
            types
                .into_iter()
                .map(|data_type| (data_type, SortOptions::default()))
                .collect(),
        )
    }

    pub(super) fn of(schema: &Schema) -> Result<Self> {
        Self::new(
            schema
                .fields()
                .iter()
                .map(|field| field.data_type().clone()),
        )
    }

    /// Creates a codec whose bytes sort in the given order.
    pub(super) fn ordered(columns: Vec<(DataType, SortOptions)>) -> Result<Self> {
        let mut fields = Vec::new();
        for (data_type, options) in &columns {
            let field = SortField::new_with_options(data_type.clone(), *options);
            if !RowConverter::supports_fields(std::slice::from_ref(&field)) {
                let what = format!("a value of the type {data_type} in the state of a view");
                return Err(unsupported(&what, "select the parts that you need from it").into());
            }
            fields.push(field);
        }
        Ok(Self {
            converter: RowConverter::new(fields)?,
            orders: columns.iter().map(|column| column.1).collect(),
            types: columns.into_iter().map(|column| column.0).collect(),
        })
    }

    pub(super) fn encode(&self, columns: &[ArrayRef]) -> Result<EncodedRows> {
        if columns.is_empty() {
            return Ok(EncodedRows(None));
        }
        let columns = columns
            .iter()
            .zip(&self.types)
            .map(|(array, data_type)| conform(array.clone(), data_type));
        Ok(EncodedRows(Some(
            self.converter
                .convert_columns(&columns.collect::<Result<Vec<_>>>()?)?,
        )))
    }

    /// Encodes values that are compared for equality, where -0.0 equals 0.0.
    pub(super) fn encode_keys(&self, columns: &[ArrayRef]) -> Result<EncodedRows> {
        self.encode(&columns.iter().map(normalize_float_zero).collect::<Vec<_>>())
    }

    pub(super) fn decode<'a>(
        &self,
        rows: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Vec<ArrayRef>> {
        let parser = self.converter.parser();
        Ok(self
            .converter
            .convert_rows(rows.into_iter().map(|row| parser.parse(row)))?)
    }

    /// Decodes the last column, with NULL for each empty row.
    pub(super) fn decode_last_or_null(&self, rows: &[&[u8]]) -> Result<ArrayRef> {
        let columns = self.decode(rows.iter().copied().filter(|row| !row.is_empty()))?;
        let mut indexes = 0_u32..;
        let indexes: UInt32Array = rows
            .iter()
            .map(|row| if row.is_empty() { None } else { indexes.next() })
            .collect();
        Ok(take(&columns[self.types.len() - 1], &indexes, None)?)
    }
}

/// Encoded rows; `None` if they have no columns.
#[derive(Default)]
pub(super) struct EncodedRows(Option<Rows>);

impl EncodedRows {
    pub(super) fn get(&self, row: usize) -> &[u8] {
        self.0.as_ref().map_or(&[], |rows| rows.row(row).data())
    }
}

/// Rows of one batch, grouped by key. Groups are numbered in the order of their first rows.
pub(super) struct Groups {
    pub(super) group_of_row: Vec<usize>,
    /// First row of each group.
    pub(super) firsts: Vec<usize>,
}

impl Groups {
    pub(super) fn of(keys: &EncodedRows, rows: usize) -> Self {
        let mut numbers = HashMap::<&[u8], usize>::with_capacity(rows / 4);
        let mut firsts = Vec::new();
        let number = |row| {
            *numbers.entry(keys.get(row)).or_insert_with(|| {
                firsts.push(row);
                firsts.len() - 1
            })
        };
        Self {
            group_of_row: (0..rows).map(number).collect(),
            firsts,
        }
    }

    /// Like [`Self::of`], but numbers the groups in the order in which a store reads their keys best.
    pub(super) fn for_reading(keys: &EncodedRows, rows: usize, store: &Store) -> Self {
        let mut groups = Self::of(keys, rows);
        if store.copy().is_some() {
            store.sort_for_reading(&mut groups.firsts, |row| keys.get(row));
            let mut numbers = vec![0; groups.len()];
            for (number, first) in groups.firsts.iter().enumerate() {
                numbers[groups.group_of_row[*first]] = number;
            }
            let of_rows = groups.group_of_row.iter_mut();
            of_rows.for_each(|group| *group = numbers[*group]);
        }
        groups
    }

    pub(super) const fn len(&self) -> usize {
        self.firsts.len()
    }

    /// Adds up one number per row by group.
    pub(super) fn sums(&self, weights: &[i64]) -> Vec<i64> {
        let mut sums = vec![0; self.len()];
        self.group_of_row
            .iter()
            .zip(weights)
            .for_each(|(group, weight)| sums[*group] += weight);
        sums
    }

    /// Returns the rows of each group.
    pub(super) fn members(&self) -> Vec<Vec<usize>> {
        let mut members = vec![Vec::new(); self.len()];
        self.group_of_row
            .iter()
            .enumerate()
            .for_each(|(row, group)| members[*group].push(row));
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Float64Array, Int32Array, StringArray};
    use std::sync::Arc;

    /// Arrow does not promise a stable row format. If an upgrade changes it, `Program::fingerprint`
    /// must change too.
    #[test]
    fn stored_rows_keep_their_format() {
        let columns: [ArrayRef; 4] = [
            Arc::new(Int32Array::from(vec![5])),
            Arc::new(StringArray::from(vec!["ab"])),
            Arc::new(Float64Array::from(vec![1.0])),
            Arc::new(Int32Array::from(vec![None])),
        ];
        let codec = Codec::new(columns.iter().map(|column| column.data_type().clone())).unwrap();
        let golden = b"\x01\x80\0\0\x05\x02ab\0\0\0\0\0\0\x02\x01\xbf\xf0\0\0\0\0\0\0\0\0\0\0\0";
        assert_eq!(codec.encode(&columns).unwrap().get(0), golden);
        assert_eq!(codec.decode([&golden[..]]).unwrap(), columns);
    }
}

//! Stops a table at a number of a JSON Schema that its `double` would round.
//!
//! The record cannot count as a bad one: SQL reads the files in place of the log, and would lose
//! its row. So a second decoder, which refuses such numbers, only checks the records.

use crate::Error;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use millstream_record::Columns;
use millstream_schema::layout::Layout;
use millstream_schema::rows::RowBuilder;
use millstream_schema::{BadRow, MisfitCounts, SchemaLookup};
use std::sync::Arc;

/// A `double` holds every number of up to this many digits.
const DIGITS: usize = 15;

pub(super) struct RoundingCheck {
    topic: String,
    strict: RowBuilder,
}

impl RoundingCheck {
    /// Returns `None` for a table without doubles, and for a database source, which writes no such number.
    pub fn new(layout: &Layout, schemas: &Arc<dyn SchemaLookup>) -> Option<Self> {
        let mut fields = layout.schema.fields().iter();
        if layout.former_values.is_some() || !fields.any(|it| has_doubles(it.data_type())) {
            return None;
        }
        let columns = Vec::from_iter(0..layout.parts.len());
        let mut strict = RowBuilder::new(layout, &columns, schemas.clone()).with_null_misfits(&[]);
        strict.refuse_rounding();
        let topic = layout.topic.clone();
        Some(Self { topic, strict })
    }

    /// `bad` and `misfits` are the results of the table's own decoder for these records.
    pub fn check(
        &mut self,
        records: &Columns,
        partition: i32,
        bad: &[BadRow],
        misfits: &MisfitCounts,
    ) -> Result<(), Error> {
        if !records.values.iter().flatten().any(has_long_number) {
            return Ok(());
        }
        let strict = self.strict.build(records, partition);
        let strict = strict.map_err(|error| ArrowError::ComputeError(error.to_string()))?;
        let is_new = |row: &&BadRow| bad.binary_search_by_key(&row.index, |it| it.index).is_err();
        let mut counts = self.strict.take_misfits().into_iter();
        let field = counts.find(|(field, count)| misfits.get(field) < Some(count));
        // The status needs no right to read, so it must not quote the record.
        let place = match (strict.bad.iter().find(is_new), field) {
            (Some(row), _) => format!("at offset {}", records.offsets[row.index as usize]),
            (None, Some((field, _))) => {
                format!("in the field {field} from offset {} on", records.offsets[0])
            }
            (None, None) => return Ok(()),
        };
        Err(Error::Unsupported {
            table: self.topic.clone(),
            problem: format!(
                "a number {place} of partition {partition} has more digits than its double column keeps; register a schema in which its field is a decimal, as with \"millstream.decimal\": [38, 20]"
            ),
        })
    }
}

fn has_doubles(data_type: &DataType) -> bool {
    match data_type {
        DataType::Struct(fields) => fields.iter().any(|it| has_doubles(it.data_type())),
        DataType::List(item) | DataType::Map(item, _) => has_doubles(item.data_type()),
        other => *other == DataType::Float64,
    }
}

fn has_long_number(json: &[u8]) -> bool {
    let mut runs = json.split(|byte| !matches!(byte, b'0'..=b'9' | b'.'));
    runs.any(|run| run.len() > DIGITS)
}

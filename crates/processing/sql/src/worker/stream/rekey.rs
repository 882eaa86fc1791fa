//! Keys of a stream's records: those of the input, or the columns of `PARTITION BY`.

use super::record_time::RecordTimes;
use crate::Error;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use millstream_record::{BinaryColumn, Columns};
use millstream_schema::{Encoder, IdHeader};
use millstream_task::Output;

/// Returns the new key of each row, or `None` without `PARTITION BY`. One column becomes its text,
/// so that the key of an id equals `column::text`. Several columns become a JSON object.
pub(crate) fn keys(
    partition_by: &[String],
    rows: &RecordBatch,
) -> Result<Option<BinaryColumn>, Error> {
    let invalid = |reason: String| Error::Invalid {
        reason: format!("PARTITION BY {reason}"),
    };
    let unfit = |error: &dyn std::error::Error| invalid(format!("can't make a key: {error}"));
    let index = |name: &String| {
        let missing = |_| {
            invalid(format!(
                "names {name:?}, which is not a column of the result; add it after SELECT"
            ))
        };
        rows.schema_ref().index_of(name).map_err(missing)
    };
    let mut keys = BinaryColumn::new();
    match partition_by
        .iter()
        .map(index)
        .collect::<Result<Vec<_>, _>>()?
        .as_slice()
    {
        [] => return Ok(None),
        [one] => {
            let texts = cast(rows.column(*one), &DataType::Utf8).map_err(|error| unfit(&error))?;
            texts
                .as_string::<i32>()
                .iter()
                .for_each(|text| keys.push(text.map(str::as_bytes)));
        }
        several => {
            let columns = rows.project(several).map_err(|error| unfit(&error))?;
            Encoder::for_records()
                .encode(&columns, &mut keys)
                .map_err(|error| unfit(&error))?;
        }
    }
    Ok(Some(keys))
}

/// Returns the keys of rows that get none.
pub(crate) fn no_keys(rows: &RecordBatch) -> BinaryColumn {
    let mut keys = BinaryColumn::new();
    (0..rows.num_rows()).for_each(|_| keys.push(None));
    keys
}

/// The parts of the records that a query has computed.
pub(crate) struct Encoded {
    pub(crate) keys: Option<BinaryColumn>,
    /// New keys of the input records, if their old keys determine them.
    pub(crate) deleted_keys: Option<BinaryColumn>,
    pub(crate) values: BinaryColumn,
    pub(crate) times: RecordTimes,
    /// Set if a tombstone becomes an event with a value, as in a stream of `"table$changes"`.
    pub(crate) reports_deletes: bool,
}

/// Returns a record for each value. The parts that `encoded` lacks come from the input record that
/// `sources` names. A tombstone stays a tombstone. With new keys it is dropped, unless
/// [`Encoded::deleted_keys`] has its key.
pub(crate) fn output(input: &Columns, sources: &[u32], encoded: &Encoded) -> Output {
    let keys = encoded.keys.as_ref();
    let mut output = Output::default();
    for (row, source) in sources.iter().enumerate() {
        let index = *source as usize;
        let has_value = encoded.reports_deletes || input.values.get(index).is_some();
        let value = encoded.values.get(row).filter(|_| has_value);
        let key = match (keys, value) {
            (None, _) => input.keys.get(index),
            (Some(keys), Some(_)) => keys.get(row),
            (Some(_), None) => encoded
                .deleted_keys
                .as_ref()
                .and_then(|keys| keys.get(index)),
        };
        if keys.is_none() || value.is_some() || key.is_some() {
            output.records.push(
                encoded.times.get(row).unwrap_or(input.timestamps[index]),
                key,
                value,
                input.headers.get(index),
            );
            output.inputs.push(*source);
        }
    }
    IdHeader::Value.remove(&mut output.records);
    if keys.is_some() {
        IdHeader::Key.remove(&mut output.records);
    }
    output
}

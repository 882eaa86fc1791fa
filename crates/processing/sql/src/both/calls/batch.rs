//! Rows of a result in Arrow's IPC format. Each message is a whole stream, with its schema.

use crate::Error;
use crate::both::text_size::text_bytes;
use arrow::array::{
    Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt64Array, make_array,
};
use arrow::compute::take;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Size limit of a row. The node holds several copies of one while it encodes it for a client.
const ROW_BYTES_MAX: usize = 16 << 20;

/// Encodes a batch of a [`crate::QueryStream`], which is large only if it has a single row.
pub(crate) fn encode(batch: &RecordBatch) -> Result<Bytes, Error> {
    let bytes = text_bytes(batch);
    if bytes > ROW_BYTES_MAX {
        return Err(Error::Service {
            kind: ErrorKind::Exhausted,
            message: format!(
                "a row of the result needs {bytes} bytes of memory, and the limit of a single row is {ROW_BYTES_MAX}; select less, or split it into several rows"
            ),
        });
    }
    write(batch, bytes).map(Bytes::from).map_err(unsendable)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<RecordBatch, Error> {
    let mut reader = StreamReader::try_new(bytes, None).map_err(unsendable)?;
    let batch = reader.next().transpose().map_err(unsendable)?;
    Ok(batch.unwrap_or_else(|| RecordBatch::new_empty(reader.schema())))
}

fn write(batch: &RecordBatch, bytes: usize) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::with_capacity(bytes), batch.schema_ref())?;
    if batch.num_rows() > 0 {
        let columns = batch
            .columns()
            .iter()
            .map(compact)
            .collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        writer.write(&RecordBatch::try_new_with_options(
            batch.schema(),
            columns,
            &options,
        )?)?;
    }
    writer.into_inner()
}

/// Drops the bytes that no row uses. The writer would send all buffers of a sliced view array.
fn compact(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    Ok(match array.data_type() {
        DataType::Utf8View => Arc::new(array.as_string_view().gc()),
        DataType::BinaryView => Arc::new(array.as_binary_view().gc()),
        nested if nested.is_nested() => {
            let all = UInt64Array::from_iter_values(0..array.len() as u64);
            let data = take(array.as_ref(), &all, None)?.to_data();
            let mut children = Vec::new();
            for child in data.child_data() {
                children.push(compact(&make_array(child.clone()))?.to_data());
            }
            make_array(data.into_builder().child_data(children).build()?)
        }
        _ => array.clone(),
    })
}

fn unsendable(error: ArrowError) -> Error {
    let reason = format!(
        "the result can't be returned: {:.200}; select values that are nested less deeply",
        error.to_string()
    );
    Error::Invalid { reason }
}

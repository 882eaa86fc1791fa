//! The outcome of a batch as the parts of a message, within limits that protect the node.

use super::columns::{decode_columns, encode_columns};
use super::message::malformed;
use crate::Error;
use bytes::Bytes;
use millstream_task::{Failure, Outcome, Output};
use serde::{Deserialize, Serialize};

/// Size limit of the results of one batch, and so of one record.
pub(crate) const BYTES_MAX: usize = 16 << 20;
/// Memory of a record beyond its key, value and headers.
pub(crate) const RECORD_BYTES: usize = 32;
/// Size limit of an error's text, which can quote a huge value.
const ERROR_BYTES_MAX: usize = 2_000;

/// An outcome without its records. Each output has two parts: the records, and their inputs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    topics: Vec<usize>,
    failures: Vec<(u32, String)>,
}

/// Returns `None` for an outcome above [`BYTES_MAX`].
pub(crate) fn encode(mut outcome: Outcome) -> Option<(Head, Vec<Bytes>)> {
    let mut bytes = 0;
    for failure in &mut outcome.failures {
        failure.message = shorten(std::mem::take(&mut failure.message));
        bytes += failure.message.len();
    }
    for Output { records, .. } in &outcome.outputs {
        bytes += records.payload_bytes() + records.len() * RECORD_BYTES;
    }
    (bytes <= BYTES_MAX).then(|| encode_whole(outcome))
}

/// Encodes an outcome without limits, for a message to a worker.
pub(crate) fn encode_whole(Outcome { outputs, failures }: Outcome) -> (Head, Vec<Bytes>) {
    let head = Head {
        topics: outputs.iter().map(|one| one.topic).collect(),
        failures: Vec::from_iter(failures.into_iter().map(|one| (one.input, one.message))),
    };
    let parts = outputs.into_iter().flat_map(|one| {
        let inputs = Vec::from_iter(one.inputs.iter().flat_map(|input| input.to_le_bytes()));
        [encode_columns(&one.records), inputs.into()]
    });
    (head, parts.collect())
}

pub(crate) fn decode(head: Head, parts: Vec<Bytes>) -> Result<Outcome, Error> {
    let mut parts = parts.into_iter();
    let mut outputs = Vec::new();
    for topic in head.topics {
        let (records, inputs) = parts
            .next()
            .zip(parts.next())
            .ok_or_else(|| malformed("an output is missing"))?;
        outputs.push(Output {
            topic,
            name: None,
            records: decode_columns(records)?,
            inputs: inputs
                .as_chunks::<4>()
                .0
                .iter()
                .map(|input| u32::from_le_bytes(*input))
                .collect(),
        });
    }
    Ok(Outcome {
        outputs,
        failures: failures(head.failures),
    })
}

pub(crate) fn failures(pairs: Vec<(u32, String)>) -> Vec<Failure> {
    pairs
        .into_iter()
        .map(|(input, message)| Failure { input, message })
        .collect()
}

pub(crate) fn shorten(text: String) -> String {
    if text.len() <= ERROR_BYTES_MAX {
        return text;
    }
    format!("{}...", &text[..text.floor_char_boundary(ERROR_BYTES_MAX)])
}

pub(crate) fn too_large() -> String {
    format!(
        "a result is larger than the limit of {BYTES_MAX} bytes; select fewer or smaller columns"
    )
}

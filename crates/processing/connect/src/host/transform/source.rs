//! Applies a function to the records of a source before they are written.

use super::{Transform, Transformed};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_record::Columns;
use millstream_task::script::split_stack;
use millstream_task::{
    CallSite, ErrorPolicy, OperatorError, RejectedRecord, SourceBatch, SourceFailure, SourceHandle,
    SourceReader,
};
use millstream_types::{ErrorKind, PartitionIndex};

/// Maximum number of characters of a position in a message.
const POSITION_CHARS_MAX: usize = 200;

/// A source in front of a function.
pub(crate) struct TransformedSource {
    inner: Box<dyn SourceReader>,
    transform: Transform,
    handle: SourceHandle,
    /// Set if the source compares its topics with its tables to find deleted rows.
    reads_topics: bool,
    /// For each output of the last poll, the source's record behind each written one.
    inputs: Vec<Vec<u32>>,
    /// Records of the last poll that the function has failed.
    rejected: Vec<RejectedRecord>,
}

impl Transform {
    /// Puts the function behind the reader of a source.
    pub fn after(
        &self,
        inner: Box<dyn SourceReader>,
        handle: SourceHandle,
        reads_topics: bool,
    ) -> TransformedSource {
        TransformedSource {
            inner,
            transform: self.clone(),
            handle,
            reads_topics,
            inputs: Vec::new(),
            rejected: Vec::new(),
        }
    }
}

#[async_trait]
impl SourceReader for TransformedSource {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut batch = self.inner.poll().await?;
        let fails = self.transform.policy == ErrorPolicy::Fail;
        // Any other source reports failures to their sender, and continues.
        let stops = fails && (batch.position.is_some() || self.inner.is_queue());
        self.inputs.clear();
        self.rejected.clear();
        for (index, output) in batch.outputs.iter_mut().enumerate() {
            let topic = self.handle.topic(output.topic)?;
            let origin = CallSite {
                topic: &topic,
                partition: PartitionIndex(0),
            };
            let results = self.transform.apply(origin, &output.records, stops).await?;
            for failure in &results.failures {
                let record = failure.input as usize;
                let place = place(record, &topic, batch.position.as_ref());
                let message = failure.message.clone();
                if stops {
                    // The batch is repeated as a whole, so none of its records may be written.
                    let (cause, stack) = split_stack(&message);
                    let message = format!(
                        "{place}: {cause}; no later record is read. Correct the function and resume the connector, or set its error policy to skip or dead-letter{stack}"
                    );
                    return Err(OperatorError::new(ErrorKind::Guest, message));
                }
                if !fails {
                    let value = output.records.values.get(record).unwrap_or_default();
                    batch.failures.push(SourceFailure {
                        place,
                        message: message.clone(),
                        raw: Bytes::copy_from_slice(value),
                    });
                }
                self.rejected.push(RejectedRecord {
                    output: index,
                    record,
                    message,
                });
            }
            output.records = self.records(&output.records, &results)?;
            self.inputs.push(results.inputs);
        }
        Ok(batch)
    }

    fn has_end(&self) -> bool {
        self.inner.has_end()
    }

    fn is_queue(&self) -> bool {
        self.inner.is_queue()
    }

    async fn appended(&mut self, refused: &[RejectedRecord]) {
        let mut all = std::mem::take(&mut self.rejected);
        all.extend(refused.iter().map(|refused| RejectedRecord {
            record: self.inputs[refused.output][refused.record] as usize,
            ..refused.clone()
        }));
        all.sort_by_key(|one| (one.output, one.record));
        all.dedup_by_key(|one| (one.output, one.record));
        self.inner.appended(&all).await;
    }

    async fn close(&mut self) {
        self.inner.close().await;
    }
}

impl TransformedSource {
    /// Returns the records to write, with the parts of their inputs that must not get lost.
    fn records(&self, input: &Columns, results: &Transformed) -> Result<Columns, OperatorError> {
        let mut records = Columns::default();
        for (at, from) in results.inputs.iter().enumerate() {
            let from = *from as usize;
            let key = results.records.keys.get(at);
            if self.reads_topics && key != input.keys.get(from) {
                let message = format!(
                    "function {:?} changed the key of a row, which a database source needs to delete it: keep the key and resume the connector",
                    self.transform.name
                );
                return Err(OperatorError::new(ErrorKind::Guest, message));
            }
            let timestamp = Some(results.records.timestamps[at]).filter(|time| *time >= 0);
            records.push(
                timestamp.unwrap_or(input.timestamps[from]),
                key,
                results.records.values.get(at),
                results.records.headers.get(at),
            );
        }
        Ok(records)
    }
}

fn place(record: usize, topic: &str, position: Option<&serde_json::Value>) -> String {
    let place = format!("record {} of a batch for topic {topic:?}", record + 1);
    match position.map(ToString::to_string) {
        Some(position) => format!("{place} that ends at {position:.POSITION_CHARS_MAX$}"),
        None => place,
    }
}

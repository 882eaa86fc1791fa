//! A decoder function shows the records of a format that the node does not know.

use async_trait::async_trait;
use millstream_record::{Columns, Outcome};
use millstream_task::Error;
use millstream_types::ErrorKind;

/// A function that is open for one reader of one topic.
#[async_trait]
pub trait DecoderFunction: Send + Sync + 'static {
    /// Processes records and stores nothing. A trap or an exceeded limit has the kind `Guest`.
    async fn call(&self, partition: i32, records: &Columns) -> Result<Outcome, Error>;
}

/// The records that a reader sees in place of a stored one.
pub struct Decoded {
    /// The function's outputs, or the stored record if there are none.
    pub records: Columns,
    /// Reason why there are no outputs.
    pub error: Option<String>,
}

impl dyn DecoderFunction {
    /// Decodes one record. It is a batch of its own, so that a trap fails no other record.
    pub(super) async fn decode(
        &self,
        partition: i32,
        records: &Columns,
        at: usize,
    ) -> Result<Decoded, Error> {
        let mut stored = Columns::default();
        stored.push_from(records, at);
        let mut outputs = Columns::default();
        let error = match self.call(partition, &stored).await {
            Ok(mut outcome) => {
                for output in &outcome.outputs {
                    (0..output.records.len()).for_each(|at| outputs.push_from(&output.records, at));
                }
                let dropped = || "the function has dropped the record".to_owned();
                let failure = outcome.failures.pop().map(|failure| failure.message);
                failure.or_else(|| outputs.is_empty().then(dropped))
            }
            Err(error) if error.kind == ErrorKind::Guest => Some(error.message),
            Err(error) => return Err(error),
        };
        let records = if error.is_some() { stored } else { outputs };
        Ok(Decoded { records, error })
    }
}

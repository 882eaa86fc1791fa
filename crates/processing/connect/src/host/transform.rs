//! The `transform` of a connector: a function between the connector and its topics.

mod sink;
mod source;

use millstream_record::Columns;
use millstream_task::{
    CallSite, ErrorPolicy, Failure, OpenFunction, OperatorError, Outcome, keep_own_headers,
};
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Maximum size of the results of one batch.
const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// The function of a connector.
#[derive(Clone)]
pub(super) struct Transform {
    pub name: String,
    pub function: Arc<dyn OpenFunction>,
    pub policy: ErrorPolicy,
}

/// Results of a batch, in the order of its records.
#[derive(Default)]
struct Transformed {
    records: Columns,
    /// Index of the input of each record.
    inputs: Vec<u32>,
    failures: Vec<Failure>,
}

impl Transform {
    /// Calls the function. If it `stops`, the results end at the first failure.
    ///
    /// After a trap or an exceeded limit, each record gets a call of its own. Bisection would use
    /// up the CPU limit at each of its steps.
    async fn apply(
        &self,
        origin: CallSite<'_>,
        input: &Columns,
        stops: bool,
    ) -> Result<Transformed, OperatorError> {
        let mut results = Transformed::default();
        let mut call_len = input.len();
        let mut start = 0;
        while start < input.len() && (!stops || results.failures.is_empty()) {
            let called = if call_len == input.len() {
                self.call(origin, input).await
            } else {
                let mut single = Columns::default();
                single.push_from(input, start);
                self.call(origin, &single).await
            };
            let first = u32::try_from(start).unwrap_or(u32::MAX);
            match called {
                Ok(outcome) => self.add(&mut results, &outcome, first, stops),
                Err(error) if error.kind != ErrorKind::Guest => return Err(error),
                Err(_) if call_len > 1 => {
                    call_len = 1;
                    continue;
                }
                Err(error) => results.failures.push(Failure {
                    input: first,
                    message: error.message,
                }),
            }
            if results.records.payload_bytes() > OUTPUT_BYTES_MAX {
                let message = format!(
                    "function {:?} returned more than {OUTPUT_BYTES_MAX} bytes for one batch; make it return fewer or smaller records",
                    self.name
                );
                return Err(OperatorError::new(ErrorKind::Invalid, message));
            }
            start += call_len;
        }
        Ok(results)
    }

    async fn call(&self, origin: CallSite<'_>, input: &Columns) -> Result<Outcome, OperatorError> {
        let mut outcome = self.function.call(origin, input).await?;
        keep_own_headers(input, &mut outcome);
        Ok(outcome)
    }

    /// Adds the outcome of a call that starts at the input `first`.
    fn add(&self, results: &mut Transformed, outcome: &Outcome, first: u32, stops: bool) {
        let stop = outcome.failures.first().filter(|_| stops);
        let end = stop.map_or(u32::MAX, |failure| failure.input);
        for output in &outcome.outputs {
            for (at, input) in output.inputs.iter().enumerate() {
                if *input < end {
                    results.records.push_from(&output.records, at);
                    results.inputs.push(first + input);
                }
            }
        }
        let failures = outcome.failures.iter().filter(|one| one.input <= end);
        results.failures.extend(failures.map(|failure| Failure {
            input: first + failure.input,
            message: format!("function {:?} failed: {}", self.name, failure.message),
        }));
    }
}

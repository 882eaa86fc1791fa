//! Handle with which an operator reports errors while it processes a batch.

use crate::status::Progress;
use crate::{OperatorError, State};
use millstream_runtime::Clock;
use millstream_telemetry::Counter;
use std::sync::Arc;

/// Reports retries from the first failed attempt on, to the deployment's status, error log and
/// metrics. Clones report for the same task.
#[derive(Clone)]
pub struct Report {
    pub(crate) progress: Arc<Progress>,
    pub(crate) retries: Counter,
    pub(crate) records_out: Counter,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Report {
    /// Reports a failed attempt that the operator will retry. The status shows the error until
    /// [`Self::recovered`].
    pub fn retrying(&self, error: OperatorError) {
        self.progress
            .error(State::Retrying, &error.into(), self.clock.now());
        self.retries.inc();
    }

    /// Counts records that the operator has delivered to a target that is not a topic.
    pub fn delivered(&self, records: u64) {
        self.records_out.add(records);
        self.progress
            .update(|task| task.counts.records_out += records);
    }

    /// Adds a notice to the status, unless it is there already.
    pub fn notice(&self, message: String) {
        self.progress.notice_once(message, self.clock.now());
    }

    /// Reports that no retry is pending any more, because it succeeded or the operator gave up.
    pub fn recovered(&self) {
        self.progress.update(|task| task.deferred = 0);
        self.progress.recovered();
    }
}

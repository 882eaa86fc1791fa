//! Cancellation flag of a running query, available to its threads through a thread-local.

use datafusion::error::DataFusionError;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Divisor of the query's memory limit for a single value. The planner copies a constant several
/// times, and so does the encoder of a row.
const VALUE_DIVISOR: usize = 8;

thread_local! {
    static CURRENT: RefCell<Option<Arc<QueryBudget>>> = const { RefCell::new(None) };
}

/// Cancellation flag and memory limit of one query.
#[derive(Debug)]
pub struct QueryBudget {
    is_cancelled: AtomicBool,
    bytes_max: usize,
}

impl QueryBudget {
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            is_cancelled: AtomicBool::new(false),
            bytes_max,
        }
    }

    /// Sets the budget of the current thread.
    pub fn enter(self: Arc<Self>) {
        CURRENT.set(Some(self));
    }

    /// Returns the budget of the current thread, or `None` on a thread that does not belong to a
    /// query.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Cancels the query: every later check fails.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Fails if the query was cancelled.
    pub(crate) fn check(&self) -> Result<(), DataFusionError> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            Err(crate::Error::Aborted {
                reason: "its client has left".to_owned(),
            }
            .into())
        } else {
            Ok(())
        }
    }

    /// Fails if the query of the current thread was cancelled.
    pub fn check_current() -> Result<(), DataFusionError> {
        CURRENT.with_borrow(|budget| budget.as_ref().map_or(Ok(()), |budget| budget.check()))
    }

    /// Maximum size of a single value.
    pub const fn value_bytes_max(&self) -> usize {
        self.bytes_max / VALUE_DIVISOR
    }
}

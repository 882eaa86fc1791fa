//! Cancellation flag and memory counter of a running query, available to its threads through a
//! thread-local.
//!
//! DataFusion's operators reserve memory for the rows they buffer, and yield between batches.
//! Functions do neither: a single call can allocate gigabytes or run for minutes. The wrappers in
//! [`crate::bounded`] therefore check the budget of the current thread.

use arrow::array::{Array, ArrayData, ArrayRef, make_array};
use arrow::buffer::Buffer;
use bytes::Bytes;
use datafusion::error::DataFusionError;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Smaller function results are not counted.
const COUNTED_BYTES_MIN: usize = 1 << 20;
/// Divisor of the query's memory limit for a single value. The planner copies a constant several
/// times, and so does the encoder of a row.
const VALUE_DIVISOR: usize = 8;

thread_local! {
    static CURRENT: RefCell<Option<Arc<QueryBudget>>> = const { RefCell::new(None) };
}

/// Cancellation flag and memory counter of one query.
#[derive(Debug)]
pub struct QueryBudget {
    is_cancelled: AtomicBool,
    bytes_max: usize,
    /// Total size of the function results that are currently in memory.
    bytes: AtomicUsize,
}

impl QueryBudget {
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            is_cancelled: AtomicBool::new(false),
            bytes_max,
            bytes: AtomicUsize::new(0),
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
        match self.is_cancelled.load(Ordering::Relaxed) {
            true => Err(crate::Error::Aborted {
                reason: "its client has left".to_owned(),
            }
            .into()),
            false => Ok(()),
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

    /// Counts the memory of `array` until its last buffer is freed. Fails if the query exceeds its
    /// limit.
    pub(crate) fn track(
        self: &Arc<Self>,
        array: ArrayRef,
        function: &str,
    ) -> Result<ArrayRef, DataFusionError> {
        let bytes = array.get_buffer_memory_size();
        if bytes < COUNTED_BYTES_MIN {
            return Ok(array);
        }
        let lease = Arc::new(Lease {
            budget: self.clone(),
            bytes,
        });
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > self.bytes_max {
            let reason = format!("{function} made {bytes} bytes where {before} were in use");
            return Err(DataFusionError::ResourcesExhausted(reason));
        }
        Ok(make_array(with_lease(&array.to_data(), &lease)?))
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Counted memory. Dropping the lease subtracts it from the counter.
#[derive(Debug)]
struct Lease {
    budget: Arc<QueryBudget>,
    bytes: usize,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Buffer that holds a lease.
struct LeasedBuffer {
    buffer: Buffer,
    _lease: Arc<Lease>,
}

impl AsRef<[u8]> for LeasedBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_slice()
    }
}

/// Returns the same data, without a copy, in buffers that hold `lease`.
fn with_lease(data: &ArrayData, lease: &Arc<Lease>) -> Result<ArrayData, DataFusionError> {
    let attach = |buffer: &Buffer| match buffer.is_empty() {
        true => buffer.clone(),
        false => Buffer::from(Bytes::from_owner(LeasedBuffer {
            buffer: buffer.clone(),
            _lease: lease.clone(),
        })),
    };
    let buffers = data.buffers().iter().map(attach).collect();
    let children = data
        .child_data()
        .iter()
        .map(|child| with_lease(child, lease))
        .collect::<Result<_, _>>()?;
    Ok(data
        .clone()
        .into_builder()
        .buffers(buffers)
        .child_data(children)
        .build()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Int64Array, ListArray, StringArray};
    use arrow::datatypes::Int64Type;

    #[test]
    fn results_are_counted_until_their_memory_is_free() {
        let budget = Arc::new(QueryBudget::new(8 << 20));
        let text: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(3 << 20)]));
        let tracked = budget.track(text.clone(), "repeat").expect("room");
        assert_eq!(&tracked, &text);
        let part = tracked.slice(0, 1);
        drop((tracked, text));
        assert!(budget.bytes() >= 3 << 20);
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..1 << 20));
        let error = budget.track(numbers, "range").expect_err("no room");
        assert!(
            error.to_string().contains("range made 8388608 bytes"),
            "{error}"
        );
        drop(part);
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn lists_are_counted_with_their_items() {
        let budget = Arc::new(QueryBudget::new(64 << 20));
        let items = (0..1 << 18).map(Some);
        let list: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([Some(
            items,
        )]));
        let tracked = budget.track(list.clone(), "range").expect("room");
        assert!(budget.bytes() >= 2 << 20);
        assert_eq!(&tracked, &list);
        drop(tracked);
        assert_eq!(budget.bytes(), 0);
    }
}

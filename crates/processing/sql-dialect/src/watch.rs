//! Cancellation flag and memory counter of a running query, available to its threads through a thread-local.
//!
//! DataFusion's operators reserve memory for the rows they buffer, and yield between batches. Functions do neither: a single call can
//! allocate gigabytes or run for minutes. The wrappers in [`crate::bounded`] therefore check the watch of the current thread.

use arrow::array::{Array, ArrayData, ArrayRef, make_array};
use arrow::buffer::Buffer;
use bytes::Bytes;
use datafusion::error::DataFusionError;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Smaller function results are not counted.
const COUNTED_BYTES_MIN: usize = 1 << 20;
/// Divisor of the query's memory limit for a single value. The planner copies a constant several times, and so does the encoder of a row.
const VALUE_SHARE: usize = 8;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Watch>>> = const { RefCell::new(None) };
}

/// Cancellation flag and memory counter of one query.
#[derive(Debug)]
pub struct Watch {
    stopped: AtomicBool,
    bytes_max: usize,
    /// Total size of the function results that are currently in memory.
    bytes: AtomicUsize,
}

impl Watch {
    pub const fn new(bytes_max: usize) -> Self {
        Self { stopped: AtomicBool::new(false), bytes_max, bytes: AtomicUsize::new(0) }
    }

    /// Sets the watch of the current thread.
    pub fn enter(self: Arc<Self>) {
        CURRENT.set(Some(self));
    }

    /// Returns the watch of the current thread, or `None` on a thread that does not belong to a query.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Cancels the query: every later check fails.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Fails if the query was cancelled.
    pub(crate) fn check(&self) -> Result<(), DataFusionError> {
        match self.stopped.load(Ordering::Relaxed) {
            true => Err(crate::Error::Lost { reason: "its client has left".to_owned() }.into()),
            false => Ok(()),
        }
    }

    /// Fails if the query of the current thread was cancelled.
    pub fn check_current() -> Result<(), DataFusionError> {
        CURRENT.with_borrow(|watch| watch.as_ref().map_or(Ok(()), |watch| watch.check()))
    }

    /// Maximum size of a single value.
    pub const fn value_bytes_max(&self) -> usize {
        self.bytes_max / VALUE_SHARE
    }

    /// Counts the memory of `array` until its last buffer is freed. Fails if the query exceeds its limit.
    pub(crate) fn hold(self: &Arc<Self>, array: ArrayRef, maker: &str) -> Result<ArrayRef, DataFusionError> {
        let bytes = array.get_buffer_memory_size();
        if bytes < COUNTED_BYTES_MIN {
            return Ok(array);
        }
        let lease = Arc::new(Lease { watch: self.clone(), bytes });
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > self.bytes_max {
            let reason = format!("{maker} made {bytes} bytes where {before} were in use");
            return Err(DataFusionError::ResourcesExhausted(reason));
        }
        Ok(make_array(leased(&array.to_data(), &lease)?))
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Counted memory. Dropping the lease subtracts it from the counter.
#[derive(Debug)]
struct Lease {
    watch: Arc<Watch>,
    bytes: usize,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.watch.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Buffer that holds a lease.
struct Leased {
    buffer: Buffer,
    _lease: Arc<Lease>,
}

impl AsRef<[u8]> for Leased {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_slice()
    }
}

/// Returns the same data, without a copy, in buffers that hold `lease`.
fn leased(data: &ArrayData, lease: &Arc<Lease>) -> Result<ArrayData, DataFusionError> {
    let keep = |buffer: &Buffer| match buffer.is_empty() {
        true => buffer.clone(),
        false => Buffer::from(Bytes::from_owner(Leased { buffer: buffer.clone(), _lease: lease.clone() })),
    };
    let buffers = data.buffers().iter().map(keep).collect();
    let children = data.child_data().iter().map(|child| leased(child, lease)).collect::<Result<_, _>>()?;
    Ok(data.clone().into_builder().buffers(buffers).child_data(children).build()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Int64Array, ListArray, StringArray};
    use arrow::datatypes::Int64Type;

    #[test]
    fn results_are_counted_until_their_memory_is_free() {
        let watch = Arc::new(Watch::new(8 << 20));
        let text: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(3 << 20)]));
        let held = watch.hold(text.clone(), "repeat").expect("room");
        assert_eq!(&held, &text);
        let part = held.slice(0, 1);
        drop((held, text));
        assert!(watch.bytes() >= 3 << 20);
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..1 << 20));
        let error = watch.hold(numbers, "range").expect_err("no room");
        assert!(error.to_string().contains("range made 8388608 bytes"), "{error}");
        drop(part);
        assert_eq!(watch.bytes(), 0);
    }

    #[test]
    fn lists_are_counted_with_their_items() {
        let watch = Arc::new(Watch::new(64 << 20));
        let items = (0..1 << 18).map(Some);
        let list: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([Some(items)]));
        let held = watch.hold(list.clone(), "range").expect("room");
        assert!(watch.bytes() >= 2 << 20);
        assert_eq!(&held, &list);
        drop(held);
        assert_eq!(watch.bytes(), 0);
    }
}

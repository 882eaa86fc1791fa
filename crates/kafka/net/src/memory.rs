//! Read buffers: a small one, which a connection holds only while it contains bytes, and large
//! ones, which are charged to the node's memory budget.
//!
//! Unused buffers are pooled, because fresh memory costs a page fault per 4 KiB.

use crate::Budget;
use bytes::{Bytes, BytesMut};
use millstream_telemetry::Counter;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;

/// Size of the buffer for small frames.
pub const SHARED_BYTES: usize = 16 << 10;
/// Initial memory charge of a large frame. It doubles as the frame grows.
pub const FIRST_CHARGE_BYTES: usize = 1 << 20;
/// Number of bytes of a large frame that must arrive before it gets its own buffer. A peer that
/// only announces a frame occupies no memory.
pub const LARGE_BYTES_RECEIVED_MIN: usize = 8 << 10;
/// Initial memory charge of a large frame while less than half of the budget is left. It doubles as
/// the frame grows.
pub const FIRST_CHARGE_BYTES_SCARCE: usize = 32 << 10;
/// Extra capacity of a new buffer, so that it also fits a slightly larger next frame.
pub const LARGE_BYTES_MARGIN: usize = 16 << 10;
/// Number of pooled buffers for large frames per listener. One buffer serves one connection and is
/// not in the pool while its frame is handled.
const LARGE_POOL_MAX: usize = 8;
/// Number of pooled buffers for small frames per thread.
const SMALL_POOL_MAX: usize = 16;

thread_local! {
    /// The pool is per thread, so a request needs no lock. A polled connection takes a buffer and
    /// usually returns it immediately.
    static SMALL_POOL: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer for small frames.
pub fn take_shared() -> BytesMut {
    let rested = SMALL_POOL.with(|resting| resting.borrow_mut().pop());
    rested.unwrap_or_else(|| BytesMut::with_capacity(SHARED_BYTES))
}

/// Returns an empty buffer to the pool unless a frame in it is still in use.
pub fn recycle_shared(mut buffer: BytesMut) {
    if buffer.try_reclaim(SHARED_BYTES) {
        SMALL_POOL.with(|resting| {
            let mut resting = resting.borrow_mut();
            if resting.len() < SMALL_POOL_MAX {
                resting.push(buffer);
            }
        });
    }
}

/// Memory for the frames of one listener.
#[derive(Debug)]
pub struct Memory {
    /// Memory budget for large frames.
    pub budget: Arc<Budget>,
    /// Number of large frames that had to wait for memory.
    pub waits: Counter,
    large_pool: Mutex<Vec<BytesMut>>,
}

impl Memory {
    pub const fn new(budget: Arc<Budget>, waits: Counter) -> Self {
        Self {
            budget,
            waits,
            large_pool: Mutex::new(Vec::new()),
        }
    }

    /// Returns an empty buffer for a large frame.
    pub fn take_large(&self, len: usize) -> BytesMut {
        // New buffers are sized for the current frame. A pooled buffer that is too small grows and
        // stays larger.
        let new = || BytesMut::with_capacity(len.min(FIRST_CHARGE_BYTES) + LARGE_BYTES_MARGIN);
        let spare = self.large_pool.lock().pop();
        spare.unwrap_or_else(new)
    }

    /// Returns the initial memory charge of a large frame. Usually this is the whole frame up to 1
    /// MiB, since most frames arrive at once. While less than half of the budget is left, the
    /// charge is small: many frames may stall, and the rest is reserved for bytes that have
    /// arrived.
    pub fn first_charge(&self, len: usize) -> usize {
        if !self.budget.is_less_than_half_used() {
            return len.min(FIRST_CHARGE_BYTES_SCARCE);
        }
        if len <= FIRST_CHARGE_BYTES + LARGE_BYTES_MARGIN {
            len
        } else {
            FIRST_CHARGE_BYTES
        }
    }

    /// Returns the buffer of a frame to the pool if its size is useful and no part of it is in use.
    pub fn recycle(&self, frame: Bytes) {
        if frame.len() <= SHARED_BYTES {
            return;
        }
        let Ok(mut buffer) = frame.try_into_mut() else {
            return;
        };
        buffer.clear();
        // The buffer of an oversized frame is not pooled, because a few of them would occupy a lot
        // of memory forever.
        if buffer.capacity() <= FIRST_CHARGE_BYTES + LARGE_BYTES_MARGIN {
            let mut large_pool = self.large_pool.lock();
            if large_pool.len() < LARGE_POOL_MAX {
                large_pool.push(buffer);
            }
        }
    }
}

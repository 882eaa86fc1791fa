//! The allocator with which a worker process asks its node before it grows.
//!
//! The *lease* is the memory that the node has granted. A thread that would pass it writes the total
//! that the process needs to a socket, and blocks until it reads the new lease. Both are 64-bit
//! numbers in big-endian order. The node refuses by killing the process.
//!
//! Nothing on the path of a request may allocate, log or panic.

#![expect(unsafe_code, reason = "only an allocator sees every allocation")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize};
use std::sync::{Mutex, PoisonError};

/// A thread adds its allocations to the total when they reach this size.
const BATCH_BYTES: usize = 32 << 10;
/// Memory of a worker outside its heap: the data of the program, stacks and page tables.
const BASE_BYTES: isize = 3 << 19;

static IS_COUNTING: AtomicBool = AtomicBool::new(false);
static USED_BYTES: AtomicIsize = AtomicIsize::new(BASE_BYTES);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);
static LEASED_BYTES: AtomicUsize = AtomicUsize::new(0);
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
static NODE: Mutex<Option<UnixStream>> = Mutex::new(None);

thread_local! {
    static BATCH: Batch = const { Batch(Cell::new(0)) };
}

/// The system's allocator. It costs one branch until [`start_leasing`] is called.
pub struct CountingAllocator;

/// Growth of one thread that the total lacks.
struct Batch(Cell<isize>);

/// Counted memory of this process.
#[derive(Debug, Clone, Copy)]
pub struct HeapUsage {
    pub used_bytes: usize,
    /// Highest use since the last call of [`heap_usage`].
    pub peak_bytes: usize,
    pub leased_bytes: usize,
}

/// Starts to count, with the socket that is standard output. An allocation that would take the
/// process beyond `bytes_max` fails without a request.
pub fn start_leasing(leased_bytes: usize, bytes_max: usize) -> io::Result<()> {
    let socket = io::stdout().as_fd().try_clone_to_owned()?;
    // Text that a library prints must not reach the socket.
    // SAFETY: the call takes no pointer, and both descriptors stay open.
    if unsafe { libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // On macOS, this first lock allocates.
    *NODE.lock().unwrap_or_else(PoisonError::into_inner) = Some(socket.into());
    LEASED_BYTES.store(leased_bytes, Relaxed);
    BYTES_MAX.store(bytes_max, Relaxed);
    IS_COUNTING.store(true, Relaxed);
    Ok(())
}

pub fn heap_usage() -> HeapUsage {
    let used_bytes = USED_BYTES.load(Relaxed).max(0).cast_unsigned();
    HeapUsage {
        used_bytes,
        peak_bytes: PEAK_BYTES.swap(0, Relaxed).max(used_bytes),
        leased_bytes: LEASED_BYTES.load(Relaxed),
    }
}

/// Returns the part of the lease beyond `bytes` that the process does not use. Freed memory must
/// have gone back to the kernel by now.
pub fn shrink_lease(bytes: usize) {
    let node = NODE.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = bytes.max(USED_BYTES.load(Relaxed).max(0).cast_unsigned());
    let leased = LEASED_BYTES.fetch_min(kept, Relaxed);
    request(node.as_ref(), kept.min(leased));
}

// SAFETY: every call is forwarded unchanged to the system's allocator, or fails with a null. The
// caller upholds the contract of each.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let growth = move || block_bytes(layout.size());
        forward(growth, move || unsafe { System.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let growth = move || block_bytes(layout.size());
        forward(growth, move || unsafe { System.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let growth = move || block_bytes(size) - block_bytes(layout.size());
        forward(growth, move || unsafe {
            System.realloc(pointer, layout, size)
        })
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let free = move || unsafe { System.dealloc(pointer, layout) };
        if IS_COUNTING.load(Relaxed) {
            free_counted(layout.size(), free);
        } else {
            free();
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        USED_BYTES.fetch_add(self.0.get(), Relaxed);
    }
}

/// Returns the size of a block with the average overhead of `malloc`. The cap keeps all sums from
/// overflowing, and is beyond any address space.
#[inline]
fn block_bytes(size: usize) -> isize {
    size.min(usize::MAX >> 8).cast_signed() + 16
}

#[inline]
fn forward(growth: impl FnOnce() -> isize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    if IS_COUNTING.load(Relaxed) {
        allocate_counted(growth(), allocate)
    } else {
        allocate()
    }
}

#[inline(never)]
fn free_counted(size: usize, free: impl FnOnce()) {
    count(-block_bytes(size));
    free();
}

/// Inlined, it would make the node save registers in every allocation.
#[inline(never)]
fn allocate_counted(growth: isize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    let pointer = if count(growth) {
        allocate()
    } else {
        null_mut()
    };
    if pointer.is_null() {
        count(-growth);
    }
    pointer
}

/// Counts a growth, and returns whether it is allowed.
#[inline]
fn count(growth: isize) -> bool {
    let due = BATCH.try_with(|batch| {
        let sum = batch.0.get() + growth;
        let is_full = sum.unsigned_abs() >= BATCH_BYTES;
        batch.0.set(if is_full { 0 } else { sum });
        if is_full { sum } else { 0 }
    });
    // A thread that is ending has no batch.
    let due = due.unwrap_or(growth);
    due == 0 || add_to_total(due)
}

#[cold]
fn add_to_total(growth: isize) -> bool {
    let used = USED_BYTES.fetch_add(growth, Relaxed) + growth;
    let used = used.max(0).cast_unsigned();
    if growth < 0 {
        return true;
    }
    if used > BYTES_MAX.load(Relaxed) {
        return false;
    }
    PEAK_BYTES.fetch_max(used, Relaxed);
    if used > LEASED_BYTES.load(Relaxed) {
        let node = NODE.lock().unwrap_or_else(PoisonError::into_inner);
        // Another thread can have got enough meanwhile.
        if used > LEASED_BYTES.load(Relaxed) {
            request(node.as_ref(), used);
        }
    }
    true
}

fn request(node: Option<&UnixStream>, bytes: usize) {
    let Some(mut node) = node else {
        return;
    };
    let mut number = (bytes as u64).to_be_bytes();
    if node.write_all(&number).is_err() || node.read_exact(&mut number).is_err() {
        // SAFETY: the node is gone, and the call runs no code of this process.
        unsafe { libc::_exit(1) }
    }
    LEASED_BYTES.store(u64::from_be_bytes(number) as usize, Relaxed);
}

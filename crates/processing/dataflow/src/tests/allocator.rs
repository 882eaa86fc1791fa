//! Counts the memory that the system's allocator holds for the current thread.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The current and the highest number of bytes.
    static BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "only the allocator knows the size of a block")]
unsafe extern "C" {
    fn malloc_usable_size(pointer: *mut u8) -> usize;
}

#[expect(unsafe_code, reason = "only an allocator sees every allocation")]
// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc`, and the pointer is from `malloc`.
        unsafe {
            let pointer = System.alloc(layout);
            count(malloc_usable_size(pointer), 1);
            pointer
        }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`, and the pointer is from `malloc`.
        unsafe {
            count(malloc_usable_size(pointer), -1);
            System.dealloc(pointer, layout);
        }
    }
}

/// Runs `work`. Returns the bytes that it has left allocated, and those at its peak.
pub(super) fn measure(work: impl FnOnce()) -> (isize, isize) {
    BYTES.set((0, 0));
    work();
    BYTES.get()
}

/// Counts a block with its header.
fn count(usable_bytes: usize, sign: isize) {
    BYTES.with(|bytes| {
        let (current, peak) = bytes.get();
        let current = current + sign * (usable_bytes + size_of::<usize>()) as isize;
        bytes.set((current, peak.max(current)));
    });
}

//! Clocks and random numbers from the host (`wasi.wit`), and the allocator.

use std::alloc::{GlobalAlloc, Layout};
use std::time::Duration;

#[repr(C)]
#[derive(Default)]
struct Datetime {
    seconds: u64,
    nanoseconds: u32,
}

#[link(wasm_import_module = "wasi:clocks/wall-clock@0.2.0")]
unsafe extern "C" {
    #[link_name = "now"]
    safe fn wall_time(time: &mut Datetime);
}

#[link(wasm_import_module = "wasi:clocks/monotonic-clock@0.2.0")]
unsafe extern "C" {
    #[link_name = "now"]
    safe fn now_ns() -> u64;
    #[link_name = "subscribe-duration"]
    safe fn subscribe(duration_ns: u64) -> u32;
}

#[link(wasm_import_module = "wasi:io/poll@0.2.0")]
unsafe extern "C" {
    #[link_name = "[method]pollable.block"]
    safe fn block(pollable: u32);
    #[link_name = "[resource-drop]pollable"]
    safe fn release(pollable: u32);
}

#[link(wasm_import_module = "wasi:random/random@0.2.0")]
unsafe extern "C" {
    /// Returns bits that are good for cryptography.
    #[link_name = "get-random-u64"]
    pub safe fn random() -> u64;
}

/// Returns the time of the monotonic clock.
pub fn now() -> Duration {
    Duration::from_nanos(now_ns())
}

pub fn sleep(duration: Duration) {
    let pollable = subscribe(duration.as_nanos() as u64);
    block(pollable);
    release(pollable);
}

/// The clock of `Date`.
#[unsafe(no_mangle)]
extern "C" fn __rquickjs_host_now_us() -> f64 {
    let mut time = Datetime::default();
    wall_time(&mut time);
    Duration::new(time.seconds, time.nanoseconds).as_micros() as f64
}

unsafe extern "C" {
    fn malloc(size: usize) -> *mut u8;
    fn realloc(block: *mut u8, size: usize) -> *mut u8;
    fn free(block: *mut u8);
}

/// The allocator of QuickJS. With a second one, neither could reuse the other's free memory.
struct Libc;

const MALLOC_ALIGNMENT: usize = 16;

#[global_allocator]
static ALLOCATOR: Libc = Libc;

// SAFETY: libc's functions return null or a block of the requested size that is aligned to
// `MALLOC_ALIGNMENT`, and `alloc` refuses a larger alignment. None of them unwinds.
unsafe impl GlobalAlloc for Libc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() > MALLOC_ALIGNMENT {
            return std::ptr::null_mut();
        }
        // SAFETY: `malloc` accepts any size, and needs no lock with one thread.
        unsafe { malloc(layout.size()) }
    }

    unsafe fn realloc(&self, block: *mut u8, _: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a living block of this allocator, so of `malloc`. Its alignment
        // has passed the check in `alloc`, and `realloc` gives the same.
        unsafe { realloc(block, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller passes a living block of this allocator, and does not use it again.
        unsafe { free(block) }
    }
}

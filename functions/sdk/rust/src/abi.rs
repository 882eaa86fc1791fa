//! Implements the component model's canonical ABI for the world
//! `millstream:transform/function@2.0.0`, with two exports and four imports.
//!
//! `transform-2.0.0.world` is the component type as encoded by
//! `wasm-tools component embed wit/transform-2.0.0 --world function --only-custom` (1.262). The
//! linker `wasm-component-ld` turns a core module with this custom section into a component.

use crate::{Batch, Output, Transform};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc};
use std::cell::UnsafeCell;
use std::ptr;

const WORLD: &[u8] = include_bytes!("transform-2.0.0.world");

#[cfg(target_arch = "wasm32")]
#[used]
#[link_section = "component-type:millstream:transform@2.0.0:function:encoded world"]
static WORLD_SECTION: [u8; WORLD.len()] = *include_bytes!("transform-2.0.0.world");

#[cfg(target_arch = "wasm32")]
mod imports {
    #[link(wasm_import_module = "millstream:transform/sink@2.0.0")]
    extern "C" {
        #[link_name = "emit"]
        pub fn emit(at: *const u8, len: usize);
    }
    #[link(wasm_import_module = "millstream:transform/logger@2.0.0")]
    extern "C" {
        #[link_name = "log"]
        pub fn log(level: i32, at: *const u8, len: usize);
    }
    #[link(wasm_import_module = "millstream:transform/http@2.0.0")]
    extern "C" {
        pub fn send(at: *const u8, len: usize, result: *mut super::List);
    }
    #[link(wasm_import_module = "millstream:transform/tables@2.0.0")]
    extern "C" {
        pub fn get(table: u32, at: *const u8, len: usize, result: *mut super::List);
    }
}

/// Native builds (unit tests) have no host: emitted batches are discarded, and log lines go to
/// standard error.
#[cfg(not(target_arch = "wasm32"))]
mod imports {
    pub unsafe fn emit(_at: *const u8, _len: usize) {
        let _ = super::WORLD;
    }
    pub unsafe fn send(_at: *const u8, _len: usize, _result: *mut super::List) {}
    pub unsafe fn get(_table: u32, _at: *const u8, _len: usize, _result: *mut super::List) {}
    pub unsafe fn log(level: i32, at: *const u8, len: usize) {
        // SAFETY: `log` below passes the pointer and length of a string slice.
        let text = unsafe { std::slice::from_raw_parts(at, len) };
        eprintln!("[{level}] {}", String::from_utf8_lossy(text));
    }
}

pub(crate) fn emit(batch: &[u8]) {
    // SAFETY: the host only reads `len` bytes at `at`, and only during the call.
    unsafe { imports::emit(batch.as_ptr(), batch.len()) }
}

pub(crate) fn log(level: i32, message: &str) {
    // SAFETY: the host only reads `len` bytes at `at`, and only during the call.
    unsafe { imports::log(level, message.as_ptr(), message.len()) }
}

/// Memory layout of a `list<u8>` that an import returns.
#[repr(C)]
struct List {
    at: *mut u8,
    len: usize,
}

const EMPTY_LIST: List = List {
    at: ptr::null_mut(),
    len: 0,
};

pub(crate) fn send(requests: &[u8]) -> Vec<u8> {
    let mut result = EMPTY_LIST;
    // SAFETY: the host only reads the slice, and allocates the result with `cabi_realloc`.
    unsafe {
        imports::send(requests.as_ptr(), requests.len(), &mut result);
        take(result.at, result.len)
    }
}

pub(crate) fn get(table: u32, keys: &[u8]) -> Vec<u8> {
    let mut result = EMPTY_LIST;
    // SAFETY: the host only reads the slice, and allocates the result with `cabi_realloc`.
    unsafe {
        imports::get(table, keys.as_ptr(), keys.len(), &mut result);
        take(result.at, result.len)
    }
}

/// The canonical ABI's allocator, which the host calls to allocate memory for arguments.
///
/// # Safety
/// The contract of [`std::alloc::realloc`] applies. The host upholds it.
#[cfg_attr(target_arch = "wasm32", export_name = "cabi_realloc")]
#[cfg_attr(
    not(target_arch = "wasm32"),
    allow(dead_code, reason = "only the host calls it")
)]
pub unsafe extern "C" fn cabi_realloc(
    old: *mut u8,
    old_len: usize,
    align: usize,
    new_len: usize,
) -> *mut u8 {
    if new_len == 0 {
        return ptr::null_mut::<u8>().wrapping_add(align);
    }
    // SAFETY: the host passes a power of two as alignment, and as `old` a pointer that this
    // function returned for `old_len`.
    unsafe {
        let layout =
            Layout::from_size_align_unchecked(if old_len == 0 { new_len } else { old_len }, align);
        let new = if old_len == 0 {
            alloc(layout)
        } else {
            realloc(old, layout, new_len)
        };
        if new.is_null() {
            handle_alloc_error(layout);
        }
        new
    }
}

/// Memory layout of `result<_, string>` for the host: discriminant, pointer, length.
#[repr(C)]
struct Answer {
    failed: u32,
    at: *mut u8,
    len: usize,
}

impl Answer {
    fn leak(result: Result<(), String>) -> *mut u8 {
        let answer = match result {
            Ok(()) => Self {
                failed: 0,
                at: ptr::null_mut(),
                len: 0,
            },
            Err(message) => {
                let text = Box::leak(message.into_bytes().into_boxed_slice());
                Self {
                    failed: 1,
                    at: text.as_mut_ptr(),
                    len: text.len(),
                }
            }
        };
        Box::into_raw(Box::new(answer)).cast()
    }
}

/// Frees the return value of an export.
///
/// # Safety
/// `at` must come from [`Slot::configure`] or [`Slot::process`], and must be freed only once.
pub unsafe fn free_answer(at: *mut u8) {
    // SAFETY: `Answer::leak` created both boxes.
    unsafe {
        let answer = Box::from_raw(at.cast::<Answer>());
        if answer.failed == 1 {
            drop(Box::from_raw(ptr::slice_from_raw_parts_mut(
                answer.at, answer.len,
            )));
        }
    }
}

/// Takes ownership of a buffer that the host allocated with [`cabi_realloc`].
unsafe fn take(at: *mut u8, len: usize) -> Vec<u8> {
    if len == 0 {
        return Vec::new();
    }
    // SAFETY: the buffer was allocated by the global allocator with alignment 1 and exactly this
    // length.
    unsafe { Vec::from_raw_parts(at, len, len) }
}

/// Storage for the function instance of the component.
pub struct Slot<T>(UnsafeCell<Option<(T, Output)>>);

// SAFETY: a component instance has one thread, and the host calls one export at a time.
unsafe impl<T> Sync for Slot<T> {}

impl<T: Transform> Slot<T> {
    /// Creates an empty slot. The host's call of `configure` fills it.
    #[allow(clippy::new_without_default)]
    #[must_use]
    pub const fn new() -> Self {
        Self(UnsafeCell::new(None))
    }

    /// Implements the export `configure`.
    ///
    /// # Safety
    /// Settings and context must be buffers from [`cabi_realloc`] with UTF-8, and no other
    /// export may run.
    pub unsafe fn configure(
        &self,
        at: *mut u8,
        len: usize,
        context: *mut u8,
        context_len: usize,
    ) -> *mut u8 {
        #[cfg(target_arch = "wasm32")]
        std::panic::set_hook(Box::new(|panic| log(3, &panic.to_string())));
        // SAFETY: guaranteed by the caller.
        let (settings, slot) = unsafe { (take(at, len), &mut *self.0.get()) };
        // SAFETY: guaranteed by the caller.
        crate::context::initialize(&unsafe { take(context, context_len) });
        let made = String::from_utf8(settings)
            .map_err(|_| "the settings are not UTF-8".to_owned())
            .and_then(|settings| T::configure(&settings));
        Answer::leak(made.map(|transform| *slot = Some((transform, Output::new()))))
    }

    /// Implements the export `process`.
    ///
    /// # Safety
    /// `at` and `len` must be a buffer from [`cabi_realloc`], and no other export may run.
    pub unsafe fn process(&self, at: *mut u8, len: usize) -> *mut u8 {
        // SAFETY: guaranteed by the caller.
        let (packed, slot) = unsafe { (take(at, len), &mut *self.0.get()) };
        let Some((transform, out)) = slot else {
            return Answer::leak(Err("process was called before configure".into()));
        };
        Answer::leak(Batch::unpack(&packed).and_then(|batch| {
            out.clear(batch.len());
            transform.process_batch(&batch, out)?;
            out.check_begun()?;
            out.add_states(&batch);
            emit(out.pack());
            Ok(())
        }))
    }
}

/// Frees memory allocated by [`cabi_realloc`] in the tests of this file.
#[cfg(test)]
unsafe fn free(at: *mut u8, len: usize) {
    // SAFETY: the test allocated this memory.
    unsafe { dealloc(at, Layout::from_size_align_unchecked(len, 1)) }
}

#[cfg(not(test))]
const _: unsafe fn(*mut u8, Layout) = dealloc;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allocator_grows_its_buffers() {
        // SAFETY: the old lengths are those of the previous allocations.
        unsafe {
            let first = cabi_realloc(ptr::null_mut(), 0, 1, 3);
            ptr::copy_nonoverlapping(b"abc".as_ptr(), first, 3);
            let second = cabi_realloc(first, 3, 1, 4096);
            assert_eq!(std::slice::from_raw_parts(second, 3), b"abc");
            free(second, 4096);
        }
    }

    #[test]
    fn an_answer_is_freed_with_its_message() {
        let at = Answer::leak(Err("no".into()));
        // SAFETY: the value was just leaked and is freed once.
        unsafe {
            assert_eq!((*at.cast::<Answer>()).failed, 1);
            free_answer(at);
        }
    }
}

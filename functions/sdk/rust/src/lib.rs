//! SDK for Millstream functions in Rust: they transform records and are compiled to a WebAssembly
//! component.
//!
//! ```
//! use millstream::{Output, Record, Transform};
//!
//! struct Shout;
//!
//! impl Transform for Shout {
//!     fn configure(_settings: &str) -> Result<Self, String> {
//!         Ok(Shout)
//!     }
//!
//!     fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String> {
//!         let text = record.text()?;
//!         out.value(text.to_uppercase());
//!         Ok(())
//!     }
//! }
//!
//! millstream::export!(Shout);
//! # fn main() {}
//! ```
//!
//! [`Output`] defines the result of a record: [`Output::keep`] forwards it unchanged,
//! [`Output::value`] replaces its value, and [`Output::row`] writes any other record to any output
//! topic of the function. A record without output is dropped. The function's error policy applies
//! to a record for which an error is returned.
//!
//! [`Record::json`] and [`Output::json`] read and write any type that serde supports. A deployment
//! can also give the function keyed [`State`] with timers, [`Table`]s, and [`http`].

mod abi;
mod batch;
mod context;
pub mod http;
mod json;
mod layout;
mod log;
mod output;
mod state;
mod storable;
mod table;

pub use batch::{Batch, Headers, Record, Undo};
pub use context::{Context, context, settings};
pub use json::from_json;
pub use log::{Level, log};
pub use output::{Output, Row};
pub use state::State;
pub use table::Table;

/// A function. The host creates and replaces instances as it needs them, so fields are only good
/// for settings and caches. Use [`Record::state`] for everything that must last.
pub trait Transform: Sized {
    /// Creates the function from the settings of its deployment, a JSON object (`{}` by default).
    ///
    /// # Errors
    /// An error refuses the deployment and is shown to the user.
    fn configure(settings: &str) -> Result<Self, String>;

    /// Processes one record. After an error, its output and its changes of state are discarded.
    ///
    /// # Errors
    /// The error explains to the user why the record cannot be processed.
    fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String>;

    /// Handles a due timer, like [`Self::process`]. `timer` has the key and the state for which it
    /// was set, its time as timestamp, and no value.
    ///
    /// # Errors
    /// The function's error policy applies to the timer.
    fn timer(&mut self, timer: &Record, out: &mut Output) -> Result<(), String> {
        let _ = (timer, out);
        Err("a timer is due, but the function does not implement Transform::timer".into())
    }

    /// Returns the HTTP request that a record needs. The requests of a batch are sent before any
    /// of its records is processed: concurrently, but those of one key one after the other.
    /// [`Record::response`] returns the answer. This method must not change state, and it is not
    /// called for timers.
    ///
    /// # Errors
    /// The record fails without a call of [`Self::process`], as it does if the request is refused.
    fn request(&mut self, record: &Record) -> Result<Option<http::Request>, String> {
        let _ = record;
        Ok(None)
    }

    /// Processes a whole batch. By default, this calls the other methods for each record; see
    /// [`Record::attempt`].
    ///
    /// # Errors
    /// The error explains to the user why the whole batch cannot be processed.
    fn process_batch(&mut self, batch: &Batch, out: &mut Output) -> Result<(), String> {
        batch.fetch(|record| self.request(record));
        for record in batch.iter() {
            record.attempt(out, |out| {
                if record.is_timer() {
                    return self.timer(&record, out);
                }
                record.after_request(|| self.process(&record, out))
            });
        }
        Ok(())
    }
}

/// Exports a type that implements [`Transform`] as the function of this component. Use it once per
/// crate.
#[macro_export]
macro_rules! export {
    ($transform:ty) => {
        const _: () = {
            static SLOT: $crate::guest::Slot<$transform> = $crate::guest::Slot::new();

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "millstream:transform/transform@2.0.0#configure"
            )]
            unsafe extern "C" fn configure(
                at: *mut u8,
                len: usize,
                context: *mut u8,
                context_len: usize,
            ) -> *mut u8 {
                // SAFETY: the host passes a buffer that it allocated with this guest's allocator,
                // and calls one export at a time.
                unsafe { SLOT.configure(at, len, context, context_len) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "millstream:transform/transform@2.0.0#process"
            )]
            unsafe extern "C" fn process(at: *mut u8, len: usize) -> *mut u8 {
                // SAFETY: the host passes a buffer that it allocated with this guest's allocator,
                // and calls one export at a time.
                unsafe { SLOT.process(at, len) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "cabi_post_millstream:transform/transform@2.0.0#configure"
            )]
            unsafe extern "C" fn after_configure(at: *mut u8) {
                // SAFETY: `at` is the return value of the export.
                unsafe { $crate::guest::free_answer(at) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "cabi_post_millstream:transform/transform@2.0.0#process"
            )]
            unsafe extern "C" fn after_process(at: *mut u8) {
                // SAFETY: `at` is the return value of the export.
                unsafe { $crate::guest::free_answer(at) }
            }

            // In native builds (unit tests of the function) nothing calls the exports.
            #[cfg(not(target_arch = "wasm32"))]
            const _: [*const (); 2] = [configure as _, process as _];
            #[cfg(not(target_arch = "wasm32"))]
            const _: [unsafe extern "C" fn(*mut u8); 2] = [after_configure, after_process];
        };
    };
}

/// Implementation of [`export!`]. Not for direct use.
#[doc(hidden)]
pub mod guest {
    pub use crate::abi::{Slot, free_answer};
}

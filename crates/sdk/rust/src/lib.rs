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
//! to a record for which an error is returned. This crate has no dependencies.

mod abi;
mod batch;
mod layout;
mod log;
mod output;

pub use batch::{Batch, Headers, Record};
pub use log::{log, Level};
pub use output::{Output, Row};

/// A function. One instance processes the batches of one partition in order. Its state is lost when
/// it is restarted or moved.
pub trait Transform: Sized {
    /// Creates the function from the settings of its deployment, a JSON object (`{}` by default).
    ///
    /// # Errors
    /// An error refuses the deployment and is shown to the user.
    fn configure(settings: &str) -> Result<Self, String>;

    /// Processes one record. After an error, the output for this record is discarded.
    ///
    /// # Errors
    /// The error explains to the user why the record cannot be processed.
    fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String>;

    /// Processes a whole batch. By default, this calls [`Self::process`] for each record.
    ///
    /// # Errors
    /// The error explains to the user why the whole batch cannot be processed.
    fn process_batch(&mut self, batch: &Batch, out: &mut Output) -> Result<(), String> {
        for record in batch.iter() {
            out.begin(record.index());
            if let Err(message) = self.process(&record, out) {
                out.fail(&message);
            }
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
                export_name = "millstream:transform/transform@1.0.0#configure"
            )]
            unsafe extern "C" fn configure(at: *mut u8, len: usize) -> *mut u8 {
                // SAFETY: the host passes a buffer that it allocated with this guest's allocator,
                // and calls one export at a time.
                unsafe { SLOT.configure(at, len) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "millstream:transform/transform@1.0.0#process"
            )]
            unsafe extern "C" fn process(at: *mut u8, len: usize) -> *mut u8 {
                // SAFETY: the host passes a buffer that it allocated with this guest's allocator,
                // and calls one export at a time.
                unsafe { SLOT.process(at, len) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "cabi_post_millstream:transform/transform@1.0.0#configure"
            )]
            unsafe extern "C" fn after_configure(at: *mut u8) {
                // SAFETY: `at` is the return value of the export.
                unsafe { $crate::guest::free_answer(at) }
            }

            #[cfg_attr(
                target_arch = "wasm32",
                export_name = "cabi_post_millstream:transform/transform@1.0.0#process"
            )]
            unsafe extern "C" fn after_process(at: *mut u8) {
                // SAFETY: `at` is the return value of the export.
                unsafe { $crate::guest::free_answer(at) }
            }

            // In native builds (unit tests of the function) nothing calls the exports.
            #[cfg(not(target_arch = "wasm32"))]
            const _: [unsafe extern "C" fn(*mut u8, usize) -> *mut u8; 2] = [configure, process];
            #[cfg(not(target_arch = "wasm32"))]
            const _: [unsafe extern "C" fn(*mut u8); 2] = [after_configure, after_process];
        };
    };
}

/// Implementation of [`export!`]. Not for direct use.
#[doc(hidden)]
pub mod guest {
    pub use crate::abi::{free_answer, Slot};
}

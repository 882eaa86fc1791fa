//! The generator connector: a source of synthetic events at a configurable rate.
//!
//! An event depends only on the seed and its number. A restarted source therefore continues with
//! the next event, and two runs produce the same events.

mod event;
mod rng;
mod settings;
mod source;

pub use settings::{Field, Settings, TimeFormat};
pub use source::GeneratorSource;

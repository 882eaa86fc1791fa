//! WebAssembly engine for functions: compiles components, caches their code, and runs them with
//! limits. It knows nothing about topics.
//!
//! [`Engine::compile`] creates a [`Compiled`] component, if possible from a disk cache. An
//! [`Instance`] of it processes records ([`millstream_record::Columns`]) and returns an
//! [`Outcome`]. Guests are untrusted: unknown imports are rejected, output is validated before use,
//! memory and CPU time are limited, and an instance is discarded after a trap or excessive memory
//! use.
//!
//! A script is a function's source text in JavaScript or TypeScript. All scripts share the code of
//! one embedded component, the script engine, and each instance of it gets one script to run.

mod cache;
mod call;
mod code;
mod compiled;
mod cpu;
mod engine;
mod error;
mod expansion;
mod host;
mod http;
mod imports;
mod instance;
mod limits;
mod lines;
pub mod packed;
mod pool;
mod ticker;

pub use call::{Call, Context, NO_STATE, Processed, STATE_BYTES_MAX, State, StateChange, Tables};
pub use compiled::{Compiled, ComponentHash};
pub use engine::{Engine, script_engine};
pub use error::Error;
pub use http::{Http, HttpRequest, HttpResponse};
pub use instance::{Instance, InstanceConfig};
pub use limits::{EngineLimits, Limits};
pub use lines::{LogLevel, LogSink};
pub use millstream_record::{Failure, Outcome, Output};

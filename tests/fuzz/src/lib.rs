//! Fuzz targets for all parsers of network input and stored files, with their seeds.
//!
//! `cargo xtask fuzz` runs them with libFuzzer (`libfuzzer/`), and the tests of this crate run them
//! briefly. A target panics only if a parser breaks its contract.

pub mod batches;
pub mod blobs;
pub mod checkpoints;
pub mod codecs;
pub mod folder;
mod input;
pub mod json;
pub mod logins;
pub mod patterns;
pub mod requests;
pub mod responses;
pub mod stored;

/// A fuzz target.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// Name of the target and of its program in `libfuzzer/`.
    pub name: &'static str,
    /// Runs the target with an input.
    pub run: fn(&[u8]),
    /// Returns valid inputs and inputs that once revealed a bug.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Path fragments of the source files whose coverage is reported.
    pub covers: &'static [&'static str],
}

/// Defines a target by the name of its module.
macro_rules! target {
    ($name:ident, $covers:expr) => {
        Target {
            name: stringify!($name),
            run: $name::run,
            seeds: $name::seeds,
            covers: &$covers,
        }
    };
}

/// All targets.
pub const TARGETS: &[Target] = &[
    target!(requests, ["/protocol/src/", "/kafka-protocol-"]),
    target!(responses, ["/protocol/src/", "/kafka-protocol-"]),
    target!(
        blobs,
        ["/group/src/subscription.rs", "/protocol/src/telemetry.rs"]
    ),
    target!(batches, ["/record/src/"]),
    target!(
        codecs,
        [
            "/record/src/codec",
            "/lz4_flex-",
            "/snap-",
            "/miniz_oxide-",
            "/flate2-"
        ]
    ),
    target!(folder, ["/storage/src/", "/record/src/"]),
    target!(
        checkpoints,
        [
            "/partition/src/maintenance/checkpoint_file.rs",
            "/partition/src/producer_checkpoint.rs",
            "/storage/src/producer_snapshot.rs",
            "/storage/src/names.rs",
            "/types/src/folder_identity.rs"
        ]
    ),
    target!(
        stored,
        [
            "/group/src/layout",
            "/txn/src/layout.rs",
            "/txn/src/marker.rs",
            "/metadata/src/record.rs",
            "/record/src/stored.rs"
        ]
    ),
    target!(logins, ["/sasl/src/"]),
    target!(patterns, ["/re2/src/"]),
    target!(json, ["/engine/src/json/parser.rs"]),
];

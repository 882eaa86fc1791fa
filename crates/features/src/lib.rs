//! Makes `cargo test -p CRATE` reuse the dependencies that the demo has built. It has no code.
//!
//! Cargo compiles a dependency with the features that the selected crates ask for. One crate asks
//! for fewer than the whole binary, and one missing feature of `serde` is enough to compile Arrow
//! and DataFusion again. So this crate's `Cargo.toml` asks for the features that the binary has,
//! and the other crates name it in their `[dev-dependencies]`. It is never part of the binary.
//!
//! Each crate turns on those of the features `arrow`, `datafusion` and `wasmtime` that it needs
//! anyway. Crates with few dependencies do without this one, so that their tests also start soon on
//! a machine that has not built the demo.
//!
//! `cargo xtask tidy` names each line that is missing. The crate can go when cargo's setting
//! `resolver.feature-unification` is stable.

//! Tests of the incremental engine. The oracle is the batch engine.

mod behavior;
mod changes;
mod clock;
mod harness;
mod nexmark;
mod random;
mod suite;
mod tpch;

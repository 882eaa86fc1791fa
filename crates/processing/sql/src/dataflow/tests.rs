//! Tests of the incremental engine. The oracle is the batch engine.

mod behavior;
mod changes;
mod harness;
mod nexmark;
mod random;

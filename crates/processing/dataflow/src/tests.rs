//! Tests of the incremental engine. The oracle is DataFusion's batch query of the same records.

#[cfg(target_os = "linux")]
mod allocator;
mod behavior;
mod changes;
mod clock;
mod event_time;
mod harness;
mod late_versions;
mod layout;
mod nexmark;
#[cfg(target_os = "linux")]
mod on_disk;
mod random;
mod suite;
mod topics;
mod tpch;

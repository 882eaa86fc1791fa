//! Integration tests of `storage`, linked as one program.

#![cfg(test)]

mod aborted;
mod compaction;
mod copying;
mod counting;
mod faults;
mod fixtures;
mod golden;
mod group_sync;
mod lifecycle;
mod missing;
mod model;
mod recovery;
mod repair;
mod scrub;

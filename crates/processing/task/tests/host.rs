//! Tests of the task host with in-memory topics and virtual time: lifecycle, policies, retries,
//! crashes, deleted input and sources.

#![cfg(test)]

#[path = "host/ahead.rs"]
mod ahead;
#[path = "host/authors.rs"]
mod authors;
#[path = "host/dead_letters.rs"]
mod dead_letters;
#[path = "host/errors.rs"]
mod errors;
#[path = "host/exactly_once.rs"]
mod exactly_once;
#[path = "host/failures.rs"]
mod failures;
#[path = "host/harness.rs"]
mod harness;
#[path = "host/lifecycle.rs"]
mod lifecycle;
#[path = "host/on_disk.rs"]
mod on_disk;
#[path = "host/panics.rs"]
mod panics;
#[path = "host/replay.rs"]
mod replay;
#[path = "host/sleep.rs"]
mod sleep;
#[path = "host/sources.rs"]
mod sources;
#[path = "host/standbys.rs"]
mod standbys;
#[path = "host/stateful.rs"]
mod stateful;
#[path = "host/verify.rs"]
mod verify;
#[path = "host/wait.rs"]
mod wait;
#[path = "host/whole_transactions.rs"]
mod whole_transactions;

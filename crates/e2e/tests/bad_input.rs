//! Invalid input: the sender gets an error, and no other client is affected. In every test, an idempotent librdkafka
//! producer with acks=all runs in the background. It must see no error, and its acknowledged records must be read once
//! and in order.

#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::panic, clippy::disallowed_methods, reason = "tests")]

#[path = "bad_input/batches.rs"]
mod batches;
#[path = "bad_input/connectors.rs"]
mod connectors;
#[path = "bad_input/events.rs"]
mod events;
#[path = "bad_input/folders.rs"]
mod folders;
#[path = "bad_input/frames.rs"]
mod frames;
#[path = "bad_input/guests.rs"]
mod guests;
#[path = "bad_input/harness.rs"]
mod harness;
#[path = "bad_input/hostile.rs"]
mod hostile;
#[path = "bad_input/offsets.rs"]
mod offsets;
#[path = "bad_input/pages.rs"]
mod pages;
#[path = "bad_input/settings.rs"]
mod settings;
#[path = "bad_input/shapes.rs"]
mod shapes;
#[path = "bad_input/sql.rs"]
mod sql;
#[path = "bad_input/store.rs"]
mod store;

//! Invalid input: the sender gets an error, and no other client is affected. In every test, an
//! idempotent librdkafka producer with acks=all runs in the background. It must see no error, and
//! its acknowledged records must be read once and in order.

mod batches;
mod connectors;
mod cross_site;
mod events;
pub mod folders;
mod frames;
mod guests;
pub mod harness;
mod hostile;
mod offsets;
mod settings;
mod shapes;
mod sql;
pub mod sql_workers;
mod store;

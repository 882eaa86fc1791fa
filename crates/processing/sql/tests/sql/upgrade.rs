//! Tests that this version continues the streams and views that an earlier one has stored.

mod answers;
pub mod catalog;
mod corpus;
mod earlier;
mod golden;
mod specs;

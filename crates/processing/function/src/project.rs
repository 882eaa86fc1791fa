//! Tools for function authors: create a project, build it to a component, and test it on records
//! without a node.

mod build;
mod javascript;
mod scaffold;
mod toolchain;
mod trial;

pub use build::{Built, build};
pub use scaffold::{Language, scaffold};
pub use trial::{Trial, TrialReport, TrialRow, test};

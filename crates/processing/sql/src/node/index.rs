//! The node's side of [`crate::both::index`]: it builds, keeps and reads the indexes.

pub(crate) mod cache;
pub(crate) mod declared;
pub(crate) mod entries;
pub(crate) mod progress;
pub(crate) mod reader;
pub(crate) mod undo;
pub(crate) mod update;

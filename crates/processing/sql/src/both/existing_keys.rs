//! The lookup of keys for an `INSERT`. The node reads the table's index itself, without a worker.

use crate::both::index::selection::{Keys, Selection};
use crate::{Engine, Error};

/// Result of [`Engine::find_key`].
pub enum FoundKey {
    /// The record key of a row.
    Row(Vec<u8>),
    Missing,
    /// The table has no usable index, so the caller must scan it.
    Unknown,
}

impl Engine {
    /// Looks for a committed row with one of these record keys. It checks no right.
    ///
    /// # Errors
    /// The table cannot be read.
    pub async fn find_key(&self, table: &str, keys: Vec<Vec<u8>>) -> Result<FoundKey, Error> {
        let context = self.context();
        let Some(table) = context.indexed(table).await? else {
            return Ok(FoundKey::Unknown);
        };
        let selection = Selection {
            keys: Keys::Identities(keys),
            limit: Some(1),
            ..Selection::default()
        };
        Ok(match table.records(&context, selection).await? {
            Some(pages) => match pages.first.records.keys.iter().flatten().next() {
                Some(key) => FoundKey::Row(key.to_vec()),
                None => FoundKey::Missing,
            },
            None => FoundKey::Unknown,
        })
    }
}

//! Port to the permissions of the caller of a statement.

use crate::{Error, SystemTable, SystemTables};
use async_trait::async_trait;
use millstream_runtime::Claimant;
use millstream_task::Error as TaskError;
use serde_json::{Map, Value};
use std::sync::Arc;

/// A right on a topic or view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Right {
    /// Shows the name and the columns. Without it, the table does not exist for the caller.
    Describe,
    Read,
    Write,
}

/// Permissions of one caller.
pub trait Access: Send + Sync + 'static {
    /// Returns whether the caller has a right. It filters listings, so a refusal is not written to
    /// the audit log.
    fn may(&self, right: Right, topic: &str) -> bool;

    /// Checks a right.
    ///
    /// # Errors
    /// The caller does not have it.
    fn require(&self, right: Right, topic: &str) -> Result<(), Error>;

    /// Returns whether the caller may change a deployed function. Only then do its calls log.
    fn may_change_function(&self, _name: &str) -> bool {
        false
    }

    /// Returns the user whose share of the query limits the caller's queries use, or `None` without
    /// a login.
    fn claimant(&self) -> Option<Claimant>;

    /// Returns the part of a row of a system table that the caller may see.
    fn visible(&self, table: SystemTable, row: Map<String, Value>) -> Option<Map<String, Value>>;
}

/// The rows of the system tables that one caller may see.
pub(crate) struct VisibleRows {
    pub(crate) all: Arc<dyn SystemTables>,
    pub(crate) access: Arc<dyn Access>,
}

#[async_trait]
impl SystemTables for VisibleRows {
    async fn rows(&self, table: SystemTable) -> Result<Vec<Map<String, Value>>, TaskError> {
        Ok(self
            .all
            .rows(table)
            .await?
            .into_iter()
            .filter_map(|row| self.access.visible(table, row))
            .collect())
    }
}

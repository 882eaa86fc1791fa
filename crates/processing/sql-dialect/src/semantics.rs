//! Settings that change the meaning of a statement.

use datafusion::execution::SessionState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Settings that change the meaning of a statement. Streams and materialized views store those of
/// their `CREATE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Semantics {
    /// Name in the IANA database; `None` for UTC.
    pub time_zone: Option<String>,
}

impl Semantics {
    /// Makes a session plan its statements with these semantics.
    pub fn configure(&self, state: &mut SessionState) {
        state.config_mut().set_extension(Arc::new(self.clone()));
    }
}

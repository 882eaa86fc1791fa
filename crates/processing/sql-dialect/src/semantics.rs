//! Settings that change the meaning of a statement.

use crate::Error;
use datafusion::execution::SessionState;
use millstream_upgrade::Meaning;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Settings that change the meaning of a statement. Streams and materialized views store those of
/// their `CREATE`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Semantics {
    /// Name in the IANA database; `None` for UTC.
    pub time_zone: Option<String>,
    #[serde(default)]
    pub meaning: Meaning,
}

impl Default for Semantics {
    fn default() -> Self {
        Self {
            time_zone: None,
            meaning: Meaning::CURRENT,
        }
    }
}

impl Semantics {
    /// Returns the version of meaning of the statement that a session plans. A rule that differs
    /// between versions asks for it.
    #[must_use]
    pub fn meaning_in(state: &SessionState) -> Meaning {
        let semantics = state.config().get_extension::<Self>();
        semantics.map_or(Meaning::CURRENT, |semantics| semantics.meaning)
    }

    /// Returns these semantics for a stored query that has its own version of meaning.
    #[must_use]
    pub fn with(&self, meaning: Meaning) -> Self {
        Self {
            meaning,
            ..self.clone()
        }
    }

    /// Makes a session plan its statements with these semantics.
    pub fn configure(&self, state: &mut SessionState) {
        state.config_mut().set_extension(Arc::new(self.clone()));
    }
}

/// Refuses SQL that a newer release has stored.
pub(crate) fn check_meaning(meaning: Meaning) -> Result<(), Error> {
    if meaning <= Meaning::CURRENT {
        return Ok(());
    }
    let reason = format!(
        "the stored query has version {} of SQL's meaning, and this release knows up to {}; run the newer release",
        meaning.0,
        Meaning::CURRENT.0
    );
    Err(Error::Invalid { reason })
}

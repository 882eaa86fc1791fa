//! Settings that change the meaning of a statement.

use crate::Error;
use datafusion::common::config::{ConfigExtension, ConfigOptions};
use datafusion::common::extensions_options;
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

extensions_options! {
    /// The meaning for the rules of the analyzer and the optimizer, which get only the options.
    struct RuleOptions {
        meaning: i32, default = Meaning::CURRENT.0.into()
    }
}

impl ConfigExtension for RuleOptions {
    const PREFIX: &'static str = "millstream";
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

    /// Like [`Self::meaning_in`], for a rule.
    pub(crate) fn meaning_of(options: &ConfigOptions) -> Meaning {
        let own = options.extensions.get::<RuleOptions>();
        own.map_or(Meaning::CURRENT, |own| Meaning(own.meaning as i16))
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
        if Self::meaning_of(state.config_options()) != self.meaning {
            let meaning = self.meaning.0.into();
            (state.config_mut().options_mut().extensions).insert(RuleOptions { meaning });
        }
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

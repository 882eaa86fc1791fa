//! The writer upstream for which the windows, timers or first lookups of a deployment wait.

use millstream_runtime::Clock;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Words before the writer's name in a message.
const LEAD: &str = "waits for the writer ";

/// Cause of a wait for a writer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The writer as `KIND/NAME`; `None` if the user may not see it.
    pub writer: Option<String>,
    /// Its state, such as "is paused".
    pub reason: String,
    /// Set if it will not continue without a user.
    pub is_stopped: bool,
    /// Duration of the wait so far.
    pub seconds: u64,
}

/// A wait that goes on, and so gets longer while its task sleeps.
pub(crate) struct HeldSince {
    pub held: Held,
    pub since: TimestampMs,
    pub clock: Arc<dyn Clock>,
}

impl HeldSince {
    pub fn now(&self) -> Held {
        let waited_ms = self.clock.now().0.saturating_sub(self.since.0);
        Held {
            seconds: u64::try_from(waited_ms / 1000).unwrap_or(0),
            ..self.held.clone()
        }
    }
}

impl Held {
    /// Removes the writer's name from a message that has the text of a wait, unless it `is_shown`.
    #[must_use]
    pub fn hide_writer(message: String, is_shown: impl Fn(&str) -> bool) -> String {
        let hide = || {
            let (before, rest) = message.split_once(LEAD)?;
            let (writer, after) = rest.split_once(',')?;
            (!is_shown(writer)).then(|| format!("{before}{LEAD}of another user,{after}"))
        };
        hide().unwrap_or(message)
    }
}

impl fmt::Display for Held {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let writer = self.writer.as_deref().unwrap_or("of another user");
        write!(formatter, "{LEAD}{writer}, which {}", self.reason)?;
        if self.is_stopped {
            formatter.write_str("; resume or delete that writer")?;
        }
        Ok(())
    }
}

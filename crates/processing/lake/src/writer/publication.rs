//! The state of a table's pointer in Glue. A failure there is a warning, and never stops the table.

use super::WriterPorts;
use crate::Loaded;
use millstream_runtime::Backoff;
use std::time::Duration;

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

pub(super) struct Publication {
    pub database: String,
    /// The metadata file that Glue got last. After a failed call it can have a later one.
    pub location: Option<String>,
    pub warning: Option<String>,
    backoff: Backoff,
    pub retry_at: Duration,
}

impl Publication {
    pub const fn new(database: String) -> Self {
        Self {
            database,
            location: None,
            warning: None,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            retry_at: Duration::ZERO,
        }
    }

    /// Publishes a version, unless Glue has it or has failed a moment ago.
    pub async fn update(&mut self, ports: &WriterPorts, topic: &str, table: &Loaded) {
        let clock = &ports.runtime.clock;
        if self.location.as_ref() == Some(&table.location) || clock.elapsed() < self.retry_at {
            return;
        }
        match ports.glue.publish(&self.database, topic, table).await {
            Ok(()) => {
                self.location = Some(table.location.clone());
                self.warning = None;
                self.backoff.reset();
            }
            Err(error) => {
                self.retry_at = clock.elapsed() + self.backoff.next_delay();
                self.warning = Some(format!(
                    "the Glue database {:?} lacks the newest version of the table: {error}. The node retries, and keeps the old snapshots meanwhile; check that the database exists and that the store's credentials may write to it, or remove lake.glue.database",
                    self.database
                ));
            }
        }
    }
}

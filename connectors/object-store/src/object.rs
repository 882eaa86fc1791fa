//! The open object of a partition, and the rules for its completion.

use crate::encoding::Encoding;
use crate::name::Range;
use crate::settings::Settings;
use std::sync::Arc;
use std::time::Duration;

/// An incomplete object.
pub(crate) struct OpenObject {
    pub folder: String,
    /// Id of the schema that gave the object its columns.
    pub schema_id: Option<i32>,
    pub range: Range,
    pub encoding: Arc<parking_lot::Mutex<Encoding>>,
    pub bytes: usize,
    pub records: usize,
    pub since: Duration,
}

impl OpenObject {
    /// Returns whether the object has reached its size limit. The result depends only on the
    /// records, so that a retry creates the same object.
    pub fn is_full(&self, settings: &Settings) -> bool {
        self.bytes >= settings.roll_bytes || self.records >= settings.roll_records
    }

    /// Returns the time at which the object reaches its age limit.
    pub const fn due_at(&self, settings: &Settings) -> Duration {
        self.since
            .saturating_add(Duration::from_millis(settings.roll_ms))
    }
}

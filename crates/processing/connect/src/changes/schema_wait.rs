//! Fields that the schema of a captured table lacks, in a sink whose columns come from that schema.

use super::SCHEMA_DELAY_MAX;
use crate::{OperatorError, SinkContext};
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_schema::value_subject;
use millstream_types::ErrorKind;
use std::sync::Arc;

/// Member of the schema of a captured table whose source has or has had a transform. Stored.
pub const TRANSFORMED: &str = r#""millstream.transformed":true"#;

/// Returns whether a function of the sink or of the source can have added fields to captured rows.
pub fn has_transform(context: &SinkContext) -> bool {
    let schema = context.schemas.latest(&value_subject(&context.topic));
    context.is_transformed || schema.is_some_and(|schema| schema.text.contains(TRANSFORMED))
}

pub struct SchemaWait {
    clock: Arc<dyn Clock>,
    is_transformed: bool,
}

impl SchemaWait {
    pub fn new(context: &SinkContext) -> Self {
        Self {
            clock: context.runtime.clock.clone(),
            is_transformed: has_transform(context),
        }
    }

    /// Accepts a batch with an `unknown` field only if the table must have dropped that column.
    ///
    /// # Errors
    /// `Unavailable` while the schema may be on its way, and then `Invalid` behind a transform.
    pub fn check(&self, unknown: Option<String>, input: &Columns) -> Result<(), OperatorError> {
        let Some((name, newest_ms)) = unknown.zip(input.timestamps.iter().max()) else {
            return Ok(());
        };
        if u128::from(self.clock.now().0.abs_diff(*newest_ms)) < SCHEMA_DELAY_MAX.as_millis() {
            let message = format!("the sink waits for the schema of the new column {name:?}");
            return Err(OperatorError::new(ErrorKind::Unavailable, message));
        }
        if self.is_transformed {
            let message = format!(
                "a transform gives the field {name:?}, which the captured table lacks, so its values would be lost. Let the sink read a stream that selects its columns, or a topic that the function writes"
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        Ok(())
    }
}

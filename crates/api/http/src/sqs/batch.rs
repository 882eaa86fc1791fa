//! Requests with up to ten entries, each of which succeeds or fails alone.

use super::error::failed_entry;
use super::{Answer, AwsError, is_identifier};
use serde::Deserialize;
use serde_json::{Value, json};

const ENTRIES_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Batch<T> {
    #[serde(default)]
    pub queue_url: String,
    #[serde(default = "Vec::new")]
    pub entries: Vec<T>,
}

pub fn check_ids(operation: &str, ids: &[&str]) -> Answer<()> {
    let count = ids.len();
    let repeated = || (1..count).find(|at| ids[..*at].contains(&ids[*at]));
    let (code, message) = if count == 0 {
        (
            "EmptyBatchRequest",
            format!("There should be at least one {operation}RequestEntry in the request."),
        )
    } else if count > ENTRIES_MAX {
        (
            "TooManyEntriesInBatchRequest",
            format!(
                "Maximum number of entries per request are {ENTRIES_MAX}. You have sent {count}."
            ),
        )
    } else if !ids.iter().all(|id| is_identifier(id)) {
        (
            "InvalidBatchEntryId",
            "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 letters long.".to_owned(),
        )
    } else if let Some(at) = repeated() {
        (
            "BatchEntryIdsNotDistinct",
            format!("Id {} repeated.", ids[at]),
        )
    } else {
        return Ok(());
    };
    Err(AwsError::new(code, message))
}

/// Returns the response to a batch, given one result for each id.
pub fn response(ids: &[&str], results: Vec<Answer>) -> Value {
    let mut successful = Vec::with_capacity(ids.len());
    let mut failed = Vec::new();
    for (id, result) in ids.iter().zip(results) {
        match result {
            Ok(mut entry) => {
                entry["Id"] = json!(id);
                successful.push(entry);
            }
            Err(error) => failed.push(failed_entry(id, &error)),
        }
    }
    Value::from_iter([("Successful", successful), ("Failed", failed)])
}

//! Several requests as one change of the metadata, so that no crash can come between them.

use crate::deployments::Put;
use crate::owners::Ownership;
use crate::{Decision, Error, Image, Request, admission};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Requests of which all or none take effect. Each sees the changes of those before it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Batch {
    /// If this ownership has ended, nothing changes, and the answer is `false`.
    pub sender: Option<Ownership>,
    pub requests: Vec<Request>,
}

pub(crate) fn decide(image: &Image, batch: &Batch) -> Result<Decision<bool>, Error> {
    if batch.sender.iter().any(|sender| !sender.is_current(image)) {
        return Ok(Decision::unchanged(false));
    }
    let before = image;
    // Replicas are checked at the end, so that a full node can replace a topic.
    let mut image = image.without_file_limits();
    let mut records = Vec::new();
    for mut request in batch.requests.iter().cloned() {
        if let Request::PutDeployment(Put(record)) = &mut request {
            record.value = with_schema_ids(&image, record.value.to_value()).into();
        }
        let decided = request.decide(&image)?.records;
        image.replay_all(&decided)?;
        records.extend(decided);
    }
    admission::check_batch(before, &image)?;
    Ok(Decision::new(records, true))
}

/// Completes the spec of a materialized view. It has `null` for the id of each schema that the same
/// batch registers.
fn with_schema_ids(image: &Image, mut deployment: Value) -> Value {
    if let Some(Value::Object(ids)) = deployment.pointer_mut("/spec/view/schema_ids") {
        for (subject, id) in ids.iter_mut().filter(|(_, id)| id.is_null()) {
            let latest = image.subject(subject).and_then(|subject| subject.latest());
            *id = latest.map(|(_, version)| version.id).into();
        }
    }
    deployment
}

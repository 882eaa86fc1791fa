//! Sets the [`Beginning`] of topics whose records are replaced.

use crate::{Decision, Error, Image, Record, links};
use millstream_types::{Beginning, TopicId};
use serde::{Deserialize, Serialize};

/// Request to cut topics in one step. A beginning without a `run` only ends the run of its topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetBeginnings(pub Vec<(TopicId, Beginning)>);

/// Answers with the beginnings that the topics have afterwards. A cut that is repeated or arrives
/// late changes nothing, because corrected records can follow it by then.
pub(crate) fn set(
    image: &Image,
    request: &SetBeginnings,
) -> Result<Decision<Vec<(TopicId, Beginning)>>, Error> {
    let mut records = Vec::new();
    let mut answer = Vec::new();
    for (id, wanted) in &request.0 {
        let Some(topic) = image.topic(*id) else {
            continue;
        };
        if let Some(reason) = links::refusal(topic) {
            return Err(Error::Linked { reason });
        }
        let mut beginning = topic.beginning.clone();
        if wanted.run.is_none() {
            beginning.run = None;
        } else if wanted.cut > beginning.cut {
            beginning.clone_from(wanted);
        }
        answer.push((*id, beginning.clone()));
        if beginning != topic.beginning {
            records.push(Record::Beginning {
                topic: *id,
                beginning,
            });
        }
    }
    Ok(Decision::new(records, answer))
}

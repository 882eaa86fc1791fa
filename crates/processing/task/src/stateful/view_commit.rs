//! One commit of a view: the records that it had processed, and the results that it had written.

use super::changelog;
use crate::{DeploymentKey, Error, TopicView, Topics};
use millstream_types::{Offset, TopicId};
use serde::{Deserialize, Serialize};

/// The offsets at which the topic of a view has exactly the results of its inputs.
#[derive(Debug)]
pub struct ViewCommit {
    /// One entry for each input of the plan, so a topic can have several.
    pub inputs: Vec<InputEnds>,
    /// End of the results in each partition of the view's topic.
    pub output_ends: Vec<Offset>,
    /// Number of rows on which the query fails.
    pub failed_rows: u64,
}

/// The records that a view has processed of one input.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InputEnds {
    /// Topic of the input.
    pub topic: TopicId,
    /// Set if the view reads it by key.
    pub is_table: bool,
    /// Next offset of each partition that the view knows.
    pub ends: Vec<Offset>,
}

impl ViewCommit {
    /// Returns the last commit of a view, or `None` unless `output` has its complete results. The
    /// view can go on meanwhile.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn last(
        topics: &dyn Topics,
        view: &DeploymentKey,
        output: &TopicView,
    ) -> Result<Option<Self>, Error> {
        // A record that is readable before the checkpoint is read belongs to no later commit. So
        // the ends also cover records that the view has not written.
        let mut output_ends = Vec::new();
        for partition in output.topic_partitions() {
            output_ends.push(topics.bounds(partition).await?.high_watermark);
        }
        let last = changelog::settled_checkpoint(topics, view).await?;
        let last = last.filter(|it| !it.is_staging && !it.is_partial);
        let Some(last) = last.filter(|it| it.output == Some(output.id)) else {
            return Ok(None);
        };
        for (end, written) in output_ends.iter_mut().zip(last.output_ends) {
            *end = written.max(*end);
        }
        let input = |(at, (topic, ends))| InputEnds {
            topic,
            is_table: last.tables.contains(&at),
            ends,
        };
        Ok(Some(Self {
            inputs: last.inputs.into_iter().enumerate().map(input).collect(),
            output_ends,
            failed_rows: last.failed_rows,
        }))
    }
}

//! Operator of a function without state: one for each input partition.

use crate::caller::source;
use crate::pool::{Mode, Retained};
use crate::{Caller, Ports};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{Operator, OperatorError, Outcome};
use millstream_types::TopicPartition;
use millstream_wasm::Call;
use std::sync::Arc;

/// Operator of one partition.
pub struct FunctionOperator {
    caller: Arc<Caller>,
    topic: String,
    partition: i32,
    source: String,
    retained: Retained,
}

impl FunctionOperator {
    pub fn new(caller: &Arc<Caller>, ports: &Ports, partition: TopicPartition) -> Self {
        let topics = ports.topics.topics();
        let topic = topics.into_iter().find(|topic| topic.id == partition.topic);
        Self {
            caller: caller.clone(),
            // The topic may have been deleted. Its task reports that at its next read.
            topic: topic.map_or_else(|| partition.topic.to_string(), |topic| topic.name),
            partition: partition.partition.0,
            source: source(partition),
            retained: Retained::default(),
        }
    }
}

#[async_trait]
impl Operator for FunctionOperator {
    fn begin_batch(&mut self, records: &Columns) -> usize {
        records.len().min(self.caller.records_max())
    }

    async fn process(&mut self, records: &Columns) -> Result<Outcome, OperatorError> {
        let call = Call {
            topic: &self.topic,
            partition: self.partition,
            source: &self.source,
            ..Call::default()
        };
        let input = self.caller.decode(&self.topic, records).await?;
        let mode = Mode::Task(&mut self.retained);
        Ok(self.caller.call_in(mode, &input, &call).await?.outcome)
    }

    fn retries_with_later_records(&self) -> bool {
        true
    }

    fn outputs_written(&mut self) {
        self.retained.permit = None;
    }
}

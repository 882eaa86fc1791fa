//! In-memory transactions.

use crate::log::TxnState;
use crate::topics::{Operation, State};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::Publish;
use millstream_task::{CommittedOffset, Error, Producer};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Current producer of a transactional id.
#[derive(Default)]
pub(super) struct ProducerState {
    epoch: u64,
    /// Partitions in the open transaction.
    partitions: BTreeSet<TopicPartition>,
}

/// Producer with one epoch of a transactional id.
pub(super) struct MemoryProducer {
    pub state: Arc<Mutex<State>>,
    pub changed: watch::Sender<u64>,
    pub id: String,
    /// Epoch, which is unique across all transactional ids.
    pub epoch: u64,
}

impl State {
    /// Aborts the open transaction of an id and returns a new epoch for it.
    pub(super) fn fence(&mut self, id: &str) -> u64 {
        let next = self
            .producers
            .values()
            .map(|current_producer| current_producer.epoch)
            .max()
            .unwrap_or(0)
            + 1;
        let before = self.producers.insert(
            id.to_owned(),
            ProducerState {
                epoch: next,
                partitions: BTreeSet::new(),
            },
        );
        self.end(before, false);
        next
    }

    fn end(&mut self, current_producer: Option<ProducerState>, commits: bool) {
        let Some(ProducerState { epoch, partitions }) = current_producer else {
            return;
        };
        for partition in partitions {
            if let Some(log) = self.logs.get_mut(&partition) {
                log.end(epoch, commits);
            }
        }
    }
}

impl MemoryProducer {
    fn current_producer<'a>(&self, state: &'a mut State) -> Result<&'a mut ProducerState, Error> {
        let current_producer = state
            .producers
            .get_mut(&self.id)
            .filter(|current_producer| current_producer.epoch == self.epoch);
        current_producer.ok_or_else(|| {
            Error::new(
                ErrorKind::Fenced,
                format!("another producer has transactional id {:?}", self.id),
            )
        })
    }
}

#[async_trait]
impl Producer for MemoryProducer {
    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        let mut state = self.state.lock();
        self.current_producer(&mut state)?;
        let base = state.append(partition, records, TxnState::Open(self.epoch))?;
        self.current_producer(&mut state)?
            .partitions
            .insert(partition);
        Ok(base)
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let mut state = self.state.lock();
        self.current_producer(&mut state)?;
        state.fault(Operation::End)?;
        let partitions = std::mem::take(&mut self.current_producer(&mut state)?.partitions);
        state.end(
            Some(ProducerState {
                epoch: self.epoch,
                partitions,
            }),
            true,
        );
        for offset in offsets {
            let kept = state.groups.entry(group.to_owned()).or_default();
            kept.insert(offset.partition, offset.clone());
        }
        let answered = state.fault(Operation::Ended);
        drop(state);
        self.changed.publish_with(|count| *count += 1);
        answered
    }
}

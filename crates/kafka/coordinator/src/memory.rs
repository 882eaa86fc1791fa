//! In-memory implementations of the coordinator's ports, for tests and simulations. The log
//! outlives its coordinator and can inject faults.

use crate::port::{
    Controller, ControllerError, CoordinatorLog, Leader, LogError, MarkerError, Marking, Nodes,
    Participants,
};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_peer::{Error as CallError, Request, Transport};
use millstream_record::{Batch, Limits, split};
use millstream_txn::{
    Guard, Marker, Partition, Producers, Sequenced, VerificationRequest, Version,
};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Fault of an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The append fails, and nothing is written.
    Fail(LogError),
    /// The append fails, but everything is written.
    FailWritten(LogError),
    /// The append succeeds after this delay.
    Delay(Duration),
}

#[derive(Default)]
struct Stored {
    batches: Vec<Batch>,
    end: i64,
    faults: VecDeque<Fault>,
    producers: Producers,
}

fn sequenced(batch: &Batch) -> Sequenced {
    Sequenced {
        producer: batch.producer_id(),
        epoch: batch.producer_epoch(),
        first_sequence: batch.base_sequence(),
        records: batch.record_count(),
        is_transactional: batch.is_transactional(),
    }
}

fn marker_of(batch: &Batch) -> Option<Marker> {
    let mut marker = None;
    let read = batch.for_each_record(&Limits::default(), |record| {
        let key = record.key.unwrap_or_default();
        let value = record.value.unwrap_or_default();
        marker = Marker::read(batch.producer_id(), batch.producer_epoch(), key, value);
    });
    read.ok().and(marker).filter(|_| batch.is_control())
}

/// A log in memory. Clones share their content.
#[derive(Clone, Default)]
pub struct MemoryLog(Arc<Mutex<Stored>>);

impl MemoryLog {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a fault into the next append. Several faults apply in order.
    pub fn fault(&self, fault: Fault) {
        self.0.lock().faults.push_back(fault);
    }

    /// Key and value of every record, in order.
    #[must_use]
    pub fn records(&self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut records = Vec::new();
        for batch in &self.0.lock().batches {
            let read = batch.for_each_record(&Limits::default(), |record| {
                records.push((
                    record.key.unwrap_or_default().to_vec(),
                    record.value.map(<[u8]>::to_vec),
                ));
            });
            // All batches in this log were built by `BatchBuilder`.
            debug_assert!(read.is_ok(), "{read:?}");
        }
        records
    }

    #[must_use]
    pub fn batch_count(&self) -> usize {
        self.0.lock().batches.len()
    }

    fn check(
        &self,
        batch: &Batch,
        guard: Option<Guard>,
        version: Version,
    ) -> Result<(), millstream_txn::Error> {
        let stored = self.0.lock();
        match marker_of(batch) {
            Some(marker) => stored.producers.check_marker(&marker, version),
            None => stored.producers.check(&sequenced(batch), guard).map(|_| ()),
        }
    }

    fn store(&self, batches: Vec<Batch>) -> Result<(), LogError> {
        let mut stored = self.0.lock();
        for batch in batches {
            let placed: Vec<u8> = batch
                .with_offsets(Offset(stored.end), LeaderEpoch(0), None)
                .concat();
            let placed =
                split(placed.into()).map_err(|error| LogError::Corrupt(error.to_string()))?;
            let base = Offset(stored.end);
            stored.end = placed
                .last()
                .map_or(stored.end, |last| last.next_offset().0);
            for batch in &placed {
                match (marker_of(batch), batch.is_transactional()) {
                    (Some(marker), _) => drop(stored.producers.end(&marker, base, TimestampMs(0))),
                    (None, true) => stored
                        .producers
                        .apply(&sequenced(batch), base, TimestampMs(0)),
                    (None, false) => {}
                }
            }
            stored.batches.extend(placed);
        }
        Ok(())
    }
}

#[async_trait]
impl CoordinatorLog for MemoryLog {
    async fn append(&self, batches: Vec<Batch>) -> Result<(), LogError> {
        let fault = self.0.lock().faults.pop_front();
        match fault {
            Some(Fault::Fail(error)) => return Err(error),
            Some(Fault::FailWritten(error)) => return self.store(batches).and(Err(error)),
            Some(Fault::Delay(duration)) => tokio::time::sleep(duration).await,
            None => {}
        }
        self.store(batches)
    }

    async fn append_transactional(
        &self,
        batch: Batch,
        guard: Option<Guard>,
        version: Version,
    ) -> Result<(), LogError> {
        self.check(&batch, guard, version)
            .map_err(LogError::Producer)?;
        self.append(vec![batch]).await
    }

    fn verify(
        &self,
        request: &VerificationRequest,
    ) -> Result<Option<Guard>, millstream_txn::Error> {
        self.0.lock().producers.verify(request, TimestampMs(0))
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(0)
    }

    async fn committed(&self, _end: Offset) -> Result<(), LogError> {
        Ok(())
    }

    fn end(&self) -> Offset {
        Offset(self.0.lock().end)
    }

    async fn delete_before(&self, offset: Offset) -> Result<(), LogError> {
        self.0
            .lock()
            .batches
            .retain(|batch| batch.next_offset() > offset);
        Ok(())
    }

    async fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<Batch>, LogError> {
        let stored = self.0.lock();
        let mut bytes = 0;
        let wanted = stored
            .batches
            .iter()
            .filter(|batch| batch.next_offset() > from);
        Ok(wanted
            .take_while(|batch| {
                let fits = bytes == 0 || bytes + batch.size() <= max_bytes;
                bytes += batch.size();
                fits
            })
            .cloned()
            .collect())
    }
}

/// A controller in memory. Clones share their state.
#[derive(Clone)]
pub struct MemoryController(Arc<Mutex<Cluster>>);

struct Cluster {
    partitions: i32,
    topics: BTreeMap<String, i32>,
    next_producer_id: i64,
    block: i64,
    blocks: usize,
}

impl MemoryController {
    /// Creates a cluster without internal topics. New ones get `partitions` partitions, and
    /// producer ids are allocated in blocks of `block`.
    #[must_use]
    pub fn new(partitions: i32, block: i64) -> Self {
        let cluster = Cluster {
            partitions,
            topics: BTreeMap::new(),
            next_producer_id: 0,
            block,
            blocks: 0,
        };
        Self(Arc::new(Mutex::new(cluster)))
    }

    /// Number of allocated blocks of producer ids.
    #[must_use]
    pub fn blocks(&self) -> usize {
        self.0.lock().blocks
    }
}

#[async_trait]
impl Controller for MemoryController {
    fn internal_topic(&self, name: &str) -> Option<i32> {
        self.0.lock().topics.get(name).copied()
    }

    async fn ensure_internal_topic(&self, name: &str) -> Result<i32, ControllerError> {
        let mut cluster = self.0.lock();
        let partitions = cluster.partitions;
        Ok(*cluster.topics.entry(name.to_owned()).or_insert(partitions))
    }

    async fn allocate_producer_ids(&self) -> Result<Range<i64>, ControllerError> {
        let mut cluster = self.0.lock();
        let first = cluster.next_producer_id;
        cluster.next_producer_id += cluster.block;
        cluster.blocks += 1;
        Ok(first..cluster.next_producer_id)
    }
}

/// Partitions in memory that accept markers. Clones share their state.
#[derive(Clone, Default)]
pub struct MemoryParticipants(Arc<Mutex<MarkerLog>>);

#[derive(Default)]
struct MarkerLog {
    markers: Vec<(Partition, Marker)>,
    faults: VecDeque<MarkerError>,
}

impl MemoryParticipants {
    /// All written markers, in order.
    #[must_use]
    pub fn markers(&self) -> Vec<(Partition, Marker)> {
        self.0.lock().markers.clone()
    }

    /// Injects a fault into the next marker. Several faults apply in order.
    pub fn fault(&self, fault: MarkerError) {
        self.0.lock().faults.push_back(fault);
    }
}

impl Participants for MemoryParticipants {
    fn mark(
        &self,
        partition: &Partition,
        _leader_epoch: LeaderEpoch,
        marker: &Marker,
        _version: Version,
    ) -> Result<Marking, MarkerError> {
        let mut marked = self.0.lock();
        if let Some(fault) = marked.faults.pop_front() {
            return Err(fault);
        }
        marked.markers.push((partition.clone(), *marker));
        Ok(Box::pin(async { Ok(()) }))
    }
}

/// A cluster of one node, which leads every partition.
pub struct SingleNode;

#[async_trait]
impl Nodes for SingleNode {
    fn local(&self) -> BrokerId {
        BrokerId(0)
    }

    fn local_epoch(&self) -> BrokerEpoch {
        BrokerEpoch::NONE
    }

    fn leader(&self, _: &str, _: PartitionIndex) -> Option<Leader> {
        Some(Leader {
            node: self.local(),
            epoch: LeaderEpoch::NONE,
        })
    }

    fn may_fence(&self, _: BrokerId, _: &str) -> bool {
        true
    }

    async fn catch_up(&self) -> Result<(), String> {
        Ok(())
    }
}

#[async_trait]
impl Transport for SingleNode {
    async fn send(&self, _: BrokerId, _: Request) -> Result<Bytes, CallError> {
        Err(CallError::NoAddress)
    }
}

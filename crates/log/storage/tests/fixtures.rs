//! The log and the batch that most tests use.

use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::Runtime;
use millstream_storage::LogId;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicPartition};
use std::path::PathBuf;
use std::time::Duration;

/// Returns the id of the log in `data/t-0`.
pub fn id() -> LogId {
    id_in("data", 0)
}

/// Returns the id of a partition of the topic "t".
pub fn id_in(dir: impl Into<PathBuf>, partition: i32) -> LogId {
    let topic = "KIi5gVZMTOuxI9qTbIoNWA".parse().unwrap();
    LogId {
        dir: dir.into(),
        topic: "t".into(),
        partition: TopicPartition::new(topic, PartitionIndex(partition)),
    }
}

/// Creates a batch of one record with 100 bytes.
pub fn batch(timestamp: i64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(timestamp), None, Some(&[7; 100]), []);
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

pub async fn stop_tasks(runtime: &Runtime) {
    assert!(runtime.tasks.stop_and_wait(Duration::from_secs(10)).await);
}

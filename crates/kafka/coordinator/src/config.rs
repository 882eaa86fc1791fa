//! Settings of the coordinator, under Kafka's names where Kafka has them.

use millstream_runtime::Backoff;
use std::time::Duration;

/// Settings of all groups, transactions and share partitions that this node coordinates.
#[derive(Debug, Clone, Default)]
pub struct Config {
    pub group: millstream_group::Config,
    pub transactions: millstream_txn::Config,
    pub shares: millstream_group::share::StateConfig,
}

/// Limit of the records in one append to an internal topic, in bytes. A single larger write may
/// exceed it. The limit is below the topic's `max.message.bytes`.
pub(crate) const APPEND_BYTES_MAX: usize = 512 << 10;

/// Limit of the queued records per shard, in bytes. Above it, commits are rejected with a retriable
/// error.
pub(crate) const QUEUED_BYTES_MAX: usize = 64 << 20;

/// Bytes per read while a log is loaded.
pub(crate) const LOAD_READ_BYTES: usize = 4 << 20;

/// Delays before a failed load is retried.
pub(crate) const RELOAD_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Time that a group waits for changes of its share partitions' state, and the number of concurrent
/// changes.
pub(crate) const PERSISTER_TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const PERSISTER_CONCURRENCY: usize = 32;

/// Time that an internal request waits for its group to load.
pub(crate) const INTERNAL_WAIT: Duration = Duration::from_secs(10);

/// Maximum duration of one sleep, which also stands in for an infinite deadline.
pub(crate) const SLEEP_MAX: Duration = Duration::from_secs(3_600);

/// Delays before a failed transaction marker is retried.
pub(crate) const MARKER_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// Time limit and interval for retries of AddPartitionsToTxn while the previous transaction is
/// completing: Kafka's `add.partitions.to.txn.retry.backoff.max.ms` and
/// `add.partitions.to.txn.retry.backoff.ms`.
pub(crate) const ADD_RETRY_MAX: Duration = Duration::from_millis(100);
pub(crate) const ADD_RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// Time limit of a call to another node, and of one that holds up a client's connection.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const CLIENT_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a waiting call checks that its receiver is still the leader.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Delay before an internal request looks for its coordinator again.
pub(crate) const ROUTE_BACKOFF: Duration = Duration::from_millis(20);
/// Number of sequence numbers that a node remembers of each other node.
pub(crate) const ORDER_SLOTS: i64 = 4_096;

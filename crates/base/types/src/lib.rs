//! Common types: ids, offsets, epochs, Kafka's configuration options, the names of internal topics
//! and error kinds.
//!
//! This crate does no I/O and makes no decisions. Every other crate may use it.

mod beginning;
mod causes;
mod config;
mod decision;
mod duration;
mod epoch;
mod folder_identity;
mod id;
pub mod internal_topics;
mod kind;
mod offset;

pub use beginning::Beginning;
pub use causes::with_causes;
pub use config::{
    ADMIN_OPTIONS, BROKER_CONFIGS, BROKER_THROTTLES, ConfigDef, ConfigError, ConfigType,
    DeclaredIndex, GROUP_CONFIGS, IndexColumn, InvalidOffsetReset, LAKE_ENABLE, LAKE_GLUE_DATABASE,
    LISTENER_PREFIX, ListenerOption, OffsetReset, PRIMARY_KEY, PRODUCE_FUNCTION, SKIP_BAD_RECORDS,
    SQL_INDEXES, SQL_TABLE, SkippedRecords, TLS_CONFIGS, TOPIC_CONFIGS, TopicConfig,
    primary_key_columns, primary_key_option,
};
pub use decision::{Now, Ticket, Waiter};
pub use duration::parse_duration_ms;
pub use epoch::{BrokerEpoch, ControllerEpoch, LeaderEpoch, ProducerEpoch};
pub use folder_identity::{FolderIdentity, InvalidFolderIdentity};
pub use id::{
    BrokerId, BucketOwner, ClusterId, DirectoryId, PartitionIndex, ProducerId, TopicId,
    TopicPartition,
};
pub use kind::ErrorKind;
pub use offset::{Offset, TimestampMs};

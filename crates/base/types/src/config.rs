//! Topic, broker and group options under Kafka's names. Each is defined once, with type, default,
//! range and documentation.

mod broker;
mod definition;
mod group;
mod indexes;
mod listener;
mod offset_reset;
mod primary_key;
mod skipped_records;
mod topic;

pub use broker::{BROKER_CONFIGS, BROKER_THROTTLES};
pub use definition::{ConfigDef, ConfigError, ConfigType};
pub use group::GROUP_CONFIGS;
pub use indexes::{DeclaredIndex, IndexColumn, SQL_INDEXES};
pub use listener::{LISTENER_PREFIX, ListenerOption, TLS_CONFIGS};
pub use offset_reset::{InvalidOffsetReset, OffsetReset};
pub use primary_key::{PRIMARY_KEY, primary_key_columns, primary_key_option};
pub use skipped_records::{SKIP_BAD_RECORDS, SkippedRecords};
pub use topic::{
    ADMIN_OPTIONS, LAKE_ENABLE, LAKE_GLUE_DATABASE, PRODUCE_FUNCTION, SQL_TABLE, TOPIC_CONFIGS,
    TopicConfig,
};

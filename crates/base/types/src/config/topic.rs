//! Topic options and their typed form.

use super::definition::ConfigType::{Boolean, Double, Int, List, Long, String as Text};
use super::{ConfigDef, ConfigError, PRIMARY_KEY, primary_key_columns};
use std::collections::BTreeMap;

const COMPRESSION: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];

/// Topic option that names the function which checks produced records.
pub const PRODUCE_FUNCTION: &str = "produce.function";

/// Topic option that marks the topics of `CREATE TABLE`.
pub const SQL_TABLE: &str = "sql.table";

/// Topic option that keeps a copy of the topic as an Iceberg table.
pub const LAKE_ENABLE: &str = "lake.enable";

/// Topic option that names the Glue database of the topic's Iceberg table.
pub const LAKE_GLUE_DATABASE: &str = "lake.glue.database";

/// Topic options that only an administrator can change: they use the node's credentials or secrets.
pub const ADMIN_OPTIONS: [&str; 4] = [
    LAKE_ENABLE,
    LAKE_GLUE_DATABASE,
    PRODUCE_FUNCTION,
    "remote.storage.enable",
];

/// Topic options, sorted by name.
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(
        "cleanup.policy",
        List,
        "delete",
        "Treatment of old segments: delete removes them by time and size, compact keeps the newest record of each key, and both can be combined. An empty value keeps everything.",
    )
    .one_of(&["delete", "compact"])
    .allow_empty()
    .synonym("log.cleanup.policy"),
    ConfigDef::new(
        "compression.gzip.level",
        Int,
        "-1",
        "Compression level, 1 to 9, when compression.type is gzip and a batch arrives with another codec; -1 is the codec's default. A higher value makes batches smaller and needs more CPU.",
    )
    .min(1)
    .max(9)
    .or(-1)
    .synonym("compression.gzip.level"),
    ConfigDef::new(
        "compression.lz4.level",
        Int,
        "9",
        "Accepted from 1 to 17 for compatibility with Kafka. It has no effect: LZ4 always uses the default level.",
    )
    .min(1)
    .max(17)
    .synonym("compression.lz4.level"),
    ConfigDef::new(
        "compression.type",
        Text,
        "producer",
        "Codec of stored batches. `producer` keeps each batch as it was sent; any other value recompresses batches that arrive with another codec.",
    )
    .one_of(COMPRESSION)
    .synonym("compression.type"),
    ConfigDef::new(
        "compression.zstd.level",
        Int,
        "3",
        "Compression level when compression.type is zstd and a batch arrives with another codec. A higher value makes batches smaller and needs more CPU.",
    )
    .min(-131_072)
    .max(22)
    .synonym("compression.zstd.level"),
    ConfigDef::new(
        "delete.retention.ms",
        Long,
        "86400000",
        "Time in milliseconds that a tombstone is kept after compaction. A higher value gives slow consumers longer to see a delete.",
    )
    .min(0)
    .synonym("log.cleaner.delete.retention.ms"),
    ConfigDef::new(
        "errors.deadletterqueue.group.enable",
        Boolean,
        "false",
        "Allows share groups to use this topic as their dead-letter topic (KIP-1191).",
    ),
    ConfigDef::new(
        "file.delete.delay.ms",
        Long,
        "60000",
        "Accepted for compatibility with Kafka. It has no effect: files are not kept.",
    )
    .min(0)
    .synonym("log.segment.delete.delay.ms"),
    ConfigDef::new(
        "flush.messages",
        Long,
        "1",
        "Number of unsynced records from which writes with acks=all and readers wait for the disk. With a higher value, a power failure can lose acknowledged records. Unless it is set, it has no limit while flush.ms is set. Internal topics always use 1.",
    )
    .min(1)
    .synonym("log.flush.interval.messages"),
    ConfigDef::new("flush.ms", Long, "9223372036854775807", "Time in milliseconds after which records are synced to disk. A value above 0 lets writes return before that, so a power failure can lose acknowledged records.")
        .min(0)
        .synonym("log.flush.interval.ms")
        .fallback_synonyms(&[("log.flush.scheduler.interval.ms", 1)]),
    ConfigDef::new(
        "follower.replication.throttled.replicas",
        List,
        "",
        "Followers that are throttled while they are out of sync: PARTITION:NODE, separated by commas, or *. New replicas are always throttled.",
    ),
    ConfigDef::new(
        "history.bytes",
        Long,
        "268435456",
        "Maximum size in bytes of the history in one partition of a table. A higher value lets a busy table remember for longer, and makes its scans slower.",
    )
    .min(0),
    ConfigDef::new(
        "history.ms",
        Long,
        "259200000",
        "Time in milliseconds for which a table keeps the earlier versions of its rows for queries of the past; 0 keeps none. It has no effect on a materialized view, or on a topic without a primary key.",
    )
    .min(0),
    ConfigDef::new(
        "index.interval.bytes",
        Int,
        "4096",
        "Bytes of log between two index entries. A higher value makes indexes smaller, and lookups read more of the log.",
    )
    .min(0)
    .synonym("log.index.interval.bytes"),
    ConfigDef::new(
        "lake.commit.interval.ms",
        Long,
        "300000",
        "Interval in milliseconds at which new records are committed to the topic's Iceberg table. A higher value needs fewer requests, and outside readers see records later.",
    )
    .min(1),
    ConfigDef::new(
        LAKE_ENABLE,
        Boolean,
        "false",
        "Keeps a copy of the topic as an Iceberg table in the object store, which SQL and outside programs read. Only an administrator can change the option.",
    ),
    ConfigDef::new(
        LAKE_GLUE_DATABASE,
        Text,
        "",
        "Database of AWS Glue in which the topic's Iceberg table is published. Only an administrator can change the option.",
    ),
    ConfigDef::new(
        "lake.partition.by",
        Text,
        "none",
        "Partitions the topic's Iceberg table by the records' timestamps in UTC, so that a query for a period opens only its files. A change rebuilds the table. A compacted topic refuses it.",
    )
    .one_of(&["none", "hour(_timestamp)", "day(_timestamp)", "month(_timestamp)"]),
    ConfigDef::new(
        "lake.raw.enable",
        Boolean,
        "true",
        "Keeps the bytes of each new record in the Iceberg table. Without them the files are smaller, but values that the schema does not hold are lost with the log. It has no effect on a compacted topic.",
    ),
    ConfigDef::new(
        "lake.retention.ms",
        Long,
        "-1",
        "Time in milliseconds that the Iceberg table keeps rows which the log has deleted, by their timestamps; -1 keeps them forever. It has no effect on a compacted topic.",
    )
    .min(-1),
    ConfigDef::new(
        "lake.snapshot.retention.ms",
        Long,
        "3600000",
        "Time in milliseconds that a replaced snapshot of the Iceberg table stays readable. It must cover the longest query. A higher value keeps more files.",
    )
    .min(0),
    ConfigDef::new(
        "leader.replication.throttled.replicas",
        List,
        "",
        "Leaders that throttle their followers that are out of sync: PARTITION:NODE, separated by commas, or *. New replicas are always throttled.",
    ),
    ConfigDef::new(
        "local.retention.bytes",
        Long,
        "-2",
        "Maximum size of a partition on local disk, in bytes, when the topic has remote storage; -2 uses retention.bytes of the topic, or else of the node.",
    )
    .min(-2)
    .synonym("log.local.retention.bytes"),
    ConfigDef::new(
        "local.retention.ms",
        Long,
        "-2",
        "Time in milliseconds that segments stay on local disk when the topic has remote storage; -2 uses retention.ms of the topic, or else of the node.",
    )
    .min(-2)
    .synonym("log.local.retention.ms"),
    ConfigDef::new(
        "max.compaction.lag.ms",
        Long,
        "9223372036854775807",
        "Records become eligible for compaction after this many milliseconds at the latest.",
    )
    .min(1)
    .synonym("log.cleaner.max.compaction.lag.ms"),
    ConfigDef::new(
        "max.message.bytes",
        Int,
        "1048588",
        "Maximum size of a record batch in bytes, after compression. A higher value lets one batch need more memory and time.",
    )
    .min(0)
    .synonym("message.max.bytes"),
    ConfigDef::new(
        "message.timestamp.after.max.ms",
        Long,
        "3600000",
        "Maximum time in milliseconds that a record's timestamp can be ahead of the broker's clock.",
    )
    .min(0)
    .synonym("log.message.timestamp.after.max.ms"),
    ConfigDef::new(
        "message.timestamp.before.max.ms",
        Long,
        "9223372036854775807",
        "Maximum time in milliseconds that a record's timestamp can be behind the broker's clock.",
    )
    .min(0)
    .synonym("log.message.timestamp.before.max.ms"),
    ConfigDef::new(
        "message.timestamp.type",
        Text,
        "CreateTime",
        "Timestamp of records: CreateTime keeps the producer's, LogAppendTime sets the broker's time at append.",
    )
    .one_of(&["CreateTime", "LogAppendTime"])
    .synonym("log.message.timestamp.type"),
    ConfigDef::new(
        "min.cleanable.dirty.ratio",
        Double,
        "0.5",
        "Minimum ratio of uncompacted log that triggers compaction, from 0 to 1. A lower value compacts more often.",
    )
    .min(0)
    .max(1)
    .synonym("log.cleaner.min.cleanable.ratio"),
    ConfigDef::new("min.compaction.lag.ms", Long, "0", "Minimum time in milliseconds that a record stays uncompacted.")
        .min(0)
        .synonym("log.cleaner.min.compaction.lag.ms"),
    ConfigDef::new(
        "min.insync.replicas",
        Int,
        "1",
        "Minimum number of in-sync replicas for a write with acks=all. Unless it is set, it is 2 for partitions with three or more replicas, and 1 for others. A higher value protects against more failures and refuses writes sooner.",
    )
    .min(1)
    .synonym("min.insync.replicas"),
    ConfigDef::new("preallocate", Boolean, "false", "Reserves the full size of a segment's file when the file is created.")
        .synonym("log.preallocate"),
    ConfigDef::new(
        PRIMARY_KEY,
        Text,
        "",
        "Columns of the primary key, separated by commas. A topic with this option is a table: SQL reads its current rows. The statement, source or view that makes the table sets it.",
    ),
    ConfigDef::new(
        PRODUCE_FUNCTION,
        Text,
        "",
        "Deployed function that keeps, rewrites or rejects each record before it is stored. A rejected record fails its batch. Only an administrator can change the option.",
    ),
    ConfigDef::new(
        "produce.schema.validation",
        Text,
        "none",
        "Parts of each record that must fit a schema of the subjects `<topic>-key` and `<topic>-value`. A record that does not fit fails its batch.",
    )
    .one_of(&["none", "value", "key-and-value"]),
    ConfigDef::new(
        "remote.log.copy.disable",
        Boolean,
        "false",
        "Stops copying segments to the object store. Segments that are already there stay readable until retention deletes them (KIP-950).",
    ),
    ConfigDef::new(
        "remote.log.delete.on.disable",
        Boolean,
        "false",
        "Confirms that setting remote.storage.enable to false deletes the topic's data in the object store (KIP-950).",
    ),
    ConfigDef::new(
        "remote.storage.enable",
        Boolean,
        "false",
        "Copies closed segments to the object store. With a tier.url, the node's retention then applies only to the local copies.",
    ),
    ConfigDef::new("retention.bytes", Long, "-1", "Maximum size of a partition in bytes; a negative value removes the limit.")
        .synonym("log.retention.bytes"),
    ConfigDef::new(
        "retention.from.arrival",
        Boolean,
        "true",
        "Counts the age of a record from its arrival if its timestamp is older. With false only timestamps count, as in Kafka, so a record with an old one can be deleted at once.",
    )
    .synonym("log.retention.from.arrival"),
    ConfigDef::new(
        "retention.hold.ms",
        Long,
        "2592000000",
        "Time in milliseconds that retention and compaction wait for a deployment or an Iceberg table that has not read the records; 0 never waits. A higher value allows longer pauses and needs more space.",
    )
    .min(0),
    ConfigDef::new("retention.ms", Long, "604800000", "Retention time in milliseconds; -1 keeps records forever.")
        .min(-1)
        .synonym("log.retention.ms")
        .fallback_synonyms(&[("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]),
    ConfigDef::new(
        "segment.bytes",
        Int,
        "1073741824",
        "Maximum size of a segment in bytes. A lower value creates more files and lets retention and offload work in smaller steps.",
    )
    .min(14)
    .synonym("log.segment.bytes"),
    ConfigDef::new(
        "segment.index.bytes",
        Int,
        "10485760",
        "Maximum size of a segment's index in bytes. A full index closes the segment.",
    )
    .min(4)
    .synonym("log.index.size.max.bytes"),
    ConfigDef::new(
        "segment.jitter.ms",
        Long,
        "0",
        "Maximum random reduction of segment.ms in milliseconds, so that segments do not all close at once.",
    )
    .min(0)
    .synonym("log.roll.jitter.ms")
    .fallback_synonyms(&[("log.roll.jitter.hours", 3_600_000)]),
    ConfigDef::new(
        "segment.ms",
        Long,
        "604800000",
        "Maximum age of an active segment in milliseconds. An older segment is closed even if it is not full.",
    )
    .min(1)
    .synonym("log.roll.ms")
    .fallback_synonyms(&[("log.roll.hours", 3_600_000)]),
    ConfigDef::new(
        super::SQL_INDEXES,
        List,
        "",
        "Indexes of a table or materialized view, such as `by_day day DESC id ASC`. CREATE INDEX and DROP INDEX change it.",
    ),
    ConfigDef::new(
        super::SKIP_BAD_RECORDS,
        Text,
        "",
        "Lets queries skip records that do not fit the schema, instead of failing: `all`, or those up to an offset in each partition, such as `0:17,2:5`.",
    ),
    ConfigDef::new(
        SQL_TABLE,
        Boolean,
        "false",
        "Allows DROP TABLE, TRUNCATE and ALTER TABLE on the topic. CREATE TABLE sets it.",
    ),
    ConfigDef::new(
        "unclean.leader.election.enable",
        Boolean,
        "false",
        "Allows a replica that is not in sync to become leader. This can lose acknowledged records.",
    )
    .synonym("unclean.leader.election.enable"),
];

/// Parsed options of one topic: its overrides on top of the defaults. Times are in milliseconds,
/// sizes in bytes.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    pub compact: bool,
    pub delete: bool,
    pub compression_gzip_level: i32,
    pub compression_lz4_level: i32,
    pub compression_type: String,
    pub compression_zstd_level: i32,
    pub delete_retention_ms: i64,
    /// Without the option, this is 1, or has no limit if `flush.ms` asks for syncs by time.
    pub flush_messages: i64,
    pub is_flush_messages_set: bool,
    pub flush_ms: i64,
    pub history_bytes: i64,
    pub history_ms: i64,
    pub index_interval_bytes: i32,
    pub lake_commit_interval_ms: i64,
    pub lake_enable: bool,
    pub lake_glue_database: Option<String>,
    /// Name of the transform in `lake.partition.by`, such as `day`.
    pub lake_partition_by: Option<String>,
    pub lake_retention_ms: i64,
    pub lake_raw_enable: bool,
    pub lake_snapshot_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub local_retention_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub max_message_bytes: i32,
    pub message_timestamp_after_max_ms: i64,
    pub message_timestamp_before_max_ms: i64,
    /// Set if `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    /// `None` if the option is not set. Its default depends on the replicas of a partition.
    pub min_insync_replicas: Option<usize>,
    pub preallocate: bool,
    /// Columns of the key of a table. Other topics have none.
    pub primary_key: Vec<String>,
    pub produce_function: Option<String>,
    /// Set if `produce.schema.validation` includes keys.
    pub validates_keys: bool,
    /// Set if `produce.schema.validation` includes values.
    pub validates_values: bool,
    pub remote_log_copy_disable: bool,
    pub remote_log_delete_on_disable: bool,
    pub remote_storage_enable: bool,
    pub retention_bytes: i64,
    pub retention_from_arrival: bool,
    pub retention_hold_ms: i64,
    pub retention_ms: i64,
    pub segment_bytes: i32,
    pub segment_index_bytes: i32,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    pub unclean_leader_election_enable: bool,
}

impl Default for TopicConfig {
    fn default() -> Self {
        Self::parse(&BTreeMap::new())
            .expect("every default passes its own check: a test walks them")
    }
}

impl TopicConfig {
    /// Returns whether a schema or a function checks the records before they are stored.
    #[must_use]
    pub const fn checks_records(&self) -> bool {
        self.validates_values || self.produce_function.is_some()
    }

    /// Returns the definition of the option `name`.
    ///
    /// # Errors
    /// Returns [`ConfigError::UnknownOf`] if there is none.
    pub fn definition(name: &str) -> Result<&'static ConfigDef, ConfigError> {
        TOPIC_CONFIGS
            .iter()
            .find(|def| def.name == name)
            .ok_or_else(|| ConfigError::UnknownOf {
                resource: "topic".into(),
                name: name.to_owned(),
            })
    }

    /// Normalizes the overrides of a topic for storage and responses (see
    /// [`ConfigDef::normalize`]).
    ///
    /// # Errors
    /// Returns an error for the first unknown name or invalid value.
    pub fn normalize(
        overrides: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, ConfigError> {
        overrides
            .iter()
            .map(|(name, value)| Ok((name.clone(), Self::definition(name)?.normalize(value)?)))
            .collect()
    }

    /// Parses the overrides of a topic on top of the defaults.
    ///
    /// # Errors
    /// Returns an error for the first unknown name or invalid value.
    pub fn parse(overrides: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let values = Values(Self::normalize(overrides)?);
        super::SkippedRecords::of(overrides)?;
        let flush_messages = values.parsed_if_set("flush.messages")?;
        let flush_ms = values.parsed("flush.ms")?;
        let syncs_by_time = (1..i64::MAX).contains(&flush_ms);
        Ok(Self {
            compact: values
                .text("cleanup.policy")?
                .split(',')
                .any(|policy| policy == "compact"),
            delete: values
                .text("cleanup.policy")?
                .split(',')
                .any(|policy| policy == "delete"),
            compression_gzip_level: values.parsed("compression.gzip.level")?,
            compression_lz4_level: values.parsed("compression.lz4.level")?,
            compression_type: values.text("compression.type")?.to_owned(),
            compression_zstd_level: values.parsed("compression.zstd.level")?,
            delete_retention_ms: values.parsed("delete.retention.ms")?,
            flush_messages: flush_messages.unwrap_or(if syncs_by_time { i64::MAX } else { 1 }),
            is_flush_messages_set: flush_messages.is_some(),
            flush_ms,
            history_bytes: values.parsed("history.bytes")?,
            history_ms: values.parsed("history.ms")?,
            index_interval_bytes: values.parsed("index.interval.bytes")?,
            lake_commit_interval_ms: values.parsed("lake.commit.interval.ms")?,
            lake_enable: values.parsed(LAKE_ENABLE)?,
            lake_glue_database: Some(values.text(LAKE_GLUE_DATABASE)?.to_owned())
                .filter(|name| !name.is_empty()),
            lake_partition_by: values
                .text("lake.partition.by")?
                .strip_suffix("(_timestamp)")
                .map(str::to_owned),
            lake_raw_enable: values.parsed("lake.raw.enable")?,
            lake_retention_ms: values.parsed("lake.retention.ms")?,
            lake_snapshot_retention_ms: values.parsed("lake.snapshot.retention.ms")?,
            local_retention_bytes: values.parsed("local.retention.bytes")?,
            local_retention_ms: values.parsed("local.retention.ms")?,
            max_compaction_lag_ms: values.parsed("max.compaction.lag.ms")?,
            max_message_bytes: values.parsed("max.message.bytes")?,
            message_timestamp_after_max_ms: values.parsed("message.timestamp.after.max.ms")?,
            message_timestamp_before_max_ms: values.parsed("message.timestamp.before.max.ms")?,
            log_append_time: values.text("message.timestamp.type")? == "LogAppendTime",
            min_cleanable_dirty_ratio: values.parsed("min.cleanable.dirty.ratio")?,
            min_compaction_lag_ms: values.parsed("min.compaction.lag.ms")?,
            min_insync_replicas: values.parsed_if_set("min.insync.replicas")?,
            preallocate: values.parsed("preallocate")?,
            primary_key: primary_key_columns(values.text(PRIMARY_KEY)?),
            produce_function: Some(values.text(PRODUCE_FUNCTION)?.to_owned())
                .filter(|name| !name.is_empty()),
            validates_keys: values.text("produce.schema.validation")? == "key-and-value",
            validates_values: values.text("produce.schema.validation")? != "none",
            remote_log_copy_disable: values.parsed("remote.log.copy.disable")?,
            remote_log_delete_on_disable: values.parsed("remote.log.delete.on.disable")?,
            remote_storage_enable: values.parsed("remote.storage.enable")?,
            retention_bytes: values.parsed("retention.bytes")?,
            retention_from_arrival: values.parsed("retention.from.arrival")?,
            retention_hold_ms: values.parsed("retention.hold.ms")?,
            retention_ms: values.parsed("retention.ms")?,
            segment_bytes: values.parsed("segment.bytes")?,
            segment_index_bytes: values.parsed("segment.index.bytes")?,
            segment_jitter_ms: values.parsed("segment.jitter.ms")?,
            segment_ms: values.parsed("segment.ms")?,
            unclean_leader_election_enable: values.parsed("unclean.leader.election.enable")?,
        })
    }
}

struct Values(BTreeMap<String, String>);

impl Values {
    fn text(&self, name: &str) -> Result<&str, ConfigError> {
        let def = TopicConfig::definition(name)?;
        Ok(self.0.get(name).map_or(def.default, String::as_str))
    }

    fn parsed_if_set<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, ConfigError> {
        self.0
            .contains_key(name)
            .then(|| self.parsed(name))
            .transpose()
    }

    fn parsed<T: std::str::FromStr>(&self, name: &str) -> Result<T, ConfigError> {
        let value = self.text(name)?;
        let def = TopicConfig::definition(name)?;
        value.parse().map_err(|_| ConfigError::Value {
            name: def.name.to_owned(),
            value: value.to_owned(),
            expected: format!("{:?}", def.kind),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_passes_its_own_check() {
        for def in TOPIC_CONFIGS {
            assert!(def.normalize(def.default).is_ok(), "{}", def.name);
        }
        assert_eq!(TopicConfig::default().retention_ms, 604_800_000);
    }

    #[test]
    fn names_are_sorted() {
        assert!(
            TOPIC_CONFIGS
                .windows(2)
                .all(|pair| pair[0].name < pair[1].name)
        );
    }

    #[test]
    fn an_unknown_name_is_named() {
        let overrides = BTreeMap::from([("retention".to_owned(), "1".to_owned())]);
        assert_eq!(
            TopicConfig::parse(&overrides),
            Err(ConfigError::UnknownOf {
                resource: "topic".into(),
                name: "retention".into()
            })
        );
    }

    #[test]
    fn range_errors_name_the_valid_range() {
        let overrides = BTreeMap::from([("segment.bytes".to_owned(), "3".to_owned())]);
        let error = TopicConfig::parse(&overrides).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid value \"3\" for configuration segment.bytes: expected an integer from 14 to 2147483647"
        );
    }

    #[test]
    fn levels_have_kafkas_ranges() {
        for (name, taken, refused) in [
            (
                "compression.gzip.level",
                ["-1", "1", "9"],
                ["0", "10", "-2"],
            ),
            ("compression.lz4.level", ["1", "9", "17"], ["0", "18", "-1"]),
            (
                "compression.zstd.level",
                ["-131072", "0", "22"],
                ["-131073", "23", "x"],
            ),
        ] {
            let check = |level: &str| TopicConfig::definition(name).unwrap().normalize(level);
            assert!(taken.iter().all(|level| check(level).is_ok()), "{name}");
            assert!(refused.iter().all(|level| check(level).is_err()), "{name}");
        }
    }

    #[test]
    fn values_are_normalized_as_in_kafka() {
        for (name, given, kept) in [
            ("retention.ms", " +05 ", "5"),
            ("preallocate", " TRUE", "true"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            ("compression.type", " lz4 ", "lz4"),
            (
                "cleanup.policy",
                "delete , compact,delete",
                "delete,compact",
            ),
            ("cleanup.policy", " ", ""),
        ] {
            assert_eq!(
                TopicConfig::definition(name)
                    .unwrap()
                    .normalize(given)
                    .as_deref(),
                Ok(kept),
                "{name}"
            );
        }
    }

    #[test]
    fn cleanup_policy_takes_both_values_or_none() {
        let policies = |value: &str| {
            let overrides = BTreeMap::from([("cleanup.policy".to_owned(), value.to_owned())]);
            TopicConfig::parse(&overrides).map(|config| (config.compact, config.delete))
        };
        assert_eq!(policies("compact, delete"), Ok((true, true)));
        assert_eq!(policies(""), Ok((false, false)));
        assert!(policies("compact,").is_err());
    }
}

//! The options that an object needs in the topics that it owns.

use millstream_types::TopicConfig;

/// A property of a topic, without which its owner would fail or lose records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicNeed {
    /// The topic keeps the newest record of each key, and deletes none of these.
    Compacted,
    /// Records need no key, and do not replace each other.
    NotCompacted,
    /// No record is ever deleted.
    Complete,
    /// Records have the time of their append.
    AppendTime,
    /// The topic takes batches as large as it does now.
    LargeBatches,
    /// The topic neither rejects nor rewrites a record for its content or its time.
    Unchecked,
}

impl TopicNeed {
    /// Options with which a topic keeps every record, whatever the node's defaults are.
    pub const COMPLETE_OPTIONS: &[(&str, &str)] = &[
        ("cleanup.policy", "delete"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];

    /// Returns the options that the owner needs, if a change takes them away. A topic that lacks
    /// them already can still be changed.
    #[must_use]
    pub fn broken_by(self, before: &TopicConfig, after: &TopicConfig) -> Option<String> {
        let loses = |has: fn(&TopicConfig) -> bool| has(before) && !has(after);
        let lowers = |limit: fn(&TopicConfig) -> i64| limit(after) < limit(before);
        let needed = match self {
            Self::Compacted if loses(|it| it.compact && !it.delete) => "cleanup.policy=compact",
            Self::NotCompacted if loses(|it| !it.compact) => "cleanup.policy=delete",
            Self::Complete if loses(keeps_all) => "retention.ms=-1 and retention.bytes=-1",
            Self::Complete if loses(|it| it.remote_storage_enable) => {
                "remote.storage.enable=true for its cold records (remote.log.copy.disable=true stops the uploads)"
            }
            Self::AppendTime if loses(|it| it.log_append_time) => {
                "message.timestamp.type=LogAppendTime"
            }
            Self::LargeBatches if lowers(batch_bytes_max) => {
                let bytes = batch_bytes_max(before);
                return Some(format!(
                    "max.message.bytes and segment.bytes of at least {bytes}"
                ));
            }
            Self::Unchecked if loses(|it| !it.checks_records()) => {
                "a topic without produce.function and produce.schema.validation"
            }
            Self::Unchecked if lowers(|it| it.message_timestamp_before_max_ms) => {
                "its message.timestamp.before.max.ms"
            }
            Self::Unchecked if lowers(|it| it.message_timestamp_after_max_ms) => {
                "its message.timestamp.after.max.ms"
            }
            _ => return None,
        };
        Some(needed.to_owned())
    }
}

const fn keeps_all(config: &TopicConfig) -> bool {
    !config.delete || (config.retention_ms < 0 && config.retention_bytes < 0)
}

fn batch_bytes_max(config: &TopicConfig) -> i64 {
    config.max_message_bytes.min(config.segment_bytes).into()
}

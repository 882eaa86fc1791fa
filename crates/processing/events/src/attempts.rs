//! Internal topic with the failed HTTP attempts of the last seven days, by bus and event id.

use crate::retry_topic::only_partition;
use millstream_record::Columns;
use millstream_task::{Error, Topics};
use millstream_types::TimestampMs;
use millstream_types::internal_topics::RULE_ATTEMPTS_TOPIC;
use serde::{Deserialize, Serialize};

const CONFIGS: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "604800000"),
    ("segment.ms", "86400000"),
];

#[derive(Serialize, Deserialize)]
pub struct FailedAttempt {
    pub time: String,
    pub rule: String,
    pub target: String,
    /// HTTP status, if the endpoint responded.
    pub status: Option<u16>,
    pub error: String,
}

impl FailedAttempt {
    pub async fn store(
        &self,
        topics: &dyn Topics,
        key: &str,
        now: TimestampMs,
    ) -> Result<(), Error> {
        let mut records = Columns::default();
        let value = serde_json::to_vec(self).unwrap_or_default();
        records.push(now.0, Some(key.as_bytes()), Some(&value), []);
        let partition = only_partition(topics, RULE_ATTEMPTS_TOPIC, &CONFIGS).await?;
        topics.append(partition, &records).await.map(drop)
    }
}

pub fn key(bus: &str, id: &str) -> String {
    format!("{bus}/{id}")
}

pub fn format_time(time_ms: i64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

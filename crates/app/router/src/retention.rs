//! Retention of a new topic whose records keep the timestamps that they have in other topics.

use millstream_types::TopicConfig;
use std::collections::BTreeMap;

/// Returns the options with which a topic deletes no record earlier than one of its inputs, and none
/// earlier than with the `defaults`.
pub(crate) fn outlasting(
    inputs: &[&TopicConfig],
    defaults: &TopicConfig,
) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    let mut raise = |name: &'static str, of: fn(&TopicConfig) -> i64| {
        let limit = |config: &TopicConfig| match of(config) {
            limit if config.delete && limit >= 0 => limit,
            _ => i64::MAX,
        };
        let highest = inputs.iter().map(|input| limit(input)).max();
        if let Some(highest) = highest.filter(|highest| *highest > limit(defaults)) {
            let value = if highest == i64::MAX { -1 } else { highest };
            options.insert(name, value.to_string());
        }
    };
    raise("retention.ms", |config| config.retention_ms);
    raise("retention.bytes", |config| config.retention_bytes);
    // A retention that was chosen for an object store would fill the disks.
    if let Some(cold) = inputs.iter().find(|input| input.remote_storage_enable)
        && !options.is_empty()
        && !defaults.compact
    {
        options.extend([
            ("remote.storage.enable", "true".to_owned()),
            ("local.retention.ms", cold.local_retention_ms.to_string()),
            (
                "local.retention.bytes",
                cold.local_retention_bytes.to_string(),
            ),
        ]);
    }
    options
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn an_output_keeps_records_as_long_as_its_inputs_and_the_defaults() {
        let config = |text: &str| TopicConfig::parse(&options(text)).unwrap();
        let cold = "retention.ms=-1 remote.storage.enable=true local.retention.ms=5 local.retention.bytes=-2";
        for (inputs, defaults, expected) in [
            (["", ""], "", ""),
            (["retention.ms=5", "retention.ms=7"], "", ""),
            (
                ["retention.ms=5", "retention.ms=7"],
                "retention.ms=6",
                "retention.ms=7",
            ),
            (["", "retention.ms=-1"], "", "retention.ms=-1"),
            (["", "cleanup.policy=compact"], "", "retention.ms=-1"),
            (["", "message.timestamp.type=LogAppendTime"], "", ""),
            (["", ""], "retention.bytes=9", "retention.bytes=-1"),
            (["", "retention.ms=-1"], "cleanup.policy=compact", ""),
            (["", "remote.storage.enable=true"], "", ""),
            (["", cold], "", cold),
        ] {
            let [one, other] = inputs.map(config);
            let found = outlasting(&[&one, &other], &config(defaults));
            assert_eq!(found, options(expected), "{inputs:?} {defaults}");
        }
    }
}

//! Options of replication throttles (KIP-73): the replicas that they apply to, and the rates.

use crate::{Error, Image, Partition, Topic};
use millstream_types::{BROKER_THROTTLES, BrokerId, ConfigError, PartitionIndex};
use std::collections::BTreeMap;

/// Broker option that limits the bytes per second sent to throttled replicas.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// Broker option that limits the bytes per second received by throttled replicas.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Value of [`LEADER_RATE`] or [`FOLLOWER_RATE`] on a broker.
#[must_use]
pub fn rate(image: &Image, broker: BrokerId, option: &str) -> u64 {
    let definition = BROKER_THROTTLES.iter().find(|one| one.name == option);
    let text = image
        .broker_option(broker, option)
        .or(definition.map(|one| one.default));
    text.and_then(|text| text.trim().parse().ok())
        .unwrap_or(u64::MAX)
}

/// Returns whether a follower copies at a limited rate. It never does while the partition refuses
/// writes for lack of in-sync replicas.
#[must_use]
pub fn applies(
    topic: &Topic,
    (index, state): (PartitionIndex, &Partition),
    follower: BrokerId,
) -> bool {
    let lists = |option: &str, broker: BrokerId| {
        topic.overrides.get(option).is_some_and(|list| {
            list == "*"
                || list
                    .split(',')
                    .any(|item| parse(item) == Some((index, broker)))
        })
    };
    !state.isr.contains(&follower)
        && state.isr.len() >= topic.min_isr(state)
        && (state.adding.contains(&follower)
            || lists(FOLLOWER_REPLICAS, follower)
            || lists(LEADER_REPLICAS, state.leader))
}

/// Checks the lists of throttled replicas among the options of a topic.
pub(crate) fn check(overrides: &BTreeMap<String, String>) -> Result<(), Error> {
    for name in [LEADER_REPLICAS, FOLLOWER_REPLICAS] {
        let Some(list) = overrides.get(name) else {
            continue;
        };
        if !matches!(list.trim(), "" | "*") && list.split(',').any(|item| parse(item).is_none()) {
            return Err(Error::InvalidConfig(ConfigError::Value {
                name: name.to_owned(),
                value: list.clone(),
                expected: "PARTITION:NODE, separated by commas, or *".to_owned(),
            }));
        }
    }
    Ok(())
}

fn parse(item: &str) -> Option<(PartitionIndex, BrokerId)> {
    let (index, broker) = item.trim().split_once(':')?;
    Some((
        PartitionIndex(index.parse().ok()?),
        BrokerId(broker.parse().ok()?),
    ))
}

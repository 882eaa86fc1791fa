//! Changes of topic, broker and group options by Kafka's rules.

use crate::election::RecordLoss;
use crate::record::{BrokerConfigRecord, GroupConfigRecord, TopicConfigRecord};
use crate::topics::{TopicRef, find};
use crate::{Decision, Error, Image, Record, leaders};
use millstream_types::internal_topics::{AUDIT_TOPIC, is_internal, is_reserved};
use millstream_types::{
    BROKER_CONFIGS, BROKER_THROTTLES, BrokerId, ConfigDef, ConfigError, ConfigType, DeclaredIndex,
    GROUP_CONFIGS, InvalidOffsetReset, ListenerOption, OffsetReset, SQL_INDEXES, TOPIC_CONFIGS,
    TopicConfig,
};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Group options with a default and limits on the broker, as prefix and suffix of the name. The
/// broker options are `group.PREFIX.SUFFIX`, `group.PREFIX.min.SUFFIX` and
/// `group.PREFIX.max.SUFFIX`.
const BOUNDED_GROUP_OPTIONS: [(&str, &str); 9] = [
    ("consumer", "session.timeout.ms"),
    ("consumer", "heartbeat.interval.ms"),
    ("consumer", "assignment.interval.ms"),
    ("share", "session.timeout.ms"),
    ("share", "heartbeat.interval.ms"),
    ("share", "assignment.interval.ms"),
    ("share", "record.lock.duration.ms"),
    ("share", "delivery.count.limit"),
    ("share", "partition.max.record.locks"),
];
/// Maximum number of indexes of one table.
const INDEXES_MAX: usize = 32;
pub const MIN_IN_SYNC: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
const OFFSET_RESET: &str = "share.auto.offset.reset";

/// Owner of options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    Topic(TopicRef),
    /// A broker, or `None` for the defaults of all brokers.
    Broker(Option<BrokerId>),
    /// A group. It does not have to exist.
    Group(String),
}

/// Change of one option.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alter {
    /// Kafka's name of the option.
    pub name: String,
    pub operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Sets the value.
    Set(String),
    /// Restores the default.
    Delete,
    /// Adds comma-separated items to a list.
    Append(String),
    /// Removes comma-separated items from a list.
    Subtract(String),
}

/// Request to change some options of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementalAlter {
    pub resource: Resource,
    pub changes: Vec<Alter>,
    /// Checks the request without changing options.
    pub validate_only: bool,
}

/// Request to replace all options of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replace {
    pub resource: Resource,
    pub options: BTreeMap<String, String>,
    /// Checks the request without changing options.
    pub validate_only: bool,
}

/// Changes the given options and keeps all others (Kafka's IncrementalAlterConfigs).
///
/// # Errors
/// The resource is unknown, an option is unknown or occurs twice, or a value is invalid.
pub fn incremental_alter(
    image: &Image,
    resource: &Resource,
    changes: &[Alter],
    validate_only: bool,
) -> Result<Decision<()>, Error> {
    // Like Kafka, check the values before the resource.
    let before = current(image, resource);
    let mut after = before.as_ref().ok().cloned().unwrap_or_default();
    let mut seen = BTreeSet::new();
    for change in changes {
        if !seen.insert(change.name.as_str()) {
            return Err(Error::InvalidRequest {
                reason: format!("the option {:?} appears twice", change.name),
            });
        }
        let definition = match (definition(resource, &change.name), &change.operation) {
            (Ok(definition), _) => definition,
            // Deleting an option that is not set succeeds, even if the option is unknown.
            (Err(_), Operation::Delete) => {
                after.remove(&change.name);
                continue;
            }
            (Err(error), _) => return Err(error),
        };
        let inherited = || inherited(image, resource, definition);
        let applied = apply(
            definition,
            after.get(&change.name).cloned(),
            inherited,
            &change.operation,
        );
        match applied.map_err(|error| map_broker_error(resource, &change.name, error))? {
            Some(value) => after.insert(change.name.clone(), value),
            None => after.remove(&change.name),
        };
    }
    decide_changes(image, resource, &before?, &after, validate_only)
}

/// Checks that append and subtract are used only for known options of type list. Kafka checks this
/// before the resource.
///
/// # Errors
/// An option is unknown or is not a list.
pub fn check_lists(resource: &Resource, changes: &[Alter]) -> Result<(), Error> {
    let mut of_lists = changes.iter().filter(|change| {
        matches!(
            change.operation,
            Operation::Append(_) | Operation::Subtract(_)
        )
    });
    of_lists.try_for_each(|change| check_is_list(definition(resource, &change.name)?))
}

fn check_is_list(definition: &ConfigDef) -> Result<(), Error> {
    match definition.kind {
        ConfigType::List => Ok(()),
        _ => Err(Error::ConfigRefused {
            reason: format!(
                "can't append to key {} because its type is not LIST: set it instead",
                definition.name
            ),
        }),
    }
}

/// Replaces all options of a resource. Options that are not given get their default (Kafka's
/// AlterConfigs).
///
/// # Errors
/// As [`incremental_alter`].
pub fn replace(
    image: &Image,
    resource: &Resource,
    options: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<Decision<()>, Error> {
    let normal = |(name, value): (&String, &String)| {
        let value = definition(resource, name)?
            .normalize(value)
            .map_err(|error| map_broker_error(resource, name, error.into()))?;
        Ok((name.clone(), value))
    };
    let after = options.iter().map(normal);
    let mut after: BTreeMap<_, _> = after.collect::<Result<_, Error>>()?;
    let before = current(image, resource)?;
    // A tool that sets a topic's options does not know its key, and must not turn a table into a log.
    for option in [millstream_types::PRIMARY_KEY, SQL_INDEXES] {
        if let Some((name, value)) = before.get_key_value(option) {
            after.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    let decision = decide_changes(image, resource, &before, &after, validate_only)?;
    options
        .keys()
        .try_for_each(|name| check_cluster_wide(resource, name))?;
    Ok(decision)
}

/// Rejects `min.insync.replicas` for a single broker, because it must not depend on which broker
/// leads a partition. Callers of [`incremental_alter`] must call this themselves, because brokers
/// make all other checks first.
///
/// # Errors
/// [`Error::ConfigRefused`].
pub fn check_cluster_wide(resource: &Resource, name: &str) -> Result<(), Error> {
    match resource {
        Resource::Broker(Some(broker)) if name == MIN_IN_SYNC => {
            let reason = format!(
                "{name} can't be set for broker {broker} alone: set it for all brokers, without a broker id"
            );
            Err(Error::ConfigRefused { reason })
        }
        _ => Ok(()),
    }
}

/// Returns the option whose default differs in a topic with remote storage, and that default. The
/// active segment can't leave the disk, and a new replica copies it, so it is kept small.
#[must_use]
pub fn tiered_default(
    overrides: &BTreeMap<String, String>,
) -> Option<(&'static str, &'static str)> {
    let enabled = overrides.get("remote.storage.enable")?.trim();
    enabled
        .eq_ignore_ascii_case("true")
        .then_some(("segment.bytes", "134217728"))
}

/// Checks a topic's options individually and in combination.
///
/// # Errors
/// [`Error::InvalidConfig`] or [`Error::ConfigRefused`].
pub fn check_topic(
    image: &Image,
    overrides: &BTreeMap<String, String>,
) -> Result<TopicConfig, Error> {
    crate::throttles::check(overrides)?;
    let config = image.topic_config(overrides)?;
    let refuse = |reason: &str| {
        Err(Error::ConfigRefused {
            reason: reason.to_owned(),
        })
    };
    // An older node could not replay these options.
    for (option, level) in [
        (
            "retention.from.arrival",
            millstream_upgrade::LEVEL_OF_SAFE_DEFAULTS,
        ),
        (
            millstream_types::PRIMARY_KEY,
            millstream_upgrade::LEVEL_OF_TABLES,
        ),
        (SQL_INDEXES, millstream_upgrade::LEVEL_OF_INDEXES),
        ("history.ms", millstream_upgrade::LEVEL_OF_HISTORY),
        ("history.bytes", millstream_upgrade::LEVEL_OF_HISTORY),
        (
            millstream_types::SKIP_BAD_RECORDS,
            millstream_upgrade::LEVEL_OF_WHOLE_VALUES,
        ),
    ] {
        if overrides.contains_key(option) && image.feature_level() < level {
            return refuse(&format!(
                "{option} can't be set until all nodes run this version; finish the upgrade first"
            ));
        }
    }
    check_indexes(overrides.get(SQL_INDEXES).map_or("", String::as_str))?;
    if config.remote_storage_enable && config.compact {
        return refuse(
            "remote.storage.enable can't be true for a compacted topic, which stays on the disks; the backup or lake.enable=true keeps a copy of it in the object store",
        );
    }
    if config.lake_partition_by.is_some() && config.compact {
        return refuse(
            "a compacted topic gets an upsert table, which can't have partitions; set lake.partition.by=none, or use hour(_timestamp), day(_timestamp) or month(_timestamp) on a topic with cleanup.policy=delete",
        );
    }
    if config.remote_storage_enable && exceeds(config.local_retention_ms, config.retention_ms) {
        return refuse(
            "local.retention.ms is longer than retention.ms; the local retention can't exceed the total one",
        );
    }
    if config.remote_storage_enable && exceeds(config.local_retention_bytes, config.retention_bytes)
    {
        return refuse(
            "local.retention.bytes is larger than retention.bytes; the local retention can't exceed the total one",
        );
    }
    // Without copies to remote storage, the local retention must equal the total retention.
    let differs = |local, whole| local != -2 && local != whole;
    let is_read_only = config.remote_storage_enable && config.remote_log_copy_disable;
    if is_read_only && differs(config.local_retention_ms, config.retention_ms) {
        return refuse(
            "with remote.log.copy.disable, local.retention.ms must equal retention.ms, or be -2",
        );
    }
    if is_read_only && differs(config.local_retention_bytes, config.retention_bytes) {
        return refuse(
            "with remote.log.copy.disable, local.retention.bytes must equal retention.bytes, or be -2",
        );
    }
    if config.min_compaction_lag_ms > config.max_compaction_lag_ms {
        return refuse("min.compaction.lag.ms is longer than max.compaction.lag.ms");
    }
    Ok(config)
}

fn check_indexes(option: &str) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    for item in option.split_terminator(',') {
        let reason = match DeclaredIndex::parse(item).map(|index| names.insert(index.name)) {
            Some(true) if names.len() <= INDEXES_MAX => continue,
            Some(true) => format!(
                "a table can have {INDEXES_MAX} indexes, because each is a copy of its rows on every node; drop one first"
            ),
            Some(false) => format!("two indexes have the name of {item:?}; choose another name"),
            None => format!(
                "{SQL_INDEXES} has {item:?}, expected a name and then columns with ASC or DESC; use CREATE INDEX"
            ),
        };
        return Err(Error::ConfigRefused { reason });
    }
    Ok(())
}

/// Rejects a change that disables remote storage, unless it explicitly allows the deletion of the
/// remote data (KIP-950).
fn check_disabling_remote_storage(
    before: &BTreeMap<String, String>,
    after: &TopicConfig,
) -> Result<(), Error> {
    let was_on = before
        .get("remote.storage.enable")
        .is_some_and(|value| value == "true");
    if was_on && !after.remote_storage_enable && !after.remote_log_delete_on_disable {
        let reason = "turning remote.storage.enable off deletes the data in the object store: also set remote.log.delete.on.disable=true, \
                      or leave it on and set remote.log.copy.disable=true to keep the data readable"
            .to_owned();
        return Err(Error::ConfigRefused { reason });
    }
    Ok(())
}

/// Rejects a change by which an internal topic would delete or refuse the state in it.
/// Groups would lose their offsets, and deployments would write their outputs again.
fn check_keeps_state(topic: &str, before: &TopicConfig, after: &TopicConfig) -> Result<(), Error> {
    let has_state = is_internal(topic) && topic != AUDIT_TOPIC;
    let expires = |config: &TopicConfig| {
        config.delete && (config.retention_ms >= 0 || config.retention_bytes >= 0)
    };
    let deletes = (expires(after) && !expires(before))
        || (after.compact && !before.compact)
        || (before.remote_storage_enable && !after.remote_storage_enable);
    let refuses = after.max_message_bytes < before.max_message_bytes
        || after.message_timestamp_before_max_ms < before.message_timestamp_before_max_ms;
    let harm = if has_state && deletes {
        "delete: keep its cleanup.policy, retention and remote.storage.enable"
    } else if has_state && refuses && is_reserved(topic) {
        "refuse: keep its max.message.bytes and message.timestamp.before.max.ms"
    } else {
        return Ok(());
    };
    let reason =
        format!("topic {topic:?} stores the node's internal state, which this change would {harm}");
    Err(Error::ConfigRefused { reason })
}

fn number(text: &str) -> i64 {
    text.trim().parse().unwrap_or(0)
}

/// Range that the broker allows for one of the [`BOUNDED_GROUP_OPTIONS`] options.
fn allowed(image: &Image, kind: &str, part: &str) -> RangeInclusive<i64> {
    let limit = |which: &str| {
        let name = format!("group.{kind}.{which}.{part}");
        let default = broker_definition(&name).map_or("", |definition| definition.default);
        number(
            image
                .static_configs()
                .get(&name)
                .map_or(default, String::as_str),
        )
    };
    limit("min")..=limit("max")
}

/// Checks that a broker's defaults for groups are within its own limits.
fn check_broker(image: &Image, options: &BTreeMap<String, String>) -> Result<(), Error> {
    for (kind, part) in BOUNDED_GROUP_OPTIONS {
        let name = format!("group.{kind}.{part}");
        let allowed = allowed(image, kind, part);
        if let Some(value) = options
            .get(&name)
            .filter(|value| !allowed.contains(&number(value)))
        {
            let (min, max) = allowed.into_inner();
            let reason = format!(
                "{name}={value} is outside of the broker's limits for groups, {min} to {max}"
            );
            return Err(Error::InvalidRequest { reason });
        }
    }
    Ok(())
}

/// Checks the retention defaults for topics after a change of broker options: the local retention
/// must not exceed the total one. [`check_topic`] checks topics with their own remote storage
/// options.
fn check_local_defaults(image: &Image, changes: &[Record]) -> Result<(), Error> {
    let affects_retention = |change: &Record| matches!(change, Record::BrokerConfig(change) if change.name.contains("retention"));
    if !changes.iter().any(affects_retention) {
        return Ok(());
    }
    let mut next = image.clone();
    next.replay_all(changes)?;
    let config = next.topic_config(&BTreeMap::new())?;
    for (what, local, whole) in [
        ("ms", config.local_retention_ms, config.retention_ms),
        (
            "bytes",
            config.local_retention_bytes,
            config.retention_bytes,
        ),
    ] {
        if exceeds(local, whole) {
            let reason = format!(
                "log.local.retention.{what} ({local}) is more than log.retention.{what} ({whole})"
            );
            return Err(Error::InvalidRequest { reason });
        }
    }
    Ok(())
}

/// Checks the options of a group: they must be within the broker's limits, and the session timeout
/// must be longer than the heartbeat interval.
fn check_group(image: &Image, options: &BTreeMap<String, String>) -> Result<(), Error> {
    let of = |name: &str| {
        let definition = GROUP_CONFIGS
            .iter()
            .find(|definition| definition.name == name);
        definition.map_or(0, |definition| {
            number(
                options
                    .get(name)
                    .map_or(image.group_default(definition), String::as_str),
            )
        })
    };
    for (kind, part) in BOUNDED_GROUP_OPTIONS {
        let name = &format!("{kind}.{part}");
        let allowed = allowed(image, kind, part);
        if options.contains_key(name) && !allowed.contains(&of(name)) {
            let (min, max) = allowed.into_inner();
            let reason = format!(
                "{name}={} is outside of the broker's limits for groups, {min} to {max}",
                of(name)
            );
            return Err(Error::ConfigRefused { reason });
        }
    }
    for kind in ["consumer", "share"] {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        if !options.is_empty() && of(&session) <= of(&heartbeat) {
            let reason = format!(
                "{session} ({}) must be longer than {heartbeat} ({})",
                of(&session),
                of(&heartbeat)
            );
            return Err(Error::ConfigRefused { reason });
        }
    }
    let reset = options
        .get(OFFSET_RESET)
        .map_or(Ok(OffsetReset::Latest), |text| text.parse());
    reset
        .map(drop)
        .map_err(|error: InvalidOffsetReset| Error::ConfigRefused {
            reason: format!("{OFFSET_RESET}: {error}"),
        })
}

/// Definition of a broker option, including defaults for topics and listener options.
#[must_use]
pub fn broker_definition(name: &str) -> Option<&'static ConfigDef> {
    let own = BROKER_CONFIGS
        .iter()
        .chain(BROKER_THROTTLES)
        .find(|definition| definition.name == name);
    own.or_else(|| {
        TOPIC_CONFIGS
            .iter()
            .find(|definition| definition.synonym == Some(name))
    })
    .or_else(|| ListenerOption::parse(name).map(|option| option.definition))
}

/// Returns whether the local limit exceeds the total one. A local limit of -2 means the same as the
/// total, and a negative total means no limit.
const fn exceeds(local: i64, whole: i64) -> bool {
    local != -2 && whole >= 0 && (local == -1 || local > whole)
}

fn definition(resource: &Resource, name: &str) -> Result<&'static ConfigDef, Error> {
    match resource {
        Resource::Topic(_) => Ok(TopicConfig::definition(name)?),
        Resource::Broker(_) => Ok(broker_definition(name).ok_or_else(|| ConfigError::Unknown {
            name: name.to_owned(),
        })?),
        Resource::Group(_) => {
            let found = GROUP_CONFIGS
                .iter()
                .find(|definition| definition.name == name);
            Ok(found.ok_or_else(|| ConfigError::UnknownOf {
                resource: "group".into(),
                name: name.to_owned(),
            })?)
        }
    }
}

/// For an option out of range, Kafka returns INVALID_REQUEST if it belongs to a broker, and
/// INVALID_CONFIG if it belongs to a topic.
fn map_broker_error(resource: &Resource, option: &str, error: Error) -> Error {
    match (resource, error) {
        (Resource::Broker(_), Error::InvalidConfig(error @ ConfigError::Value { .. })) => {
            Error::InvalidRequest {
                reason: error.with_name(option).to_string(),
            }
        }
        (_, error) => error,
    }
}

fn current(image: &Image, resource: &Resource) -> Result<BTreeMap<String, String>, Error> {
    match resource {
        Resource::Topic(topic) => Ok(find(image, topic)?.overrides.clone()),
        Resource::Broker(Some(broker)) if image.broker(*broker).is_none() => {
            Err(Error::UnknownBroker { broker: *broker })
        }
        Resource::Broker(broker) => Ok(image
            .broker_config(*broker)
            .map(|options| (**options).clone())
            .unwrap_or_default()),
        Resource::Group(group) if group.is_empty() => Err(Error::InvalidRequest {
            reason: "group name can't be empty".to_owned(),
        }),
        Resource::Group(group) => Ok(image
            .group_config(group)
            .map(|options| (**options).clone())
            .unwrap_or_default()),
    }
}

/// Value of the option if the resource does not set it.
fn inherited(image: &Image, resource: &Resource, definition: &ConfigDef) -> String {
    let set = match resource {
        Resource::Topic(_) => image.topic_default(definition),
        Resource::Broker(_) => {
            let options = image.broker_config(None);
            options
                .and_then(|options| options.get(definition.name))
                .map(|value| Cow::Borrowed(value.as_str()))
        }
        Resource::Group(_) => Some(Cow::Borrowed(image.group_default(definition))),
    };
    set.map_or_else(|| definition.default.to_owned(), Cow::into_owned)
}

/// Returns the new value of the option, or `None` if it is unset.
fn apply(
    definition: &ConfigDef,
    set: Option<String>,
    inherited: impl FnOnce() -> String,
    operation: &Operation,
) -> Result<Option<String>, Error> {
    let value = match operation {
        Operation::Delete => return Ok(None),
        Operation::Set(value) => value.clone(),
        Operation::Append(added) => {
            check_is_list(definition)?;
            let stored = set.unwrap_or_else(inherited);
            let mut items = items(&stored);
            for item in appended(added) {
                if !items.contains(&item) {
                    items.push(item);
                }
            }
            items.join(",")
        }
        Operation::Subtract(removed) => {
            check_is_list(definition)?;
            let stored = set.unwrap_or_else(inherited);
            let removed = items(removed);
            items(&stored)
                .into_iter()
                .filter(|item| !removed.contains(item))
                .collect::<Vec<_>>()
                .join(",")
        }
    };
    Ok(Some(definition.normalize(&value)?))
}

/// Splits a list like Kafka: empty items at the end are dropped. Other empty items make the value
/// invalid.
fn appended(list: &str) -> Vec<&str> {
    let named = list.trim_end_matches(',');
    if named.is_empty() && !list.is_empty() {
        Vec::new()
    } else {
        named.split(',').map(str::trim).collect()
    }
}

fn items(list: &str) -> Vec<&str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect()
}

/// Changes of partitions that follow from new options: a lower `min.insync.replicas` lets the high
/// watermark move again, and `unclean.leader.election.enable` gives a leader to partitions without
/// one.
fn partition_changes(image: &Image, changes: &[Record]) -> Result<Vec<Record>, Error> {
    let affects_replicas = |change: &Record| match change {
        Record::TopicConfig(TopicConfigRecord { name, .. })
        | Record::BrokerConfig(BrokerConfigRecord { name, .. }) => {
            name == MIN_IN_SYNC || name == UNCLEAN_ELECTION
        }
        _ => false,
    };
    if !changes.iter().any(affects_replicas) {
        return Ok(Vec::new());
    }
    let mut next = image.clone();
    next.replay_all(changes)?;
    Ok(leaders::partition_changes(&next, |_| RecordLoss::None))
}

fn decide_changes(
    image: &Image,
    resource: &Resource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<Decision<()>, Error> {
    match resource {
        Resource::Topic(topic) => {
            let config = check_topic(image, after)?;
            check_disabling_remote_storage(before, &config)?;
            let topic = find(image, topic)?;
            check_keeps_state(&topic.name, &topic.config, &config)?;
            crate::tables::check_key(image, topic, &config)?;
            crate::functions::check_topic(image, &topic.name, &config)?;
        }
        Resource::Group(_) => {
            check_group(image, after)?;
            crate::dead_letter_topics::check_change(image, before, after)?;
        }
        Resource::Broker(_) => check_broker(image, after)?,
    }
    let unset = before
        .keys()
        .filter(|name| !after.contains_key(*name))
        .map(|name| (name.clone(), None));
    let changed = after
        .iter()
        .filter(|(name, value)| before.get(*name) != Some(value));
    let set = changed.map(|(name, value)| (name.clone(), Some(value.clone())));
    let changes = unset.chain(set);
    let mut records: Vec<Record> = match resource {
        Resource::Topic(topic) => {
            let topic = find(image, topic)?.id;
            changes
                .map(|(name, value)| Record::TopicConfig(TopicConfigRecord { topic, name, value }))
                .collect()
        }
        Resource::Broker(broker) => {
            let broker = *broker;
            changes
                .map(|(name, value)| {
                    Record::BrokerConfig(BrokerConfigRecord {
                        broker,
                        name,
                        value,
                    })
                })
                .collect()
        }
        Resource::Group(group) => {
            let group = || group.clone();
            changes
                .map(|(name, value)| {
                    Record::GroupConfig(GroupConfigRecord {
                        group: group(),
                        name,
                        value,
                    })
                })
                .collect()
        }
    };
    if matches!(resource, Resource::Broker(_)) {
        check_local_defaults(image, &records)?;
    }
    let partitions = partition_changes(image, &records)?;
    records.extend(partitions);
    Ok(if validate_only {
        Decision::unchanged(())
    } else {
        Decision::new(records, ())
    })
}

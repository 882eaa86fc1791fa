//! The option `primary.key`, which a cluster stores only from [`LEVEL_OF_TABLES`] on.

use crate::features::LEVEL_OF_TABLES;
use crate::record::TopicConfigRecord;
use crate::{DeploymentKey, Error, Image, Record, Topic};
use millstream_types::{PRIMARY_KEY, SQL_TABLE, TopicConfig, primary_key_option};
use millstream_upgrade::table::{self, Marks};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the options of a new topic, without a key that older nodes could not replay. The entry
/// that raises the level declares that key.
#[must_use]
pub fn storable(
    image: &Image,
    options: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let knows_keys = image.feature_level() >= LEVEL_OF_TABLES;
    let known = options
        .iter()
        .filter(|(name, _)| knows_keys || *name != PRIMARY_KEY);
    known
        .map(|(name, value)| (name.clone(), Some(value.clone())))
        .collect()
}

/// Returns whether a topic has the rows of a materialized view. A view is a stream with the name of
/// its topic, whose spec has the member `view`.
#[must_use]
pub fn is_view(image: &Image, name: &str) -> bool {
    thread_local! {
        /// Reused, because every produce request comes here.
        static KEY: RefCell<DeploymentKey> = RefCell::new(DeploymentKey { kind: "stream".to_owned(), name: String::new() });
    }
    let stream = KEY.with_borrow_mut(|key| {
        name.clone_into(&mut key.name);
        image.deployments().get(key)
    });
    let has_view = || Some(stream?.value.get("spec")?.get("view")?.is_object());
    has_view() == Some(true)
}

/// Returns the records that remove the compaction lag which sources have set before tables had a
/// history.
pub(crate) fn remove_source_lags(image: &Image) -> Vec<Record> {
    let has_lag = |topic: &&Arc<Topic>| {
        let marks = Marks {
            options: &topic.overrides,
            key_schemas: schemas(image, &format!("{}-key", topic.name)),
            value_schemas: Vec::new(),
            has_source: false,
        };
        table::has_source_lag(&marks) && !is_view(image, &topic.name)
    };
    let removal = |topic: &Arc<Topic>| {
        Record::TopicConfig(TopicConfigRecord {
            topic: topic.id,
            name: "min.compaction.lag.ms".to_owned(),
            value: None,
        })
    };
    image.topics().filter(has_lag).map(removal).collect()
}

/// Returns the records that declare the keys of those `topics` which an earlier release has made
/// as tables.
pub(crate) fn declare_earlier<'a>(
    image: &Image,
    topics: impl Iterator<Item = &'a Arc<Topic>>,
) -> Vec<Record> {
    let mut views = BTreeMap::new();
    let mut prefixes = Vec::new();
    for stored in image.deployment_records() {
        let value = stored.value.to_value();
        views.extend(table::key_of_view(&stored.kind, &value));
        prefixes.extend(table::prefix_of_source(&stored.kind, &stored.name, &value));
    }
    let mut records = Vec::new();
    for topic in topics.filter(|it| !it.overrides.contains_key(PRIMARY_KEY)) {
        let marks = Marks {
            options: &topic.overrides,
            key_schemas: schemas(image, &format!("{}-key", topic.name)),
            value_schemas: schemas(image, &format!("{}-value", topic.name)),
            has_source: prefixes
                .iter()
                .any(|it| topic.name.starts_with(it.as_str())),
        };
        let mut declare = |name: &str, value: String| {
            records.push(Record::TopicConfig(TopicConfigRecord {
                topic: topic.id,
                name: name.to_owned(),
                value: Some(value),
            }));
        };
        let of_view = views.remove(&*topic.name);
        if of_view.is_none() && table::is_of_format_1(&marks) {
            declare(SQL_TABLE, "true".to_owned());
        }
        if let Some(key) = of_view.or_else(|| table::key(&marks)) {
            declare(PRIMARY_KEY, primary_key_option(&key));
        }
    }
    records
}

/// Refuses another key for a table of `CREATE TABLE`, whose rows would stay under their old keys.
pub(crate) fn check_key(image: &Image, topic: &Topic, next: &TopicConfig) -> Result<(), Error> {
    let key = &next.primary_key;
    let is_of_sql = topic
        .overrides
        .get(SQL_TABLE)
        .is_some_and(|it| it == "true");
    if !is_of_sql || key.is_empty() || *key == topic.config.primary_key {
        return Ok(());
    }
    let marks = Marks {
        options: &topic.overrides,
        key_schemas: Vec::new(),
        value_schemas: schemas(image, &format!("{}-value", topic.name)),
        has_source: false,
    };
    if table::key(&marks).as_ref() == Some(key) {
        return Ok(());
    }
    let reason = format!(
        "the table {:?} can't get the key ({}), because CREATE TABLE has fixed its key; create a table with that key, and copy the rows with INSERT",
        topic.name,
        key.join(", ")
    );
    Err(Error::ConfigRefused { reason })
}

/// Returns the texts of a subject's schemas, newest first.
fn schemas<'a>(image: &'a Image, subject: &str) -> Vec<&'a str> {
    let versions = image.subject(subject).into_iter().flat_map(|it| it.live());
    let found = versions.filter_map(|(_, version)| image.schema(version.id));
    let mut texts = Vec::from_iter(found.map(|schema| schema.text.as_str()));
    texts.reverse();
    texts
}

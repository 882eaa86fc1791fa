//! Options for people. DescribeConfigs follows Kafka, which calls a value a default if it comes
//! from an option in another unit, such as `log.retention.hours`.

use super::{Source, View, layers, of_broker, of_topic};
use crate::config::NodeOption;
use millstream_metadata::{Image, automatic_factor, cold_retention};
use millstream_types::{BrokerId, ConfigDef, TOPIC_CONFIGS};
use std::collections::BTreeMap;

/// An option with the value that is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OptionInEffect {
    pub name: String,
    /// `None` if the option is unset or secret.
    pub value: Option<String>,
    /// Number of the source in Kafka's protocol.
    pub source: i8,
    /// Name under which the value was set.
    pub set_by: Option<String>,
}

impl From<View> for OptionInEffect {
    fn from(view: View) -> Self {
        Self {
            name: view.definition_name.into_owned(),
            value: view.value.filter(|_| !view.is_secret),
            source: view.source.wire(),
            set_by: view.synonyms.first().map(|(name, ..)| name.to_string()),
        }
    }
}

/// Returns the options of a topic with these overrides and this replication factor.
#[must_use]
pub fn topic_options(
    image: &Image,
    overrides: &BTreeMap<String, String>,
    replicas: usize,
) -> Vec<OptionInEffect> {
    let layers = layers(image);
    let source_of = |name: &str| {
        let mut layers = layers.iter();
        let found = layers.find(|(options, _)| options.is_some_and(|set| set.contains_key(name)));
        found.map(|(_, source)| *source)
    };
    let views = of_topic(image, overrides, replicas).into_iter();
    let cold = cold_retention::options(image, overrides);
    let option = |(view, definition): (View, &ConfigDef)| {
        let is_replaced = cold.iter().any(|(name, _)| *name == definition.name);
        let inherited = definition
            .inherited()
            .filter(|_| view.source != Source::Topic && !is_replaced)
            .find_map(|(name, _)| Some((name, source_of(name)?)));
        let mut option = OptionInEffect::from(view);
        if let Some((name, source)) = inherited {
            option.source = source.wire();
            option.set_by = Some(name.to_owned());
        }
        option
    };
    views.zip(TOPIC_CONFIGS.iter()).map(option).collect()
}

/// Returns the options of a node. `given` are the broker options from its start.
#[must_use]
pub fn node_options(
    image: &Image,
    node: BrokerId,
    given: &BTreeMap<String, String>,
    others: &[NodeOption],
) -> Vec<OptionInEffect> {
    let views = of_broker(image, node, given, others).into_iter();
    let mut options: Vec<_> = views.map(OptionInEffect::from).collect();
    let for_topics = topic_options(image, &BTreeMap::new(), automatic_factor(image));
    for (inherited, definition) in for_topics.into_iter().zip(TOPIC_CONFIGS.iter()) {
        let is_synonym = |one: &&mut OptionInEffect| definition.synonym == Some(one.name.as_str());
        if let Some(option) = options.iter_mut().find(is_synonym) {
            *option = OptionInEffect {
                name: option.name.clone(),
                ..inherited
            };
        }
    }
    options
}

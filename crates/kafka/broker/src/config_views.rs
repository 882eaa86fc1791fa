//! Options as DescribeConfigs and CreateTopics return them: effective value, source and synonyms.

mod effective;

pub use effective::{OptionInEffect, node_options, topic_options};

use crate::config::{NodeOption, REPLICATION_FACTOR};
use millstream_metadata::client_metrics::OPTIONS;
use millstream_metadata::configs::{MIN_IN_SYNC, tiered_default};
use millstream_metadata::{Image, automatic_factor, cold_retention, default_min_isr};
use millstream_types::{
    BROKER_CONFIGS, BROKER_THROTTLES, BrokerId, ConfigDef, ConfigType, GROUP_CONFIGS,
    ListenerOption, TOPIC_CONFIGS,
};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Source of a value, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// Set on the topic.
    Topic,
    /// Set on the group.
    Group,
    /// Set on this broker at runtime.
    Broker,
    /// Set on all brokers at runtime.
    AllBrokers,
    /// Given to this broker at startup.
    Static,
    /// Set on a client metrics subscription.
    ClientMetrics,
    /// Default value.
    Default,
}

impl Source {
    /// Number of the source in Kafka's protocol.
    pub(crate) const fn wire(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::Broker => 2,
            Self::AllBrokers => 3,
            Self::Static => 4,
            Self::Default => 5,
            Self::ClientMetrics => 7,
            Self::Group => 8,
        }
    }
}

/// One option with its effective value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) definition_name: Cow<'static, str>,
    pub(crate) kind: ConfigType,
    /// Set if the value must not be returned.
    pub(crate) is_secret: bool,
    pub(crate) doc: &'static str,
    /// Effective value. `None` for a broker option that is unset and falls back to another option.
    pub(crate) value: Option<String>,
    pub(crate) source: Source,
    pub(crate) read_only: bool,
    /// The effective value and the values it overrides, each with the option name under which it
    /// was set.
    pub(crate) synonyms: Vec<Synonym>,
}

/// Option name, value and source.
pub(crate) type Synonym = (Cow<'static, str>, String, Source);

/// Number of the password type in Kafka's protocol.
const PASSWORD: i8 = 9;

/// Returns the number of an option's type in Kafka's protocol.
pub(crate) const fn kind(view: &View) -> i8 {
    if view.is_secret {
        return PASSWORD;
    }
    match view.kind {
        ConfigType::Boolean => 1,
        ConfigType::String => 2,
        ConfigType::Int => 3,
        ConfigType::Long => 5,
        ConfigType::Double => 6,
        ConfigType::List => 7,
    }
}

/// Options from one source, if it sets any.
type Layer<'a> = (Option<&'a BTreeMap<String, String>>, Source);

/// Returns the sources of broker options, which are also the defaults of topics and groups.
fn layers(image: &Image) -> [Layer<'_>; 3] {
    [
        (
            image
                .node()
                .and_then(|node| image.broker_config(Some(node)))
                .map(|options| &**options),
            Source::Broker,
        ),
        (
            image.broker_config(None).map(|options| &**options),
            Source::AllBrokers,
        ),
        (Some(&**image.static_configs()), Source::Static),
    ]
}

/// Returns the options of a topic with these overrides and this replication factor.
pub(crate) fn of_topic(
    image: &Image,
    overrides: &BTreeMap<String, String>,
    replicas: usize,
) -> Vec<View> {
    let layers = layers(image);
    let describe = |definition: &'static ConfigDef| {
        let own = overrides.get(definition.name);
        let set = |name: &str| {
            layers
                .iter()
                .find_map(|(options, _)| options.as_ref()?.get(name))
        };
        let inherited = || {
            definition
                .inherited()
                .find_map(|(name, units)| Some(in_units(set(name)?, units)))
        };
        let unset = view(definition, definition.name);
        let value = own.cloned().or_else(inherited).or(unset.value);
        let mut synonyms = synonyms_of(definition, &layers);
        if let Some(own) = own {
            synonyms.insert(
                0,
                (Cow::Borrowed(definition.name), own.clone(), Source::Topic),
            );
        }
        let source = synonyms
            .first()
            .map_or(Source::Default, |(_, _, source)| *source);
        View {
            value,
            source,
            synonyms,
            ..unset
        }
    };
    let mut views: Vec<View> = TOPIC_CONFIGS.iter().map(describe).collect();
    if let Some((name, default)) = tiered_default(overrides)
        && let Some(view) = views.iter_mut().find(|view| view.definition_name == name)
    {
        set_default(view, default.to_owned());
    }
    for (name, value) in cold_retention::options(image, overrides) {
        let found = views.iter_mut().find(|view| view.definition_name == name);
        if let Some(view) = found.filter(|view| view.source != Source::Topic) {
            view.value = Some(value);
            view.source = Source::Default;
            view.synonyms.clear();
        }
    }
    with_automatic_defaults(views, replicas)
}

/// Replaces the defaults that depend on the number of replicas.
fn with_automatic_defaults(mut views: Vec<View>, replicas: usize) -> Vec<View> {
    for view in &mut views {
        let default = match &*view.definition_name {
            MIN_IN_SYNC => default_min_isr(replicas),
            REPLICATION_FACTOR => replicas,
            _ => continue,
        };
        set_default(view, default.to_string());
    }
    views
}

fn set_default(view: &mut View, default: String) {
    if let Some((_, value, Source::Default)) = view.synonyms.last_mut() {
        *value = default;
    }
    *view = view.clone().with_effective_value();
}

/// Returns the broker options that determine a topic option's default: first the values set in each
/// layer, then the built-in defaults. As in Kafka, the list starts at the option with the topic
/// option's unit, and it is empty if that option is unset.
fn synonyms_of(definition: &'static ConfigDef, layers: &[Layer<'_>]) -> Vec<Synonym> {
    let names = || definition.inherited().map(|(name, _)| name);
    let set = layers.iter().flat_map(|(options, source)| {
        names().filter_map(move |name| {
            Some((
                Cow::Borrowed(name),
                options.as_ref()?.get(name)?.clone(),
                *source,
            ))
        })
    });
    let default = |name: &'static str| {
        if definition.synonym == Some(name) {
            (!definition.is_unset_by_default).then_some(definition.default)
        } else {
            let option = BROKER_CONFIGS.iter().find(|option| option.name == name)?;
            (!option.is_unset_by_default).then_some(option.default)
        }
    };
    let defaults = names().filter_map(|name| {
        Some((
            Cow::Borrowed(name),
            default(name)?.to_owned(),
            Source::Default,
        ))
    });
    set.chain(defaults)
        .skip_while(|(name, ..)| Some(&**name) != definition.synonym)
        .collect()
}

/// Converts the value of a coarser broker option to the unit of the topic option. -1 means "none"
/// in every unit.
fn in_units(value: &str, units: i64) -> String {
    match value.trim().parse::<i64>() {
        Ok(number) if units != 1 && number >= 0 => number.saturating_mul(units).to_string(),
        _ => value.to_owned(),
    }
}

/// Returns the options of a group. An unknown group has the broker's defaults.
pub(crate) fn of_group(image: &Image, group: &str) -> Vec<View> {
    let set = image
        .group_config(group)
        .map(|options| (**options).clone())
        .unwrap_or_default();
    let layers = layers(image);
    let describe = |definition: &'static ConfigDef| {
        let own = set
            .get(definition.name)
            .map(|value| (Cow::Borrowed(definition.name), value.clone(), Source::Group));
        let given = layers.iter().filter_map(|(options, source)| {
            let name = definition.synonym?;
            Some((
                Cow::Borrowed(name),
                options.as_ref()?.get(name)?.clone(),
                *source,
            ))
        });
        let default = (
            definition.synonym.unwrap_or(definition.name),
            definition.default,
        );
        View {
            synonyms: with_default(own.into_iter().chain(given), Some(default)),
            ..view(definition, definition.name)
        }
        .with_effective_value()
    };
    GROUP_CONFIGS.iter().map(describe).collect()
}

/// Returns the options of this broker: its own, the defaults for topics, and the other options of
/// the node.
pub(crate) fn of_broker(
    image: &Image,
    node: BrokerId,
    given: &BTreeMap<String, String>,
    node_options: &[NodeOption],
) -> Vec<View> {
    let is_set = |name: &str| image.broker_option(node, name).is_some();
    let throttles = BROKER_THROTTLES
        .iter()
        .filter(|definition| is_set(definition.name));
    let own = BROKER_CONFIGS.iter().chain(throttles);
    let own = own.map(|definition| (definition, definition.name, !definition.dynamic));
    let of_node_given = node_options
        .iter()
        .filter_map(|option| Some((option.name.clone(), option.value.clone()?)));
    let given = given.clone().into_iter().chain(of_node_given).collect();
    let for_topics = TOPIC_CONFIGS
        .iter()
        .filter_map(|definition| Some((definition, definition.synonym?, false)));
    let layers = [
        (
            image.broker_config(Some(node)).map(|options| &**options),
            Source::Broker,
        ),
        (
            image.broker_config(None).map(|options| &**options),
            Source::AllBrokers,
        ),
        (Some(&given), Source::Static),
    ];
    let mut views: Vec<View> = own
        .chain(for_topics)
        .map(|(definition, name, read_only)| {
            let set = layers.iter().filter_map(|(options, source)| {
                Some((
                    Cow::Borrowed(name),
                    options.as_ref()?.get(name)?.clone(),
                    *source,
                ))
            });
            let default = (!definition.is_unset_by_default).then_some((name, definition.default));
            let unset = View {
                value: default.map(|(_, value)| value.to_owned()),
                read_only,
                ..view(definition, name)
            };
            View {
                synonyms: with_default(set, default),
                ..unset
            }
            .with_effective_value()
        })
        .collect();
    views.extend(of_node(node_options, &layers));
    views.sort_by(|a, b| a.definition_name.cmp(&b.definition_name));
    views.dedup_by(|a, b| a.definition_name == b.definition_name);
    with_automatic_defaults(views, automatic_factor(image))
}

/// Returns the node's options outside of the broker, which can be set only at startup, and the
/// overrides of single listeners.
fn of_node(node_options: &[NodeOption], layers: &[Layer<'_>]) -> Vec<View> {
    let set = layers
        .iter()
        .filter_map(|(options, _)| *options)
        .flat_map(BTreeMap::keys);
    let of_listeners = set.filter_map(|name| {
        let definition = ListenerOption::parse(name)?.definition;
        let is_node_option = node_options.iter().any(|option| option.name == *name);
        (!is_node_option).then(|| NodeOption {
            name: name.clone(),
            definition,
            is_given: false,
            value: None,
        })
    });
    node_options
        .iter()
        .cloned()
        .chain(of_listeners)
        .map(|option| of_node_or_listener(&option, layers))
        .collect()
}

fn of_node_or_listener(option: &NodeOption, layers: &[Layer<'_>]) -> View {
    let definition = option.definition;
    let is_shown = !definition.secret && !definition.is_unset_by_default;
    // A listener's own value overrides the value for all listeners.
    let of_all = (option.name != definition.name).then(|| definition.name.to_owned());
    let names: Vec<String> = [option.name.clone()].into_iter().chain(of_all).collect();
    let default = is_shown.then_some((definition.name, definition.default));
    let unset = View {
        definition_name: Cow::Owned(option.name.clone()),
        value: default.map(|(_, value)| value.to_owned()),
        source: if option.is_given {
            Source::Static
        } else {
            Source::Default
        },
        read_only: true,
        ..view(definition, definition.name)
    };
    View {
        synonyms: with_default(set_in(layers, &names), default),
        ..unset
    }
    .with_effective_value()
}

/// Returns the values of options with these names, layer by layer.
fn set_in<'a>(layers: &'a [Layer<'_>], names: &'a [String]) -> impl Iterator<Item = Synonym> + 'a {
    layers.iter().flat_map(move |(options, source)| {
        names.iter().filter_map(move |name| {
            Some((
                Cow::Owned(name.clone()),
                options.as_ref()?.get(name)?.clone(),
                *source,
            ))
        })
    })
}

/// Returns the options of a client metrics subscription, which does not have to exist.
pub(crate) fn of_client_metrics(image: &Image, name: &str) -> Vec<View> {
    let set = image.client_metrics().get(name);
    let describe = |definition: &'static ConfigDef| {
        let value = set.and_then(|set| set.get(definition.name));
        let value = value.map(|value| {
            (
                Cow::Borrowed(definition.name),
                value.clone(),
                Source::ClientMetrics,
            )
        });
        View {
            synonyms: value.into_iter().collect(),
            ..view(definition, definition.name)
        }
        .with_effective_value()
    };
    OPTIONS.iter().map(describe).collect()
}

/// Returns only the options that are set on all brokers.
pub(crate) fn of_all_brokers(image: &Image) -> Vec<View> {
    let set = image
        .broker_config(None)
        .map(|options| (**options).clone())
        .unwrap_or_default();
    let views = set.iter().filter_map(|(name, value)| {
        if let Some(ListenerOption { definition, .. }) = ListenerOption::parse(name) {
            let layers = [(Some(&set), Source::AllBrokers)];
            let synonyms = set_in(&layers, &[name.clone(), definition.name.to_owned()]).collect();
            let view = view(definition, definition.name);
            return Some(
                View {
                    definition_name: Cow::Owned(name.clone()),
                    read_only: true,
                    synonyms,
                    ..view
                }
                .with_effective_value(),
            );
        }
        let definition = millstream_metadata::configs::broker_definition(name)?;
        let name = if definition.name == name {
            definition.name
        } else {
            definition.synonym?
        };
        let synonyms = vec![(Cow::Borrowed(name), value.clone(), Source::AllBrokers)];
        Some(
            View {
                synonyms,
                ..view(definition, name)
            }
            .with_effective_value(),
        )
    });
    views.collect()
}

/// Returns the view of an unset option.
fn view(definition: &'static ConfigDef, name: &'static str) -> View {
    View {
        definition_name: Cow::Borrowed(name),
        kind: definition.kind,
        is_secret: definition.secret,
        doc: definition.doc,
        value: Some(definition.default.to_owned()),
        source: Source::Default,
        read_only: false,
        synonyms: Vec::new(),
    }
}

/// Adds the values that are set, followed by the default.
fn with_default(
    set: impl Iterator<Item = Synonym>,
    default: Option<(&'static str, &'static str)>,
) -> Vec<Synonym> {
    set.chain(default.map(|(name, value)| (Cow::Borrowed(name), value.to_owned(), Source::Default)))
        .collect()
}

impl View {
    /// Makes the first synonym the effective value.
    fn with_effective_value(mut self) -> Self {
        if let Some((_, value, source)) = self.synonyms.first() {
            (self.value, self.source) = (Some(value.clone()), *source);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_metadata::{BrokerConfigRecord, Record};

    fn find(views: &[View], name: &str) -> View {
        views
            .iter()
            .find(|view| view.definition_name == name)
            .unwrap()
            .clone()
    }

    #[test]
    fn the_default_minimum_depends_on_the_replicas() {
        let described = |overrides: &BTreeMap<String, String>, replicas| {
            let view = find(
                &of_topic(&Image::default(), overrides, replicas),
                MIN_IN_SYNC,
            );
            (view.value.unwrap(), view.source)
        };
        assert_eq!(
            described(&BTreeMap::new(), 2),
            ("1".to_owned(), Source::Default)
        );
        assert_eq!(
            described(&BTreeMap::new(), 3),
            ("2".to_owned(), Source::Default)
        );
        let explicit = BTreeMap::from([(MIN_IN_SYNC.to_owned(), "1".to_owned())]);
        assert_eq!(described(&explicit, 3), ("1".to_owned(), Source::Topic));
    }

    #[test]
    fn a_topics_own_value_hides_the_default() {
        let overrides = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        let views = of_topic(&Image::default(), &overrides, 1);
        let view = find(&views, "retention.ms");
        assert_eq!(
            (view.value.as_deref(), view.source),
            (Some("5"), Source::Topic)
        );
        assert_eq!(
            view.synonyms,
            [("retention.ms".into(), "5".to_owned(), Source::Topic)],
            "log.retention.ms is not set"
        );
        let default = (
            "log.retention.bytes".into(),
            "-1".to_owned(),
            Source::Default,
        );
        assert_eq!(find(&views, "retention.bytes").synonyms, [default]);
        assert_eq!(find(&views, "segment.ms").source, Source::Default);
        assert_eq!(views.len(), TOPIC_CONFIGS.len());
    }

    #[test]
    fn group_inherits_dynamic_broker_options() {
        let given = BTreeMap::from([(
            "group.share.session.timeout.ms".to_owned(),
            "50000".to_owned(),
        )]);
        let mut image = Image::default()
            .on_node(Some(BrokerId(1)), std::sync::Arc::new(given))
            .unwrap();
        let interval = "group.consumer.assignment.interval.ms";
        for (broker, value) in [(Some(BrokerId(1)), "500"), (None, "600")] {
            let name = interval.to_owned();
            let value = Some(value.to_owned());
            image
                .replay(&Record::BrokerConfig(BrokerConfigRecord {
                    broker,
                    name,
                    value,
                }))
                .unwrap();
        }
        let views = of_group(&image, "g");
        let view = find(&views, "consumer.assignment.interval.ms");
        assert_eq!(
            (view.value.as_deref(), view.source),
            (Some("500"), Source::Broker)
        );
        let expected = [
            ("500", Source::Broker),
            ("600", Source::AllBrokers),
            ("0", Source::Default),
        ];
        assert_eq!(
            view.synonyms,
            expected.map(|(value, source)| (interval.into(), value.to_owned(), source))
        );
        assert_eq!(
            find(&views, "share.session.timeout.ms").source,
            Source::Static
        );
        // An option without a broker-level equivalent has its default under its own name.
        let isolation = find(&views, "share.isolation.level");
        assert_eq!(
            isolation.synonyms,
            [(
                "share.isolation.level".into(),
                "read_uncommitted".to_owned(),
                Source::Default
            )]
        );
    }

    #[test]
    fn topic_inherits_static_broker_synonyms() {
        let given = BTreeMap::from([("log.retention.ms".to_owned(), "1000".to_owned())]);
        let image = Image::default()
            .on_node(None, std::sync::Arc::new(given))
            .unwrap();
        let view = find(&of_topic(&image, &BTreeMap::new(), 1), "retention.ms");
        assert_eq!(
            (view.value.as_deref(), view.source),
            (Some("1000"), Source::Static)
        );
        let given = ("log.retention.ms".into(), "1000".to_owned(), Source::Static);
        let default = (
            "log.retention.hours".into(),
            "168".to_owned(),
            Source::Default,
        );
        assert_eq!(view.synonyms, [given.clone(), default.clone()]);
        let overrides = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        let view = find(&of_topic(&image, &overrides, 1), "retention.ms");
        assert_eq!(
            view.synonyms,
            [
                ("retention.ms".into(), "5".to_owned(), Source::Topic),
                given,
                default
            ]
        );
    }

    #[test]
    fn coarser_synonym_is_converted_to_the_topics_unit() {
        let given = BTreeMap::from([("log.roll.hours".to_owned(), "2".to_owned())]);
        let image = Image::default()
            .on_node(None, std::sync::Arc::new(given))
            .unwrap();
        let view = find(&of_topic(&image, &BTreeMap::new(), 1), "segment.ms");
        assert_eq!(
            (view.value.as_deref(), view.source),
            (Some("7200000"), Source::Default)
        );
        assert_eq!(view.synonyms, []);
    }

    #[test]
    fn startup_options_are_static() {
        let given = BTreeMap::from([("num.partitions".to_owned(), "6".to_owned())]);
        let views = of_broker(&Image::default(), BrokerId(1), &given, &[]);
        let view = find(&views, "num.partitions");
        assert_eq!(
            (view.value.as_deref(), view.source, view.read_only),
            (Some("6"), Source::Static, true)
        );
        assert!(
            views
                .windows(2)
                .all(|pair| pair[0].definition_name < pair[1].definition_name)
        );
    }

    #[test]
    fn fallback_option_has_no_value() {
        let given = BTreeMap::from([("log.roll.ms".to_owned(), "7".to_owned())]);
        let views = of_broker(&Image::default(), BrokerId(1), &given, &[]);
        for name in [
            "log.retention.ms",
            "log.retention.minutes",
            "log.roll.jitter.ms",
            "log.flush.interval.ms",
        ] {
            let view = find(&views, name);
            assert_eq!(
                (view.value.as_deref(), view.source, view.synonyms),
                (None, Source::Default, vec![]),
                "{name}"
            );
        }
        assert_eq!(
            find(&views, "log.retention.hours").value.as_deref(),
            Some("168")
        );
        let view = find(&views, "log.roll.ms");
        assert_eq!(
            (view.value.as_deref(), view.source),
            (Some("7"), Source::Static)
        );
    }

    #[test]
    fn node_options_are_described_without_secrets() {
        static SECRET: ConfigDef = ConfigDef::new("a.secret", ConfigType::String, "", "").secret();
        static TYPE: ConfigDef = ConfigDef::new("a.type", ConfigType::String, "PEM", "");
        static PLACE: ConfigDef =
            ConfigDef::new("a.place", ConfigType::String, "", "").unset_by_default();
        let option = |name: &str, definition, value: Option<&str>| NodeOption {
            name: name.to_owned(),
            definition,
            is_given: value.is_some(),
            value: value.map(str::to_owned),
        };
        let node_options = [
            NodeOption {
                is_given: true,
                ..option("a.secret", &SECRET, None)
            },
            option("a.type", &TYPE, None),
            option("a.place", &PLACE, None),
            option("listener.name.inner.a.place", &PLACE, Some("here")),
        ];
        let views = of_broker(
            &Image::default(),
            BrokerId(1),
            &BTreeMap::new(),
            &node_options,
        );
        let found = |name: &str| {
            let view = find(&views, name);
            (kind(&view), view.value, view.source)
        };
        assert_eq!(found("a.secret"), (PASSWORD, None, Source::Static));
        assert_eq!(
            found("a.type"),
            (2, Some("PEM".to_owned()), Source::Default)
        );
        assert_eq!(found("a.place"), (2, None, Source::Default));
        assert_eq!(
            found("listener.name.inner.a.place"),
            (2, Some("here".to_owned()), Source::Static)
        );
        let synonyms = find(&views, "listener.name.inner.a.place").synonyms;
        assert_eq!(
            synonyms,
            [(
                "listener.name.inner.a.place".into(),
                "here".to_owned(),
                Source::Static
            )]
        );
    }

    #[test]
    fn nothing_is_set_for_all_brokers_at_first() {
        assert_eq!(of_all_brokers(&Image::default()), []);
    }
}

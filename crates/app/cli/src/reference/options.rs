//! `options.md`: the options of nodes, topics and groups.

use super::page::{Page, code_list, grouped, prose, range};
use crate::commands::config::shown_default;
use millstream_server::all_definitions;
use millstream_types::{BROKER_THROTTLES, ConfigDef, GROUP_CONFIGS, TOPIC_CONFIGS};

/// Sections of the node's options, with the prefixes of their names.
const SECTIONS: &[(&str, &str)] = &[
    ("Node and cluster", "node. data. broker. cluster. replica."),
    (
        "Listeners and connections",
        "listener advertised. http. postgres. connections. max. fetch. queued. socket.",
    ),
    (
        "Security",
        "allow. audit. authorizer. connection.failed. oidc. sasl. ssl. super.",
    ),
    ("Topics and logs", "auto.create. default. delete. num. log."),
    ("Tiered storage", "tier."),
    (
        "Functions, connectors and SQL",
        "function. connector. sql. task.",
    ),
    ("Share groups", "group.share. share. errors."),
    ("Consumer groups", "group. offset"),
    ("Producers and transactions", "producer. transaction"),
];

pub fn page() -> Page {
    let mut page = Page::new(
        "Options",
        "the `ConfigDef` tables of the crates `types` and `server`",
    );
    page.paragraph(
        "A node runs without any option. Options that Kafka also has keep their names. `millstream config` prints the
         options in a terminal. A node takes each option from the first of these sources that has it:",
    );
    page.code(
        "sh",
        "millstream serve --set num.partitions=3\n\
         MILLSTREAM_NUM_PARTITIONS=3 millstream serve\n\
         millstream serve --config node.toml           # with the line: num.partitions = 3",
    );
    page.paragraph(
        "`kafka-configs --entity-type brokers` changes the options marked *dynamic*, and the node's defaults for topics,
         without a restart. Options marked *secret* are never shown. The last two sections have the options of a single
         topic or group.",
    );
    let mut node: Vec<&ConfigDef> = all_definitions()
        .into_iter()
        .map(|(_, option)| option)
        .collect();
    // Defaults for topics are listed with their topic option.
    node.retain(|option| option.synonym.is_none());
    for (title, options) in grouped(node, |option| option.name, SECTIONS) {
        page.section(title, "");
        list(&mut page, options);
    }
    page.section("Throttles", "");
    page.paragraph("Only `kafka-configs --entity-type brokers` sets these options.");
    list(&mut page, BROKER_THROTTLES);
    page.section("Options of a topic", "");
    page.paragraph(
        "Set them with `millstream topic create --config NAME=VALUE` or `millstream topic alter`. A topic without its own
         value uses the first of the named node options that is set. If none is, `segment.bytes` is 128 MiB with tiered storage.",
    );
    list(&mut page, TOPIC_CONFIGS);
    page.section("Options of a group", "");
    page.paragraph(
        "Set them with `kafka-configs --entity-type groups`. A group without its own value uses the named node option.",
    );
    list(&mut page, GROUP_CONFIGS);
    page
}

fn list<'a>(page: &mut Page, options: impl IntoIterator<Item = &'a ConfigDef>) {
    for option in options {
        let inherited = code_list(option.inherited().map(|(name, _)| name));
        let inherited = if inherited.is_empty() {
            inherited
        } else {
            format!(" On the node: {inherited}.")
        };
        page.definition(
            0,
            option.name,
            &properties(option),
            &(prose(option.doc) + &inherited),
        );
    }
}

fn properties(option: &ConfigDef) -> Vec<String> {
    let extra = option
        .or
        .map(|number| format!(", or {number}"))
        .unwrap_or_default();
    // Such an option has no value by default, so that the next one in the order of precedence
    // applies.
    let is_unset =
        option.default.is_empty() || (option.is_unset_by_default && option.synonym.is_none());
    let properties = [
        Some(format!("{:?}", option.kind).to_lowercase()),
        range(option.min, option.max).map(|range| range + &extra),
        (!option.one_of.is_empty()).then(|| format!("values {}", code_list(option.one_of))),
        (!is_unset).then(|| format!("default `{}`", shown_default(option))),
        option.dynamic.then(|| "dynamic".to_owned()),
        option.secret.then(|| "secret".to_owned()),
    ];
    properties.into_iter().flatten().collect()
}

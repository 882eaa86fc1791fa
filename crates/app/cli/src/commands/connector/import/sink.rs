//! Translates the JDBC sinks of Confluent and Debezium.

use super::config::{Config, Key, Rule};
use super::login::{Engine, Login};
use super::names;
use millstream_connect::Spec;
use millstream_task::StartAt;
use regex::Regex;
use serde_json::{Map, Value, json};

const TUNING: Rule =
    Rule::Dropped("the sink chooses its batches, retries, dialect and connections");
const REGISTRY: Rule = Rule::Dropped(
    "the sink reads schemas from the node's registry; `millstream schema import` copies them",
);
const UTC: Rule = Rule::Only(&["UTC"], "the sink writes times in UTC");
const CONVERTERS: [&str; 4] = [
    "JsonConverter",
    "io.confluent.connect.avro.AvroConverter",
    "io.confluent.connect.json.JsonSchemaConverter",
    "io.confluent.connect.protobuf.ProtobufConverter",
];

const RULES: &[(&str, Rule)] = &[
    ("db.timezone", UTC),
    ("database.time_zone", UTC),
    ("use.time.zone", UTC),
    (
        "quote.sql.identifiers",
        Rule::Only(&["always"], "the sink keeps the case of names"),
    ),
    (
        "*.converter.schemas.enable",
        Rule::Dropped("the sink recognizes embedded schemas"),
    ),
    ("key.converter.schema.registry.*", REGISTRY),
    ("value.converter.schema.registry.*", REGISTRY),
    ("key.converter.basic.auth.*", REGISTRY),
    ("value.converter.basic.auth.*", REGISTRY),
    (
        "truncate.enabled",
        Rule::Only(&["false"], "the sink deletes rows only by their keys"),
    ),
    ("batch.size", TUNING),
    ("max.retries", TUNING),
    ("retry.backoff.ms", TUNING),
    ("flush.*", TUNING),
    ("dialect.name", TUNING),
    ("hibernate.dialect", TUNING),
    ("table.types", TUNING),
    ("use.reduction.buffer", TUNING),
    ("connection.attempts", TUNING),
    ("connection.backoff.ms", TUNING),
    ("connection.pool.*", TUNING),
    ("connection.restart.on.errors", TUNING),
];

/// The way in which the JDBC sink names the table of a topic.
struct Naming {
    /// Expressions and replacements of the `RegexRouter`s.
    routes: Vec<(Regex, String)>,
    format: String,
    replaces_dots: bool,
    lowers_case: bool,
}

impl Naming {
    fn table(&self, topic: &str) -> String {
        let mut name = topic.to_owned();
        for (expression, replacement) in &self.routes {
            name = expression.replace(&name, replacement.as_str()).into_owned();
        }
        if self.replaces_dots {
            name = name.replace('.', "_");
        }
        let table = self.format.replace("${topic}", &name);
        if self.lowers_case {
            return table.to_lowercase();
        }
        table
    }

    /// Returns topics that stand for a pattern. A pattern with dots is taken for one of a database
    /// source, whose topics have three parts. The `.*` of `a.b.*` includes the dot before the third.
    fn samples(&self, topic: &str) -> [String; 2] {
        let dots = topic.matches('.').count();
        ["x", "y"].map(|letter| {
            let sample = |form: &str| topic.replace('*', &form.replace('x', letter));
            let is_routed = |form: &str| {
                self.routes
                    .iter()
                    .any(|route| route.0.is_match(&sample(form)))
            };
            sample(match dots {
                1 if topic.ends_with(".*") => "x.xx",
                1 if topic.ends_with('*') && is_routed(".xx") => ".xx",
                0 if topic != "*" && is_routed(".x.xx") => ".x.xx",
                _ => "xx",
            })
        })
    }

    /// Returns a value of the setting `table` that gives each topic the same table.
    fn template(&self, topics: &[String]) -> Option<String> {
        let samples: Vec<String> = topics
            .iter()
            .flat_map(|topic| self.samples(topic))
            .collect();
        let parts = ["{topic}", "{table}", "{schema}.{table}", "{schema}_{table}"];
        let templates = parts.map(|part| self.format.replace("${topic}", part));
        let fixed = self.table(samples.first()?);
        templates.into_iter().chain([fixed]).find(|template| {
            let is_same = |topic: &String| filled(template, topic) == self.table(topic);
            template.matches('.').count() < 2
                && !template.is_empty()
                && !template.contains('$')
                && samples.iter().all(is_same)
        })
    }
}

pub fn translate(config: &mut Config, is_debezium: bool) -> Spec {
    let login = login(config);
    let mut settings = login.settings(config);
    let topics = topics(config);
    let (routes, is_unwrapped) = transforms(config);
    let format = config.take(&["collection.name.format", "table.name.format"]);
    let is_quoted = config.choose(&["quote.identifiers"], &["false", "true"]) == "true";
    let naming = Naming {
        routes,
        format: format.map_or_else(|| "${topic}".to_owned(), |key| key.value),
        replaces_dots: is_debezium,
        lowers_case: is_debezium && !is_quoted && login.engine == Engine::Postgres,
    };
    match (naming.template(&topics), &login.schema) {
        (Some(table), Some(schema)) if !table.contains('.') => {
            settings.insert("table".to_owned(), json!(format!("{schema}.{table}")));
        }
        (Some(table), _) => {
            settings.insert("table".to_owned(), json!(table));
        }
        (None, _) if topics.is_empty() => {}
        (None, _) => config.refuse_default(
            "table.name.format",
            "no value of the setting `table` gives these topics the same tables; import one configuration for each topic, with TABLE or SCHEMA.TABLE in this key",
        ),
    }
    mode(config, &mut settings, is_debezium || is_unwrapped);
    let mut spec = Spec {
        topics,
        settings,
        ..Spec::new(login.engine.name())
    };
    let start = config.choose(
        &["consumer.override.auto.offset.reset"],
        &["earliest", "latest"],
    );
    if start == "latest" {
        spec.from = StartAt::Latest;
    }
    config.note(format!(
        "the sink starts at the {start} record, not at the offsets of Kafka Connect; without upserts, rows that the table has already would be added again"
    ));
    let creates = config.choose(&["auto.create"], &["false", "true"]) == "true";
    let evolves = config.choose(&["auto.evolve"], &["false", "true"]) == "true";
    let evolution = config.choose(&["schema.evolution"], &["none", "basic", "validate-only"]);
    if !(creates && evolves || evolution == "basic") {
        config.note("no equivalent of auto.create, auto.evolve or schema.evolution being off: the sink creates missing tables and columns, or stops if its user may not");
    }
    converters(config);
    config.apply(RULES);
    spec
}

fn login(config: &mut Config) -> Login {
    let url = config.take(&["connection.url"]).unwrap_or_else(|| Key {
        name: "connection.url".to_owned(),
        value: String::new(),
    });
    let mut login = Login::of_jdbc(config, &url);
    let users = ["connection.user", "connection.username"];
    if login.user.is_empty() {
        login.user = config.require(&users);
    } else {
        config.apply(&users.map(|name| (name, Rule::Dropped("the URL names the user"))));
    }
    let password = config.take_secret(&["connection.password"]);
    login.password_key = login.password_key.or(password.map(|key| key.name));
    login
}

fn topics(config: &mut Config) -> Vec<String> {
    let Some(key) = config.take(&["topics.regex"]) else {
        return names::list(&config.require(&["topics"]));
    };
    let found = names::of_expression(&key.value);
    if found.is_none() {
        config.refuse(
            &key,
            "a sink's only pattern is .*; list the topics in `topics`",
        );
    }
    found.unwrap_or_default()
}

/// Returns the routers, and whether a transform unwraps Debezium's envelopes, as the sink does.
fn transforms(config: &mut Config) -> (Vec<(Regex, String)>, bool) {
    let mut routes = Vec::new();
    let mut is_unwrapped = false;
    for (prefix, kind) in config.transforms() {
        let name = |option: &str| format!("{prefix}{option}");
        match kind.value.rsplit('.').next() {
            Some("ExtractNewRecordState" | "UnwrapFromEnvelope") => {
                is_unwrapped = true;
                config.choose(&[&name("drop.tombstones")], &["false"]);
                config.choose(&[&name("delete.handling.mode")], &["drop", "none"]);
                let modes = ["tombstone", "delete-to-tombstone"];
                config.choose(&[&name("delete.tombstone.handling.mode")], &modes);
            }
            Some("RegexRouter") => {
                let expression = config.require(&[&name("regex")]);
                let replacement = config.require(&[&name("replacement")]);
                match Regex::new(&format!("^(?:{expression})$")) {
                    Ok(expression) => routes.push((expression, braced(&replacement))),
                    Err(_) => config.refuse(&kind, "its regex is invalid, or valid only in Java"),
                }
            }
            _ => config.refuse_with_keys(
                &kind,
                &prefix,
                "the transform changes the records; a function can do that (`connector create --transform`)",
            ),
        }
    }
    (routes, is_unwrapped)
}

/// Sets `mode` and `key`. `meets_deletes` is set if the JDBC sink can pass over a delete.
fn mode(config: &mut Config, settings: &mut Map<String, Value>, meets_deletes: bool) {
    let is_upsert = config.choose(&["insert.mode"], &["insert", "upsert"]) == "upsert";
    let deletes = config.choose(&["delete.enabled"], &["false", "true"]) == "true";
    let origins = ["none", "record_key", "record_value"];
    let origin = config.choose(&["pk.mode", "primary.key.mode"], &origins);
    let fields = config.take(&["pk.fields", "primary.key.fields"]);
    if !is_upsert {
        settings.insert("mode".to_owned(), json!("append"));
        if deletes {
            let reason = "a sink that only inserts deletes no row; set insert.mode=upsert";
            config.refuse_default("delete.enabled", reason);
        } else if origin != "none" {
            config.note("no equivalent of pk.mode with inserts: a table that the sink creates has no primary key");
        }
        return;
    }
    settings.insert("mode".to_owned(), json!("upsert"));
    match fields {
        Some(key) if origin != "none" => {
            settings.insert("key".to_owned(), json!(names::list(&key.value)));
        }
        None if origin == "record_key" => {}
        _ => config.refuse_default(
            "pk.mode",
            "upserts need record_key, or record_value with pk.fields",
        ),
    }
    if !deletes && meets_deletes {
        let reason = "it is false, but a sink that upserts always deletes the rows that were deleted at the source; set it to true to accept that";
        config.refuse_default("delete.enabled", reason);
    } else if !deletes {
        config.note("no equivalent of delete.enabled being off: a tombstone deletes its row, and does not stop the sink");
    }
}

fn converters(config: &mut Config) {
    for name in ["key.converter", "value.converter"] {
        let Some(key) = config.take(&[name]) else {
            continue;
        };
        let is_plain_key = name == "key.converter" && key.value.ends_with("StringConverter");
        if !is_plain_key && !CONVERTERS.iter().any(|known| key.value.ends_with(known)) {
            let reason = "the sink reads JSON, and Confluent's Avro, Protobuf and JSON Schema";
            config.refuse_with_keys(&key, &format!("{name}."), reason);
        }
    }
}

/// Returns the table that the sink gives a topic.
fn filled(template: &str, topic: &str) -> String {
    let mut parts = topic.rsplit('.');
    let table = template
        .replace("{topic}", &topic.replace(['.', '-'], "_"))
        .replace("{table}", parts.next().unwrap_or_default())
        .replace("{schema}", parts.next().unwrap_or_default());
    table.trim_start_matches('.').to_owned()
}

/// Writes Java's `$1_old` as `${1}_old`, which would otherwise name the group `1_old`.
fn braced(replacement: &str) -> String {
    let braced = |text: String, group| text.replace(&format!("${group}"), &format!("${{{group}}}"));
    (0..10).fold(replacement.to_owned(), braced)
}

//! Translates Debezium's sources for PostgreSQL, MySQL and MariaDB.

use super::config::{Config, Rule};
use super::login::{Engine, Login};
use super::names;
use millstream_connect::Spec;
use serde_json::{Map, Value, json};

const TUNING: Rule = Rule::Dropped("the source chooses its batches, timeouts and driver options");
const OWN_SLOT: Rule =
    Rule::Dropped("the source creates its own slot and publication, millstream_NAME");
const UTC: Rule = Rule::Dropped("the source reads TIMESTAMP columns in UTC");
const NO_HISTORY: Rule = Rule::Dropped(
    "the source needs no server id and no history, and writes no topic of schema changes",
);
const NO_SIGNALS: Rule = Rule::Dropped("`millstream connector snapshot` copies a table again");
const EXACTLY_ONCE: Rule = Rule::Dropped("the source always writes exactly once");
const ENCODING: &str = "the source writes values as Debezium does by default";
const RECORDS: &str = "the source writes the records and topics that Debezium writes by default";
const JSON: &str =
    "the source writes JSON without an embedded schema, and registers a JSON Schema for each topic";

const RULES: &[(&str, Rule)] = &[
    ("decimal.handling.mode", Rule::Only(&["precise"], ENCODING)),
    (
        "binary.handling.mode",
        Rule::Only(&["bytes", "base64"], ENCODING),
    ),
    ("hstore.handling.mode", Rule::Only(&["json"], ENCODING)),
    ("interval.handling.mode", Rule::Only(&["numeric"], ENCODING)),
    (
        "bigint.unsigned.handling.mode",
        Rule::Only(&["long"], ENCODING),
    ),
    (
        "field.name.adjustment.mode",
        Rule::Only(&["none"], ENCODING),
    ),
    (
        "schema.name.adjustment.mode",
        Rule::Dropped("the records have no embedded schema"),
    ),
    ("tombstones.on.delete", Rule::Only(&["true"], RECORDS)),
    ("skipped.operations", Rule::Only(&["t"], RECORDS)),
    (
        "provide.transaction.metadata",
        Rule::Only(&["false"], RECORDS),
    ),
    ("include.query", Rule::Only(&["false"], RECORDS)),
    ("topic.delimiter", Rule::Only(&["."], RECORDS)),
    ("key.converter.schemas.enable", Rule::Only(&["false"], JSON)),
    (
        "value.converter.schemas.enable",
        Rule::Only(&["false"], JSON),
    ),
    (
        "publication.autocreate.mode",
        Rule::Only(
            &["all_tables", "filtered"],
            "the publication may leave out tables, columns or rows; let an administrator create the same one as millstream_NAME, list its tables in table.include.list, and remove this key",
        ),
    ),
    ("plugin.name", OWN_SLOT),
    (
        "publication.name",
        Rule::Dropped(
            "the source creates its own publication; if the old one leaves out tables, list the others in table.include.list",
        ),
    ),
    ("slot.name", OWN_SLOT),
    ("slot.drop.on.stop", OWN_SLOT),
    ("slot.failover", OWN_SLOT),
    ("database.server.id*", NO_HISTORY),
    ("database.history*", NO_HISTORY),
    ("schema.history.internal*", NO_HISTORY),
    ("include.schema.changes", NO_HISTORY),
    ("signal.*", NO_SIGNALS),
    ("incremental.snapshot.*", NO_SIGNALS),
    (
        "heartbeat.*",
        Rule::Dropped("the position advances without heartbeats, so the source writes none"),
    ),
    ("exactly.once.support", EXACTLY_ONCE),
    ("transaction.boundary*", EXACTLY_ONCE),
    ("offsets.storage.topic", EXACTLY_ONCE),
    (
        "topic.creation.enable",
        Rule::Dropped("the source creates its topics"),
    ),
    (
        "topic.creation.default.replication.factor",
        Rule::Dropped("the topics get the cluster's default"),
    ),
    (
        "topic.creation.*",
        Rule::Only(
            &[],
            "create the topics with their options first, and remove this key",
        ),
    ),
    ("max.batch.size", TUNING),
    ("max.queue.size*", TUNING),
    ("poll.interval.ms", TUNING),
    ("query.fetch.size", TUNING),
    ("status.update.interval.ms", TUNING),
    ("retriable.restart.connector.wait.ms", TUNING),
    ("slot.max.retries", TUNING),
    ("slot.retry.delay.ms", TUNING),
    ("snapshot.delay.ms", TUNING),
    ("snapshot.fetch.size", TUNING),
    ("snapshot.lock*", TUNING),
    ("snapshot.max.threads", TUNING),
    ("connect.*", TUNING),
    ("database.allowPublicKeyRetrieval", TUNING),
    ("database.connectionTimeZone", UTC),
    ("database.serverTimezone", UTC),
    ("database.tcpKeepAlive", TUNING),
];

pub fn translate(config: &mut Config, engine: Engine) -> Spec {
    let tables = tables(config, engine);
    let mut settings = login(config, engine, &tables).settings(config);
    settings.insert("format".to_owned(), json!("debezium"));
    settings.insert(
        "prefix".to_owned(),
        json!(config.require(&["topic.prefix", "database.server.name"])),
    );
    settings.insert("tables".to_owned(), json!(tables));
    exclusions(config, &mut settings);
    // With `never`, Debezium reads MySQL's binlog from its start.
    let modes = ["initial", "when_needed", "no_data", "schema_only", "never"];
    let (modes, time) = match engine {
        Engine::Postgres => (&modes[..], "adaptive"),
        Engine::Mysql => (&modes[..4], "adaptive_time_microseconds"),
    };
    if !modes[..2].contains(&config.choose(&["snapshot.mode"], modes)) {
        settings.insert("snapshot".to_owned(), json!(false));
    }
    config.choose(&["time.precision.mode"], &[time]);
    let kind = format!("{}-cdc", engine.name());
    let mut spec = Spec {
        settings,
        ..Spec::new(&kind)
    };
    if let Some(key) = config.take(&["topic.creation.default.partitions"]) {
        match key.value.parse::<i32>() {
            Ok(-1) => {}
            Ok(count @ 1..) => spec.partitions = count,
            _ => config.refuse(&key, "expected a number of partitions"),
        }
    }
    converters(config);
    for (prefix, kind) in config.transforms() {
        let reason = if kind.value.ends_with("ExtractNewRecordState") {
            "format = \"row\" also gives the bare row, but with readable decimals and times; to take that, remove the transform, and change the format in the spec"
        } else {
            "the transform changes the records; a function can do that (`connector create --transform`)"
        };
        config.refuse_with_keys(&kind, &prefix, reason);
    }
    config.apply(RULES);
    config.note(format!(
        "the source does not continue at Debezium's position, and a TRUNCATE gives tombstones; docs/reference/{kind}.md has all differences"
    ));
    spec
}

fn login(config: &mut Config, engine: Engine, tables: &[String]) -> Login {
    let mut server = config.require(&["database.hostname"]);
    if server.contains(':') && !server.starts_with('[') {
        server = format!("[{server}]");
    }
    if let Some(port) = config.take(&["database.port"]) {
        if port.value.parse::<u16>().is_err() {
            config.refuse(&port, "expected a port");
        }
        server = format!("{server}:{}", port.value);
    }
    let mut parameters = Vec::new();
    for name in ["sslmode", "sslrootcert", "sslcert", "sslkey"] {
        let dotted = format!("database.{}", name.replace("ssl", "ssl."));
        let key = config.take(&[&format!("database.{name}"), &dotted]);
        parameters.extend(key.map(|key| (name.to_owned(), key.value)));
    }
    let database = match engine {
        Engine::Postgres => config.require(&["database.dbname"]),
        Engine::Mysql => {
            // Debezium ignores this key for MySQL, and many configurations have it.
            config.apply(&[("database.dbname", TUNING)]);
            let first = tables.first().and_then(|table| table.split('.').next());
            first.unwrap_or_default().to_owned()
        }
    };
    Login {
        engine,
        server,
        database,
        user: config.require(&["database.user"]),
        password_key: config
            .take_secret(&["database.password"])
            .map(|key| key.name),
        parameters,
        schema: None,
    }
}

/// Returns the tables that both the list of schemas and the list of tables select.
fn tables(config: &mut Config, engine: Engine) -> Vec<String> {
    let schema_keys = match engine {
        Engine::Postgres => ["schema.include.list", "schema.whitelist"],
        Engine::Mysql => ["database.include.list", "database.whitelist"],
    };
    let schemas = select(config, &schema_keys, |parts| match parts {
        [schema] if *schema == "*" || is_name(schema) => Some((*schema).to_owned()),
        _ => None,
    });
    let tables = select(
        config,
        &["table.include.list", "table.whitelist"],
        |parts| {
            let is_part = |part: &str| part == "*" || is_name(part);
            match parts {
                ["*"] => Some("*.*".to_owned()),
                // `public.*` is a common way to write `public\..*`.
                [all] => all
                    .strip_suffix('*')
                    .filter(|it| is_name(it))
                    .map(|it| format!("{it}.*")),
                [schema, table] if is_part(schema) && is_part(table) => Some(parts.join(".")),
                _ => None,
            }
        },
    );
    let mut both = Vec::new();
    for schema in schemas.unwrap_or_else(|| vec!["*".to_owned()]) {
        for table in tables.clone().unwrap_or_else(|| vec!["*.*".to_owned()]) {
            let (owner, name) = table.split_once('.').unwrap_or_default();
            if owner == "*" {
                both.push(format!("{schema}.{name}"));
            } else if schema == "*" || schema.eq_ignore_ascii_case(owner) {
                both.push(table);
            }
        }
    }
    if engine == Engine::Postgres && both == ["*.*"] {
        return vec!["*".to_owned()];
    }
    if both.is_empty() && !config.has_refusals() || both.iter().any(|it| it.starts_with('*')) {
        let reason = "expected the names of those that have the tables to capture";
        config.refuse_default(schema_keys[0], reason);
    }
    both
}

fn exclusions(config: &mut Config, settings: &mut Map<String, Value>) {
    let tables = select(
        config,
        &["table.exclude.list", "table.blacklist"],
        |parts| {
            (parts.len() == 2 && parts.iter().all(|part| is_name(part))).then(|| parts.join("."))
        },
    );
    let columns = select(
        config,
        &["column.exclude.list", "column.blacklist"],
        |parts| match parts {
            ["*", column] | ["*", "*", column] if is_name(column) => Some(format!("*.{column}")),
            [_, _, _] if parts.iter().all(|part| is_name(part)) => Some(parts.join(".")),
            _ => None,
        },
    );
    if tables.is_some() || columns.is_some() {
        config.note("Debezium ignores case, but an exclusion applies only to a table that is spelled as in the database: compare with `millstream connector discover`");
    }
    for (setting, found) in [("exclude_tables", tables), ("exclude_columns", columns)] {
        if let Some(found) = found {
            settings.insert(setting.to_owned(), json!(found));
        }
    }
}

/// Takes a list of regular expressions. `convert` gets the parts of each name between its dots.
fn select(
    config: &mut Config,
    keys: &[&str],
    convert: impl Fn(&[&str]) -> Option<String>,
) -> Option<Vec<String>> {
    let key = config.take(keys)?;
    let mut found = Vec::new();
    for expression in names::list(&key.value) {
        let converted = names::of_expression(&expression).and_then(|all| {
            let converted = |name: &String| convert(&Vec::from_iter(name.split('.')));
            all.iter().map(converted).collect::<Option<Vec<_>>>()
        });
        let Some(converted) = converted else {
            let reason = format!(
                "the source has no pattern like {expression}; list the names, each with its schema"
            );
            config.refuse(&key, &reason);
            continue;
        };
        found.extend(converted);
    }
    Some(found)
}

fn is_name(part: &str) -> bool {
    !part.is_empty() && !part.contains('*')
}

fn converters(config: &mut Config) {
    for name in ["key.converter", "value.converter"] {
        let switch = format!("{name}.schemas.enable");
        match config.take(&[name]) {
            Some(key) if !key.value.ends_with("JsonConverter") => {
                config.refuse_with_keys(&key, &format!("{name}."), JSON);
            }
            _ if config.has(&switch) => {}
            Some(_) => config.refuse_default(&switch, &format!("the default is true, but {JSON}")),
            None if name == "key.converter" => {}
            None => config.note(format!(
                "the worker chose the converters, so check what consumers expect: {JSON}"
            )),
        }
    }
}

//! The connector type, its settings and its probe.

use crate::server::Server;
use crate::table::{Table, TableName};
use crate::writer::Writer;
use async_trait::async_trait;
use millstream_connect::changes::MetadataColumn;
use millstream_connect::http::{Client, Endpoint};
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, Operator, OperatorError, Problem, Refill,
    SetupContext, Sink, SinkContext, SinkTarget, Tls, row_writer,
};
use millstream_secret::has_reference;
use millstream_task::is_pattern;
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;

/// Settings of the ClickHouse sink.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the HTTP interface, such as `http://clickhouse:8123`.
    pub url: String,
    /// Table of each topic, as `TABLE` or `DATABASE.TABLE`. For the topic `shop.public.orders`,
    /// `{topic}` is `shop_public_orders`, `{schema}` is `public` and `{table}` is `orders`.
    #[serde(default = "default_table")]
    pub table: String,
    /// User, if the URL has none.
    #[serde(default)]
    pub user: Option<String>,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub password: Option<String>,
    /// Certificates for an `https://` URL.
    #[serde(default)]
    pub tls: Tls,
    /// Adds a column for each new field. If this is false, fields without a column are left out.
    #[serde(default = "yes")]
    pub alter_table: bool,
    /// See [`MetadataColumn::SETTING`].
    #[serde(default)]
    #[schemars(description = MetadataColumn::SETTING)]
    pub metadata_columns: Option<Vec<MetadataColumn>>,
    /// Minimum time in milliseconds before a small insert of a partition. Less makes rows visible
    /// sooner, and gives ClickHouse more parts to merge.
    #[serde(default = "default_interval_ms")]
    #[schemars(range(max = 5_000))]
    pub interval_ms: u64,
    /// Timeout in milliseconds. A request without a response is then retried.
    #[serde(default = "default_timeout_ms")]
    #[schemars(range(min = 1, max = 600_000))]
    pub timeout_ms: u64,
}

fn default_table() -> String {
    "{topic}".to_owned()
}

const fn yes() -> bool {
    true
}

const fn default_interval_ms() -> u64 {
    1_000
}

const fn default_timeout_ms() -> u64 {
    60_000
}

impl Settings {
    fn endpoint(&self) -> Endpoint<'_> {
        Endpoint {
            name: "ClickHouse",
            access_remedy: "correct `user` and `password`, and grant the user SELECT, INSERT, CREATE TABLE, ALTER COLUMN, TABLE ENGINE ON ReplacingMergeTree, for a new database CREATE DATABASE, and for a snapshot TRUNCATE and DROP TABLE",
            url: &self.url,
            user: self.user.as_deref(),
            password: self.password.as_deref(),
            connection: None,
            tls: &self.tls,
            timeout_ms: self.timeout_ms,
        }
    }
}

/// Sink connector that writes topics to the tables of ClickHouse.
pub struct ClickHouseSink;

#[async_trait]
impl Connector for ClickHouseSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "clickhouse",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Writes topics to tables of ClickHouse, and creates them. With FINAL, a table has the latest row of each key of a compacted topic, or one row for each record of another topic.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        settings.tls.local_paths()
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        let mut problems = settings.endpoint().problems();
        if !has_reference(&settings.table) && !TableName::new(&settings.table, "a.b.c").is_plain() {
            problems.push(Problem {
                field: "settings.table".to_owned(),
                value: Some(format!("{:?}", settings.table)),
                expected: "TABLE or DATABASE.TABLE without quotes, which may contain {topic}, {schema} and {table}".to_owned(),
            });
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Error::Spec(problems))
    }

    fn target(&self, settings: &Settings, topic: &str) -> Option<SinkTarget> {
        let TableName { database, name } = TableName::new(&settings.table, topic);
        Some(SinkTarget {
            schema: database,
            ..SinkTarget::new(&settings.url, 8123, name)
        })
    }

    async fn empty(
        &self,
        settings: &Settings,
        context: &SetupContext,
        refill: &Refill,
    ) -> Result<(), Error> {
        let server = Server(Client::for_refill(settings.endpoint(), context)?);
        Ok(empty(server, settings, refill).await?)
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        let found = match Client::for_probe(settings.endpoint(), context) {
            Ok(client) => probe(Server(client), settings, context).await,
            Err(error) => return vec![Finding::error(error.to_string())],
        };
        found.unwrap_or_else(|error| vec![Finding::error(error.message)])
    }
}

impl Sink for ClickHouseSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let server = Server(Client::new(settings.endpoint(), &context)?);
        let writer = Writer::new(server, settings.clone(), &context);
        Ok(row_writer(&context, writer))
    }
}

async fn probe(
    mut server: Server,
    settings: &Settings,
    context: &SetupContext,
) -> Result<Vec<Finding>, OperatorError> {
    let mut findings = context.shared_targets("table", |topic| {
        TableName::new(&settings.table, topic).to_string()
    });
    if server.number("getSetting('readonly')").await? != 0 {
        let message = "the user is read-only; give it a profile with readonly = 0";
        findings.push(Finding::error(message));
    }
    for topic in context.topics.iter().filter(|topic| !is_pattern(topic)) {
        let is_compacted = context.compacted_topics.contains_key(topic);
        let name = TableName::new(&settings.table, topic);
        let table = server.table(&name).await?;
        let rows = format!("count() FROM {}", name.quoted());
        if context.is_new && server.number(&rows).await.is_ok_and(|rows| rows > 0) {
            findings.push(context.foreign_rows(&name.to_string()));
        }
        let unsynced = table.as_ref().and_then(Table::missing_syncs);
        findings.extend(unsynced.map(Finding::error));
        let risk = table.and_then(|table| table.risk(is_compacted, None));
        findings.extend(risk.map(Finding::warning));
    }
    Ok(findings)
}

async fn empty(
    mut server: Server,
    settings: &Settings,
    refill: &Refill,
) -> Result<(), OperatorError> {
    for topic in &refill.topics {
        let name = TableName::new(&settings.table, &topic.name);
        if let Some(table) = server.table(&name).await? {
            let statement = table.empty_statement(topic, refill)?;
            if !refill.is_dry_run {
                server.run(statement).await?;
            }
        }
    }
    Ok(())
}

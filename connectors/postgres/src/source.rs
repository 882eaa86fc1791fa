//! The connector type `postgres-cdc`: logical replication, with snapshots beside it.

mod catalog;
mod copy;
mod encodings;
mod labels;
mod outline;
mod pgoutput;
mod probe;
mod replication;
mod session;
mod slot;
mod sql;
mod types;
mod visibility;
mod wire;

use crate::address::Address;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, OperatorError, SetupContext, Source,
    SourceContext, SourceProgress, SourceReader, Table,
};
use millstream_connector_database::source::{self, Settings};
use millstream_types::ErrorKind;
use serde_json::Value;
use session::Session;
use slot::Slot;
use sql::Sql;
use std::sync::Arc;

/// Schema of the tables that the settings name without one.
const DEFAULT_SCHEMA: &str = "public";

/// Source connector that captures the changes of PostgreSQL tables.
pub struct PostgresSource;

#[async_trait]
impl Connector for PostgresSource {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "postgres-cdc",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Copies tables of PostgreSQL 14 or later to one topic each, and then follows their inserts, updates and deletes through logical replication, exactly once.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        Address::local_paths(&settings.url, &settings.tls)
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check(Address::parse(&settings.url, &settings.tls).err())
    }

    fn topic_options(&self, settings: &Settings) -> &'static [(&'static str, &'static str)] {
        settings.format.topic_options()
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        let findings = async {
            let sql = Sql::connect(settings, &context.runtime).await?;
            probe::check_primary(&sql).await?;
            let slot = Slot::new(&sql.server, &context.connector, context.cluster);
            probe::findings(&sql, settings, &slot).await
        };
        findings
            .await
            .unwrap_or_else(|error| vec![Finding::error(error.message)])
    }

    async fn discover(
        &self,
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Table>, Error> {
        let tables =
            async { probe::discover(&Sql::connect(settings, &context.runtime).await?).await };
        tables
            .await
            .map_err(|error| Error::external(error.kind, error.message))
    }

    async fn measure(
        &self,
        settings: &Settings,
        position: Option<&Value>,
        context: &SetupContext,
    ) -> Option<SourceProgress> {
        let mut progress = source::stored_progress(settings, &context.connector, position);
        let status = async {
            let sql = Sql::connect(settings, &context.runtime).await?;
            Slot::new(&sql.server, &context.connector, context.cluster)
                .status(&sql)
                .await
        };
        match status.await {
            Ok(status) => {
                progress.retained_bytes = status.retained_bytes;
                progress.retains_too_much = status.retains_too_much;
                progress.warnings.extend(status.warnings);
            }
            Err(error) => progress.warnings.extend(position.map(|_| {
                format!("the WAL that the replication slot retains cannot be measured: {error}")
            })),
        }
        Some(progress)
    }

    async fn cleanup(&self, settings: &Settings, context: &SetupContext) -> Result<(), Error> {
        let removed = match Sql::connect(settings, &context.runtime).await {
            Ok(sql) => {
                Slot::new(&sql.server, &context.connector, context.cluster)
                    .remove(&sql)
                    .await
            }
            // The slots of a database are dropped with it.
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        removed.map_err(|OperatorError { kind, message }| {
            let name = slot::name(&context.connector, context.cluster);
            let publication = slot::publication_name(&context.connector);
            let message = format!(
                "{message}. The slot retains WAL until it is dropped; by hand: SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION IF EXISTS {publication}; (keep the publication if another cluster has a connector of this name)"
            );
            Error::external(kind, message)
        })
    }
}

impl Source for PostgresSource {
    fn declares_topics(&self) -> bool {
        true
    }

    fn reader(
        &self,
        settings: &Arc<Settings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        source::reader::<Session>(settings, context)
    }

    fn snapshot(
        &self,
        settings: &Settings,
        position: Value,
        tables: &[String],
    ) -> Result<Value, Error> {
        source::snapshot::<Session>(settings, position, tables)
    }

    fn accept(
        &self,
        settings: &Settings,
        position: Value,
        tables: &[String],
    ) -> Result<Value, Error> {
        source::accept::<Session>(settings, position, tables)
    }
}

//! The connector type `postgres-cdc`: logical replication, with snapshots beside it.

mod catalog;
mod copy;
mod encodings;
mod labels;
mod long_message;
mod outline;
mod pgoutput;
mod probe;
mod replication;
mod session;
mod sized;
mod slot;
mod sql;
mod types;
mod visibility;
mod wire;

use crate::address::Address;
use async_trait::async_trait;
use millstream_connect::{Error, Finding, OperatorError, SetupContext, Source, Table};
use millstream_connector_database::source::{self, Settings, SourceType, Status};
use millstream_runtime::Runtime;
use millstream_types::ErrorKind;
use session::Session;
use slot::Slot;
use sql::Sql;

/// Schema of the tables that the settings name without one.
const DEFAULT_SCHEMA: &str = "public";

/// Returns the connector type `postgres-cdc`.
pub fn postgres_source() -> impl Source<Settings = Settings> {
    source::connector::<Session>()
}

#[async_trait]
impl SourceType for Session {
    type Url = Address;

    const TYPE_NAME: &'static str = "postgres-cdc";
    const SUMMARY: &'static str = "Copies tables of PostgreSQL 14 or later to one topic each, and then follows their inserts, updates and deletes through logical replication, exactly once.";

    async fn probe(
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Finding>, OperatorError> {
        let sql = Sql::connect(settings, &context.runtime).await?;
        probe::check_primary(&sql).await?;
        let slot = Slot::new(&sql.server, &context.connector, context.cluster);
        probe::findings(&sql, settings, &slot).await
    }

    async fn discover(settings: &Settings, runtime: &Runtime) -> Result<Vec<Table>, OperatorError> {
        probe::discover(&Sql::connect(settings, runtime).await?).await
    }

    async fn retention(settings: &Settings, context: &SetupContext) -> Result<Status, String> {
        let status = async {
            let sql = Sql::connect(settings, &context.runtime).await?;
            Slot::new(&sql.server, &context.connector, context.cluster)
                .status(&sql)
                .await
        };
        status.await.map_err(|error| {
            format!("the WAL that the replication slot retains cannot be measured: {error}")
        })
    }

    async fn cleanup(settings: &Settings, context: &SetupContext) -> Result<(), Error> {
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

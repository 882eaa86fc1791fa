//! The `mysql-cdc` source: changes of tables in MySQL and MariaDB, from the binlog.
//!
//! `millstream_connector_database::source` makes the records and runs the snapshots. This module
//! gives it the catalog, the binlog and chunks of rows, and writes nothing to the database.

mod binlog;
mod cascade;
mod catalog;
mod cells;
mod changes;
mod charset;
mod chunk;
mod client;
mod decimal;
mod events;
mod gtid;
mod json;
mod layout;
mod position;
mod prerequisites;
mod reader;
mod selection;
mod session;
mod shape;
mod statement;
mod table_map;
mod temporal;
mod tokens;
mod transactions;
mod visibility;

use crate::address::Address;
use crate::connection::Server;
use async_trait::async_trait;
use client::Client;
use millstream_connect::{Finding, OperatorError, SetupContext, Source, Table};
use millstream_connector_database::source::{self, Settings, SourceType};
use millstream_runtime::Runtime;
use session::Session;

/// Returns the connector type `mysql-cdc`.
pub fn mysql_source() -> impl Source<Settings = Settings> {
    source::connector::<Session>()
}

#[async_trait]
impl SourceType for Session {
    type Url = Address;

    const TYPE_NAME: &'static str = "mysql-cdc";
    const SUMMARY: &'static str = "Copies tables of MySQL or MariaDB to topics, and then follows their changes in the binlog.";

    async fn probe(
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Finding>, OperatorError> {
        let scope = settings.scope::<Session>();
        prerequisites::probe(connect(settings, &context.runtime).await?, &scope).await
    }

    async fn discover(settings: &Settings, runtime: &Runtime) -> Result<Vec<Table>, OperatorError> {
        catalog::discover(&mut connect(settings, runtime).await?).await
    }
}

async fn connect(settings: &Settings, runtime: &Runtime) -> Result<Client, OperatorError> {
    let server = Server::new(settings.address()?, runtime.clock.clone());
    Client::connect(&server.for_node_of(runtime.memory.size())).await
}

//! The `mysql-cdc` source: changes of tables in MySQL and MariaDB, from the binlog.
//!
//! `millstream_connector_database::source` makes the records and runs the snapshots. This module
//! gives it the catalog, the binlog and chunks of rows, and writes nothing to the database.

mod binlog;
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
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, OperatorError, SetupContext, Source,
    SourceContext, SourceProgress, SourceReader, Table,
};
use millstream_connector_database::source::{self, Settings};
use millstream_runtime::Runtime;
use millstream_types::ErrorKind;
use serde_json::Value;
use session::Session;
use std::sync::Arc;

/// The connector type `mysql-cdc`.
pub struct MysqlSource;

#[async_trait]
impl Connector for MysqlSource {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "mysql-cdc",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Copies tables of MySQL or MariaDB to topics, and then follows their changes \
                      in the binlog.",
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
        let scope = settings.scope::<Session>();
        let probe = async {
            prerequisites::probe(connect(settings, &context.runtime).await?, &scope).await
        };
        probe
            .await
            .unwrap_or_else(|error| vec![Finding::error(error.message)])
    }

    /// The server does not keep its binlog for a reader, so there is nothing to ask it.
    async fn measure(
        &self,
        settings: &Settings,
        position: Option<&Value>,
        context: &SetupContext,
    ) -> Option<SourceProgress> {
        Some(source::stored_progress(
            settings,
            &context.connector,
            position,
        ))
    }

    async fn discover(
        &self,
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Table>, Error> {
        let discover =
            async { catalog::discover(&mut connect(settings, &context.runtime).await?).await };
        discover
            .await
            .map_err(|error| Error::external(error.kind, error.message))
    }
}

impl Source for MysqlSource {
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

async fn connect(settings: &Settings, runtime: &Runtime) -> Result<Client, OperatorError> {
    let address = Address::parse(&settings.url, &settings.tls).map_err(|expected| {
        OperatorError::new(
            ErrorKind::Invalid,
            format!("settings.url: expected {expected}"),
        )
    })?;
    let address = address.with_password(settings.password.as_deref());
    Client::connect(&Server::new(address, runtime.clock.clone())).await
}

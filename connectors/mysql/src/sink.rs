//! The connector type `mysql`, which writes topics to tables.

mod catalog;
mod session;
mod types;
mod write;

use crate::address::Address;
use crate::connection::Server;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, Operator, Refill, SetupContext, Sink, SinkContext,
    SinkTarget,
};
use millstream_connector_database::sink::{self, Settings};
use millstream_runtime::Runtime;
use session::MysqlSession;
use std::sync::Arc;

/// The connector type `mysql`.
pub struct MysqlSink;

#[async_trait]
impl Connector for MysqlSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "mysql",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Writes topics to MySQL or MariaDB tables exactly once, as upserts and deletes or as appended rows. Creates the tables and adds columns.",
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

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        match server(settings, &context.runtime) {
            Ok(server) => sink::probe::<MysqlSession>(&server, settings, context).await,
            Err(error) => vec![Finding::error(error.to_string())],
        }
    }

    async fn cleanup(&self, settings: &Settings, context: &SetupContext) -> Result<(), Error> {
        let server = server(settings, &context.runtime)?;
        sink::cleanup::<MysqlSession>(&server, settings, context).await
    }

    fn target(&self, settings: &Settings, topic: &str) -> Option<SinkTarget> {
        let mut target = sink::target_of(settings, 3306, topic);
        target.database = target.schema.clone().unwrap_or(target.database);
        Some(target)
    }

    async fn empty(
        &self,
        settings: &Settings,
        context: &SetupContext,
        refill: &Refill,
    ) -> Result<(), Error> {
        let server = server(settings, &context.runtime)?;
        Ok(sink::empty::<MysqlSession>(&server, settings, context, refill).await?)
    }
}

impl Sink for MysqlSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let server = server(settings, &context.runtime)?;
        Ok(sink::writer::<MysqlSession>(server, settings, context))
    }
}

fn server(settings: &Settings, runtime: &Runtime) -> Result<Server, Error> {
    let address = Address::parse(&settings.url, &settings.tls)
        .map_err(|expected| Settings::url_error(&expected))?;
    let address = address.with_password(settings.password.as_deref());
    Ok(Server::new(address, runtime.clock.clone()))
}

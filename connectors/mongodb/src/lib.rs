//! The `mongodb-cdc` source: changes of collections in a replica set, from one change stream.
//!
//! `millstream_connector_database::source` makes the records and runs the snapshots. This crate
//! gives it each collection as a table with a key and one JSON column, and writes nothing to the
//! database.

mod address;
mod catalog;
mod chunk;
mod document;
mod number;
mod oplog;
mod prerequisites;
mod server;
mod session;
mod stream;

use address::Address;
use async_trait::async_trait;
use millstream_connect::{ConnectorTypes, Error, Finding, OperatorError, SetupContext, Table};
use millstream_connector_database::source::{self, Settings, SourceType};
use millstream_runtime::Runtime;
use server::Server;
use session::Session;

/// Adds the source. Its generic code is then compiled here, and not with the caller.
#[must_use]
pub fn add_types(types: ConnectorTypes) -> ConnectorTypes {
    types.with_source(source::connector::<Session>())
}

#[async_trait]
impl SourceType for Session {
    type Url = Address;

    const TYPE_NAME: &'static str = "mongodb-cdc";
    const SUMMARY: &'static str = "Copies collections of a MongoDB replica set to topics, and then follows their change stream.";

    fn check(settings: &Settings) -> Result<(), Error> {
        prerequisites::check_settings(settings)
    }

    async fn probe(
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Finding>, OperatorError> {
        let server = Server::connect(settings, &context.runtime, &context.connector).await?;
        prerequisites::probe(&server, settings).await
    }

    async fn discover(settings: &Settings, runtime: &Runtime) -> Result<Vec<Table>, OperatorError> {
        catalog::discover(&Server::connect(settings, runtime, "discover").await?).await
    }
}

//! The connector type `mysql`, which writes topics to tables.

mod catalog;
mod session;
mod types;
mod write;

use crate::address::{Address, DEFAULT_PORT};
use crate::connection::Server;
use millstream_connect::{Sink, SinkTarget};
use millstream_connector_database::sink::{self, Settings, SinkType};
use millstream_runtime::Runtime;
use session::MysqlSession;

/// Returns the connector type `mysql`.
pub(crate) fn mysql_sink() -> impl Sink<Settings = Settings> {
    sink::connector::<MysqlSession>()
}

impl SinkType for MysqlSession {
    type Url = Address;

    const SUMMARY: &'static str = "Writes topics to MySQL or MariaDB tables exactly once, as upserts and deletes or as appended rows. Creates the tables and adds columns.";

    fn server(address: Address, runtime: &Runtime) -> Server {
        Server::new(address, runtime.clock.clone())
    }

    fn target(settings: &Settings, topic: &str) -> SinkTarget {
        let mut target = sink::target_of(settings, DEFAULT_PORT, topic);
        target.database = target.schema.clone().unwrap_or(target.database);
        target
    }
}

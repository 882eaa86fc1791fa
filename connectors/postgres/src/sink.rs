//! The connector type `postgres`, which writes topics to tables.

mod catalog;
mod session;
mod types;
mod write;

use crate::address::{Address, DEFAULT_PORT};
use crate::connection::Server;
use millstream_connect::{Sink, SinkTarget};
use millstream_connector_database::sink::{self, Settings, SinkType};
use millstream_runtime::Runtime;
use session::PostgresSession;

/// Returns the connector type `postgres`.
pub(crate) fn postgres_sink() -> impl Sink<Settings = Settings> {
    sink::connector::<PostgresSession>()
}

impl SinkType for PostgresSession {
    type Url = Address;

    const SUMMARY: &'static str = "Writes topics to PostgreSQL tables exactly once, as upserts and deletes or as appended rows. Creates the tables and adds columns.";

    fn server(address: Address, runtime: &Runtime) -> Server {
        Server::new(address, runtime.clone())
    }

    fn target(settings: &Settings, topic: &str) -> SinkTarget {
        sink::target_of(settings, DEFAULT_PORT, topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_connect::Connector;

    #[test]
    fn all_files_of_the_url_are_local_paths() {
        let url = "postgres://ada@db/shop?sslrootcert=/ca&sslcert=/cert&sslkey=/key";
        let settings = serde_json::from_value(serde_json::json!({"url": url})).unwrap();
        let paths = postgres_sink().local_paths(&settings);
        let paths: Vec<_> = paths.iter().filter_map(|it| it.path.to_str()).collect();
        assert_eq!(paths, ["/ca", "/cert", "/key"]);
    }
}

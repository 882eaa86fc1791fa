//! The conformance suite of sinks.

use crate::rig::{shared_server, types};
use millstream_connect::testing::{Relay, Row, Target, check_sink};
use millstream_connector_database::testing::Database;
use serde_json::{Value, json};

const DATABASE: &str = "conformance";

struct Tables<'a> {
    server: &'a Database,
    relay: Relay,
}

impl Target for Tables<'_> {
    fn spec(&self, _: &str) -> Value {
        let [direct, relayed] =
            [self.server.port(), self.relay.port()].map(|port| format!(":{port}/"));
        let url = self.server.url(DATABASE).replace(&direct, &relayed);
        json!({"type": url.split(':').next(), "settings": {"url": url}})
    }

    fn rows(&self, topic: &str) -> Vec<Row> {
        let select = format!("SELECT id, version FROM {topic}");
        let lines = self.server.sql(DATABASE, &select);
        lines.lines().map(Row::from_line).collect()
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn set_available(&mut self, is_available: bool) {
        self.relay.set_open(is_available);
    }

    fn refused_value(&self, topic: &str) -> Vec<u8> {
        let key = if topic.starts_with("compacted") {
            "PRIMARY KEY"
        } else {
            ""
        };
        let table = format!("CREATE TABLE {topic} (id int {key}, version int CHECK (version > 0))");
        self.server.sql(DATABASE, &table);
        br#"{"id":98,"version":-1}"#.to_vec()
    }
}

#[test]
fn the_sink_conforms() {
    let server = shared_server();
    server.create_database(DATABASE);
    let mut tables = Tables {
        server: &server,
        relay: Relay::to(server.port()),
    };
    check_sink(types, &mut tables);
}

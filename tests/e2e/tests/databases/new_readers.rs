//! Starts the servers of `clients/python/new_readers.py`.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, binary, run_script};
use serde_json::json;

#[test]
fn each_reader_gets_each_row_once_or_the_loss_is_named() {
    let postgres = Database::start(Engine::Postgres);
    let mysql = Database::start(Engine::Mysql);
    postgres.create_database("shop");
    mysql.create_database("shop");
    let source = Node::start(&["num.partitions=1"]);
    let node = Node::start_with_clock(&["num.partitions=1", "log.retention.check.interval.ms=500"]);
    let servers = json!({
        "postgres": postgres.url("shop"),
        "mysql": mysql.url("shop"),
        "source_http": source.http,
        "source_kafka": source.kafka,
        "folder": node.folder(),
    });
    let binary = binary();
    let args = [binary.to_str().unwrap(), &node.http, &node.kafka];
    let cells = run_script("new_readers.py", &args, &[servers]);
    eprintln!("{} cells are right", cells[0]);
}

//! Inputs beyond the limits of `docs/reference/limits.md`, whose cases are in `limits.py`, and the
//! large values and many tables of `captured_sizes.py`.

use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_mqtt::testing::Mosquitto;
use millstream_e2e::Node;
use millstream_testing::own_address;
use serde_json::json;
use std::path::Path;

#[test]
fn a_small_node_refuses_an_input_beyond_each_listed_limit() {
    check("limits.py", &[Engine::Postgres, Engine::Mysql], &[]);
}

#[test]
fn a_large_row_of_postgres_follows_the_error_policy() {
    check_capture("values", Engine::Postgres);
    check_capture("unchanged_values", Engine::Postgres);
}

#[test]
fn a_large_row_of_mysql_follows_the_error_policy() {
    check_capture("values", Engine::Mysql);
}

#[test]
fn many_tables_of_postgres_are_copied_while_they_change() {
    check_capture("tables", Engine::Postgres);
}

#[test]
fn many_tables_of_mysql_are_copied_while_they_change() {
    check_capture("tables", Engine::Mysql);
}

fn check_capture(case: &str, engine: Engine) {
    check("captured_sizes.py", &[engine], &[case, name(engine)]);
}

fn check(script: &str, engines: &[Engine], args: &[&str]) {
    let tap = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/replay.sh");
    let programs = format!(
        "connector.programs={}",
        tap.canonicalize().unwrap().display()
    );
    let node = Node::start(&["node.memory.bytes=536870912", &programs]);
    let broker = Mosquitto::start("");
    let mut surroundings = json!({
        "mqtt": broker.url(),
        "pid": node.pid(),
        "folder": node.folder(),
        "postgres": node.postgres,
        "address": own_address(),
    });
    let mut databases = Vec::new();
    for engine in engines.iter().copied() {
        let database = match engine {
            Engine::Postgres => Database::start(engine),
            Engine::Mysql => Database::start_with(engine, &[("max_allowed_packet", "256M")]),
        };
        database.create_database("shop");
        surroundings["databases"][name(engine)] = database.url("shop").into();
        databases.push(database);
    }
    node.check_with(
        script,
        &[&[surroundings.to_string().as_str()], args].concat(),
    );
}

const fn name(engine: Engine) -> &'static str {
    match engine {
        Engine::Postgres => "postgres",
        Engine::Mysql => "mysql",
    }
}

//! A sink that keeps rows by key stops before it writes to a wrong target. The cases are in
//! `wrong_targets.py`.

use millstream_connector_clickhouse::testing::ClickHouse;
use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_redis::testing::Redis;
use millstream_connector_search::testing::OpenSearch;
use millstream_e2e::Node;
use serde_json::{Value, json};

#[test]
fn postgres_stops() {
    check_database("postgres", Engine::Postgres);
}

#[test]
#[ignore = "a second database; `cargo xtask test --all` runs it"]
fn mysql_stops() {
    check_database("mysql", Engine::Mysql);
}

#[test]
fn redis_stops() {
    let server = Redis::start(&[]);
    check("redis", &json!({"url": server.url()}));
}

#[test]
#[ignore = "starts OpenSearch; `cargo xtask test --all` runs it"]
fn search_stops_with_opensearch() {
    let server = OpenSearch::start();
    check("search", &json!({"url": server.url()}));
}

#[test]
#[ignore = "starts ClickHouse; `cargo xtask test --all` runs it"]
fn sink_stops_with_clickhouse() {
    let server = ClickHouse::start();
    check("clickhouse", &server.settings());
}

fn check_database(sink: &str, engine: Engine) {
    let server = Database::start(engine);
    server.create_database("shop");
    check(sink, &json!({"url": server.url("shop")}));
}

fn check(sink: &str, settings: &Value) {
    let password = settings["password"].as_str().unwrap_or(Database::PASSWORD);
    let runner = [
        "env".to_owned(),
        format!("MILLSTREAM_SECRET_TARGET={password}"),
    ];
    let production = Node::start_with_runner(|_| runner.to_vec(), &[]);
    let staging = Node::start_with_runner(|_| runner.to_vec(), &[]);
    production.check_with(
        "wrong_targets.py",
        &[sink, &settings.to_string(), &staging.http],
    );
}

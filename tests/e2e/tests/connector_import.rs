//! Configurations in the form of Debezium's tutorial are imported, and copy a table from MariaDB to
//! PostgreSQL and another one back.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn sources(postgres: &Database, mysql: &Database) -> [Value; 2] {
    [
        json!({"name": "inventory-connector", "config": {
            "connector.class": "io.debezium.connector.mysql.MySqlConnector",
            "tasks.max": "1",
            "database.hostname": "127.0.0.1",
            "database.port": mysql.port().to_string(),
            "database.user": "root",
            "database.password": Database::PASSWORD,
            "database.server.id": "184054",
            "topic.prefix": "dbserver1",
            "database.include.list": "inventory",
            "schema.history.internal.kafka.bootstrap.servers": "kafka:9092",
            "schema.history.internal.kafka.topic": "schema-changes.inventory",
        }}),
        json!({"name": "inventory-connector", "config": {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "tasks.max": "1",
            "database.hostname": "127.0.0.1",
            "database.port": postgres.port().to_string(),
            "database.user": "postgres",
            "database.password": Database::PASSWORD,
            "database.dbname": "postgres",
            "topic.prefix": "dbserver2",
            "schema.include.list": "inventory",
        }}),
    ]
}

fn sinks(postgres: &Database, mysql: &Database) -> [Value; 2] {
    let url = format!(
        "jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres&password={}",
        postgres.port(),
        Database::PASSWORD
    );
    [
        json!({"name": "jdbc-sink", "config": {
            "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
            "tasks.max": "1",
            "topics.regex": "dbserver1.inventory.(.*)",
            "connection.url": url,
            "transforms": "unwrap,route",
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
            "transforms.unwrap.drop.tombstones": "false",
            "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
            "transforms.route.regex": "([^.]+)\\.([^.]+)\\.([^.]+)",
            "transforms.route.replacement": "$3",
            "auto.create": "true",
            "insert.mode": "upsert",
            "delete.enabled": "true",
            "pk.fields": "id",
            "pk.mode": "record_key",
        }}),
        json!({"name": "jdbc-sink", "config": {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
            "topics": "dbserver2.inventory.customers",
            "connection.url": format!("jdbc:mysql://127.0.0.1:{}/copies", mysql.port()),
            "connection.username": "root",
            "connection.password": Database::PASSWORD,
            "insert.mode": "upsert",
            "delete.enabled": "true",
            "primary.key.mode": "record_key",
            "schema.evolution": "basic",
        }}),
    ]
}

#[test]
fn debeziums_tutorial_imports_and_runs() {
    let postgres = Database::start(Engine::Postgres);
    let mysql = Database::start(Engine::Mysql);
    mysql.create_database("inventory");
    mysql.create_database("copies");
    postgres.sql("postgres", "CREATE SCHEMA inventory");
    let on_both = |sql: &str| {
        postgres.sql("postgres", sql);
        mysql.sql("inventory", sql);
    };
    on_both(
        "CREATE TABLE inventory.customers (id int PRIMARY KEY, name varchar(99), paid decimal(9, 2), born date);
         INSERT INTO inventory.customers VALUES (1, 'Sally', 1.50, '2001-02-03'), (2, 'George', 0, NULL)",
    );
    let variable = |name| format!("MILLSTREAM_SECRET_{name}={}", Database::PASSWORD);
    let runner = vec![
        "env".to_owned(),
        variable("INVENTORY_CONNECTOR"),
        variable("JDBC_SINK"),
    ];
    let node = Node::start_with_runner(|_| runner, &[]);
    let configurations = [sources(&postgres, &mysql), sinks(&postgres, &mysql)].concat();
    for (at, configuration) in configurations.iter().enumerate() {
        let json = node.folder().join("register.json");
        std::fs::write(&json, configuration.to_string()).unwrap();
        let spec = node.ok(&["connector", "import", json.to_str().unwrap()]);
        assert!(!spec.contains(Database::PASSWORD), "{spec}");
        let toml = node.folder().join("spec.toml");
        std::fs::write(&toml, spec).unwrap();
        let name = format!("imported{at}");
        node.ok(&[
            "connector",
            "create",
            &name,
            "--file",
            toml.to_str().unwrap(),
        ]);
    }
    let assert_copied = |expected: &str| {
        for (server, database, table) in [
            (&postgres, "postgres", "public.customers"),
            (&mysql, "copies", "dbserver2_inventory_customers"),
        ] {
            let query =
                format!("SELECT concat_ws(' ', id, name, paid, born) FROM {table} ORDER BY id");
            eventually(&format!("{table} has {expected}"), TIMEOUT, || {
                (server.try_sql(database, &query).ok()? == expected).then_some(())
            });
        }
    };
    assert_copied("1 Sally 1.50 2001-02-03\n2 George 0.00");
    on_both(
        "UPDATE inventory.customers SET name = 'Anne'; DELETE FROM inventory.customers WHERE id = 2",
    );
    assert_copied("1 Anne 1.50 2001-02-03");
}

//! The commands of database connectors.

use crate::verbs::shell::Shell;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::eventually;
use serde_json::json;
use std::time::Duration;

pub fn source(shell: &Shell<'_>) {
    let mut database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.sql(
        "shop",
        "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (7)",
    );
    let spec = json!({"settings": {"url": database.url("shop")}});
    let file = shell.file("shop.json", &spec.to_string());
    let settings = [
        "shop",
        "--type",
        "postgres-cdc",
        "--file",
        &file,
        "--set",
        "tables=orders",
    ];
    let tables = shell.rows(&[&["connector", "discover"], &settings[..]].concat());
    assert_eq!(tables.len(), 1, "{tables:?}");
    assert_eq!(tables[0]["key"], json!(["id"]));
    let debezium = include_str!("../../../../examples/kafka-connect/source.json");
    let imported = shell.rows(&["connector", "import", &shell.file("source.json", debezium)]);
    assert_eq!(imported[0]["settings"]["tables"], json!(["public.orders"]));

    let assert_copies = |count| {
        assert_eq!(
            shell.lines_of("shop.public.orders", count),
            vec![r#"{"id":7}"#; count]
        );
    };
    shell.ok(&[&["connector", "create"], &settings[..]].concat());
    assert_copies(1);
    shell.ok(&["connector", "snapshot", "shop", "--timeout", "60"]);
    assert_copies(2);
    shell.ok(&["connector", "accept", "shop", "orders"]);
    shell.ok(&["connector", "snapshot", "shop", "orders", "--no-wait"]);
    assert_copies(3);

    sink_repeats_one_partition(shell, &database);

    database.stop();
    let refusal = shell.fails(&["connector", "delete", "shop"]);
    assert!(refusal.contains("pg_drop_replication_slot"), "{refusal}");
    shell.ok(&["connector", "delete", "shop", "--force"]);
    assert!(shell.rows(&["connector", "list"]).is_empty());
}

fn sink_repeats_one_partition(shell: &Shell<'_>, database: &Database) {
    let ok = |command: &str| shell.ok(&command.split(' ').collect::<Vec<_>>());
    let url = database.url("shop");
    ok(&format!(
        "connector create copy --type postgres --topic shop.public.orders --set url={url} --set table=copied"
    ));
    // `create` does not wait for a sink.
    eventually("the row is copied", Duration::from_secs(60), || {
        (database.try_sql("shop", "SELECT id FROM copied").ok()? == "7").then_some(())
    });
    database.sql("shop", "TRUNCATE copied");
    ok("connector reset copy --partition shop.public.orders:0 --to earliest --yes");
    eventually("the row is back", Duration::from_secs(60), || {
        (database.sql("shop", "SELECT id FROM copied").trim() == "7").then_some(())
    });
    database.sql("shop", "ALTER TABLE copied DROP CONSTRAINT copied_pkey");
    let refusal = shell.fails(&["connector", "snapshot", "copy"]);
    assert!(refusal.contains("--yes"), "{refusal}");
    ok("connector snapshot copy --yes");
    ok("wait copy");
    assert_eq!(database.sql("shop", "SELECT id FROM copied").trim(), "7");
    ok("connector delete copy");
}

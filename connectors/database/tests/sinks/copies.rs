//! Tables that travel from a source through a topic to a sink arrive equal.

use crate::rig::{Rig, assert_has, either, shared_server};
use millstream_connect::Phase;
use millstream_connect::testing::until;
use millstream_connector_database::testing::{Database, Engine};
use millstream_task::{DeploymentKey, DeploymentKind, State};
use serde_json::json;
use std::sync::Arc;

/// Types with a value each, which both databases have.
const COMMON: [(&str, &str); 12] = [
    ("smallint", "-32768"),
    ("integer", "2147483647"),
    ("bigint", "9223372036854775807"),
    ("double precision", "0.1"),
    ("numeric(10,2)", "-12.30"),
    (
        "numeric(50,20)",
        "123456789012345678901234567890.00000000000000000001",
    ),
    ("char(3)", "'abc'"),
    ("varchar(20)", "'it''s \"é😀\"'"),
    ("date", "'1969-12-31'"),
    ("time(6)", "'23:59:59.999999'"),
    ("json", "'{\"a\": [1, null]}'"),
    ("varchar(9)", "''"),
];
const POSTGRES: [(&str, &str); 20] = [
    ("boolean", "true"),
    ("real", "'NaN'"),
    ("double precision", "'-Infinity'"),
    ("numeric", "-0.00100"),
    ("money", "'1234.56'"),
    ("text", r"E'a\tb\n\\N'"),
    ("bytea", r"'\x00ff5c'"),
    ("uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
    ("jsonb", "'\"text\"'"),
    ("timestamp(3)", "'1969-12-31 23:59:59.999'"),
    ("timestamptz", "'2024-01-31 10:00:00.5+02'"),
    ("interval", "'-1 hour -0.5 seconds'"),
    ("timetz", "'10:00:00+00'"),
    ("bit(10)", "B'0100000101'"),
    ("point", "'(1.5,-2)'"),
    ("inet", "'10.0.0.1/8'"),
    ("text[]", r#"ARRAY['a,b', NULL, 'NULL', '"\']"#),
    ("numeric(5,2)[]", "'{1.50,NULL}'"),
    ("bytea[]", r"ARRAY['\x00ff'::bytea]"),
    ("date[]", "'{2024-01-31}'"),
];
const MYSQL: [(&str, &str); 9] = [
    ("tinyint unsigned", "255"),
    ("bigint unsigned", "18446744073709551615"),
    ("float", "1.5"),
    ("text", r"'a\tb\n\\N\0'"),
    ("varbinary(9)", "X'00275c'"),
    ("datetime(3)", "'1969-12-31 23:59:59.999'"),
    ("timestamp(6) NULL", "'2024-01-31 10:00:00.5'"),
    ("time(6)", "'-838:59:59'"),
    ("boolean", "true"),
];

/// Creates the table `source` with a row of values and a row of nulls.
fn create(rig: &Rig, columns: &[(&str, &str)]) -> String {
    let definitions = columns
        .iter()
        .enumerate()
        .map(|(at, (kind, _))| format!(", c{at} {kind}"));
    let values: String = columns
        .iter()
        .map(|(_, value)| format!(", {value}"))
        .collect();
    rig.sql(&format!(
        "CREATE TABLE source (id bigint PRIMARY KEY{}); INSERT INTO source VALUES (1{values}); INSERT INTO source (id) VALUES (2), (3)",
        definitions.collect::<String>()
    ));
    values
}

fn key(name: &str) -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Connector,
        name: name.to_owned(),
    }
}

/// Copies a table of one database to the table `target` of another. The connectors run on the node
/// of `from`, and are named after `target`.
async fn copy((from, table): (&Rig, &str), (to, target): (&Rig, &str), format: &str) {
    let url = from.server.url(&from.database);
    let kind = format!("{}-cdc", url.split(':').next().unwrap());
    let settings = json!({"url": url, "tables": table, "format": format});
    let source = json!({"type": kind, "settings": settings});
    from.host.deploy(key(target), source).await.unwrap();
    let sink = to.spec(
        json!({"topics": [format!("{target}.*")]}),
        json!({"table": target}),
    );
    from.host
        .deploy(key(&format!("{target}-sink")), sink)
        .await
        .unwrap();
}

async fn until_ids(rigs: &[&Rig], table: &str, ids: &str) {
    let rig = rigs[0];
    until("the copy has the rows", || {
        for status in rigs.iter().flat_map(|rig| rig.host.status()) {
            assert!(status.failed_tasks().is_empty(), "{:?}", status.error);
        }
        let found = rig.server.try_sql(
            &rig.database,
            &format!("SELECT id FROM {table} ORDER BY id"),
        );
        found.is_ok_and(|found| found.replace('\n', ";") == ids)
    })
    .await;
}

fn rows(rig: &Rig, table: &str) -> String {
    rig.sql(&format!("SELECT * FROM {table} ORDER BY id"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_the_same_types_and_values_in_both_formats() {
    let rig = Rig::new();
    let own = either(&POSTGRES[..], &MYSQL[..]);
    let values = create(&rig, &[&COMMON[..], own].concat());
    let copies = [("as_rows", "row"), ("as_envelopes", "debezium")];
    for (table, format) in copies {
        copy((&rig, "source"), (&rig, table), format).await;
        until_ids(&[&rig], table, "1;2;3").await;
    }
    rig.sql(&format!("DELETE FROM source WHERE id = 2; UPDATE source SET id = 4 WHERE id = 3; INSERT INTO source VALUES (5{values})"));
    for (table, format) in copies {
        until_ids(&[&rig], table, "1;4;5").await;
        assert_eq!(rig.columns(table), rig.columns("source"));
        let mut expected = rows(&rig, "source");
        if format == "debezium" {
            // Debezium drops the trailing zeros of a `numeric` without a scale.
            expected = expected.replace("|-0.00100|", "|-0.001|");
        }
        assert_eq!(rows(&rig, table), expected);
    }
    let topics = millstream_task::Topics::topics(rig.node.topics.as_ref());
    let captured = topics.iter().filter(|it| it.name.ends_with(".source"));
    let policies = Vec::from_iter(captured.map(|it| it.configs["cleanup.policy"].as_str()));
    assert_eq!(policies, ["compact", "compact"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_travels_from_postgres_to_mysql_and_back() {
    let server = |engine| {
        if crate::rig::engine() == engine {
            shared_server()
        } else {
            Arc::new(Database::start(engine))
        }
    };
    let postgres = Rig::on(server(Engine::Postgres));
    let mysql = Rig::on(server(Engine::Mysql));
    let more = [
        ("real", "1.5"),
        ("text", r"E'a\tb\n\\N'"),
        ("bytea", r"'\x00275c'"),
        ("timestamp(3)", "'1969-12-31 23:59:59.999'"),
    ];
    let values = create(&postgres, &[&COMMON[..], &more].concat());
    copy((&postgres, "source"), (&mysql, "there"), "row").await;
    until_ids(&[&mysql, &postgres], "there", "1;2;3").await;
    copy((&mysql, "there"), (&postgres, "back"), "debezium").await;
    until_ids(&[&postgres, &mysql], "back", "1;2;3").await;
    postgres.sql(&format!(
        "DELETE FROM source WHERE id = 2; INSERT INTO source VALUES (4{values})"
    ));
    until_ids(&[&postgres, &mysql], "back", "1;3;4").await;
    assert_eq!(rows(&postgres, "back"), rows(&postgres, "source"));
    // MariaDB's `json` is text, so its column is left out.
    let columns = |table| {
        let all = postgres.columns(table).replace("time(6)", "time");
        Vec::from_iter(
            all.split(", ")
                .filter(|column| !column.starts_with("c10 "))
                .map(str::to_owned),
        )
    };
    assert_eq!(columns("back"), columns("source"));
}

/// Copies the table `source`: two rows in the snapshot, and a third one after it. Its schemas may
/// then change in any way.
async fn copy_for_migration(target: &str, key_type: &str) -> Rig {
    let rig = Rig::new();
    rig.sql(&format!(
        "CREATE TABLE source (id {key_type} PRIMARY KEY, zip int, day date); INSERT INTO source VALUES (1, 7, '2024-01-31'), (2, 8, NULL)"
    ));
    copy((&rig, "source"), (&rig, target), "row").await;
    until_ids(
        &[&rig],
        target,
        &rig.sql("SELECT id FROM source ORDER BY id"),
    )
    .await;
    rig.sql("INSERT INTO source VALUES (3, 9, NULL)");
    until_ids(
        &[&rig],
        target,
        &rig.sql("SELECT id FROM source ORDER BY id"),
    )
    .await;
    let schema = either("public", rig.database.as_str());
    for part in ["key", "value"] {
        rig.node
            .schemas
            .delete_version(&format!("{target}.{schema}.source-{part}"), 1);
    }
    rig
}

/// Waits until the sink has applied a snapshot of all three rows, and compares the tables.
async fn assert_equal_after_snapshot(rig: &Rig, target: &str) {
    until("the snapshot ends", || {
        let progress = rig.host.deployment_status(&key(target)).unwrap().progress;
        progress.is_some_and(|progress| {
            progress.phase == Phase::Streaming && progress.tables[0].copied_rows == 3
        })
    })
    .await;
    rig.sql("INSERT INTO source VALUES (4, '404', NULL)");
    let last = format!("SELECT zip FROM {target} WHERE zip = '404'");
    until("the copy has the last row", || {
        rig.server
            .try_sql(&rig.database, &last)
            .is_ok_and(|zip| zip == "404")
    })
    .await;
    let all = |table| rig.sql(&format!("SELECT * FROM {table} ORDER BY 1"));
    assert_eq!(all(target), all("source"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_new_types_also_of_its_key() {
    let rig = copy_for_migration("retyped", "numeric(6,2)").await;
    rig.sql(either(
        "ALTER TABLE source ALTER id TYPE numeric(8,3), ALTER zip TYPE varchar(9), ALTER day TYPE timestamp",
        "ALTER TABLE source MODIFY id numeric(8,3), MODIFY zip varchar(9), MODIFY day datetime",
    ));
    rig.sql("UPDATE source SET zip = '007', day = '2024-01-31 10:00:00' WHERE id = 3");
    assert_equal_after_snapshot(&rig, "retyped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_a_name_in_another_case() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE source (id int PRIMARY KEY, n int); INSERT INTO source VALUES (1, 1)");
    copy((&rig, "source"), (&rig, "cased"), "row").await;
    until_ids(&[&rig], "cased", "1").await;
    let name = either("\"N\"", "N");
    rig.sql(&format!(
        "ALTER TABLE source RENAME COLUMN n TO {name}; INSERT INTO source VALUES (2, 2)"
    ));
    until_ids(&[&rig], "cased", "1;2").await;
    assert_eq!(rows(&rig, "cased"), "1|1;2|2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_reloaded_after_its_key_got_another_column() {
    let rig = copy_for_migration("rekeyed", "int").await;
    rig.sql(&format!(
        "ALTER TABLE source DROP {}, ADD PRIMARY KEY (id, zip)",
        either("CONSTRAINT source_pkey", "PRIMARY KEY")
    ));
    let sink = key("rekeyed-sink");
    let status = || rig.host.deployment_status(&sink).unwrap();
    until("the sink stops", || status().state == State::Failed).await;
    assert_has(
        &status().error.unwrap().message,
        &["(id, zip)", "connector snapshot NAME --yes"],
    );
    let refusal = rig.host.refill(&sink, &[], false).await.unwrap_err();
    assert_has(&refusal.message, &["another key", "indexes", "--yes"]);
    if either(true, false) {
        rig.sql("CREATE VIEW above AS SELECT id FROM rekeyed");
        let before = rows(&rig, "rekeyed");
        let refusal = rig.host.refill(&sink, &[], true).await.unwrap_err();
        assert_has(&refusal.message, &["depend"]);
        assert_eq!(rows(&rig, "rekeyed"), before);
        rig.sql("DROP VIEW above");
    }
    rig.host.refill(&sink, &[], true).await.unwrap();
    assert_equal_after_snapshot(&rig, "rekeyed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_a_column_that_is_widened_and_filled_at_once() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE source (id int PRIMARY KEY, word varchar(3)); INSERT INTO source VALUES (1, 'a')");
    copy((&rig, "source"), (&rig, "widened"), "row").await;
    until_ids(&[&rig], "widened", "1").await;
    let widen = either("ALTER word TYPE varchar(9)", "MODIFY word varchar(9)");
    rig.sql(&format!(
        "ALTER TABLE source {widen}; INSERT INTO source VALUES (2, 'too long')"
    ));
    until_ids(&[&rig], "widened", "1;2").await;
    assert_eq!(rows(&rig, "widened"), "1|a;2|too long");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_the_foreign_keys_of_its_source_becomes_equal() {
    let from = Rig::new();
    let to = Rig::new();
    let refers = |parent| format!("p int, FOREIGN KEY (p) REFERENCES {parent} (id)");
    for rig in [&from, &to] {
        rig.sql(&format!(
            "CREATE TABLE c (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY, {});
             CREATE TABLE a (id int PRIMARY KEY, {})",
            refers("c"),
            refers("b")
        ));
    }
    let family = |n: u32| {
        format!(
            "INSERT INTO c VALUES ({n}); INSERT INTO b VALUES ({n}, {n}); INSERT INTO a VALUES ({n}, {n});"
        )
    };
    from.sql(&(0..50).map(family).collect::<String>());
    let url = from.server.url(&from.database);
    let kind = format!("{}-cdc", url.split(':').next().unwrap());
    let source = json!({"type": kind, "settings": {"url": url, "tables": "a,b,c"}});
    from.host.deploy(key("related"), source).await.unwrap();
    let sink = to.spec(
        json!({"topics": ["related.*"]}),
        json!({"table": "{table}"}),
    );
    from.host.deploy(key("related-sink"), sink).await.unwrap();
    until_ids(
        &[&to, &from],
        "a",
        &from.sql("SELECT id FROM a ORDER BY id"),
    )
    .await;
    let change = |n: u32| {
        let moved = format!("UPDATE a SET p = {} WHERE p = {n};", n + 25);
        let deleted = format!("DELETE FROM b WHERE id = {n}; DELETE FROM c WHERE id = {n};");
        family(n + 50) + &moved + &deleted
    };
    from.sql(&(0..100).map(change).collect::<String>());
    for table in ["a", "b", "c"] {
        let ids = from.sql(&format!("SELECT id FROM {table} ORDER BY id"));
        until_ids(&[&to, &from], table, &ids).await;
    }
    until("the references are equal", || {
        rows(&to, "a") == rows(&from, "a")
    })
    .await;
}

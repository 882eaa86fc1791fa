//! Compares the format `debezium` with Debezium's own records.

use super::harness::Shop;
use millstream_connector_database::testing::Debezium;
use serde_json::json;

/// Column types, each with a value.
const COLUMNS: &[(&str, &str)] = &[
    ("boolean", "true"),
    ("tinyint", "-128"),
    ("tinyint unsigned", "255"),
    ("smallint", "-32768"),
    ("smallint unsigned", "65535"),
    ("mediumint", "-8388608"),
    ("mediumint unsigned", "16777215"),
    ("int DEFAULT 5", "-2147483648"),
    ("int unsigned", "4294967295"),
    ("bigint", "-9223372036854775808"),
    ("bigint unsigned", "9223372036854775807"),
    ("bit(1)", "1"),
    ("bit(10)", "513"),
    ("bit(64)", "258"),
    ("float", "1.5"),
    ("double", "0.1"),
    ("decimal(10,2)", "-12.34"),
    ("decimal(50,5)", "12345678901234567890.5"),
    ("year", "2024"),
    ("date", "'1960-01-31'"),
    ("time", "'-100:00:01'"),
    ("time(6)", "'10:00:00.000001'"),
    ("datetime", "'2024-01-31 10:00:00'"),
    ("datetime(3)", "'2024-01-31 10:00:00.5'"),
    ("datetime(6)", "'2024-01-31 10:00:00.000001'"),
    ("timestamp NULL", "'2024-01-31 10:00:00'"),
    ("timestamp(6) NULL", "'2024-01-31 10:00:00.5'"),
    ("char(5)", "'a'"),
    ("varchar(9)", "'größe 😀'"),
    ("text CHARSET latin1", "'größe'"),
    ("binary(4)", "x'6100'"),
    ("varbinary(4)", "x'ff00'"),
    ("blob", "x'00'"),
    ("enum('a','b')", "'b'"),
    ("set('a','b','c')", "'a,c'"),
    ("json", r#"'{"a": [1, null, "b, c: d"]}'"#),
    ("point", "point(1, 2.5)"),
    ("geometry", "ST_GeomFromText('LINESTRING(0 0, 1 1)', 3857)"),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL and Debezium, which `cargo xtask test --all` installs"]
async fn records_equal_debeziums() {
    let shop = Shop::exclusive("oracle").await;
    let columns = COLUMNS
        .iter()
        .enumerate()
        .map(|(index, (kind, _))| format!("c{index} {kind}"));
    let values = Vec::from_iter(COLUMNS.iter().map(|(_, value)| *value)).join(", ");
    let nulls = vec!["NULL"; COLUMNS.len()].join(", ");
    let insert = |id: u32| {
        format!("INSERT INTO t VALUES ({id}, {values}), ({id} + 1, {nulls}), ({id} + 2, {values})")
    };
    let columns = Vec::from_iter(columns).join(", ");
    shop.sql(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, {columns}); {}",
        insert(1)
    ));
    let mut debezium = Debezium::start(shop.server(), "oracle", "oracle.t");
    debezium.wait_for(3);
    shop.deploy(json!({"format": "debezium"})).await;
    shop.until_streaming().await;

    shop.sql(&format!(
        "{}; UPDATE t SET c1 = 0 WHERE id = 4; UPDATE t SET id = 9 WHERE id = 6; DELETE FROM t WHERE id = 1",
        insert(4)
    ));
    shop.until("all changes", || shop.records("t").len() == 12)
        .await;
    let ours = shop.node.topics.records("c.oracle.t", 0);
    let differences = debezium.differences("c.oracle.t", &ours);
    // Debezium's snapshot spells two types differently from its own stream, and ours does not.
    let expected = [0, 2].map(|record| {
        [
            format!(r#"{record}.value.after.c26: ours is "2024-01-31T10:00:00.500000Z", Debezium's is "2024-01-31T10:00:00.5Z""#),
            format!(r#"{record}.value.after.c35: ours is "{{\"a\":[1,null,\"b, c: d\"]}}", Debezium's is "{{\"a\": [1, null, \"b, c: d\"]}}""#),
        ]
    });
    assert_eq!(differences, expected.concat());
}

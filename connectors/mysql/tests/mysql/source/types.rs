//! Values of all types are the same through the snapshot and through the binlog.

use super::harness::{Shop, numbers};
use serde_json::{Value, json};

/// A column type, and SQL expressions with the JSON that they must give.
type Case = (&'static str, &'static [(&'static str, &'static str)]);

#[rustfmt::skip]
const COMMON: &[Case] = &[
    ("boolean", &[("true", "1"), ("7", "7")]),
    ("tinyint", &[("-128", "-128"), ("127", "127")]),
    ("year", &[("0", "0"), ("1901", "1901"), ("2155", "2155")]),
    ("tinyint unsigned", &[("255", "255")]),
    ("bit(1)", &[("1", "true"), ("0", "false")]),
    ("smallint", &[("-32768", "-32768")]),
    ("smallint unsigned", &[("65535", "65535")]),
    ("mediumint", &[("-8388608", "-8388608"), ("-1", "-1")]),
    ("mediumint unsigned", &[("16777215", "16777215")]),
    ("int", &[("-2147483648", "-2147483648")]),
    ("int(8) unsigned zerofill", &[("4294967295", "4294967295"), ("5", "5")]),
    ("bigint", &[("-9223372036854775808", "-9223372036854775808")]),
    ("bigint unsigned", &[("18446744073709551615", "18446744073709551615")]),
    ("bit(10)", &[("513", "513")]),
    ("bit(64)", &[("18446744073709551615", "18446744073709551615")]),
    ("float", &[("1.2345678", "1.2345678"), ("-3e38", "-3e38"), ("1", "1.0")]),
    ("double", &[("0.1e0 + 0.2e0", "0.30000000000000004"), ("1e-300", "1e-300")]),
    ("decimal(10,2)", &[("12.3", "12.30"), ("-0.05", "-0.05"), ("0", "0.00")]),
    ("decimal(6,2) zerofill", &[("0.5", "0.50")]),
    ("decimal(9,9)", &[("-0.000000001", "-0.000000001")]),
    ("decimal(65,11)", &[("-1000000000000000002.00000000304", r#""-1000000000000000002.00000000304""#)]),
    ("date", &[("'1000-01-01'", r#""1000-01-01""#), ("'0000-00-00'", "null"), ("'2024-00-10'", "null"), ("'2023-02-30'", "null")]),
    ("time", &[("'-838:59:59'", r#""-838:59:59""#), ("'00:00:00'", r#""00:00:00""#)]),
    ("time(1)", &[("'-00:00:00.1'", r#""-00:00:00.1""#), ("'-01:00:10'", r#""-01:00:10""#)]),
    ("time(4)", &[("'-12:34:56.7891'", r#""-12:34:56.7891""#), ("'100:00:00.5'", r#""100:00:00.5""#)]),
    ("time(6)", &[("'-00:00:01.000001'", r#""-00:00:01.000001""#)]),
    ("datetime", &[("'9999-12-31 23:59:59'", r#""9999-12-31T23:59:59""#), ("0", "null"), ("'2024-01-01'", r#""2024-01-01T00:00:00""#)]),
    ("datetime(2)", &[("'1960-02-29 01:02:03.99'", r#""1960-02-29T01:02:03.99""#)]),
    ("datetime(6)", &[("'2024-01-31 10:00:00.000001'", r#""2024-01-31T10:00:00.000001""#)]),
    ("timestamp(3) NULL", &[("'2024-01-31 12:00:00.5'", r#""2024-01-31T10:00:00.5Z""#), ("0", "null")]),
    ("point", &[("point(1, 2)", r#""AAAAAAEBAAAAAAAAAAAA8D8AAAAAAAAAQA==""#)]),
    ("char(5)", &[("'a  '", r#""a""#), ("''", r#""""#)]),
    ("char(255)", &[("'😀'", r#""😀""#)]),
    ("varchar(300)", &[(r#"'a"\\\n\0 '"#, r#""a\"\\\n\u0000 ""#)]),
    ("tinytext CHARSET latin1", &[("'größe €'", r#""größe €""#)]),
    ("text CHARSET cp1251", &[("'да?'", r#""да?""#)]),
    ("varchar(9) CHARSET sjis", &[("'a表ｱ'", r#""a表ｱ""#)]),
    ("varchar(9) CHARSET ujis", &[("'丂日a'", r#""丂日a""#)]),
    ("char(4) CHARSET utf16", &[("'😀a'", r#""😀a""#)]),
    ("char(4) CHARSET utf32", &[("'ä'", r#""ä""#)]),
    ("binary(4)", &[("x'6100'", r#""YQAAAA==""#), ("''", r#""AAAAAA==""#)]),
    ("varbinary(4)", &[("x'ff00'", r#""/wA=""#)]),
    ("longblob", &[("x'00'", r#""AA==""#)]),
    ("enum('ä','b,c') CHARSET latin1", &[("'ä'", r#""ä""#), ("'b,c'", r#""b,c""#), ("'none'", r#""""#)]),
    ("set('a','b','c','d','e','f','g','h','ü')", &[("'ü,a'", r#""a,ü""#), ("''", r#""""#)]),
    ("json", &[(r#"'{"a": [1, null]}'"#, r#""{\"a\": [1, null]}""#)]),
    ("int AS (id DIV 1000 + 7) VIRTUAL", &[("DEFAULT", "7")]),
    ("int AS (id DIV 1000 + 8) STORED", &[("DEFAULT", "8")]),
    ("int INVISIBLE", &[("9", "9")]),
];

#[rustfmt::skip]
const MARIADB: &[Case] = &[
    ("uuid", &[("'01234567-89ab-1def-8123-456789abcd00'", r#""01234567-89ab-1def-8123-456789abcd00""#)]),
    ("inet6", &[("'::ffff:1.2.3.0'", r#""::ffff:1.2.3.0""#), ("'1:0:2:3:4:5:6:7'", r#""1:0:2:3:4:5:6:7""#)]),
    ("inet4", &[("'1.2.0.0'", r#""1.2.0.0""#)]),
    ("text COMPRESSED", &[("'short'", r#""short""#), ("''", r#""""#)]),
    ("varchar(9) COLLATE utf8mb4_uca1400_ai_ci", &[("'ü'", r#""ü""#)]),
    ("text UNIQUE", &[("NULL", "null")]),
];

#[rustfmt::skip]
const MYSQL: &[Case] = &[
    ("varchar(9) CHARSET gb18030", &[("'中ß😀'", r#""中ß😀""#)]),
];

const ROWS: usize = 4;

/// Creates the table `t` with a column for each case. Returns the statement that inserts the values
/// with the ids from `@first` on.
fn create(shop: &Shop, cases: &[Case]) -> String {
    let names: Vec<String> = (0..cases.len()).map(|index| format!("c{index}")).collect();
    let columns = names
        .iter()
        .zip(cases)
        .map(|(name, (kind, _))| format!("{name} {kind}"));
    let columns = Vec::from_iter(columns).join(", ");
    shop.sql(&format!("CREATE TABLE t (id int PRIMARY KEY, {columns})"));
    let row = |row: usize| {
        let values = cases.iter().map(|(_, values)| values[row % values.len()].0);
        format!("(@first + {row}, {})", Vec::from_iter(values).join(", "))
    };
    format!(
        "SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+02:00'; \
         INSERT INTO t (id, {}) VALUES {}",
        names.join(", "),
        Vec::from_iter((0..ROWS).map(row)).join(", ")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_are_equal_in_snapshot_and_binlog() {
    let shop = Shop::new("types").await;
    let own = if shop.server().is_mariadb() {
        MARIADB
    } else {
        MYSQL
    };
    let cases = [COMMON, own].concat();
    let insert = create(&shop, &cases);
    shop.sql(&format!("SET @first = 0; {insert}"));
    shop.capture("t").await;
    shop.sql(&format!(
        "SET @first = 100; {insert}; UPDATE t SET id = id + 100 WHERE id >= 100"
    ));
    shop.until("all changes", || shop.records("t").len() == 4 * ROWS)
        .await;

    let rows = shop.records("t").into_iter().filter_map(|(_, value)| value);
    for row in rows {
        let id = row["id"].as_u64().unwrap() as usize;
        assert_eq!(row.as_object().unwrap().len(), 1 + cases.len());
        for (index, (kind, values)) in cases.iter().enumerate() {
            let expected: Value = serde_json::from_str(values[id % 100 % values.len()].1).unwrap();
            assert_eq!(row[format!("c{index}")], expected, "{kind} in row {id}");
        }
    }
    let date = cases.iter().position(|(kind, _)| *kind == "date").unwrap();
    let counted = format!("types.t.c{date}: 9 zero or invalid dates");
    let warnings = || shop.status().progress.unwrap().warnings;
    shop.until(&counted, || {
        warnings().iter().any(|it| it.contains(&counted))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_and_compressed_values_have_the_servers_text() {
    let shop = Shop::new("documents").await;
    let kind = shop.either("longtext COMPRESSED", "json");
    shop.sql(&format!("CREATE TABLE t (id serial PRIMARY KEY, v {kind})"));
    shop.capture("t").await;
    shop.sql(
        r#"INSERT INTO t (v) VALUES ('null'), ('"text"'), ('-5'), ('{}'), ('[[], {"": true}]'),
        ('[32767, -32769, 65536, 4294967295, -9223372036854775808, 18446744073709551615]'),
        (json_array(1e0, -0e0, 1e14, 1e15, 1e20, 1e-15, 1.25e-16, 1234567890123456.5e0, 1.5e-7)),
        (json_array(1.50, -0.001, now(6), curdate(), cast('-10:00:01.5' AS time(1)))),
        (json_array('\Z/\t\n\b"ü\\')), (json_array(convert(repeat('ab', 60) USING binary))),
        (json_object('long', repeat('x', 70000), 'b', 100000, 'a', json_array(false, 7)))"#,
    );
    let texts = shop.sql("SELECT hex(cast(v AS char)) FROM t ORDER BY id");
    shop.until("all rows", || {
        shop.records("t").len() == texts.lines().count()
    })
    .await;
    for ((_, row), text) in shop.records("t").into_iter().zip(texts.lines()) {
        let text = String::from_utf8(hex::decode(text).unwrap()).unwrap();
        assert_eq!(row.unwrap()["v"], json!(text));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_continues_after_keys_of_any_type() {
    const COUNT: u64 = 3000;
    let shop = Shop::new("sorted").await;
    let keys = [
        ("enum('z','a','m')", "1 + n % 3"),
        (
            "varchar(9) CHARSET latin1",
            "elt(1 + n % 4, 'a', 'B', 'ä''\\\\', 'c')",
        ),
        ("bit(9)", "n % 300"),
        ("float", "n % 7 / 3"),
        ("decimal(30,2)", "123456789012345678901234 + n % 5 / 100"),
        ("binary(2)", "char(n % 256)"),
        ("time(1)", "sec_to_time(n % 9 - 4.5)"),
        ("timestamp(6)", "from_unixtime(1000 + n % 5 / 1000)"),
        ("bigint unsigned", "18446744073709551615 - n % 5"),
        (
            shop.either("uuid", "char(36)"),
            "concat(n % 7, '1234567-89ab-1def-8123-456789abcd0', n % 5)",
        ),
    ];
    let mut tables = Vec::new();
    for (index, (kind, value)) in keys.iter().enumerate() {
        shop.sql(&format!(
            "CREATE TABLE k{index} (n int, k {kind}, PRIMARY KEY (k, n)); \
             INSERT INTO k{index} SELECT n, {value} FROM {}",
            numbers(COUNT)
        ));
        tables.push(format!("k{index}"));
    }
    shop.capture(&tables.join(",")).await;
    for (table, (kind, _)) in tables.iter().zip(keys) {
        shop.until(kind, || shop.latest(table).len() == COUNT as usize)
            .await;
        assert_eq!(shop.records(table).len(), COUNT as usize, "{kind}");
    }
}

//! Values of every common type, in both formats.

use super::{Pipeline, parse};
use millstream_connect::testing::merged;
use millstream_connector_database::testing::Debezium;
use millstream_schema::{Decoder, Schema, SchemaLookup, TableSchema, Validator};
use serde_json::{Value, json};
use std::sync::Arc;

/// Type, constant, value in the format `row`, Debezium's value if it differs, and the column in SQL.
#[rustfmt::skip]
const TYPES: &[(&str, &str, &str, &str, &str)] = &[
    ("boolean", "true", "true", "", "Boolean"),
    ("smallint", "-32768", "-32768", "", "Int64"),
    ("bigint", "9223372036854775807", "9223372036854775807", "", "Int64"),
    ("real", "1.5e-7", "1.5e-07", "", "Float32"),
    ("float8", "0.30000000000000004", "0.30000000000000004", "", "Float64"),
    ("float8", "NaN", r#""NaN""#, "", "Float64"),
    ("real", "-Infinity", r#""-Infinity""#, "", "Float32"),
    ("numeric(10,2)", "12.34", "12.34", r#""BNI=""#, "Decimal128(10, 2)"),
    ("numeric(38,0)", "-1", "-1", r#""/w==""#, "Decimal128(38, 0)"),
    ("numeric(50,1)", "0.1", r#""0.1""#, r#""AQ==""#, "Utf8"),
    ("numeric", "1.20", r#""1.20""#, r#"{"scale":1,"value":"DA=="}"#, "Utf8"),
    ("money", "-1234.56", "-1234.56", r#""/h3A""#, "Decimal128(19, 2)"),
    ("text", "a\t\"é\"\n\\N\\ \u{1}😀", r#""a\t\"é\"\n\\N\\ \u0001😀""#, "", "Utf8"),
    ("varchar(5)", "", r#""""#, "", "Utf8"),
    ("char(3)", "a", r#""a  ""#, "", "Utf8"),
    ("bytea", r"\x00ff10", r#""AP8Q""#, "", "Binary"),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", r#""a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11""#, "", "Utf8"),
    ("json", r#"{"a":  [1]}"#, r#""{\"a\":  [1]}""#, "", "Utf8"),
    ("jsonb", "null", r#""null""#, "", "Utf8"),
    ("date", "1969-12-31", r#""1969-12-31""#, "-1", "Date32"),
    ("time", "24:00:00", r#""24:00:00""#, "86400000000", "Utf8"),
    ("time(3)", "00:00:01.5", r#""00:00:01.5""#, "1500", "Utf8"),
    ("timetz", "10:00:00+02", r#""10:00:00+02""#, r#""08:00:00Z""#, "Utf8"),
    ("timestamp", "1970-01-02 00:00:00.000001", r#""1970-01-02T00:00:00.000001""#, "86400000001", "Timestamp(µs)"),
    ("timestamp(0)", "1970-01-01 00:00:01", r#""1970-01-01T00:00:01""#, "1000", "Timestamp(µs)"),
    ("timestamptz", "2024-01-31 12:00:00.5+02", r#""2024-01-31T10:00:00.5Z""#, r#""2024-01-31T10:00:00.500000Z""#, "Timestamp(µs, \"+00:00\")"),
    ("interval", "1 day 2 seconds", r#""P1DT2S""#, "86402000000", "Utf8"),
    ("bit(1)", "1", r#""1""#, "true", "Utf8"),
    ("varbit", "100000011", r#""100000011""#, r#""AwE=""#, "Utf8"),
    ("inet", "10.0.0.1/8", r#""10.0.0.1/8""#, "", "Utf8"),
    ("macaddr", "08:00:2b:01:02:03", r#""08:00:2b:01:02:03""#, "", "Utf8"),
    ("int4range", "[1,5]", r#""[1,6)""#, "", "Utf8"),
    ("point", "(1,2)", r#""(1,2)""#, r#"{"x":1.0,"y":2.0,"wkb":"AQEAAAAAAAAAAADwPwAAAAAAAABA","srid":null}"#, "Utf8"),
    ("mood", "very happy", r#""very happy""#, "", "Utf8"),
    ("price", "1.5", "1.50", r#""AJY=""#, "Decimal128(6, 2)"),
    ("pair", "(1,a)", r#""(1,a)""#, "", "Utf8"),
    ("integer[]", "{1,NULL}", "[1,null]", "", "List(Int64)"),
    ("text[]", r#"{"a,\"b","NULL",""}"#, r#"["a,\"b","NULL",""]"#, "", "List(Utf8)"),
    ("mood[]", "{}", "[]", "", "List(Utf8)"),
    ("price[]", "{1.5}", "[1.50]", r#"["AJY="]"#, "List(Decimal128(6, 2))"),
    ("bytea[]", r#"{"\\x00"}"#, r#"["AA=="]"#, "", "List(Binary)"),
    ("date[]", "{1970-01-02}", r#"["1970-01-02"]"#, "[1]", "List(Date32)"),
    ("integer[][]", "{{1},{2}}", r#""{{1},{2}}""#, "", "Utf8"),
    ("box[]", "{(1,1),(0,0);(2,2),(0,0)}", r#""{(1,1),(0,0);(2,2),(0,0)}""#, "", "Utf8"),
];

const OWN_TYPES: &str = "CREATE TYPE mood AS ENUM ('very happy');
    CREATE DOMAIN price AS numeric(6,2); CREATE TYPE pair AS (n int, s text)";

/// Captures a row of values and a row of nulls, first in the snapshot and then in the stream.
async fn capture_all_types(name: &'static str, format: &str) -> Pipeline {
    let columns = TYPES
        .iter()
        .enumerate()
        .map(|(at, (kind, ..))| format!(", c{at} {kind}"));
    let constants: String = TYPES
        .iter()
        .map(|(_, constant, ..)| format!(", '{constant}'"))
        .collect();
    let insert =
        |id: u8| format!("INSERT INTO t VALUES ({id}{constants}); INSERT INTO t VALUES ({id} + 1)");
    let setup = format!(
        "{OWN_TYPES}; CREATE TABLE t (id int PRIMARY KEY{}); {};
        ALTER DATABASE {name} SET TimeZone = 'Asia/Kolkata'; ALTER DATABASE {name} SET DateStyle = 'German';
        ALTER DATABASE {name} SET bytea_output = 'escape'; ALTER DATABASE {name} SET extra_float_digits = -5",
        columns.collect::<String>(),
        insert(1)
    );
    let pipeline = Pipeline::new(name, &setup);
    pipeline.start(json!({"format": format})).await;
    pipeline.sql(&insert(3));
    pipeline.until_records("t", 4).await;
    let schemas = &*pipeline.node.schemas;
    let registered = schemas
        .latest(&format!("{}-value", pipeline.topic("t")))
        .unwrap();
    let validator = Validator::new(&Schema::of(&registered, schemas).unwrap()).unwrap();
    for value in pipeline.records("t").values.iter() {
        validator.check(value.unwrap()).unwrap();
    }
    pipeline
}

fn assert_rows(rows: &[Value], is_debezium: bool) {
    for (at, (kind, _, row, debezium, _)) in TYPES.iter().enumerate() {
        let text = if is_debezium && !debezium.is_empty() {
            debezium
        } else {
            row
        };
        let value = parse(Some(text.as_bytes()));
        let column = Vec::from_iter(rows.iter().map(|row| row.get(format!("c{at}")).unwrap()));
        assert_eq!(
            column,
            [&value, &Value::Null, &value, &Value::Null],
            "{kind}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_have_every_type_and_typed_columns() {
    let pipeline = capture_all_types("types", "row").await;
    assert_rows(&pipeline.values("t"), false);
    let schemas = pipeline.node.schemas.clone();
    let registered = schemas.latest("types.public.t-value").unwrap();
    let table = Arc::new(TableSchema::of(&registered, &*schemas).unwrap());
    let mut decoder = Decoder::new(table, &Vec::from_iter(1..=TYPES.len()), schemas);
    let decoded = decoder.decode(&pipeline.records("t").values).unwrap();
    assert_eq!(decoded.bad, []);
    for (column, (kind, .., expected)) in decoded.batch.columns().iter().zip(TYPES) {
        assert_eq!(column.data_type().to_string(), *expected, "{kind}");
        assert_eq!(column.null_count(), 2, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn envelopes_have_debeziums_encodings() {
    let pipeline = capture_all_types("encodings", "debezium").await;
    let rows = pipeline
        .values("t")
        .into_iter()
        .map(|value| value["after"].clone());
    assert_rows(&Vec::from_iter(rows), true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn envelopes_have_debeziums_operations() {
    let setup =
        "CREATE TABLE t (id int PRIMARY KEY, v text NOT NULL); INSERT INTO t VALUES (1, 'a')";
    let pipeline = Pipeline::new("envelopes", setup);
    let settings = json!({"format": "debezium"});
    let findings = pipeline.probe(settings.clone()).await;
    let mut advice = findings.into_iter().filter_map(|finding| finding.sql);
    let advice = advice
        .find(|sql| sql.contains("REPLICA IDENTITY FULL"))
        .unwrap();
    pipeline.start(settings).await;
    pipeline.sql(&format!(
        "UPDATE t SET v = 'b'; UPDATE t SET id = 2; {advice} UPDATE t SET v = 'c'; DELETE FROM t"
    ));
    pipeline.until_records("t", 8).await;
    let values = pipeline.values("t");
    let row = |id: u8, v: &str| json!({"id": id, "v": v});
    let images = values
        .iter()
        .map(|value| json!([value["op"], value["before"], value["after"]]));
    let expected = json!([
        ["r", null, row(1, "a")],
        ["u", null, row(1, "b")],
        ["d", row(1, ""), null],
        [null, null, null],
        ["c", null, row(2, "b")],
        ["u", row(2, "b"), row(2, "c")],
        ["d", row(2, "c"), null],
        [null, null, null],
    ]);
    assert_eq!(Value::from_iter(images), expected);
    let source = |at: usize| {
        let names = ["connector", "name", "db", "schema", "table", "snapshot"];
        names
            .map(|name| values[at]["source"][name].as_str().unwrap())
            .join(" ")
    };
    assert_eq!(source(0), "postgresql envelopes envelopes public t last");
    assert_eq!(source(1), "postgresql envelopes envelopes public t false");
    let records = pipeline.records("t");
    let old_key = ("__debezium.oldkey", Some(&br#"{"id":1}"#[..]));
    assert_eq!(Vec::from_iter(records.headers.get(4)), [old_key]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn unfit_values_go_to_the_error_policy() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n numeric(5,1), d date);
        INSERT INTO t VALUES (1, 1, NULL), (2, 'NaN', NULL)";
    let pipeline = Pipeline::new("unfit", setup);
    pipeline.deploy(json!({})).await;
    pipeline
        .until_held(&["table public.t, row id=2", "column \"n\"", "NaN"])
        .await;
    pipeline.sql("UPDATE t SET n = 2 WHERE id = 2");
    pipeline.until_no_warning().await;
    let copied = pipeline.progress().tables[0].copied_rows;
    assert_eq!(copied, 2);
    pipeline.sql("INSERT INTO t VALUES (3, 3, NULL), (4, 4, 'infinity'), (5, 5, NULL)");
    pipeline
        .until_held(&["row id=4", "column \"d\"", "infinity"])
        .await;
    let spec = merged(pipeline.spec(json!({})), json!({"on_error": "dead-letter"}));
    pipeline.deploy_spec(spec).await;
    pipeline
        .running_until("the last row", || pipeline.latest("t").len() == 4)
        .await;
    let ids = pipeline
        .values("t")
        .into_iter()
        .map(|row| row["id"].clone());
    let later = ids.filter(|id| id.as_i64() > Some(2));
    assert_eq!(Value::from_iter(later), json!([3, 3, 5]));
    let dead_letters = pipeline.node.values_of("unfit-dead-letters");
    assert_eq!(dead_letters, [r#"{"d":"infinity","id":"4","n":"4.0"}"#]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs Debezium, which `cargo xtask test --all` installs"]
async fn records_equal_debeziums() {
    // Debezium has no values for these types.
    let is_known = |(kind, ..): &&(&str, _, _, _, _)| {
        !["pair", "price[]", "box[]", "integer[][]"].contains(kind)
    };
    let types = Vec::from_iter(TYPES.iter().filter(is_known));
    let pair = |(at, (kind, ..)): (usize, &&(&str, _, _, _, _))| {
        format!(", c{at} {kind}, n{at} {kind} NOT NULL")
    };
    let columns: String = types.iter().enumerate().map(pair).collect();
    let values: String = types
        .iter()
        .map(|(_, text, ..)| format!(", '{text}', '{text}'"))
        .collect();
    let nulls: String = types
        .iter()
        .map(|(_, text, ..)| format!(", NULL, '{text}'"))
        .collect();
    let insert = |id: u8| {
        format!("INSERT INTO t VALUES ({id}{values}), ({id} + 1{nulls}), ({id} + 2{values})")
    };
    let setup = format!(
        "{OWN_TYPES}; CREATE TABLE t (id int PRIMARY KEY{columns}); {}",
        insert(1)
    );
    let pipeline = Pipeline::new("oracle", &setup);
    let mut debezium = Debezium::start(&pipeline.server, "oracle", "public.t");
    debezium.wait_for(3);
    pipeline
        .start(json!({"format": "debezium", "prefix": "c"}))
        .await;
    pipeline.sql(&format!(
        "{}; UPDATE t SET c1 = 0 WHERE id = 4; UPDATE t SET id = 9 WHERE id = 6; DELETE FROM t WHERE id = 1;
        ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET c1 = 1 WHERE id = 4; DELETE FROM t WHERE id = 2",
        insert(4)
    ));
    let ours = || pipeline.node.topics.records("c.public.t", 0);
    pipeline
        .running_until("all changes", || ours().len() == 15)
        .await;
    assert_eq!(debezium.differences("c.public.t", &ours()), [""; 0]);
}

//! Outside readers return our rows for every type of column, also after changes of the schema.

use super::harness::{Lake, Reader};
use serde_json::{Map, Value, json};

/// A column: its name, its type in the schema, a produced value, and the value that readers get.
type Column = (&'static str, Value, Value, Value);

/// One test, because the readers and moto take seconds to start.
#[test]
fn outside_readers_get_our_rows() {
    let lake = Lake::shared();
    every_avro_type(&lake);
    every_json_schema_type(&lake);
    every_protobuf_type(&lake);
    old_rows_stay_readable_after_schema_changes(&lake);
    ambiguous_names_get_a_suffix(&lake);
}

fn same(name: &'static str, of: Value, value: Value) -> Column {
    (name, of, value.clone(), value)
}

fn object(columns: &[Column], part: fn(&Column) -> &Value) -> Value {
    let field = |column: &Column| (column.0.to_owned(), part(column).clone());
    Value::Object(columns.iter().map(field).collect::<Map<_, _>>())
}

fn avro(columns: &[Column]) -> String {
    let fields = columns
        .iter()
        .map(|(name, of, ..)| json!({"name": name, "type": of}));
    json!({"type": "record", "name": "Row", "fields": fields.collect::<Vec<_>>()}).to_string()
}

/// Produces a record with all columns and a tombstone, and compares the rows of every reader.
fn assert_readers_get(lake: &Lake, topic: &str, kind: &str, schema: &str, columns: &[Column]) {
    lake.register(topic, kind, schema);
    lake.create(topic, &["--partitions", "1", "--config", "retention.ms=-1"]);
    let line = format!("{}\n\n", object(columns, |column| &column.2));
    let args = [
        "-Z",
        "-k",
        "key",
        "-H",
        "a=b",
        "--timestamp",
        "2026-01-02T03:04:05.006Z",
    ];
    lake.produce_with(topic, &args, &line);
    let mut full = object(columns, |column| &column.3);
    let mut empty = object(columns, |_| &Value::Null);
    for (offset, row) in [&mut full, &mut empty].into_iter().enumerate() {
        row["_kafka_partition"] = json!(0);
        row["_offset"] = json!(offset);
        row["_timestamp"] = json!("2026-01-02T03:04:05.006000Z");
        row["_key"] = json!("key");
        for name in ["_raw_key", "_raw_value", "_raw_rest", "_reason"] {
            row[name] = Value::Null;
        }
        row["_headers"] = json!([{"name": "a", "value": "b"}]);
    }
    for reader in Reader::available() {
        let mut empty = empty.clone();
        // pyiceberg drops the nulls of lists and maps of structs after it has read them.
        if reader == Reader::PyIceberg && kind == "protobuf" {
            empty["list"] = json!([]);
            empty["map"] = json!({});
        }
        let mut rows = lake.rows(reader, topic, 2);
        assert!(rows[0]["_raw_value"].take().is_string());
        assert_eq!(rows, [full.clone(), empty], "{reader:?}");
    }
}

#[expect(clippy::too_many_lines, reason = "a table of all types")]
fn every_avro_type(lake: &Lake) {
    let logical = |of: &str, name: &str| json!({"type": of, "logicalType": name});
    let time = |name: &'static str, of: &str, value: i64, read: Value| {
        (name, logical("long", of), json!(value), read)
    };
    let decimal = |precision: u8| json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 2});
    let inner = json!({"type": "record", "name": "Inner", "fields": [{"name": "x", "type": ["null", "int"]}, {"name": "at", "type": logical("long", "timestamp-millis")}]});
    let uuid = "123e4567-e89b-12d3-a456-426614174000";
    let columns = [
        same("yes", json!("boolean"), json!(true)),
        same("small", json!("int"), json!(i32::MIN)),
        same("large", json!("long"), json!(i64::MAX)),
        same("single", json!("float"), json!(1.5)),
        same("twice", json!("double"), json!("NaN")),
        same("Text", json!("string"), json!("ü".repeat(80))),
        ("raw", json!("bytes"), json!("\u{0}\u{ff}"), json!("00ff")),
        (
            "fixed",
            json!({"type": "fixed", "name": "Two", "size": 2}),
            json!("ab"),
            json!("6162"),
        ),
        same(
            "choice",
            json!({"type": "enum", "name": "Size", "symbols": ["S", "L"]}),
            json!("L"),
        ),
        same("id", logical("string", "uuid"), json!(uuid)),
        same("cents", decimal(5), json!("-12.50")),
        same("money", decimal(18), json!("1234567890123456.78")),
        same(
            "huge",
            decimal(38),
            json!("-123456789012345678901234567890123456.78"),
        ),
        (
            "day",
            logical("int", "date"),
            json!(-1),
            json!("1969-12-31"),
        ),
        (
            "time_ms",
            logical("int", "time-millis"),
            json!(1001),
            json!(1_001_000),
        ),
        time("time_us", "time-micros", 1001, json!(1001)),
        time(
            "at_ms",
            "timestamp-millis",
            1001,
            json!("1970-01-01T00:00:01.001000Z"),
        ),
        time(
            "at_us",
            "timestamp-micros",
            -1,
            json!("1969-12-31T23:59:59.999999Z"),
        ),
        time("at_ns", "timestamp-nanos", 1001, json!(1001)),
        time(
            "local",
            "local-timestamp-millis",
            1,
            json!("1970-01-01T00:00:00.001000"),
        ),
        same("optional", json!(["null", "string"]), Value::Null),
        ("either", json!(["long", "string"]), json!(7), json!("7")),
        same(
            "lists",
            json!({"type": "array", "items": {"type": "array", "items": "int"}}),
            json!([[1, 2], []]),
        ),
        same(
            "counts",
            json!({"type": "map", "values": "long"}),
            json!({"a": 1, "b": 2}),
        ),
        (
            "nested",
            json!({"type": "map", "values": {"type": "array", "items": inner}}),
            json!({"k": [{"x": null, "at": 1}]}),
            json!({"k": [{"x": null, "at": "1970-01-01T00:00:00.001000Z"}]}),
        ),
    ];
    assert_readers_get(lake, "avro-types", "avro", &avro(&columns), &columns);
}

fn every_json_schema_type(lake: &Lake) {
    let of = |name: &str| json!({"type": name});
    let text = |format: &str| json!({"type": "string", "format": format});
    let columns = [
        same("yes", of("boolean"), json!(false)),
        same("whole", of("integer"), json!(i64::MIN)),
        same("real", of("number"), json!(-0.25)),
        same("with space.and-dot", of("string"), json!("")),
        same(
            "optional",
            json!({"type": ["integer", "null"]}),
            Value::Null,
        ),
        same("day", text("date"), json!("2026-01-31")),
        (
            "at",
            text("date-time"),
            json!("2026-01-31T12:00:00.000001+01:00"),
            json!("2026-01-31T11:00:00.000001Z"),
        ),
        same(
            "local",
            text("date-time-local"),
            json!("2026-01-31T12:00:00.000000"),
        ),
        same(
            "list",
            json!({"type": "array", "items": {"type": ["string", "null"]}}),
            json!(["a", null]),
        ),
        same(
            "map",
            json!({"type": "object", "additionalProperties": of("number")}),
            json!({"a": 0.5}),
        ),
        same(
            "inner",
            json!({"type": "object", "properties": {"a": of("integer"), "b": {"type": ["string", "null"]}}}),
            json!({"a": 1, "b": null}),
        ),
        (
            "anything",
            json!({}),
            json!({"a": [1]}),
            json!(r#"{"a":[1]}"#),
        ),
    ];
    let schema = json!({"type": "object", "properties": object(&columns, |column| &column.1)});
    assert_readers_get(lake, "json-types", "json", &schema.to_string(), &columns);
}

fn every_protobuf_type(lake: &Lake) {
    let plain = |name: &'static str, of: &str, value: Value| same(name, json!(of), value);
    let columns = [
        plain("yes", "bool", json!(true)),
        plain("small", "sint32", json!(i32::MIN)),
        plain("unsigned", "uint32", json!(u32::MAX)),
        plain("large", "sfixed64", json!(i64::MIN)),
        (
            "largest",
            json!("uint64"),
            json!(u64::MAX),
            json!(u64::MAX.to_string()),
        ),
        plain("single", "float", json!(0.5)),
        plain("twice", "double", json!("-Infinity")),
        plain("text", "string", json!("é")),
        ("raw", json!("bytes"), json!("AP8="), json!("00ff")),
        plain("size", "Size", json!("L")),
        plain("absent", "optional int32", Value::Null),
        plain("list", "repeated Inner", json!([{"x": 1}, {"x": 0}])),
        plain("map", "map<int32, Inner>", json!({"7": {"x": 1}})),
        plain(
            "at",
            "google.protobuf.Timestamp",
            json!("2026-01-31T12:00:00.000001Z"),
        ),
        plain("wrapped", "google.protobuf.Int64Value", json!(3)),
        (
            "anything",
            json!("google.protobuf.Struct"),
            json!({"a": "b"}),
            json!(r#"{"a":"b"}"#),
        ),
    ];
    let fields: String = (columns.iter().zip(1..))
        .map(|((name, of, ..), number)| format!("{} {name} = {number};", of.as_str().unwrap()))
        .collect();
    let imports: String = ["timestamp", "wrappers", "struct"]
        .map(|name| format!("import \"google/protobuf/{name}.proto\";"))
        .concat();
    let schema = format!(
        "syntax = \"proto3\"; {imports} message Row {{ {fields} message Inner {{ int32 x = 1; }} enum Size {{ S = 0; L = 1; }} }}"
    );
    assert_readers_get(lake, "protobuf-types", "protobuf", &schema, &columns);
}

fn ambiguous_names_get_a_suffix(lake: &Lake) {
    let schema = r#"{"properties": {"id": {"type": "integer"}, "ID": {"type": "integer"},
        "a": {"properties": {"b": {"type": "integer"}, "B": {"type": "integer"}}},
        "a.b": {"type": "integer"}}}"#;
    lake.create("names", &["--partitions", "1"]);
    lake.register("names", "json", schema);
    lake.produce(
        "names",
        &[json!({"id": 1, "ID": 2, "a": {"b": 3, "B": 4}, "a.b": 5})],
    );
    for reader in Reader::available() {
        let row = &lake.rows(reader, "names", 1)[0];
        let values = json!([row["id"], row["ID_2"], row["a"], row["a_b_2"]]);
        assert_eq!(values, json!([1, 2, {"b": 3, "B_2": 4}, 5]), "{reader:?}");
    }
}

fn old_rows_stay_readable_after_schema_changes(lake: &Lake) {
    let inner = |fields: Value| json!({"type": "record", "name": "Inner", "fields": fields});
    let first = [
        same("widened", json!("int"), json!(1)),
        same("retyped", json!("int"), json!(2)),
        same(
            "inner",
            inner(json!([{"name": "a", "type": "float"}])),
            json!({"a": 0.5}),
        ),
    ];
    let members =
        json!([{"name": "b", "type": "string", "default": ""}, {"name": "a", "type": "double"}]);
    let second = [
        same("inner", inner(members), json!({"a": 0.1, "b": "new"})),
        same("widened", json!("long"), json!(i64::MAX)),
        same("retyped", json!("double"), json!(2.5)),
    ];
    lake.create("evolving", &["--partitions", "1"]);
    for (count, columns) in [(1, &first), (2, &second)] {
        lake.register("evolving", "avro", &avro(columns));
        lake.produce("evolving", &[object(columns, |column| &column.2)]);
        lake.rows(Reader::DuckDb, "evolving", count);
    }
    for reader in Reader::available() {
        let rows = lake.rows(reader, "evolving", 2);
        let column = |name: &str| json!([rows[0][name], rows[1][name]]);
        assert_eq!(column("widened"), json!([1, i64::MAX]), "{reader:?}");
        assert_eq!(
            column("inner"),
            json!([{"a": 0.5, "b": null}, {"a": 0.1, "b": "new"}]),
            "{reader:?}"
        );
        // Iceberg cannot make a double of an int, so the old values are in a renamed column.
        assert_eq!(column("retyped"), json!([null, 2.5]), "{reader:?}");
        let names = rows[0].as_object().unwrap().keys();
        let former: Vec<Value> = names
            .filter(|name| name.starts_with("retyped_"))
            .map(|name| column(name))
            .collect();
        assert_eq!(former, [json!([2, null])], "{reader:?}: {rows:?}");
    }
}

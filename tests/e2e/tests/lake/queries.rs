//! Our own SQL over Parquet, through real workers: the tables of topics, and `read_parquet`.

use super::harness::Lake;
use millstream_e2e::{Node, binary, run_program};
use serde_json::{Value, json};
use std::process::Command;

fn sql(node: &Node, query: &str) -> String {
    node.ok(&["sql", "-o", "csv", "-c", query])
}

fn fails(node: &Node, query: &str, words: &str) {
    let error = node.fails(&["sql", "-c", query]);
    assert!(error.contains(words), "{query}: {error}");
}

#[test]
fn statements_warn_if_the_table_does_not_follow_them() {
    let lake = Lake::shared();
    let node = &lake.node;
    let warnings = |query: &str| {
        let output = node.run(&["sql", "-c", query]);
        assert!(output.status.success(), "{query}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    sql(
        node,
        r#"CREATE TABLE sql_loaded (a int, b text) WITH ("lake.enable" = true)"#,
    );
    let printed = warnings("TRUNCATE sql_loaded");
    assert!(printed.contains("lake.retention.ms=0"), "{printed}");
    let view = |key: &str| {
        format!(
            "CREATE OR REPLACE MATERIALIZED VIEW sql_counts AS SELECT {key}, count(*) AS n FROM sql_loaded GROUP BY 1"
        )
    };
    sql(node, &view("a"));
    node.ok(&["topic", "alter", "sql_counts", "-c", "lake.enable=true"]);
    let printed = warnings(&view("b"));
    assert!(printed.contains("Iceberg table is deleted"), "{printed}");
}

#[test]
fn every_type_comes_back_from_the_files() {
    let lake = Lake::shared();
    let node = &lake.node;
    let logical = |kind: &str, name: &str| json!({"type": kind, "logicalType": name});
    let member = json!({"name": "at", "type": logical("long", "timestamp-millis")});
    let columns = [
        (json!("int"), json!(-7)),
        (json!("float"), json!(1.5)),
        (json!(["null", "double"]), Value::Null),
        (logical("int", "date"), json!("2026-02-03")),
        (logical("int", "time-millis"), json!(37_230_456)),
        (logical("long", "time-micros"), json!(37_230_456_789_i64)),
        (logical("long", "local-timestamp-millis"), json!(-1001)),
        (
            logical("long", "timestamp-nanos"),
            json!(1_770_091_506_123_456_789_i64),
        ),
        (
            json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}),
            json!("-12.50"),
        ),
        (json!({"type": "map", "values": "long"}), json!({"a": 1})),
        (
            json!({"type": "array", "items": {"type": "record", "name": "item", "fields": [member]}}),
            json!([{"at": 1001}]),
        ),
    ];
    let mut fields = Vec::new();
    let mut record = json!({});
    for (index, (kind, value)) in columns.into_iter().enumerate() {
        fields.push(json!({"name": format!("c{index}"), "type": kind}));
        record[format!("c{index}")] = value;
    }
    let schema = json!({"type": "record", "name": "typed", "fields": fields});
    let body = json!({"schema": schema.to_string()}).to_string();
    let url = format!("http://{}/subjects/sql_typed-value/versions", node.http);
    run_program(
        Command::new("curl").args(["-sf", &url, "--json", &body]),
        "",
    );
    node.ok(&["topic", "create", "sql_typed", "--partitions", "1"]);
    lake.produce_with(
        "sql_typed",
        &["-H", "h=v"],
        &format!("{record}\n{record}\n"),
    );
    let query = "SELECT * FROM sql_typed WHERE c3 = '2026-02-03' AND c4 > '10:00' AND c8 < 0";
    let from_log = sql(node, query);
    assert_eq!(from_log.lines().count(), 3, "{from_log}");

    node.ok(&[
        "topic",
        "alter",
        "sql_typed",
        "--config",
        "lake.enable=true",
    ]);
    node.ok(&["lake", "commit", "sql_typed"]);
    let plan = sql(node, &format!("EXPLAIN {query}"));
    assert!(plan.contains("files=1 of 1, log=[]"), "{plan}");
    assert_eq!(sql(node, query), from_log);
}

#[test]
fn a_transaction_sees_its_rows_after_those_of_the_files() {
    let lake = Lake::shared();
    let node = &lake.node;
    sql(
        node,
        "CREATE TABLE sql_open (n bigint); INSERT INTO sql_open VALUES (1), (2)",
    );
    node.ok(&["topic", "alter", "sql_open", "--config", "lake.enable=true"]);
    node.ok(&["lake", "commit", "sql_open"]);
    assert!(sql(node, "EXPLAIN SELECT sum(n) FROM sql_open").contains("FileExec"));
    let sum = "INSERT INTO sql_open VALUES (40); SELECT sum(n) AS total FROM sql_open; ROLLBACK";
    for (start, expected) in [("BEGIN", "\n43\n"), ("BEGIN; TRUNCATE sql_open", "\n40\n")] {
        let mut psql = Command::new("psql");
        let (host, port) = node.postgres.split_once(':').unwrap();
        psql.args(["-h", host, "-p", port, "-At", "-v", "ON_ERROR_STOP=1"]);
        let output = run_program(&mut psql, &format!("{start}; {sum};\n"));
        assert!(output.contains(expected), "{output}");
    }
}

/// Lets DuckDB write files below `s3://cold/outside`.
fn write_files(lake: &Lake) {
    let rows = "SELECT range::int AS id, (range % 200)::utinyint AS small, 'n' || range AS name, \
        CASE WHEN range = 7 THEN 'nan'::double ELSE 1 END AS f, {'a': [range]} AS nested FROM range";
    for (name, select) in [
        ("good/1", format!("{rows}(0, 5000)")),
        ("good/deep/2", format!("{rows}(5000, 6000)")),
        ("mixed/1", "SELECT 1 AS id".to_owned()),
        ("mixed/2", "SELECT 'one' AS id".to_owned()),
    ] {
        let copy =
            format!("COPY ({select}) TO 's3://cold/outside/{name}.parquet' (ROW_GROUP_SIZE 2048)");
        lake.duckdb(&copy).unwrap();
    }
    let text = "COPY (SELECT 1) TO 's3://cold/outside/damaged.parquet' (FORMAT csv)";
    lake.duckdb(text).unwrap();
    lake.duckdb(&text.replace("damaged.parquet", "hive/_SUCCESS"))
        .unwrap();
    for folder in [
        "country=DE/hour=9/zip=01001",
        "country=FR/hour=10/zip=35004",
    ] {
        let row = format!(
            "SELECT '{UUID}'::uuid AS id, [{{'u': id}}] AS ids, '{{\"a\":1}}'::json AS doc"
        );
        lake.duckdb(&format!(
            "COPY ({row}) TO 's3://cold/outside/hive/{folder}/a.parquet'"
        ))
        .unwrap();
    }
}

const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";

fn folders_and_logical_types_are_columns(node: &Node) {
    let files = "read_parquet('s3://cold/outside/hive/**')";
    sql(
        node,
        &format!("CREATE TABLE sql_uuids (id uuid); INSERT INTO sql_uuids VALUES ('{UUID}')"),
    );
    let join = format!(
        "SELECT country, zip, ids[1]['u'] AS u, doc->>'a' AS a FROM {files} p JOIN sql_uuids USING (id) ORDER BY hour"
    );
    assert_eq!(
        sql(node, &join),
        format!("country,zip,u,a\nDE,01001,{UUID},1\nFR,35004,{UUID},1\n")
    );
    assert_eq!(
        sql(node, &format!("SELECT country FROM {files} WHERE hour > 9")),
        "country\nFR\n"
    );
}

#[test]
fn read_parquet_reaches_only_the_files_of_a_connection() {
    let lake = Lake::shared();
    let node = &lake.node;
    let endpoint = lake.s3().unwrap();
    write_files(&lake);
    let all = "read_parquet('s3://cold/outside/good/**/*.parquet')";
    let count = format!("SELECT count(*) AS n, sum(small) AS s FROM {all}");
    // The keys of cold storage would reach the files.
    fails(node, &count, "millstream connection create");
    let mut create = Command::new(binary());
    create.args([
        "connection",
        "create",
        "outside",
        "--http",
        &node.http,
        "--endpoint",
        &endpoint,
    ]);
    run_program(
        create.args(["--s3", "s3://cold/outside", "--access-key-id", "test"]),
        "hush",
    );

    assert_eq!(sql(node, &count), "n,s\n6000,597000\n");
    sql(
        node,
        "CREATE TABLE sql_wanted (id int); INSERT INTO sql_wanted VALUES (7), (5999)",
    );
    let join = format!(
        "SELECT name, p.nested.a[1] AS a FROM sql_wanted JOIN {all} p USING (id) ORDER BY id"
    );
    assert_eq!(sql(node, &join), "name,a\nn7,7\nn5999,5999\n");
    assert_eq!(
        sql(node, &format!("SELECT id FROM {all} WHERE f > 2")),
        "id\n7\n"
    );
    folders_and_logical_types_are_columns(node);
    let view = format!("CREATE MATERIALIZED VIEW sql_refused AS {count}");
    fails(node, &view, "read_parquet in a stream or materialized view");
    for (url, words) in [
        (
            "s3://cold/outside/damaged.parquet",
            "damaged.parquet is damaged",
        ),
        (
            "s3://cold/outside/mixed/*",
            "has the type Utf8 in s3://cold/outside/mixed/2.parquet",
        ),
        ("s3://cold/outside/none/*", "no object matches"),
        (
            "s3://cold/millstream/**",
            "is not below the URL of a connection",
        ),
        ("s3://cold/outside/../millstream/**", "`..`"),
        (
            "s3://cold/outside/millstream=cluster/**",
            "private to a cluster",
        ),
        ("/etc/passwd", "only from S3"),
    ] {
        fails(node, &format!("SELECT * FROM read_parquet('{url}')"), words);
    }
    assert_eq!(sql(node, &count), "n,s\n6000,597000\n");
}

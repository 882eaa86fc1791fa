//! Changes of types, rounded values, and the origin of appended rows.

use crate::rig::{Rig, assert_has, either};
use serde_json::{Map, json};

/// Registers the schema of a source with these names, logical types and native types.
fn register(rig: &Rig, columns: &[(&str, &str, &str)]) {
    let properties = Map::from_iter(columns.iter().map(|(name, kind, native)| {
        (
            (*name).to_owned(),
            json!({"millstream.type": kind, "millstream.native": native}),
        )
    }));
    rig.register(
        "t-value",
        &json!({"type": "object", "properties": properties}).to_string(),
    );
}

fn warnings(rig: &Rig) -> String {
    let tasks = rig.status().tasks.into_iter();
    tasks.flat_map(|task| task.warnings).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_follow_new_types_or_warn() {
    let rig = Rig::new();
    rig.compacted("t").await;
    register(
        &rig,
        &[
            ("at", "timestamp", "timestamp"),
            ("n", "text", "text"),
            ("x", "text", "text"),
            ("word", "text", "varchar(3)"),
        ],
    );
    rig.produce(
        "t",
        &[(
            "a",
            r#"{"at":"2024-07-01T09:00:00","n":"9","x":"nine","word":"a"}"#,
        )],
    )
    .await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig.sql("CREATE VIEW words AS SELECT word FROM t");
    register(
        &rig,
        &[
            ("at", "timestamptz", "timestamptz"),
            ("n", "int32", "int"),
            ("x", "int32", "int"),
            ("word", "text", "varchar(9)"),
        ],
    );
    rig.produce(
        "t",
        &[(
            "b",
            r#"{"at":"2024-07-01T10:00:00Z","n":100,"x":1,"word":"b"}"#,
        )],
    )
    .await;
    rig.settle("t").await;
    let berlin = either(
        "max(at) AT TIME ZONE 'Europe/Berlin'",
        "max(at) + INTERVAL 2 HOUR",
    );
    let stored = rig.sql(&format!(
        "SELECT extract(hour FROM {berlin}), max(n), max(x), max(word) FROM t"
    ));
    assert_eq!(stored, "12|100|nine|b");
    assert_has(&warnings(&rig), &["column x is", "connector snapshot"]);
    assert_eq!(warnings(&rig).matches("another type").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_value_changes_in_silence() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id numeric(4,1) PRIMARY KEY, price numeric(6,2), exact numeric(6,2), zip int)");
    rig.append(&[
        r#"{"id":1.1,"price":1.005,"exact":1.5}"#,
        r#"{"id":1.11}"#,
        r#"{"id":2,"zip":"01001"}"#,
    ])
    .await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT * FROM t"), "1.1|1.01|1.50|NULL");
    assert_has(&warnings(&rig), &["rounds values of column price"]);
    assert!(!warnings(&rig).contains("column exact"));
    let letters = rig.dead_letters();
    assert_has(
        &letters[0].1,
        &["\"id\"", "1.11", "rounded key", "ALTER TABLE"],
    );
    assert_has(&letters[1].1, &["\"zip\"", "01001", "ALTER TABLE"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_loses_no_zone_and_is_never_the_present() {
    let rig = Rig::new();
    rig.sql(&format!(
        "CREATE TABLE t (at {})",
        either("timestamp", "datetime")
    ));
    rig.append(&[
        r#"{"at":"2024-01-31T10:00:00+02:00"}"#,
        r#"{"at":"2024-01-31 10:00:00+02"}"#,
        r#"{"at":"2024-01-31 10:00:00.000 +0200"}"#,
        r#"{"at":"2024-01-31 10:00:00 PST"}"#,
        r#"{"at":"Now"}"#,
    ])
    .await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT extract(hour FROM at) FROM t"), "8;8;8");
    assert_eq!(rig.dead_letters().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_rows_have_their_origin_where_the_table_takes_it() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE plain (celsius int); CREATE TABLE keyed (celsius int, _key text)");
    let topics = ["t", "plain", "keyed"];
    let value = &br#"{"celsius":21}"#[..];
    for topic in topics {
        rig.produce_at(
            topic,
            7_000,
            &[(&b"sensors/hall"[..], value), (&b"\0\x01"[..], value)],
        )
        .await;
    }
    rig.deploy(json!({"topics": topics}), json!({})).await;
    for topic in topics {
        rig.settle(topic).await;
    }
    let keys = "SELECT right(_key, 5) FROM t WHERE extract(second FROM _timestamp) = 7 ORDER BY length(_key)";
    assert_eq!(rig.sql(keys), "x0001;/hall");
    assert_eq!(rig.sql("SELECT * FROM plain"), "21;21");
    assert_eq!(
        rig.sql("SELECT * FROM keyed WHERE _key LIKE 's%'"),
        "21|sensors/hall"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_columns_can_be_chosen_and_times_are_inferred() {
    let rig = Rig::new();
    rig.append(&[r#"{"day":"2024-01-31"}"#, r#"{"day":"2024-02-01"}"#])
        .await;
    rig.deploy(json!({}), json!({"metadata_columns": ["_offset"]}))
        .await;
    rig.settle("t").await;
    assert_eq!(rig.columns("t"), "day date, _offset bigint");
    assert_eq!(rig.sql("SELECT _offset FROM t ORDER BY day"), "0;1");
    for zone in ["", "+02:00"] {
        let row = format!(r#"{{"at":"2024-01-31T10:00:00{zone}"}}"#);
        rig.append(&[row.as_str()]).await;
        rig.settle("t").await;
        assert_eq!(
            warnings(&rig).contains("without a zone in column at,"),
            !zone.is_empty()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_that_the_sink_has_chosen_is_widened_or_refuses_a_number() {
    let long = r#"{"id":2,"n":0.12345678901234567891}"#;
    // PostgreSQL widens the table of the sink. Without an earlier value, the column is exact.
    for (has_table, is_first, is_exact) in [
        (false, false, either(true, false)),
        (true, false, false),
        (false, true, true),
        (true, true, true),
    ] {
        let rig = Rig::new();
        if has_table {
            rig.sql("CREATE TABLE t (id int)");
        }
        let short = r#"{"id":1,"n":0.30000000000000004}"#;
        rig.append(&[if is_first { long } else { short }]).await;
        rig.deploy(json!({}), json!({})).await;
        rig.settle("t").await;
        rig.append(&[if is_first { short } else { long }]).await;
        if is_exact {
            rig.settle("t").await;
            let sum = rig.sql("SELECT sum(n) FROM t");
            assert_eq!(sum.trim_end_matches('0'), "0.42345678901234571891");
        } else {
            assert_has(&rig.failure().await, &["\"n\"", "would be rounded"]);
            assert_eq!(rig.sql("SELECT id FROM t"), "1");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_of_a_json_schema_is_not_rounded() {
    let number = json!({"type": "number"});
    let array = json!({"type": "array", "items": number});
    let long = "0.12345678901234567890123";
    let cases = [
        (number, "0.30000000000000004", long.to_owned()),
        (array, "[0.30000000000000004]", format!("[1,{long}]")),
    ];
    // MySQL stores arrays as JSON.
    for (property, short, long) in cases.into_iter().take(either(2, 1)) {
        let rig = Rig::new();
        let properties = json!({"id": {"type": "integer"}, "n": property});
        let schema = json!({"type": "object", "properties": properties});
        rig.register("t-value", &schema.to_string());
        rig.append(&[format!(r#"{{"id":1,"n":{short}}}"#)]).await;
        rig.deploy(json!({}), json!({})).await;
        rig.settle("t").await;
        rig.append(&[format!(r#"{{"id":2,"n":{long}}}"#)]).await;
        assert_has(&rig.failure().await, &["\"n\"", "would be rounded"]);
        assert_eq!(rig.sql("SELECT id FROM t"), "1");
    }
}

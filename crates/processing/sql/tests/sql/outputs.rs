//! Tests the output formats.

use crate::harness::{Harness, flights};
use arrow::ipc::reader::StreamReader;
use futures::StreamExt;
use millstream_sql::{Format, encode};

async fn encoded(harness: &Harness, sql: &str, format: Format) -> Vec<u8> {
    let query = harness.engine.query(sql).await.expect(sql);
    let mut pieces = Box::pin(encode(query, format));
    let mut all = Vec::new();
    while let Some(piece) = pieces.next().await {
        all.extend_from_slice(&piece.expect("bytes"));
    }
    all
}

const SQL: &str = r#"SELECT carrier, "depDelay", _headers FROM flights ORDER BY flight LIMIT 2"#;

#[tokio::test(flavor = "multi_thread")]
async fn every_format_contains_the_rows() {
    let harness = flights().await;
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    assert_eq!(
        text(encoded(&harness, SQL, Format::Json).await),
        "{\"carrier\":\"UA\",\"depDelay\":2.5,\"_headers\":[{\"name\":\"h\",\"value\":\"v\"}]}\n\
         {\"carrier\":\"UA\",\"depDelay\":null,\"_headers\":[{\"name\":\"h\",\"value\":\"v\"}]}\n"
    );
    assert_eq!(
        text(encoded(&harness, SQL, Format::Csv).await),
        "carrier,depDelay,_headers\nUA,2.5,\"[{\"\"name\"\":\"\"h\"\",\"\"value\"\":\"\"v\"\"}]\"\nUA,,\"[{\"\"name\"\":\"\"h\"\",\"\"value\"\":\"\"v\"\"}]\"\n"
    );
    let table = text(encoded(&harness, SQL, Format::Table).await);
    assert!(
        table.contains("| carrier | depDelay |") && table.lines().count() == 6,
        "{table}"
    );
    let arrow = encoded(&harness, SQL, Format::Arrow).await;
    let rows: usize = StreamReader::try_new(&arrow[..], None)
        .expect("a stream")
        .map(|batch| batch.expect("a batch").num_rows())
        .sum();
    assert_eq!(rows, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rows_still_have_columns() {
    let harness = flights().await;
    let sql = "SELECT carrier, flight FROM flights WHERE flight = 0";
    assert_eq!(
        encoded(&harness, sql, Format::Csv).await,
        b"carrier,flight\n"
    );
    assert_eq!(encoded(&harness, sql, Format::Json).await, b"");
    assert!(
        String::from_utf8(encoded(&harness, sql, Format::Table).await)
            .expect("text")
            .contains("| carrier | flight |")
    );
    let arrow = encoded(&harness, sql, Format::Arrow).await;
    assert_eq!(
        StreamReader::try_new(&arrow[..], None)
            .expect("a stream")
            .schema()
            .fields()
            .len(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn join_columns_have_unique_names() {
    let harness = flights().await;
    let sql = r#"SELECT a.carrier, b.carrier, b.name AS carrier_2 FROM flights a JOIN airlines b ON a.carrier = b.carrier WHERE flight = 1"#;
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    let json = text(encoded(&harness, sql, Format::Json).await);
    assert_eq!(
        json,
        "{\"carrier\":\"UA\",\"carrier_3\":\"UA\",\"carrier_2\":\"United\"}\n"
    );
    assert_eq!(
        text(encoded(&harness, sql, Format::Csv).await),
        "carrier,carrier_3,carrier_2\nUA,UA,United\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_without_columns_are_written() {
    let harness = flights().await;
    for (sql, rows) in [
        ("SELECT FROM airlines", 2),
        ("SELECT FROM airlines WHERE name = 'none'", 0),
    ] {
        let json = encoded(&harness, sql, Format::Json).await;
        assert_eq!(json, b"{}\n".repeat(rows));
        for format in [Format::Csv, Format::Table] {
            encoded(&harness, sql, format).await;
        }
        let arrow = encoded(&harness, sql, Format::Arrow).await;
        assert_eq!(
            StreamReader::try_new(&arrow[..], None)
                .expect("a stream")
                .schema()
                .fields()
                .len(),
            0
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn json_values_of_the_arrow_operator_are_written() {
    let harness = flights().await;
    let sql = r#"SELECT '{"a":[1,{"b":null}],"c":"x","d":2}'->'a' AS a, '{"c":"x"}'->'c' AS c, '{"d":2}'->'d' AS d, '{}'->'e' AS e"#;
    let line = encoded(&harness, sql, Format::Json).await;
    let row: serde_json::Value = serde_json::from_slice(&line).expect("json");
    assert_eq!(
        row,
        serde_json::json!({"a": [1, {"b": null}], "c": "x", "d": 2, "e": null})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_fails_midway_ends_in_its_error() {
    let harness = flights().await;
    let query = harness
        .engine
        .query("SELECT carrier::int FROM flights")
        .await
        .expect("a plan");
    let pieces: Vec<_> = encode(query, Format::Json).collect().await;
    assert!(pieces.last().expect("a piece").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn json_names_floats_that_are_not_finite() {
    let sql = "SELECT ARRAY['NaN', '-inf', '0.5', NULL]::float8[] AS v";
    assert_eq!(
        encoded(&Harness::new(), sql, Format::Json).await,
        b"{\"v\":[\"NaN\",\"-Infinity\",0.5,null]}\n"
    );
}

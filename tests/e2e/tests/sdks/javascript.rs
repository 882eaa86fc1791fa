//! Cases that only the JavaScript SDK has, because it finds digits by value and fills columns late.

use super::conformance::{lines, mode, record};
use super::test;
use millstream_e2e::guest;
use serde_json::json;

/// Each number is alone in one record, so that no other number makes the host mark it.
#[test]
fn every_spelling_of_a_number_is_kept() {
    let mut input = Vec::new();
    for whole in ["0", "-0", "9", "-120", "900719925474099"] {
        for zeros in 0..18 {
            for end in ["0", "1", "3", "50", "5e0", "5E-7"] {
                let number = format!("{whole}.{}{end}", "0".repeat(zeros));
                input.push(format!(r#"{{"a":{number}}}"#));
                input.push(format!(r#"{{"a":{number}0,"b":[{number}]}}"#));
                input.push(format!(r#"{{"a":"b\":{number}0,","b":{number}}}"#));
            }
        }
    }
    let rows = test(&guest::conformance("js"), &mode("json"), "", &lines(&input));
    assert_eq!(rows.0.len(), input.len());
    for (row, value) in rows.0.iter().zip(&input) {
        assert_eq!(row["value"], *value);
    }
}

/// The guest stores its state, looks up the rate, and moves both numbers to other fields.
#[test]
fn lookup_after_a_write_does_not_change_digits() {
    let table = tempfile::NamedTempFile::new().unwrap();
    let rate = record("r", 0, r#"{"rate":0.1000000000000000055511}"#);
    std::fs::write(&table, rate).unwrap();
    let options = format!("--json --state --table rates={}", table.path().display());
    let input = ["1", "1.0", "1.50"]
        .map(|price| record("k", 0, &format!(r#"{{"from":0.1,"price":{price}}}"#)));
    test(
        &guest::conformance("js"),
        &mode("move"),
        &options,
        &lines(&input),
    )
    .are(&["failed: may be 0.1 or 0.1000000000000000055511"; 3]);
}

#[test]
fn rows_keep_their_fields_between_values_and_failures() {
    let input = [
        json!(["1", {"key": "own", "value": "2"}]),
        json!([{"key": "lost", "timestamp": 1}, {"kye": "k"}]),
        json!([{"timestamp": 5, "json": 3}, {"key": null, "headers": [["h", "v"]], "json": 4}, "5"]),
    ]
    .map(|rows| record("k", 7, &rows.to_string()));
    let rows = test(
        &guest::conformance("js"),
        &mode("rows"),
        "--json",
        &lines(&input),
    );
    let rows = rows.are(&["1", "2", "failed: kye", "3", "4", "5"]);
    let column = |name: &str| json!([0, 1, 3, 4, 5].map(|at| &rows[at][name]));
    assert_eq!(column("key"), json!(["k", "own", "k", null, "k"]));
    assert_eq!(column("timestamp"), json!([7, 7, 5, 7, 7]));
    assert_eq!(rows[4]["headers"], json!([["h", "v"]]));
    assert_eq!(rows[5]["headers"], rows[0]["headers"]);
}

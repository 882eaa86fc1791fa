//! The part of the conformance suite in which numbers and states must stay as they are.

use super::conformance::{lines, mode, record};
use super::{Rows, server, test};
use serde_json::json;
use std::path::Path;

/// Numbers that a double does not hold, and spellings that it does not keep.
const NUMBERS: [&str; 12] = [
    "1234567890123456789",
    "-123456789012345678901234567890",
    "0.1000000000000000055511",
    "12345678.123456789012",
    "1e+400",
    "12.50",
    "1.123456789012345678",
    "1.123456789012345679",
    "1.000000000000000001",
    "1e-400",
    "1.0",
    "-0",
];

pub fn suite(guest: &Path) {
    untouched(guest);
    moved(guest);
    stored(guest);
}

/// Compares texts, because parsing would hide the differences. The order of fields is free.
#[track_caller]
fn has(rows: &Rows, index: usize, members: &[String]) {
    let row = &rows.0[index];
    let text = row["value"].as_str().unwrap_or_default();
    for member in members {
        let is_there = [',', '}'].map(|end| text.contains(&format!("{member}{end}")));
        assert!(is_there.contains(&true), "expected {member} in {row}");
    }
}

fn untouched(guest: &Path) {
    let mut members = NUMBERS.map(|number| format!(r#""n":{number}"#)).to_vec();
    members.push(format!(r#""a":[{{"b":[{},1,0]}}]"#, NUMBERS.join(",")));
    let input = Vec::from_iter(
        members
            .iter()
            .map(|one| format!(r#"{{"email":"a",{one}}}"#)),
    );
    let origin = server::start();
    let echo = json!({"mode": "http-json", "url": origin});
    let grant = format!("--allow-http {origin}");
    for (settings, options) in [(mode("mask"), ""), (echo, &grant)] {
        let rows = test(guest, &settings, options, &lines(&input));
        for (index, member) in members.iter().enumerate() {
            has(&rows, index, std::slice::from_ref(member));
        }
    }
}

/// Numbers go to other fields, also from a table and through the state, while others are computed.
fn moved(guest: &Path) {
    let table = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &table,
        record("r", 0, r#"{"rate":7.654000000000000123456}"#),
    )
    .unwrap();
    let numbers = &NUMBERS[..7];
    // Pairs of records share a call.
    let input = Vec::from_iter(numbers.iter().zip(0..).map(|(number, index)| {
        let value = format!(r#"{{"from":{number},"price":1.250,"weight":1.0}}"#);
        record("k", index / 2, &value)
    }));
    let options = format!("--json --state --table rates={}", table.path().display());
    let rows = test(guest, &mode("move"), &options, &lines(&input));
    for (index, number) in numbers.iter().enumerate() {
        let previous = index.checked_sub(1).map(|before| numbers[before]);
        let previous = previous.map_or("null".into(), |last| format!(r#"{{"last":{last}}}"#));
        let members = [
            format!(r#""to":[{number}]"#),
            format!(r#""previous":{previous}"#),
            r#""found":7.654000000000000123456"#.into(),
            r#""twice":2.5"#.into(),
            r#""count":1"#.into(),
        ];
        has(&rows, index, &members);
    }
}

/// Each guest has eight values of its language that JSON cannot hold, and one that it can.
fn stored(guest: &Path) {
    let commands = ["set", "0", "1", "2", "3", "4", "5", "6", "7", "get"];
    let mut input = commands.map(|command| record("k", 0, command)).to_vec();
    input.push(record("k", 1, "get"));
    let expected = [&["dropped"][..], &["failed: state"; 8], &["true"; 2]].concat();
    test(guest, &mode("store"), "--json --state", &lines(&input)).are(&expected);
    // An output with NaN fails too, with a message of its language.
    let input = [record("k", 0, "out")];
    test(guest, &mode("store"), "--json --state", &lines(&input)).are(&["failed: "]);
}

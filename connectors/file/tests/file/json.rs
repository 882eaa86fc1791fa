//! JSON arrays, and values that span lines.

use crate::harness::{Node, spec};
use millstream_connect::testing::{key, until, until_state};
use millstream_connector_file::{Format, Place, RowReader};
use millstream_task::State;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::io::Write;
use std::sync::Arc;

#[derive(Default)]
struct Reading {
    rows: Vec<Value>,
    /// The place after each batch, with the number of rows before it.
    places: Vec<(Place, usize)>,
    buffered_max: usize,
    error: Option<String>,
}

fn read(text: &[u8], block: usize, start: Place) -> Reading {
    let settings = serde_json::from_str("{}").unwrap();
    let mut reader = RowReader::new(
        &settings,
        Format::JsonLines,
        "a.json".to_owned(),
        &Arc::default(),
    );
    let mut blocks = text[reader.jump(start) as usize..].chunks(block);
    let mut reading = Reading::default();
    let mut is_complete = false;
    while reading.error.is_none() {
        reading.buffered_max = reading.buffered_max.max(reader.buffer.len());
        match reader.next_rows(is_complete) {
            Err(error) => reading.error = Some(error.message),
            Ok(Some(mut parsed)) => {
                let values = parsed.records.values.iter().flatten();
                reading
                    .rows
                    .extend(values.map(|row| serde_json::from_slice::<Value>(row).unwrap()));
                let stored = serde_json::from_value(json!(reader.place())).unwrap();
                reading.places.push((stored, reading.rows.len()));
                reading.error = parsed.failures.pop().map(|failure| failure.message);
            }
            Ok(None) if is_complete => break,
            Ok(None) => match blocks.next() {
                Some(block) => reader.buffer.extend(block),
                None => is_complete = true,
            },
        }
    }
    reading
}

fn value() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        prop::sample::select(vec![
            json!(null),
            json!(true),
            json!(-120),
            json!(1.25),
            json!(1e21)
        ]),
        "[\\[\\]{},\"\\\\\n é1]{0,4}".prop_map(Value::from),
    ];
    scalar.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            inner.prop_map(|value| json!({"a": value})),
        ]
    })
}

proptest! {
    #[test]
    fn every_layout_block_size_and_restart_gives_each_row_once(rows in prop::collection::vec(value(), 2..6), block in 1usize..30) {
        let lines = Vec::from_iter(rows.iter().map(Value::to_string));
        let objects = Vec::from_iter(rows.iter().map(|row| json!({"row": row})));
        for (text, expected) in [
            (json!(rows).to_string(), &rows),
            (format!("{:#}\n", json!(rows)).replace('\n', "\r\n"), &rows),
            (format!("[{}]", lines.join(",\n")), &rows),
            (lines.join("\n"), &rows),
            (Vec::from_iter(objects.iter().map(|row| format!("{row:#}"))).join("\n"), &objects),
        ] {
            let mut starts = read(text.as_bytes(), block, Place::default()).places;
            starts.push((Place::default(), 0));
            for (start, count) in starts {
                let rest = read(text.as_bytes(), block, start);
                prop_assert_eq!((&rest.rows[..], rest.error), (&expected[count..], None), "{}", text);
            }
        }
    }

    #[test]
    fn an_array_that_is_cut_off_is_an_error_and_gives_no_wrong_row(rows in prop::collection::vec(value(), 0..4)) {
        for text in [json!(rows).to_string(), format!("{:#}", json!(rows))] {
            for end in 1..text.len() {
                let cut = read(&text.as_bytes()[..end], 7, Place::default());
                prop_assert!(cut.error.is_some() && rows.starts_with(&cut.rows), "{text} at {end}");
            }
        }
    }
}

#[test]
fn a_large_array_or_an_endless_element_needs_little_memory() {
    let array = json!(vec!["x".repeat(10_000); 1_500]).to_string();
    let whole = read(array.as_bytes(), 128 << 10, Place::default());
    assert_eq!((whole.rows.len(), whole.error), (1_500, None));
    let nested = read(
        format!("[1,{array}]").as_bytes(),
        128 << 10,
        Place::default(),
    );
    assert!(nested.error.unwrap().contains("raise `row_bytes_max`"));
    assert!(whole.buffered_max.max(nested.buffered_max) < 6 << 20);

    let settings = serde_json::from_str("{}").unwrap();
    let mut lines = RowReader::new(
        &settings,
        Format::JsonLines,
        "a.jsonl".to_owned(),
        &Arc::default(),
    );
    lines.buffer.extend(format!("[{{}},{array}").as_bytes());
    let error = lines.next_rows(false).err().unwrap().message;
    assert!(error.contains("end its name with .json"), "{error}");
}

#[tokio::test]
async fn a_restart_continues_within_an_array() {
    let node = Node::new();
    let path = node.write("a.json", b"[\n[1],\n[2");
    let host = node.start();
    let settings = json!({"format": "json-lines", "follow": true, "poll_interval_ms": 10});
    host.deploy(key(), spec(&path, settings, json!({})))
        .await
        .unwrap();
    until("the first row is there", || node.values().len() == 1).await;
    assert!(host.stop().await);
    let mut file = std::fs::File::options().append(true).open(&path).unwrap();
    file.write_all(b"0],\n[\n  3\n],\n{oops}]").unwrap();
    let host = node.start();
    let error = until_state(&host, State::Failed)
        .await
        .error
        .unwrap()
        .message;
    assert!(error.contains("from line 7"), "{error}");
    assert_eq!(node.values(), ["[1]", "[20]", "[3]"]);
}

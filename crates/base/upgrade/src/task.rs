//! Steps for the changelogs of tasks in format 1, which the commits before 0.1.0 have written.

use crate::state::Entry;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Fingerprint of the state of a function whose component has an SDK from before 0.1.0.
pub const FUNCTION_OF_OLD_SDK: &str = "function 1";
/// Fingerprint of a state after [`function_entry`].
pub const FUNCTION: &str = "function 3";
/// Length of the letter and the topic id that begin the key of a table's row.
const TABLE_PREFIX_BYTES: usize = 17;

/// Gives a checkpoint without leader epochs an unknown one for each offset. Returns `None` for any
/// other value.
#[must_use]
pub fn checkpoint(stored: &[u8]) -> Option<Vec<u8>> {
    let mut fields: BTreeMap<String, Value> = serde_json::from_slice(stored).ok()?;
    let unknown = |input: &Value| vec![-1; input[1].as_array().map_or(0, Vec::len)];
    let epochs = fields
        .get("inputs")?
        .as_array()?
        .iter()
        .map(unknown)
        .collect();
    let known = fields.insert("epochs".to_owned(), epochs);
    serde_json::to_vec(&fields).ok().filter(|_| known.is_none())
}

/// Returns whether the entries of a state with this fingerprint need [`function_entry`].
#[must_use]
pub fn is_old_function(fingerprint: &str) -> bool {
    [FUNCTION_OF_OLD_SDK, "function 2"].contains(&fingerprint)
}

/// Converts an entry of a function. The states of keys, with their timers, have never changed.
#[must_use]
pub fn function_entry((key, value): Entry) -> Entry {
    match key.split_at_checked(TABLE_PREFIX_BYTES) {
        // A table has got a generation, which is 0 while it is in memory.
        Some((table @ [b't', ..], row)) => ([table, &[0; 4], &table_key(row)].concat(), value),
        _ if key == b"m" => (key, value.map(|old| summary(&old).unwrap_or(old))),
        _ => (key, value),
    }
}

/// The clock knows the highest timestamp by input. The old one belongs to none, so it holds no
/// input back, and lets time go on while all are idle.
fn summary(stored: &[u8]) -> Option<Vec<u8>> {
    let mut summary: Value = serde_json::from_slice(stored).ok()?;
    let old = summary.as_object_mut()?.remove("event_time")?;
    let highest = old["highest"].as_i64();
    summary["has_deadlines"] = true.into();
    summary["clock"] = json!({
        "time": old["watermark"],
        "highest": highest.map_or_else(|| json!({}), |time| json!({"": {"0": time}})),
        "last_record_at": old["last_record_at"],
    });
    serde_json::to_vec(&summary).ok()
}

/// Tables have stored a JSON string with its quotes, and now store its content.
fn table_key(key: &[u8]) -> Vec<u8> {
    let may_be_json = matches!(key.first(), Some(b'{' | b'"'));
    match serde_json::from_slice(key).ok().filter(|_| may_be_json) {
        Some(Value::String(text)) => table_key(text.as_bytes()),
        Some(Value::Object(members)) if members.len() == 1 => table_key(
            members
                .values()
                .map(Value::to_string)
                .collect::<String>()
                .as_bytes(),
        ),
        Some(Value::Object(members)) => json!(BTreeMap::from_iter(members)).to_string().into(),
        _ => key.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checkpoint_without_epochs_gets_them() {
        let old = br#"{"id":18446744073709551615,"inputs":[["a",[4,5]],["b",[6]]],"output":null}"#;
        let new = checkpoint(old).unwrap();
        let parsed: Value = serde_json::from_slice(&new).unwrap();
        assert_eq!(parsed["epochs"], json!([[-1, -1], [-1]]));
        assert_eq!(parsed["id"], u64::MAX);
        for other in [
            &new[..],
            b"[1,[]]",
            br#"{"fingerprint":"function 1"}"#,
            b"{",
        ] {
            assert_eq!(checkpoint(other), None);
        }
    }

    #[test]
    fn a_row_gets_a_generation_and_todays_key() {
        let table = "t0123456789abcdef";
        for (old, new) in [
            ("", ""),
            ("plain", "plain"),
            (r#""quoted""#, "quoted"),
            (r#"{"id":"7"}"#, "7"),
            (r#"{"a":1,"b":2}"#, r#"{"a":1,"b":2}"#),
        ] {
            for value in [None, Some(vec![1])] {
                let entry = (format!("{table}{old}").into(), value.clone());
                let expected = (format!("{table}\0\0\0\0{new}").into(), value);
                assert_eq!(function_entry(entry), expected);
            }
        }
        let state = (b"s0123456789abcdef\"a\"".to_vec(), Some(vec![1]));
        assert_eq!(function_entry(state.clone()), state);
    }

    #[test]
    fn a_summary_keeps_its_time() {
        let old = br#"{"keys":2,"event_time":{"watermark":5,"highest":9,"last_record_at":70}}"#;
        let new = function_entry((b"m".to_vec(), Some(old.to_vec())));
        let clock = json!({"time": 5, "highest": {"": {"0": 9}}, "last_record_at": 70});
        assert_eq!(
            serde_json::from_slice::<Value>(new.1.as_ref().unwrap()).unwrap(),
            json!({"keys": 2, "has_deadlines": true, "clock": clock})
        );
        assert_eq!(function_entry(new.clone()), new);
    }
}

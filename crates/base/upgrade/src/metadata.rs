//! Steps for the metadata records of the formats 1 to 3, which releases before 0.4 have written.
//!
//! The records do not show their format, so the reader passes that of their file or checkpoint. It
//! must convert them only once, and must not append to such a file.

use crate::{LEVEL_OF_0_4, Meaning};
use serde_json::{Value, json};

/// Format of the data folder of 0.4, and of the metadata files of all later releases.
pub const FORMAT_OF_0_4: u32 = 4;

/// Keyword in the schema of a table of 0.2 or earlier, whose keys have times with 3 or 6 places. With
/// today's spelling, a row would get a second key.
pub const PADDED_KEYS: &str = "millstream.paddedKeys";

/// Keyword in the schema of a table of format 1, whose topic has no option `sql.table`.
pub const OLD_TABLE: &str = "millstream.oldTable";

/// Returns the format of the records in a checkpoint of a bucket with this format.
#[must_use]
pub const fn format_in_bucket(bucket_format: u32) -> u32 {
    match bucket_format {
        ..=3 => bucket_format,
        4 => 3,
        _ => FORMAT_OF_0_4,
    }
}

/// Gives a list of records the form of 0.4. Their cluster gets the feature level of that release,
/// so that its rise applies all later steps.
pub fn convert(format: u32, records: &mut Value) {
    let Some(records) = records.as_array_mut().filter(|_| format < FORMAT_OF_0_4) else {
        return;
    };
    for mut record in std::mem::take(records) {
        if record.get("home.1").is_some() {
            continue;
        }
        if let Some(level) = record.pointer_mut("/cluster.1/feature_level") {
            // In format 1, only a cluster that had a second node left the first level.
            if format == 1 && *level != 1 {
                records.push(json!({"spread.1": {}}));
            }
            *level = LEVEL_OF_0_4.into();
        }
        if let Some(Value::String(text)) = record.pointer_mut("/schema.1/text")
            && format < 3
            && has_time_in_key(text)
        {
            *text = text.replacen('{', &format!("{{\"{PADDED_KEYS}\":true,"), 1);
        }
        if let Some(Value::String(text)) = record.pointer_mut("/schema.1/text")
            && format == 1
            && text.contains(r#""millstream.primaryKey":["#)
        {
            *text = text.replacen('{', &format!("{{\"{OLD_TABLE}\":true,"), 1);
        }
        let kind = record["deployment.1"]["kind"].as_str().map(str::to_owned);
        if let Some((kind, stored)) = kind.zip(record.pointer_mut("/deployment.1/value")) {
            crate::spec::for_each(stored, |spec| convert_spec(format, &kind, spec));
        }
        records.push(record);
    }
}

fn has_time_in_key(schema: &str) -> bool {
    let schema: Value = serde_json::from_str(schema).unwrap_or_default();
    let key = schema["millstream.primaryKey"]
        .as_array()
        .into_iter()
        .flatten();
    let mut columns = key.filter_map(|name| schema["properties"].get(name.as_str()?));
    columns.any(|column| column.to_string().contains("time"))
}

fn convert_spec(format: u32, kind: &str, spec: &mut Value) {
    let meaning = json!(match (format, kind) {
        (3, _) => Meaning::OF_0_3,
        (_, "stream") => Meaning::of_earlier_stream(spec),
        _ => Meaning::OF_0_2,
    });
    let Some(fields) = spec.as_object_mut() else {
        return;
    };
    let mark = |parent: Option<&mut Value>| {
        if let Some(parent) = parent.and_then(Value::as_object_mut) {
            parent.insert("meaning".to_owned(), meaning.clone());
        }
    };
    match kind {
        "stream" => {
            if let Some(earliest) = fields.remove("from_earliest") {
                let start = if earliest == true {
                    "earliest"
                } else {
                    "latest"
                };
                fields.insert("start_at".to_owned(), start.into());
            }
            mark(Some(fields.entry("semantics").or_insert(json!({}))));
            let functions = fields.get_mut("functions").and_then(Value::as_array_mut);
            for function in functions.into_iter().flatten() {
                mark(function.get_mut("sql"));
            }
        }
        "sql-function" => mark(fields.get_mut("sql")),
        "sql-view" => mark(Some(spec)),
        "alert" if fields.get("sql").is_some_and(Value::is_string) => mark(Some(spec)),
        "connector" => {
            if let Some(policy) = fields.remove("errors") {
                fields.insert("on_error".to_owned(), policy);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(format: u32, mut records: Value) -> Value {
        convert(format, &mut records);
        records
    }

    #[test]
    fn every_level_becomes_that_of_0_4_and_a_cluster_stays_spread() {
        let cluster = |level| json!({"cluster.1": {"cluster_id": "c", "feature_level": level}});
        let spread = json!([{"spread.1": {}}, cluster(2)]);
        for (format, level, expected) in [
            (1, 1, &json!([cluster(2)])),
            (1, 2, &spread),
            (1, 4, &spread),
            (2, 1, &json!([cluster(2)])),
            (3, 2, &json!([cluster(2)])),
            (4, 7, &json!([cluster(7)])),
        ] {
            assert_eq!(converted(format, json!([cluster(level)])), *expected);
        }
        assert_eq!(converted(1, json!([{"home.1": {"broker": 2}}])), json!([]));
        assert_eq!([1, 2, 3, 4, 5, 9].map(format_in_bucket), [1, 2, 3, 3, 4, 4]);
    }

    #[test]
    fn only_a_table_of_0_2_with_a_time_in_its_key_gets_a_keyword() {
        for (format, key, is_padded) in [
            (1, "at", true),
            (2, "at", true),
            (2, "n", false),
            (3, "at", false),
        ] {
            let properties = json!({"at": {"format": "date-time"}, "n": {"type": "integer"}});
            let mut schema = json!({"millstream.primaryKey": [key], "properties": properties});
            let records = converted(format, json!([{"schema.1": {"text": schema.to_string()}}]));
            let text = records[0]["schema.1"]["text"].as_str().unwrap();
            if is_padded {
                schema[PADDED_KEYS] = true.into();
            }
            if format == 1 {
                schema[OLD_TABLE] = true.into();
            }
            assert_eq!(serde_json::from_str::<Value>(text).unwrap(), schema);
        }
    }

    #[test]
    fn specs_and_their_history_get_the_form_of_0_4() {
        let cases = json!([
            [1, "stream", {"from_earliest": true}, {"start_at": "earliest", "semantics": {"meaning": -3}}],
            [1, "stream", {"from_earliest": false, "semantics": {"has_exact_literals": true, "time_zone": null}},
                {"start_at": "latest", "semantics": {"has_exact_literals": true, "time_zone": null, "meaning": -2}}],
            [1, "stream", {"semantics": {"has_exact_literals": false, "time_zone": null}},
                {"semantics": {"has_exact_literals": false, "time_zone": null, "meaning": -3}}],
            [2, "stream", {"forms": "row"}, {"forms": "row", "semantics": {"meaning": -1}}],
            [3, "stream", {"functions": [{"sql": {}}, {"function": "f"}]},
                {"functions": [{"sql": {"meaning": 0}}, {"function": "f"}], "semantics": {"meaning": 0}}],
            [4, "stream", {"query": "q"}, {"query": "q"}],
            [2, "sql-view", {"query": "q"}, {"query": "q", "meaning": -1}],
            [3, "sql-function", {"sql": {"text": "1"}}, {"sql": {"text": "1", "meaning": 0}}],
            [3, "alert", {"sql": "q"}, {"sql": "q", "meaning": 0}],
            [3, "alert", {"sql": null}, {"sql": null}],
            [1, "connector", {"errors": "skip"}, {"on_error": "skip"}],
            [2, "function", {"tables": ["t"]}, {"tables": ["t"]}],
        ]);
        let cases: Vec<(u32, String, Value, Value)> = serde_json::from_value(cases).unwrap();
        for (format, kind, old, new) in cases {
            let records = |spec: &Value| {
                let values = [spec.clone(), json!({"spec": spec, "history": [[1, spec]]})];
                json!(values.map(|value| json!({"deployment.1": {"kind": kind, "value": value}})))
            };
            assert_eq!(converted(format, records(&old)), records(&new), "{kind}");
        }
    }
}

//! Level 6: the keys of the tables that an earlier release has made. It had no declaration, but a
//! different mark for each maker.

use serde_json::Value;
use std::collections::BTreeMap;

/// All that an earlier release has stored about one topic.
#[derive(Debug)]
pub struct Marks<'a> {
    pub options: &'a BTreeMap<String, String>,
    /// Texts of the schemas of its keys, newest first.
    pub key_schemas: Vec<&'a str>,
    /// Texts of the schemas of its values, newest first.
    pub value_schemas: Vec<&'a str>,
    /// Set if its name has the prefix of a source.
    pub has_source: bool,
}

/// Returns the key of a table that `CREATE TABLE` or a source has made. A schema alone proves nothing,
/// because it outlives its topic, and gets copied.
#[must_use]
pub fn key(marks: &Marks<'_>) -> Option<Vec<String>> {
    let option = |name: &str| marks.options.get(name).map_or("", String::as_str);
    let is_compacted = option("cleanup.policy").contains("compact");
    if option("sql.table") == "true" || is_of_format_1(marks) {
        return names(
            &newest(&marks.value_schemas, "millstream.primaryKey")?["millstream.primaryKey"],
        );
    }
    let schema = newest(&marks.key_schemas, "millstream.format")?;
    // The topic of a deleted source still has these options.
    let is_captured =
        marks.has_source || is_compacted && option("min.compaction.lag.ms") == "300000";
    if is_captured && schema["millstream.format"] == "row" {
        return names(&schema["required"]);
    }
    None
}

/// Returns whether `CREATE TABLE` has made a topic before it set the option `sql.table`.
#[must_use]
pub fn is_of_format_1(marks: &Marks<'_>) -> bool {
    let policy = marks.options.get("cleanup.policy");
    newest(&marks.value_schemas, crate::metadata::OLD_TABLE).is_some_and(|schema| {
        names(&schema["millstream.primaryKey"]).is_none()
            || policy.is_some_and(|it| it.contains("compact"))
    })
}

/// Returns the `millstream.compare` of a captured column without an encoding, which format 1 did not
/// register. `kind` is its `millstream.type`. An enum or an extension's type has left no trace.
#[must_use]
pub fn comparison(database: &str, kind: &str, native: &str) -> Option<&'static str> {
    Some(match (database, kind, native.split(['(', '[']).next()?) {
        ("postgres" | "mysql", "numeric", _) => "number",
        ("postgres", "uuid", _) => "uuid",
        ("postgres", "time", _) => "time",
        ("mysql", "uuid", _) => "unordered-uuid",
        ("mysql", "time", _) => "duration",
        (_, _, "" | "text" | "character varying" | "name" | "bit" | "bit varying") => return None,
        ("postgres", "text", "character" | "bpchar") => "padded",
        ("postgres", "text", "inet" | "cidr" | "macaddr" | "macaddr8" | "tsvector") => "canonical",
        ("postgres", "text", _) => "opaque",
        _ => return None,
    })
}

/// Level 7: returns whether a table has the compaction lag that its source has set, which its history
/// replaces. A topic that a user has declared to be no table keeps the lag.
#[must_use]
pub fn has_source_lag(marks: &Marks<'_>) -> bool {
    let option = |name: &str| marks.options.get(name).map(String::as_str);
    option("min.compaction.lag.ms") == Some("300000")
        && option("primary.key") != Some("")
        && option("sql.table") != Some("true")
        && key(marks).is_some()
}

/// Returns the topic and the key of a materialized view, from the stored value of an object.
#[must_use]
pub fn key_of_view(kind: &str, stored: &Value) -> Option<(String, Vec<String>)> {
    let spec = stored.get("spec").filter(|_| kind == "stream")?;
    let key = names(&spec["view"]["key_columns"])?;
    Some((spec["output"].as_str()?.to_owned(), key))
}

/// Returns the start of the names of the topics that a source creates.
#[must_use]
pub fn prefix_of_source(kind: &str, name: &str, stored: &Value) -> Option<String> {
    let spec = stored.get("spec").filter(|_| kind == "connector")?;
    let has_topics = spec["topics"].as_array().is_some_and(|it| !it.is_empty());
    let prefix = spec["settings"]["prefix"].as_str().unwrap_or(name);
    (!has_topics).then(|| format!("{prefix}."))
}

/// The serializers of producers register schemas without our keywords.
fn newest(schemas: &[&str], keyword: &str) -> Option<Value> {
    serde_json::from_str(schemas.iter().find(|text| text.contains(keyword))?).ok()
}

fn names(list: &Value) -> Option<Vec<String>> {
    let names: Vec<String> = serde_json::from_value(list.clone()).ok()?;
    (!names.is_empty()).then_some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lag_of_a_captured_table_is_replaced() {
        let row = r#"{"millstream.format":"row","required":["id"]}"#;
        let envelope = r#"{"millstream.format":"debezium","required":["id"]}"#;
        for (lag, option, key_schema, expected) in [
            ("300000", ("primary.key", "id"), row, true),
            ("300000", ("segment.ms", "1"), row, true),
            ("300001", ("primary.key", "id"), row, false),
            ("300000", ("primary.key", ""), row, false),
            ("300000", ("sql.table", "true"), row, false),
            ("300000", ("primary.key", "id"), "", false),
            ("300000", ("segment.ms", "1"), envelope, false),
        ] {
            let pairs = [
                ("cleanup.policy", "compact"),
                ("min.compaction.lag.ms", lag),
                option,
            ];
            let marks = Marks {
                options: &pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).into(),
                key_schemas: vec![key_schema],
                value_schemas: Vec::new(),
                has_source: false,
            };
            assert_eq!(has_source_lag(&marks), expected, "{marks:?}");
        }
    }

    #[test]
    fn only_the_topic_of_a_maker_has_a_key() {
        let created = r#"{"millstream.primaryKey":["id"]}"#;
        let row = r#"{"millstream.format":"row","required":["id"]}"#;
        let envelope = r#"{"millstream.format":"debezium","required":["id"]}"#;
        let captured = "cleanup.policy=compact min.compaction.lag.ms=300000";
        for (options, key_schema, value_schema, has_source, is_table) in [
            ("sql.table=true", "", created, false, true),
            (
                "sql.table=true",
                "",
                r#"{"millstream.primaryKey":[]}"#,
                false,
                false,
            ),
            ("cleanup.policy=compact", "", created, false, false),
            (captured, row, "", false, true),
            ("", row, "", true, true),
            ("cleanup.policy=compact", row, "", false, false),
            (captured, envelope, "", true, false),
            (captured, "", "", true, false),
        ] {
            let pairs = options.split(' ').filter_map(|it| it.split_once('='));
            let marks = Marks {
                options: &pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
                key_schemas: vec![key_schema],
                value_schemas: vec!["{}", value_schema],
                has_source,
            };
            assert_eq!(
                key(&marks),
                is_table.then(|| vec!["id".to_owned()]),
                "{marks:?}"
            );
        }
    }
}

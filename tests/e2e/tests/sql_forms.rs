//! PostgreSQL's operators and functions for JSON, text and time, and the words of errors.

use crate::postgres::psql;
use crate::views::shop::Shop;
use millstream_e2e::Node;
use serde_json::json;
use std::process::Command;

const DOCS: &str = r#"CREATE TABLE docs (id bigint, v jsonb, s character varying(20), at timestamptz, x bigint);
    INSERT INTO docs VALUES
        (1, '{"ok": true, "a": {"b": [1, 2]}, "n": null, "tags": ["x", "y"]}', 'ada@example.com', '2024-03-10 10:30:15+00', 1),
        (2, '{"ok": false}', 'no mail', '2024-07-01 00:00:00+00', -5)"#;

fn create_tables(shop: &Shop<'_>) {
    shop.sql(DOCS);
    let object = |properties| json!({"type": "object", "properties": properties});
    let number = json!({"type": "integer"});
    let after = object(json!({"id": number, "place": object(json!({"zip": number}))}));
    let items = json!({"type": "array", "items": object(json!({"sku": {"type": "string"}}))});
    let schema = object(json!({"id": number, "after": after, "items": items}));
    shop.0.ok(&["topic", "create", "changes"]);
    shop.register("changes-value", &schema);
    let row = json!({"id": 1, "after": {"id": 1, "place": {"zip": 3}}, "items": [{"sku": "a"}]});
    shop.produce("changes", &format!("k|{row}\n"));
}

/// Returns the rows on one line, or the error.
fn answer(mut psql: Command, sql: &str) -> String {
    let ended = psql.args(["-P", "null=NULL", "-c", sql]).output().unwrap();
    let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    Vec::from_iter(text.lines()).join(" / ")
}

#[test]
fn everyday_forms_answer_as_in_postgresql() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    create_tables(&shop);
    let lines = Vec::from_iter(include_str!("sql_forms.txt").lines().skip(1));
    let mut wrong = Vec::new();
    for [query, expected] in lines.as_chunks::<2>().0 {
        let found = answer(psql(&node, ""), &format!("SELECT {query}"));
        let is_right = match expected.trim_start().strip_prefix("ERROR ") {
            Some(words) => found.starts_with("ERROR") && found.contains(words),
            None => found == expected.trim_start(),
        };
        if !is_right {
            wrong.push(format!("{query}\n  found  {found}\n  wanted{expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    shop.sql(
        "CREATE MATERIALIZED VIEW joined AS SELECT max(b.after.id) AS id FROM (SELECT after.id AS id, after FROM changes) AS a
            LEFT JOIN changes AS b ON a.id = b.id WHERE a.after.place.zip <> b.after.id;
        CREATE MATERIALIZED VIEW members AS SELECT key, count(*) AS n FROM docs, jsonb_each(v) WHERE v ? 'ok' AND x>-9 GROUP BY key",
    );
    assert_eq!(shop.rows("SELECT * FROM joined"), ["1"]);
    assert_eq!(shop.rows("SELECT * FROM members WHERE n > 1"), ["ok,2"]);
}

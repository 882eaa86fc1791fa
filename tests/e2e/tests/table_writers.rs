//! Deployments that write to a table which they have not made, and the copies that outlive `OR REPLACE`.

use millstream_e2e::{Node, binary, run_program};
use std::process::Command;

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn sql(node: &Node, text: &str) -> String {
    node.ok(&["sql", "-o", "csv", "-c", text])
}

#[test]
fn a_wrong_key_of_a_deployment_fails_only_its_record() {
    let node = Node::start(&[]);
    ok(&node, "topic create raw -p 1");
    let lines = r#"{"id":1}|{"id":1}
{"id": 2}|{"id":2}
{"id":9}|{"id":3}
{"id":4}|{"id": 4}
"#;
    let mut produce = Command::new(binary());
    produce.args(["topic", "produce", "--http", &node.http, "raw", "-K", "|"]);
    run_program(&mut produce, lines);
    let script = node.folder().join("copy.js");
    let code = "export function process(record, out) { out.json(record.json()) }";
    std::fs::write(&script, code).unwrap();
    for table in ["by_function", "by_rule", "by_stream"] {
        sql(
            &node,
            &format!("CREATE TABLE {table} (id int PRIMARY KEY) WITH (partitions = 3)"),
        );
    }
    let options =
        "--input raw --to by_function --on-error dead-letter --dead-letter-topic f-dead-letters";
    ok(
        &node,
        &format!("function deploy f {} {options}", script.display()),
    );
    let options =
        r#"--from earliest --pattern {"id":[{"exists":true}]} --dead-letter-topic r-dead-letters"#;
    ok(
        &node,
        &format!("rule create r --topic raw --to-topic by_rule {options}"),
    );
    sql(
        &node,
        "CREATE STREAM s WITH (topic = 'by_stream', on_error = 'dead-letter') AS SELECT (_value->>'id')::int AS id FROM raw",
    );
    ok(&node, "wait");
    for (name, table) in [("f", "by_function"), ("r", "by_rule"), ("s", "by_stream")] {
        let rows = sql(&node, &format!("SELECT id FROM {table} ORDER BY id"));
        assert_eq!(rows, "id\n1\n4\n", "{table}");
        let letters = ok(
            &node,
            &format!("topic consume {name}-dead-letters -f %h%s\\n"),
        );
        let letters = letters.replace('\\', "");
        for key in [r#"expected {"id":2}"#, r#"expected {"id":3}"#] {
            assert!(letters.contains(key), "{table}: {letters}");
        }
    }
}

#[test]
fn a_function_that_makes_a_table_cannot_change_the_columns_of_its_key() {
    let node = Node::start(&[]);
    sql(
        &node,
        "CREATE TABLE t (k text); INSERT INTO t VALUES ('kept'), ('changed'), (NULL);
         CREATE MATERIALIZED VIEW v AS SELECT k, count(*) AS n FROM t GROUP BY k",
    );
    let script = node.folder().join("mask.js");
    let code = "export function process(record, out) { const row = record.json(); out.json({ k: row.k == 'changed' ? '*' : row.k, n: 7 }) }";
    std::fs::write(&script, code).unwrap();
    let options = "--input v --to masked --same-schema --on-error skip";
    ok(
        &node,
        &format!("function deploy f {} {options}", script.display()),
    );
    ok(&node, "wait");
    // No other writer could have a key with a null.
    assert_eq!(
        sql(&node, "SELECT k, n FROM masked ORDER BY k"),
        "k,n\nkept,7\n,7\n"
    );
}

#[test]
fn or_replace_names_those_that_keep_the_old_code() {
    let node = Node::start(&[]);
    let function = |name: &str, body: &str| {
        format!("CREATE OR REPLACE FUNCTION {name}(n int) RETURNS int LANGUAGE sql RETURN {body}")
    };
    let view = |limit: u32| {
        format!("CREATE OR REPLACE VIEW large AS SELECT outer_f(n) AS n FROM t WHERE n > {limit}")
    };
    let total = "CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM nested";
    for statement in [
        "CREATE TABLE t (n int)",
        &function("inner_f", "n + 1"),
        &function("outer_f", "inner_f(n)"),
        &view(1),
        "CREATE VIEW nested AS SELECT * FROM large",
        total,
        "CREATE MATERIALIZED VIEW apart AS SELECT count(*) FROM t",
        "CREATE STREAM mapped AS SELECT inner_f(n) AS n FROM t",
    ] {
        sql(&node, statement);
    }
    let named = |statement: &str| {
        let output = node.run(&["sql", "-c", statement]);
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{said}");
        let all = ["total", "apart", "mapped"].into_iter();
        Vec::from_iter(all.filter(|name| said.contains(&format!("{name:?}"))))
    };
    assert_eq!(named(&view(1)), [""; 0]);
    assert_eq!(named(&function("inner_f", "n + 1")), [""; 0]);
    assert_eq!(named(&view(2)), ["total"]);
    assert_eq!(named(&function("inner_f", "n + 2")), ["total", "mapped"]);
    sql(&node, total);
    assert_eq!(named(&view(2)), [""; 0]);
    assert_eq!(named(&function("inner_f", "n + 2")), ["mapped"]);
}

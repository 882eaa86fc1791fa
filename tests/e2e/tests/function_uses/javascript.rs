//! `CREATE FUNCTION` with a body in JavaScript, and the rights to the source of scripts.

use super::run;
use crate::bad_input::harness::{assert_contains, file};
use crate::listeners::http::{Curl, USERS};
use crate::postgres::psql;
use crate::views::shop::Shop;
use millstream_e2e::{Node, run_program};
use serde_json::json;

/// A type, a value of it, and the class of that value in JavaScript.
const VALUES: [(&str, &str, &str); 19] = [
    ("text", "'ä\"😀'", "String"),
    ("varchar(9)", "''", "String"),
    ("boolean", "false", "Boolean"),
    ("smallint", "0", "Number"),
    ("bigint", "-9007199254740993", "BigInt"),
    ("real", "0.1", "Number"),
    ("float8", "1e300", "Number"),
    ("float8", "'-Infinity'", "Number"),
    ("numeric(30,20)", "'1.12345678901234567891'", "Number"),
    ("numeric(30,2)", "'123456789012345678901.25'", "Number"),
    ("numeric(8,2)", "12", "Number"),
    ("bytea", r"'\x00ff'", "Uint8Array"),
    ("json", r#"'{"a":[1.50,null]}'"#, "Object"),
    ("date", "'1969-07-20'", "Date"),
    ("time", "'10:00:01.5'", "String"),
    ("timestamp", "'2024-01-01 10:00:00.123456'", "Date"),
    ("timestamptz", "'2024-01-01 10:00:00.123456+02'", "Date"),
    ("int[]", "ARRAY[1, NULL]", "Array"),
    ("date[]", "ARRAY[DATE '2024-01-01']", "Array"),
];

fn create(signature: &str, body: &str) -> String {
    format!("CREATE OR REPLACE FUNCTION {signature} LANGUAGE javascript AS $${body}$$;")
}

#[test]
fn a_body_runs_in_queries_streams_views_and_projects() {
    let mut node = Node::start(&[]);
    a_project_changes_only_with_its_body(&node);
    replace_a_function_in_use(&node);
    values_return_unchanged(&node);
    let listed = run_program(psql(&node, "").arg("-q"), "SHOW USER FUNCTIONS;");
    assert_contains(&listed, &["in_row"]);
    errors_have_only_lines_of_the_body(&node);

    node.kill_and_restart();
    let shop = Shop(&node);
    shop.sql("INSERT INTO lines VALUES ('old')");
    shop.expect("SELECT word FROM each_word", &["a", "bc", "bc", "old"]);
    shop.expect("SELECT word FROM sizes", &["a", "bc", "old"]);
    assert_eq!(shop.rows("SELECT * FROM text.words('a')"), ["new"]);
}

/// The stream and the view must keep the first body, also after a restart.
fn replace_a_function_in_use(node: &Node) {
    let shop = Shop(node);
    let signature = "text.words(line text) RETURNS TABLE(word text)";
    let body = "return line.split(' ').map((word) => ({ word }))";
    shop.sql(&create(signature, body));
    shop.sql(
        "CREATE TABLE lines (line text);
        INSERT INTO lines VALUES ('a bc'), (NULL), ('bc');
        CREATE STREAM each_word WITH (on_error = 'skip') AS SELECT word FROM lines, text.words(line);
        CREATE MATERIALIZED VIEW sizes AS SELECT word, count(*) AS n FROM lines, text.words(coalesce(line, 'a')) GROUP BY 1",
    );
    shop.expect("SELECT word FROM each_word", &["a", "bc", "bc"]);
    shop.expect("SELECT word, n FROM sizes", &["a,2", "bc,2"]);
    shop.sql(&create(signature, "return [{ word: 'new' }]"));
}

fn a_project_changes_only_with_its_body(node: &Node) {
    let shop = Shop(node);
    let folder = node.folder().join("project");
    std::fs::create_dir_all(folder.join("sql")).unwrap();
    std::fs::write(folder.join("project.toml"), "name = 'tags'").unwrap();
    let apply = format!("apply -C {}", folder.display());
    shop.sql("CREATE TABLE ids AS SELECT 2 AS id");
    for prefix in ["a", "A"] {
        let body = format!("\n  itemId--; // it's\n  return `{prefix}${{itemId}}`;\n");
        let function = create("tag(itemId int) RETURNS text STRICT", &body);
        let view = "CREATE MATERIALIZED VIEW tags AS SELECT tag(id), count(*) FROM ids GROUP BY 1";
        std::fs::write(folder.join("sql/all.sql"), format!("{view};\n{function}")).unwrap();
        run(node, &apply);
        shop.expect("SELECT tag FROM tags", &[format!("{prefix}1")]);
        assert_contains(&run(node, &apply), &["no changes"]);
    }
    let copy = node.folder().join("copy");
    run(node, &format!("export {}", copy.display()));
    shop.sql("DROP MATERIALIZED VIEW tags; DROP FUNCTION tag");
    run(node, &format!("apply --adopt -C {}", copy.display()));
    shop.expect("SELECT tag, tag(NULL) IS NULL FROM tags", &["A1,true"]);
    shop.sql("DROP MATERIALIZED VIEW tags; DROP FUNCTION tag");
}

fn values_return_unchanged(node: &Node) {
    for (sql_type, literal, class) in VALUES {
        let value = format!("CAST({literal} AS {sql_type})");
        let statements = [
            create(
                &format!("same(a {sql_type}) RETURNS {sql_type}"),
                "return a;",
            ),
            create(
                &format!("in_row(a {sql_type}) RETURNS TABLE(b {sql_type}, c text)"),
                "return [{ b: a, c: a.constructor.name }];",
            ),
            format!(
                "SELECT same({value})::text = {value}::text, b::text = {value}::text, same(NULL) IS NULL, c FROM in_row({value});"
            ),
        ];
        let printed = run_program(psql(node, "").arg("-q"), &statements.join("\n"));
        assert_eq!(printed.trim(), format!("t|t|t|{class}"), "{value}");
    }
}

fn errors_have_only_lines_of_the_body(node: &Node) {
    let shop = Shop(node);
    let body = "\nfunction check() {\n  throw new Error('boom');\n}\ncheck();\n";
    shop.sql(&create("f(a int) RETURNS int", body));
    let error = node.fails(&["sql", "-c", "SELECT f(7)"]);
    assert_contains(&error, &[r#"f({"a":7}) failed"#, "boom"]);
    let frames = error
        .lines()
        .filter_map(|line| line.trim().strip_prefix("at "));
    assert_eq!(Vec::from_iter(frames), ["check (f.js:3)", "f (f.js:5)"]);
    shop.refuses(
        &create("f() RETURNS int", &" ".repeat(70_000)),
        "deploy longer code",
    );
}

#[test]
fn a_body_needs_the_rights_of_a_deploy_and_a_source_needs_describe() {
    let node = Node::start(&[USERS]);
    let root = Curl::user(&node, "root");
    let sql = |query: &str| format!("POST /v1/sql {}", json!({"query": query}));
    let script = file(&node, "hidden.js", "export function process() { 'secret' }");
    run(&node, &format!("function deploy hidden {script}"));
    let spec = root.json(200, "GET /v1/functions/hidden")["spec"].take();
    for (name, role, status) in [
        ("rita", "read-only", 403),
        ("walt", "write", 403),
        ("ann", "none", 200),
    ] {
        root.create_user(name, role);
        if status == 200 {
            run(&node, "acl create ann --operation all --topic own");
        }
        let user = Curl::user(&node, name);
        user.expect(status, &sql(&create("own() RETURNS int", "return 1")));
        let deploy = format!(
            "POST /v1/functions {}",
            json!({"name": "own", "spec": spec})
        );
        assert_eq!(user.send(&deploy).0 / 100, status / 100, "{name}");
    }
    root.expect(204, "DELETE /v1/functions/own");

    root.expect(200, &sql(&create("body() RETURNS text", "return 'secret'")));
    root.expect(200, &sql("CREATE FUNCTION named() RETURNS text AS 'hidden'; CREATE TABLE t (a int); CREATE STREAM own AS SELECT body(), named() FROM t"));
    let hash = spec["component"].as_str().unwrap();
    let project =
        json!({"generation": 0, "members": ["function/hidden"], "components": {"sources": hash}});
    root.expect(200, &format!("PUT /v1/projects/shared {project}"));
    run(&node, "acl create ann --operation describe --topic shared.");
    let change =
        json!({"kind": "function", "name": "hidden", "spec": {"component": "0".repeat(64)}});
    let sources = [
        ("GET /v1/projects".to_owned(), hash),
        (format!("POST /v1/dry-run {change}"), hash),
        (format!("GET /v1/components/{hash}"), "'secret'"),
        (sql("SHOW CREATE FUNCTION body"), "'secret'"),
        (sql("SELECT sql FROM system.sql_functions"), "'secret'"),
        ("GET /v1/export".to_owned(), "'secret'"),
        ("GET /v1/streams/own".to_owned(), "'secret'"),
        ("GET /v1/streams/own".to_owned(), hash),
    ];
    let ann = Curl::user(&node, "ann");
    let visible = || {
        sources
            .each_ref()
            .map(|(request, part)| ann.send(request).1.contains(*part))
    };
    assert_eq!(visible(), [false; 8]);
    for name in ["hidden", "body"] {
        run(
            &node,
            &format!("acl create ann --operation describe --topic {name}"),
        );
    }
    assert_eq!(visible(), [true; 8]);
}

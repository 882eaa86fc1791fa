//! Each template builds and works in each language.

use super::conformance::{lines, record};
use super::{server, test};
use millstream_e2e::Node;
use serde_json::json;

const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"note","type":["null","string"]}]}"#;

#[test]
#[ignore = "builds five components; `cargo xtask test --all` runs it"]
fn rust_templates_work() {
    templates("rust");
}

#[test]
fn javascript_templates_work() {
    templates("js");
}

#[test]
#[ignore = "builds five components; `cargo xtask test --all` runs it"]
fn python_templates_work() {
    templates("python");
}

#[test]
#[ignore = "builds five components; `cargo xtask test --all` runs it"]
fn go_templates_work() {
    templates("go");
}

fn templates(language: &str) {
    let node = Node::start(&[]);
    let path = |name: &str| node.folder().join(name).display().to_string();
    let build = |option: &str, value: &str| {
        let project = path(&format!("{value}/f"));
        node.ok(&[
            "function",
            "new",
            &project,
            "--language",
            language,
            option,
            value,
        ]);
        if language == "js" {
            return std::path::Path::new(&project).join("src/index.js");
        }
        node.ok(&["function", "build", &project]);
        std::path::Path::new(&project).join("f.wasm")
    };
    let input = [r#"{"id":1,"amount":5}"#, r#"{"id":1,"amount":50}"#];
    test(
        &build("--template", "transform"),
        &json!({"min": 10}),
        "",
        &input,
    )
    .are(&["dropped", r#"{"id":1,"amount":50,"large":true}"#]);
    let state = build("--template", "state");
    let session = |count: u32| json!({"key": "1", "count": count}).to_string();
    let options = "--key-by id --advance-ms 10000";
    test(&state, &json!({}), options, &input).are(&["dropped", "dropped", &session(2)]);
    let at = |seconds: u32| json!({"timestamp": seconds * 1000, "value": {"id": 1}}).to_string();
    let timed = [0, 1, 300, 301, 302, 600].map(at);
    let mut timed = Vec::from_iter(timed.iter().map(String::as_str));
    timed.insert(1, r#"{"timestamp":0,"key":"1","value":null}"#);
    let options = "--json --key-by id --event-time --advance-ms 15000";
    let rows = test(&state, &json!({}), options, &timed).0.into_iter();
    super::Rows(rows.filter(|row| row["outcome"] != "dropped").collect()).are(&[
        &session(2),
        &session(3),
        &session(1),
    ]);

    let origin = server::start();
    let url = |path: &str| json!({"url": format!("{origin}{path}")});
    let grant = format!("--allow-http {origin}");
    let sink = build("--template", "sink");
    let input = ["1", "missing", "3"];
    test(&sink, &url("/three"), &grant, &input).are(&["dropped", "failed: 404", "dropped"]);
    let versions = server::VERSIONS.map(|body| record(&body[..1], 0, body));
    let options = format!("--json {grant}");
    test(&sink, &url("/ordered"), &options, &lines(&versions)).are(&["dropped"; 5]);
    test(
        &build("--template", "source"),
        &url("/items"),
        &format!("--source {grant}"),
        &[],
    )
    .are(&["1", "2", "3", "dropped"]);

    std::fs::write(path("order.avsc"), SCHEMA).unwrap();
    node.ok(&["schema", "register", "orders-value", &path("order.avsc")]);
    let order = [r#"{"id":9007199254740993,"note":"n"}"#];
    test(&build("--topic", "orders"), &json!({}), "", &order).are(&order);
}

//! One component, the Rust guest of the conformance suite, in SQL, in connectors, in rules and as
//! a check on produce.

mod connectors;
mod deletes;
mod isolation;
mod javascript;
mod produce;
mod sql;

use crate::bad_input::harness::{assert_contains, file};
use crate::listeners::http::{Curl, USERS};
use crate::views::shop::Shop;
use millstream_e2e::Node;
use serde_json::json;
use std::path::{Path, PathBuf};

pub const GUEST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../guests/conformance/conformance.wasm"
);
const PLAIN: &str = r#"{"email":"ada@secret"}"#;
const MASKED: &str = r#"{"email":"***"}"#;
/// Markers on which the guest fails, each with a part of the message.
const FAULTS: [(&str, &str); 4] = [
    ("!reject", "rejected on request"),
    ("!trap", "trapped"),
    ("!loop", "CPU"),
    ("!oom", "memory"),
];

/// Deploys the guest under the name of its mode.
fn deploy(node: &Node, mode: &str, options: &[&str]) {
    let settings = json!({"mode": mode, "faults": true}).to_string();
    let command = ["function", "deploy", mode, GUEST, "--settings", &settings];
    let limits = ["--cpu-ms", "100", "--memory-bytes", "8388608"];
    node.ok(&[&command[..], &limits, options].concat());
}

/// Runs a command whose arguments contain no spaces.
fn run(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

fn refusal(node: &Node, line: &str) -> String {
    node.fails(&Vec::from_iter(line.split(' ')))
}

/// Returns a good value, one for each of the faults, and another good one.
fn with_faults() -> Vec<String> {
    let faults = FAULTS.map(|(marker, _)| json!({"fault": marker}).to_string());
    [&[PLAIN.to_owned()], &faults[..], &[PLAIN.to_owned()]].concat()
}

fn append(node: &Node, topic: &str, values: &[impl AsRef<str>]) {
    let line = |value: &str| format!("k|{value}\n");
    let lines: String = values.iter().map(|value| line(value.as_ref())).collect();
    Shop(node).produce(topic, &lines);
}

/// Creates a source that reads these values from a file.
fn file_source(node: &Node, name: &str, values: &[String], options: &str) {
    let path = file(node, name, values.join("\n") + "\n");
    run(
        node,
        &format!(
            "connector create {name} --type file --set path={path} --set format=json-lines {options}"
        ),
    );
}

fn expect_masked(node: &Node, topic: &str, count: usize) {
    let sql = format!("SELECT _value = '{MASKED}', count(*) FROM {topic} GROUP BY 1");
    Shop(node).expect(&sql, &[format!("true,{count}")]);
}

/// Waits for one dead letter for each of the faults, with its cause.
fn expect_dead_letters(node: &Node, topic: &str) {
    let shop = Shop(node);
    shop.expect(
        &format!("SELECT records FROM system.topics WHERE name = '{topic}'"),
        &["4"],
    );
    let letters = run(node, &format!("topic consume {topic} -o json"));
    for (marker, words) in FAULTS {
        let mut lines = letters.lines();
        assert!(
            lines.any(|line| line.contains(marker) && line.replace(marker, "").contains(words)),
            "{marker}: {letters}"
        );
    }
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return vec![folder.to_owned()];
    };
    entries
        .flat_map(|entry| files_below(&entry.unwrap().path()))
        .collect()
}

#[test]
fn one_component_masks_in_five_uses_and_its_faults_cost_one_record() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    run(&node, "topic create raw");
    let task =
        "--input raw --to by_task --on-error dead-letter --dead-letter-topic mask-dead-letters";
    deploy(&node, "mask", &Vec::from_iter(task.split(' ')));
    append(&node, "raw", &with_faults());
    file_source(
        &node,
        "source",
        &with_faults(),
        "--topic by_connector --transform mask --on-error dead-letter",
    );
    let target = json!({"id": "a", "topic": "by_rule", "function": "mask"});
    let rule = json!({"input": {"topic": "raw"}, "pattern": {"none": [{"exists": false}]},
        "targets": [target], "dead_letter_topic": "rule-dead-letters"});
    let rule = file(&node, "rule.json", rule.to_string());
    run(&node, &format!("rule create rule --file {rule}"));
    shop.sql("CREATE FUNCTION mask(person text) RETURNS text AS 'mask'");
    shop.sql("CREATE STREAM by_sql WITH (on_error = 'dead-letter') AS SELECT mask(_value) AS person FROM raw");
    shop.sql("CREATE MATERIALIZED VIEW by_view WITH (on_error = 'dead-letter') AS SELECT mask(_value) AS person, count(*) AS n FROM raw GROUP BY 1");
    run(
        &node,
        "topic create by_check --config produce.function=mask",
    );
    run(
        &node,
        &format!(
            "function deploy copy {GUEST} --input raw --to by_check --on-error dead-letter --dead-letter-topic copy-dead-letters"
        ),
    );

    for topic in ["by_task", "by_connector", "by_rule", "by_check"] {
        expect_masked(&node, topic, 2);
    }
    shop.expect(
        &format!("SELECT person = '{MASKED}' FROM by_sql"),
        &["true", "true"],
    );
    shop.expect(
        &format!("SELECT person = '{MASKED}', n FROM by_view"),
        &["true,2"],
    );
    for name in ["mask", "source", "rule", "by_sql", "by_view", "copy"] {
        expect_dead_letters(&node, &format!("{name}-dead-letters"));
    }
    for (marker, words) in FAULTS {
        let sql =
            format!("SELECT mask(_value) FROM raw WHERE _offset = 0 OR _value LIKE '%{marker}%'");
        let call = format!("mask({}) failed", json!({"fault": marker}));
        assert_contains(&node.fails(&["sql", "-c", &sql]), &[&call, words]);
    }
    assert_contains(&refusal(&node, "function delete mask"), &["by_check"]);
    assert_contains(
        &run(&node, "function describe mask -o json"),
        &["by_check", "connector", "by_sql"],
    );
}

#[test]
fn each_use_needs_a_permission() {
    let node = Node::start(&[USERS]);
    let [root, ann] = ["root", "ann"].map(|name| Curl::user(&node, name));
    deploy(&node, "upper", &[]);
    run(&node, "acl create ann --operation all --topic own");
    root.create_user("ann", "none");
    let sql = |query: &str| format!("POST /v1/sql {}", json!({"query": query}));
    let create = |name: &str| {
        sql(&format!(
            "CREATE FUNCTION {name}(a text) RETURNS text AS 'upper'"
        ))
    };
    ann.expect(403, &create("own"));
    ann.expect(
        403,
        &sql("CREATE TABLE own (a text) WITH (produce.function = 'upper')"),
    );
    let topic = json!({"name": "own", "configs": {"produce.function": "upper"}});
    ann.expect(403, &format!("POST /v1/topics {topic}"));
    let mut connector = json!({"name": "own", "type": "generator", "topics": ["own"],
        "settings": {"fields": {"id": {"type": "sequence"}}}});
    ann.expect(201, &format!("POST /v1/connectors {connector}"));
    connector["transform"] = json!("upper");
    ann.expect(403, &format!("POST /v1/connectors {connector}"));

    root.expect(200, &create("shout"));
    let call = sql("SELECT shout('quiet')");
    assert!(
        !ann.expect(200, &sql("SHOW USER FUNCTIONS"))
            .contains("shout")
    );
    ann.expect(400, &call);
    run(&node, "acl create ann --operation describe --topic shout");
    ann.expect(403, &call);
    run(&node, "acl create ann --operation read --topic shout");
    assert_contains(&ann.expect(200, &call), &["QUIET"]);
    ann.expect(403, &sql("DROP FUNCTION shout"));
}

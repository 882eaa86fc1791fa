//! The deploy of an earlier release has stored no renames, which must not stop its check.

use super::refusals::{LOG, replace_in_frames};
use crate::bad_input::harness::assert_contains;
use millstream_e2e::{Node, guest};
use std::fs;

#[test]
fn an_earlier_check_stops_only_at_later_renames() {
    let mut node = Node::start(&[]);
    let guest = guest::conformance("rust");
    let deploy = ["function", "deploy", "mask", guest.to_str().unwrap()];
    let deploy = [
        &deploy[..],
        &["--decode", "--settings", r#"{"mode":"mask"}"#],
    ]
    .concat();
    let file = node.folder().join("file.avsc");
    let file = file.to_str().unwrap();
    let rename = |node: &Node, old: &str, new: &str| {
        let field = format!(r#"{{"name": "{new}", "type": "string", "aliases": ["{old}"]}}"#);
        let schema = format!(r#"{{"type": "record", "name": "U", "fields": [{field}]}}"#);
        fs::write(file, schema).unwrap();
        node.ok(&["schema", "register", "users-value", file]);
        fs::write(file, format!(r#"{{"{new}": "ada@example.com"}}"#)).unwrap();
    };
    node.ok(&deploy);
    node.ok(&[
        "topic",
        "create",
        "users",
        "--config",
        "produce.function=mask",
    ]);
    rename(&node, "none", "address");
    rename(&node, "address", "email");
    assert!(node.stop());
    let log = node.folder().join(LOG);
    let mut bytes = fs::read(&log).unwrap();
    replace_in_frames(&mut bytes, r#""meaning":6"#, r#""meaning":1"#);
    fs::write(log, bytes).unwrap();
    node.restart();

    let produce = ["topic", "produce", "users", file];
    node.ok(&produce);
    assert_contains(&node.ok(&["topic", "consume", "users"]), &["***"]);
    rename(&node, "email", "mail");
    assert_contains(&node.fails(&produce), &["deploy it again"]);
    let notes = String::from_utf8(node.run(&deploy).stderr).unwrap();
    assert_contains(&notes, &["accepts the rename in", r#"has "mail" in place"#]);
    node.ok(&produce);
}

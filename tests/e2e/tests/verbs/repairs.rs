//! Repairs after a bad record: finding it, sending it again, skipping it, and emptying its topic.

use crate::verbs::command_line::CommandLine;
use crate::verbs::shell::Shell;
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};
use std::time::Duration;

const AMOUNTS: &str = "AS SELECT (_value->>'amount')::bigint AS amount FROM";

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

pub fn all(line: &CommandLine) {
    let mut node = Node::start(&[]);
    let folder = node.folder().to_owned();
    let shell = Shell::new(line, &folder, &node.http);
    resend(&shell, &mut node);
    search(&shell);
    skip(&shell);
    go_back(&shell);
    empty(&shell);
}

fn resend(shell: &Shell<'_>, node: &mut Node) {
    let ok = |command: &str| shell.ok(&words(command));
    ok("topic create orders -p 2");
    ok("topic create refunds");
    let bad = json!({"partition": 1, "key": {"base64": "/w=="}, "value": "{ \"amount\": \"eighty\" }",
        "headers": [["millstream.source.topic", "refunds"]]});
    let input = format!(
        "{bad}\n{}\n",
        json!({"partition": 1, "value": "{\"amount\":\"two\"}"})
    );
    shell.ok_with_input(&words("topic produce orders --json"), &input);
    let stream =
        format!("CREATE STREAM a WITH (on_error = 'dead-letter', partitions = 1) {AMOUNTS} orders");
    shell.ok(&["stream", "create", &stream]);
    ok("stream pause a");
    assert_eq!(
        ok("topic resend a-dead-letters --all --text eighty --dry-run"),
        "a-dead-letters: 1 record would be sent to orders\n"
    );
    ok(r#"topic resend a-dead-letters 1:1 --value {"amount":"2"}"#);
    assert!(
        ok("topic resend a-dead-letters --all")
            .contains("1 record sent to orders, 1 record sent before")
    );
    node.kill_and_restart();
    assert!(
        ok("topic resend a-dead-letters --all").contains("nothing sent, 2 records sent before")
    );
    let orders = shell.rows(&words("topic consume orders"));
    let parts =
        |record: &Value| ["partition", "key", "value", "headers"].map(|part| record[part].clone());
    assert_eq!((orders.len(), parts(&orders[3])), (4, parts(&bad)));
    assert_eq!(ok("topic consume refunds"), "");
    ok("stream resume a");
    assert_eq!(shell.lines_of("a", 1), [r#"{"amount":2}"#]);
    ok("topic resend a-dead-letters 1:1 --again --to refunds --key k");
    assert_eq!(
        ok("topic consume refunds -f %k=%v"),
        "k={\"amount\":\"two\"}\n"
    );
}

fn search(shell: &Shell<'_>) {
    shell.ok(&words("topic create carts"));
    let schema = r#"{"type":"object","properties":{"who":{"type":"string"}}}"#;
    let path = shell.file("cart.json", schema);
    shell.ok(&["schema", "register", "carts-value", &path]);
    let cart = r#"{"who":"ada","lines":[{"sku":"SKU-42"}],"coupon":"CPN-42"}"#;
    let input = format!(
        "{}\n{}\n",
        json!({"value": cart, "headers": [["trace", "T-42"]]}),
        json!({"value": "{}"})
    );
    shell.ok_with_input(&words("topic produce carts --json"), &input);
    for text in ["SKU-42", "cpn-42", "T-42"] {
        let found = shell.ok(&["topic", "consume", "carts", "-n", "1", "--text", text]);
        assert_eq!(found.trim_end(), cart);
    }
    let both = [
        "topic",
        "consume",
        "carts",
        "--text",
        "SKU-42",
        "--where",
        "who = 'bob'",
    ];
    assert_eq!(shell.ok(&both), "");
}

fn skip(shell: &Shell<'_>) {
    let ok = |command: &str| shell.ok(&words(command));
    // In partition 1 of orders, offset 2 is a resent record and offset 3 is its marker.
    ok("group reset g --topic orders:1 --to 3 --create --yes");
    let moved = shell.rows(&words("group reset g --topic orders:1 --to skip --yes"));
    assert_eq!(moved[0]["new_offset"], 5);
    let error = shell.fails(&words("group reset g --topic orders:1 --to skip --yes"));
    assert!(error.contains("nothing to skip"), "{error}");
    let error = shell.fails(&words("group reset g --topic orders --to skip --yes"));
    assert!(error.contains("orders:0"), "{error}");

    shell.ok_with_input(&words("topic produce orders -p 0"), "{\"amount\":\"7\"}\n");
    shell.ok(&[
        "stream",
        "create",
        "--no-wait",
        &format!("CREATE STREAM b {AMOUNTS} orders"),
    ]);
    for offset in 0..2 {
        eventually(
            "the stream stops at the bad record",
            Duration::from_secs(60),
            || {
                let stream = shell.rows(&words("stream describe b")).remove(0);
                let hint = format!("offset {} with --partition orders:1", offset + 1);
                stream["error"].as_str()?.contains(&hint).then_some(())
            },
        );
        ok("stream reset b --partition orders:1 --to skip");
    }
    assert_eq!(
        shell.lines_of("b", 2),
        [r#"{"amount":2}"#, r#"{"amount":7}"#]
    );
}

/// A reset that goes back names each topic and reader that would get duplicates.
fn go_back(shell: &Shell<'_>) {
    shell.ok(&words("topic create fees"));
    shell.ok_with_input(&words("topic produce fees -p 0"), "{\"amount\":1}\n");
    let stream = format!("CREATE STREAM c {AMOUNTS} fees");
    let view = "CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS amount FROM c";
    shell.ok(&["stream", "create", &stream]);
    shell.ok(&["sql", "-c", view]);
    shell.ok(&words("wait total"));
    for place in ["--to earliest", "--to 0", "--partition fees:0 --to 0"] {
        let refusal = shell.fails(&words(&format!("stream reset c {place}")));
        for word in ["topic/c", "view/total", "reprocess", "--yes"] {
            assert!(refusal.contains(word), "{place}: {refusal}");
        }
    }
    shell.ok(&words("stream reset c --to latest"));
    shell.ok(&words("wait total"));
    assert_eq!(shell.ok(&words("topic consume c")), "{\"amount\":1}\n");
}

fn empty(shell: &Shell<'_>) {
    let ok = |command: &str| shell.ok(&words(command));
    assert!(shell.fails(&words("topic empty orders")).contains("--yes"));
    ok("topic empty orders --partition 1 --yes");
    assert_eq!(ok("topic consume orders"), "{\"amount\":\"7\"}\n");
    assert_eq!(ok("topic empty orders -y"), "orders: emptied\n");
    assert_eq!(ok("topic consume orders"), "");
    assert_eq!(
        ok("topic resend orders --all"),
        "orders: nothing sent, no dead letter found\n"
    );
    ok("topic create table -c cleanup.policy=compact");
    for (topic, expected) in [
        ("table", "compact,delete"),
        ("__consumer_offsets", "internal state"),
    ] {
        let error = shell.fails(&["topic", "empty", topic, "--yes"]);
        assert!(error.contains(expected), "{error}");
    }
}

//! Work queues.

use super::shell::Shell;
use serde_json::{Value, json};

pub fn all(shell: &Shell<'_>) {
    let ok = |line: &str| shell.ok(&Vec::from_iter(line.split(' ')));
    let describe = |name: &str, fields: &[&str]| {
        let queue = shell.rows(&["queue", "describe", name]).remove(0);
        Value::from_iter(fields.iter().map(|field| queue[field].clone()))
    };
    let counts = |name| describe(name, &["waiting", "running", "delayed", "dead"]);
    let settings = ["visibility_seconds", "delay_seconds", "retention_seconds"];
    let redrive = "--dead-letter-queue failed --max-receives";
    ok("queue create failed");
    ok(&format!(
        "queue create jobs --visibility 1h --delay 15m --retention 2d {redrive} 3"
    ));
    assert_eq!(describe("jobs", &settings), json!([3600, 900, 172_800]));
    ok("queue send jobs late");
    ok("queue send jobs first --delay 0s");
    ok("queue send jobs second --delay 0s");
    assert_eq!(ok("queue receive jobs"), "first\n");
    assert_eq!(counts("jobs"), json!([1, 1, 1, 0]));
    ok("queue purge jobs --yes");
    assert_eq!(counts("jobs"), json!([0, 0, 0, 0]));

    ok(&format!(
        "queue alter jobs --visibility 0s --delay 0s --retention 1d {redrive} 1"
    ));
    assert_eq!(describe("jobs", &settings), json!([0, 0, 86_400]));
    ok("queue send jobs poison");
    assert_eq!(ok("queue receive jobs"), "poison\n");
    assert_eq!(ok("queue receive jobs"), "");
    assert_eq!(counts("jobs"), json!([0, 0, 0, 1]));
    assert!(
        shell
            .fails(&["queue", "redrive", "failed", "--to", "failed"])
            .contains("another destination")
    );
    for line in ["queue redrive failed", "queue redrive failed --to jobs"] {
        assert_eq!(ok(line), "failed: 1 message moved\n");
        assert_eq!(ok("queue receive jobs"), "poison\n");
        assert_eq!(ok("queue receive jobs"), "");
    }
    assert_eq!(ok("queue receive failed -n 10 --delete"), "poison\n");
    assert_eq!(counts("failed"), json!([0, 0, 0, null]));
    ok("queue alter jobs --no-dead-letter-queue");
    assert_eq!(counts("jobs"), json!([0, 0, 0, null]));

    ok("bus create work");
    ok(r#"rule create work --bus work --pattern {"type":["due"]} --to-queue jobs"#);
    let event = r#"{"specversion":"1.0","id":"1","source":"test","type":"due","data":{"n":7}}"#;
    shell.ok_with_input(&["bus", "put", "work"], event);
    assert!(ok("queue receive jobs --wait 20s").contains(r#""n":7"#));
    ok("queue create copies --topic bus.work --from earliest");
    assert_eq!(shell.rows(&["queue", "list"])[0]["waiting"], 1);

    for (line, expected) in [
        ("queue purge jobs", "add --yes"),
        ("queue alter jobs", "nothing to change"),
        ("queue send jobs x --delay 1500ms", "whole seconds"),
        ("queue send jobs x --delay 16m", "at most 15m"),
        ("queue delete copies", "add --yes"),
        ("queue describe unknown", "queue create unknown"),
        ("queue send unknown x", "unknown"),
        ("queue create orders.fifo", "FIFO"),
    ] {
        let error = shell.fails(&Vec::from_iter(line.split(' ')));
        assert!(error.contains(expected), "{line}: {error}");
    }
    ok("rule delete work");
    ok("queue delete copies --yes");
    ok("queue delete jobs --yes");
    ok("queue delete failed");
    assert_eq!(shell.rows(&["queue", "list"]).len(), 0);
}

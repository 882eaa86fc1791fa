//! New code for a function, its log, its CPU time, its limits in a test, and its use as a decoder.

use super::{expect, ok};
use crate::bad_input::harness::{assert_contains, file};
use crate::views::shop::Shop;
use millstream_e2e::{Cluster, Interactive, Node, binary, eventually};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
const MASK: &str = "let fields, token;
export function configure(settings) { ({ fields = [], token } = settings); }
export function process(record, out) {
  const value = record.json();
  for (const field of fields) value[field] = token;
  out.json(value);
}";
/// Does what each value says, and otherwise reverses it.
const DECODER: &str = "export async function process(record, out) {
  const text = record.text();
  console.log('saw', text);
  if (text == 'throw') throw new Error('no such format');
  while (text == 'loop');
  if (text == 'large') new Uint8Array(100e6).fill(1);
  if (text == 'fetch') await fetch('http://127.0.0.1:1');
  if (text == 'state') record.state.set(1);
  if (text == 'sleep') await new Promise((done) => setTimeout(done, 1000));
  if (text == 'work') for (let i = 0; i < 3e6; i++);
  if (text == 'twice') out.value('first');
  if (text != 'drop') out.value([...text].reverse().join(''));
}";

fn rows(node: &Node, line: &str) -> Vec<Value> {
    let text = ok(node, &format!("{line} -o json"));
    text.lines()
        .map(|row| serde_json::from_str(row).unwrap())
        .collect()
}

fn follow(address: &str, line: &str) -> Interactive {
    let line = format!("{line} --follow -o json --http {address}");
    Interactive::of(Command::new(binary()), &Vec::from_iter(line.split(' ')))
}

#[test]
fn new_code_keeps_the_settings_and_names_what_it_inherits() {
    let mut node = Node::start(&[]);
    node.stop();
    node.restart_with_variable("MILLSTREAM_SECRET_API=hush");
    file(&node, "old.js", MASK);
    file(&node, "new.js", format!("{MASK} // new"));
    ok(
        &node,
        r#"function deploy mask old.js --settings {"fields":["email"],"token":"hush"}"#,
    );
    ok(&node, "topic create users --config produce.function=mask");
    let printed = ok(&node, "function deploy mask new.js");
    Shop(&node).produce("users", "k|{\"email\":\"ada@example.com\"}\n");
    assert_eq!(ok(&node, "topic consume users"), "{\"email\":\"hush\"}\n");
    assert_contains(
        &printed,
        &["new code inherits the secret in settings.token"],
    );
    assert!(!printed.contains("hush"), "{printed}");
    assert_contains(
        &expect(&node, 2, "function deploy mask new.js --unset setings"),
        &["setings"],
    );

    ok(&node, "topic create in");
    ok(
        &node,
        r#"function deploy f old.js -i in --table users --allow-http https://a.test --settings {"key":"${env:MILLSTREAM_SECRET_API}"}"#,
    );
    assert_contains(
        &ok(&node, "function deploy f new.js --shards 1"),
        &[
            "origin https://a.test",
            "table users",
            "secret MILLSTREAM_SECRET_API",
            "shards: (default) -> 1",
        ],
    );
    ok(
        &node,
        "connector create c --type http-sink --topic in --set url=http://127.0.0.1:1 --set headers.key=hush",
    );
    let moved = expect(
        &node,
        1,
        "connector create c --replace --set url=http://127.0.0.1:2",
    );
    assert_contains(&moved, &["settings.headers.key", "write the secret itself"]);
    concurrent_changes_are_kept_or_refused(&node);
}

fn concurrent_changes_are_kept_or_refused(node: &Node) {
    let script = file(node, "new.js", MASK);
    for round in 1..=4 {
        let limits = [
            ("cpu_ms", 9000),
            ("memory_bytes", 1 << 25),
            ("state_bytes", 1 << 25),
        ];
        let deploy = |(field, base): (&str, u64)| {
            let option = format!("--{}={}", field.replace('_', "-"), base + round);
            node.run(&["function", "deploy", "mask", &script, &option])
        };
        let outputs = std::thread::scope(|scope| {
            limits
                .map(|limit| scope.spawn(move || deploy(limit)))
                .map(|run| run.join().unwrap())
        });
        assert!(outputs.iter().any(|output| output.status.success()));
        let spec = rows(node, "function describe mask").remove(0)["spec"].take();
        for ((field, base), output) in limits.into_iter().zip(outputs) {
            assert_eq!(
                spec["limits"][field] == base + round,
                output.status.success(),
                "{spec} {output:?}"
            );
        }
    }
}

#[test]
fn a_decoder_shows_each_record_or_its_failure_and_stores_nothing() {
    let node = Node::start(&[]);
    file(&node, "f.js", DECODER);
    ok(&node, "topic create raw");
    ok(&node, "topic create other");
    ok(
        &node,
        "function deploy f f.js -i other -t out --cpu-ms 300 --allow-http http://127.0.0.1:1",
    );
    let failures = [
        ("throw", "no such format"),
        ("loop", "CPU time"),
        ("large", "memory"),
        ("fetch", "allow-http"),
        ("state", "state"),
        ("drop", "dropped"),
    ];
    let bad = failures.map(|(value, _)| format!("k|{value}\n")).concat();
    Shop(&node).produce("raw", &format!("k|abc\n{bad}k|twice\n"));
    let consume = "topic consume raw --function f";
    let all = rows(&node, consume);
    for ((value, reason), row) in failures.into_iter().zip(&all[1..]) {
        assert_eq!(row["value"], value);
        assert_contains(&row["function_error"].to_string(), &[reason]);
    }
    let good = all.iter().filter(|row| row["function_error"].is_null());
    assert_eq!(
        Value::from_iter(good.map(|row| json!([row["offset"], row["key"], row["value"]]))),
        json!([[0, "k", "cba"], [7, "k", "first"], [7, "k", "eciwt"]])
    );
    for (options, expected) in [
        ("-n 1", "first\neciwt\n"),
        ("--text CBA", "cba\n"),
        ("--where _value='abc'", "cba\n"),
        (
            "--from 6 -n 1",
            "warning: partition 0, offset 6: the function has dropped the record\n",
        ),
    ] {
        assert_eq!(ok(&node, &format!("{consume} {options}")), expected);
    }
    let follower = follow(&node.http, &format!("{consume} --from 7"));
    eventually("it has started", PATIENCE, || follower.seen().pop());
    Shop(&node).produce("raw", "k|new\n");
    eventually("it follows", PATIENCE, || {
        follower.seen().pop().filter(|row| row["value"] == "wen")
    });
    follower.kill();
    assert_eq!(
        ok(&node, "topic consume out") + &ok(&node, "function logs f -o json"),
        ""
    );
    ok(&node, "function deploy f f.js --state");
    assert_contains(&expect(&node, 1, consume), &["state", "a decoder"]);
    assert_contains(
        &expect(&node, 1, &format!("{consume}g")),
        &["\"fg\" does not exist"],
    );
}

#[test]
fn a_test_has_the_limits_of_a_deploy() {
    let node = Node::start(&[]);
    file(&node, "f.js", DECODER);
    for (value, options, expected) in [
        ("large", "", "memory"),
        ("large", "--memory-bytes 200000000", "egral"),
        ("loop", "--cpu-ms 70", "70 ms"),
    ] {
        file(&node, "in", value);
        assert_contains(
            &ok(&node, &format!("function test f.js -i in {options}")),
            &[expected],
        );
    }
}

#[test]
fn cpu_time_per_record_leaves_out_waiting_and_old_code() {
    let node = Node::start(&[]);
    file(&node, "f.js", DECODER);
    ok(&node, "topic create raw");
    ok(&node, "function deploy f f.js -i raw -t out --cpu-ms 60000");
    let average_ms =
        || Some(rows(&node, "function describe f")[0]["cpu_per_record_us"].as_f64()? / 1000.0);
    let after = |records| {
        Shop(&node).produce("raw", records);
        ok(&node, "wait");
        average_ms().unwrap()
    };
    assert_eq!(average_ms(), None);
    assert!(after("k|sleep\n") < 500.0);
    let total_ms = 3.0 * after("k|work\nk|work\n");
    let counted_ms = node.metric(r#"millstream_guest_cpu_ms_total{name="f"}"#) as f64;
    assert!(
        total_ms > 6.0 && (total_ms - counted_ms).abs() < 2.0,
        "{total_ms} {counted_ms}"
    );
    file(&node, "f.js", MASK);
    ok(&node, "function deploy f f.js");
    assert_eq!(average_ms(), None);
}

#[test]
fn a_followed_log_has_each_line_once_across_restarts_and_moves() {
    let mut cluster = Cluster::start(3, &[]);
    let first = &cluster.nodes[0];
    file(first, "f.js", DECODER);
    ok(first, "topic create raw");
    ok(first, "function deploy f f.js -i raw -t out");
    let owner =
        usize::try_from(rows(first, "function list")[0]["node"].as_u64().unwrap()).unwrap() - 1;
    let other = (owner + 1) % 3;
    let addresses = [owner, other].map(|at| cluster.nodes[at].http.clone());
    let follower = follow(&addresses.join(","), "function logs f");
    let mut expected = Vec::new();
    for step in ["start", "restart", "move"] {
        match step {
            "restart" => drop(ok(&cluster.nodes[other], "function restart f")),
            "move" => assert!(cluster.nodes[owner].stop()),
            _ => {}
        }
        let node = &cluster.nodes[other];
        ok(node, "wait");
        Shop(node).produce("raw", &format!("k|{step}\n").repeat(3));
        ok(node, "wait");
        expected.extend(vec![json!(format!("saw {step}")); 3]);
        let seen = eventually(step, PATIENCE, || {
            let lines = follower
                .seen()
                .into_iter()
                .filter(|line| line["level"] == "info");
            Some(Vec::from_iter(lines.map(|line| line["message"].clone())))
                .filter(|seen| seen.len() >= expected.len())
        });
        assert_eq!(seen, expected);
        assert!(rows(node, "function describe f")[0]["cpu_per_record_us"].is_number());
    }
    follower.kill();
}

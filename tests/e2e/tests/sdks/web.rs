//! Bytes, cryptography and signals in scripts.

use super::{Rows, server, test};
use millstream_e2e::{Moto, Node, run_program};
use serde_json::json;
use std::path::Path;
use std::process::Command;

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/node");

fn evaluate(options: &str, expressions: &[&str]) -> Rows {
    let script = Path::new(NODE).join("builtins/evaluate.mjs");
    test(&script, &json!({}), options, expressions)
}

#[test]
fn buffer_and_crypto_equal_those_of_nodejs() {
    let printed = run_program(
        Command::new("node").arg(format!("{NODE}/builtins/cases.mjs")),
        "",
    );
    let cases: Vec<(String, String)> = serde_json::from_str(&printed).unwrap();
    let rows = evaluate("", &Vec::from_iter(cases.iter().map(|case| &*case.0))).0;
    assert_eq!(rows.len(), cases.len());
    let pairs = cases.iter().zip(&rows);
    let different = Vec::from_iter(pairs.filter(|((_, expected), row)| row["value"] != *expected));
    assert!(different.is_empty(), "{different:#?}");
    println!("{} expressions have the results of Node.js", cases.len());
}

#[test]
fn missing_cryptography_fails_the_record_even_if_caught() {
    let expressions = [
        "node.createHash('sha3-256')",
        "node.createVerify('sha256')",
        "subtle.importKey('raw', bytes(32), 'Ed25519', false, ['verify'])",
        "subtle.generateKey({ name: 'ECDSA', namedCurve: 'P-256' }, false, ['sign'])",
        "subtle.encrypt({ name: 'AES-GCM', iv: bytes(12), tagLength: 96 }, await aes(16), bytes(1))",
    ];
    evaluate("", &expressions).are(&["failed: does not support"; 5]);
}

#[test]
fn a_signal_ends_the_wait_for_a_request() {
    let origin = server::start();
    let mut expressions = Vec::new();
    let mut expected = Vec::new();
    let mut add = |body: &str, signal: &str, result| {
        expressions.push(format!(
            "(async (c) => {{ const sent = fetch('{origin}/ordered', {{ method: 'POST', body: '{body}', signal: ({signal}) }}); \
             try {{ return await (await sent).text(); }} finally {{ clearTimeout(c.timer); }} }})(new AbortController())"
        ));
        expected.push(result);
    };
    for body in ["down", "silent"] {
        for signal in [
            "AbortSignal.timeout(0)",
            "AbortSignal.timeout(50)",
            "globalThis.shared ??= AbortSignal.timeout(50)",
            "AbortSignal.any([c.signal, AbortSignal.timeout(50), AbortSignal.timeout(1e7)])",
        ] {
            add(body, signal, "TimeoutError");
        }
        for setup in [
            "c.abort()",
            "queueMicrotask(() => c.abort())",
            "setTimeout(() => c.abort(), 50)",
            "setTimeout(() => c.abort(), 50).unref()",
            "setTimeout(() => setTimeout(() => c.abort(), 50), 50)",
            "AbortSignal.timeout(50).onabort = () => c.abort()",
        ] {
            add(body, &format!("{setup}, c.signal"), "AbortError");
        }
    }
    add(
        "a1",
        "c.timer = setTimeout(() => c.abort(), 1e7), c.signal",
        "a1",
    );
    add(
        "b1",
        "AbortSignal.timeout(1), AbortSignal.timeout(1e7)",
        "b1",
    );
    add(
        "echo",
        "c.timer = setInterval(() => {}, 1), c.signal",
        "echo",
    );
    add("c1", "null", "c1");
    let expressions = Vec::from_iter(expressions.iter().map(String::as_str));
    evaluate(&format!("--allow-http {origin}"), &expressions).are(&expected);
}

#[test]
fn the_example_for_sqs_signs_its_requests_and_survives_a_kill() {
    let moto = Moto::start();
    let mut node = Node::start_with_runner(
        |_| vec!["env".into(), "MILLSTREAM_SECRET_AWS=wrong-secret".into()],
        &[],
    );
    let folder = node.folder().display().to_string();
    let step =
        |node: &Node, name: &str| node.check_with("amazon_sqs.py", &[name, &moto.address, &folder]);
    step(&node, "prepare");
    step(&node, "refused");
    let key = std::fs::read(node.folder().join("key.json")).unwrap();
    let [_, secret]: [String; 2] = serde_json::from_slice(&key).unwrap();
    node.kill();
    node.restart_with_variable(&format!("MILLSTREAM_SECRET_AWS={secret}"));
    step(&node, "begin");
    node.kill_and_restart();
    step(&node, "check");
}

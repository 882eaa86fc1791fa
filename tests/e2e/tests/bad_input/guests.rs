//! Invalid components, components that import forbidden interfaces, and guests that loop, use too
//! much memory, trap or return invalid results.

use crate::bad_input::harness::{
    assert_contains, assert_refused, deployment, fails_with, file, post, resident_bytes, rows,
};
use millstream_e2e::{Bystander, Node, eventually};
use std::path::Path;
use std::time::Duration;

/// Maximum memory growth of the node caused by all hostile guests of a test.
const GROWTH_BYTES_MAX: u64 = 600 << 20;

fn function(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests");
    let path = folder.join(name);
    assert!(
        path.exists(),
        "{} is missing: tests/guests/build.sh makes it",
        path.display()
    );
    path.to_str().unwrap().to_owned()
}

fn produce_one(node: &Node, topic: &str) {
    let body = r#"{"records":[{"value":"one"}]}"#;
    let json = [("content-type", "application/json")];
    assert_eq!(
        post(node, &format!("/v1/topics/{topic}/records"), &json, body).0,
        200
    );
}

#[test]
fn invalid_component_is_refused_at_deployment() {
    let node = Node::start(&["function.component.bytes=2000000"]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "input"]);
    let files = invalid_components(&node);
    for (path, words) in files {
        assert_refused(
            &node,
            &[
                "function", "deploy", "f", &path, "--input", "input", "--to", "output",
            ],
            1,
            &words,
        );
    }
    let absent = [
        "function",
        "deploy",
        "f",
        "absent.wasm",
        "--input",
        "input",
        "--to",
        "output",
    ];
    assert_refused(
        &node,
        &absent,
        1,
        &["can't read absent.wasm", "No such file"],
    );
    assert!(
        node.ok(&["function", "list", "-o", "json"]).is_empty(),
        "nothing of that is deployed"
    );
    bystander.assert_unaffected(&node);
}

/// Writes invalid components. Returns their paths with the expected parts of the error.
fn invalid_components(node: &Node) -> [(String, Vec<&'static str>); 8] {
    let hostile = std::fs::read(function("hostile/hostile.wasm")).unwrap();
    let mut truncated = hostile.clone();
    truncated.truncate(hostile.len() / 2);
    let mut damaged = hostile;
    damaged
        .iter_mut()
        .skip(4_000)
        .step_by(97)
        .for_each(|byte| *byte ^= 0xff);
    [
        (
            file(node, "words.wasm", "I am a component, honestly"),
            vec!["words.wasm: this is not a WebAssembly component"],
        ),
        (
            file(node, "empty.wasm", ""),
            vec!["empty.wasm", "not a WebAssembly component"],
        ),
        (
            file(node, "module.wasm", b"\0asm\x01\0\0\0"),
            vec!["not a WebAssembly component", "millstream function build"],
        ),
        (
            file(node, "nothing.wasm", b"\0asm\x0d\0\x01\0"),
            vec!["millstream:transform/transform", "exports nothing"],
        ),
        (
            file(node, "truncated.wasm", truncated),
            vec![
                "truncated.wasm",
                "not a WebAssembly component",
                "out of bounds",
            ],
        ),
        (
            file(node, "damaged.wasm", damaged),
            vec!["damaged.wasm", "not a WebAssembly component"],
        ),
        (
            file(node, "large.wasm", vec![0; 2_000_001]),
            vec![
                "large.wasm",
                "larger than 2000000 bytes",
                "raise function.component.bytes",
            ],
        ),
        (
            file(node, "foreign.wasm", with_foreign_import()),
            vec![
                "imports \"acme:sockets/",
                "which is not available to functions",
                "They can import",
                "Use the SDK for HTTP",
            ],
        ),
    ]
}

/// Returns a component that imports a package which the host does not know.
fn with_foreign_import() -> Vec<u8> {
    let mut bytes = std::fs::read(function("hostile/hostile-sockets.wasm")).unwrap();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"wasi:sockets") {
            bytes[at..at + 4].copy_from_slice(b"acme");
        }
    }
    bytes
}

#[test]
fn invalid_function_settings_are_named() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "input"]);
    let component = function("hostile/hostile.wasm");
    let deploy = |extra: &[&str], code: i32, words: &[&str]| {
        let args = [
            &["function", "deploy", "f", &component, "--input", "input"],
            extra,
        ]
        .concat();
        assert_refused(&node, &args, code, words);
    };
    deploy(
        &["--to", "input"],
        1,
        &[
            "topic \"input\" is both its input and its output",
            "Write to another topic",
        ],
    );
    deploy(
        &["--to", "o", "--settings", "[1]"],
        1,
        &["function f: settings is [1]", "expected a JSON object"],
    );
    deploy(
        &["--to", "o", "--settings", "{\"x\":"],
        2,
        &["--settings is not JSON", "column 5"],
    );
    deploy(
        &["--to", "bad name"],
        1,
        &["outputs is \"bad name\"", "expected a topic name"],
    );
    deploy(
        &["--to", "o", "--on-error", "dead-letter"],
        1,
        &["dead_letter_topic"],
    );
    failures_in_configure_are_refused(deploy);
    let name = [
        "function", "deploy", "bad name", &component, "--input", "input", "--to", "o",
    ];
    assert_refused(
        &node,
        &name,
        1,
        &["\"bad name\"", "1 to 100 letters, digits"],
    );
    invalid_specs_are_refused_over_http(&node);
    assert!(
        node.ok(&["function", "list", "-o", "json"]).is_empty(),
        "nothing of that is deployed"
    );
    bystander.assert_unaffected(&node);
}

/// `deploy` expects a refusal with an exit code and parts of the message.
fn failures_in_configure_are_refused(deploy: impl Fn(&[&str], i32, &[&str])) {
    let refuse = r#"{"deed":"configure-refuse"}"#;
    deploy(
        &["--to", "o", "--settings", refuse],
        1,
        &[
            "function f rejected its settings",
            "I do not like these settings",
        ],
    );
    let trap = r#"{"deed":"configure-trap"}"#;
    deploy(
        &["--to", "o", "--settings", trap],
        1,
        &["function f trapped in configure", "no configuration today"],
    );
    let endless = r#"{"deed":"configure-loop"}"#;
    deploy(
        &["--to", "o", "--settings", endless],
        1,
        &["2000 ms of CPU time in configure", "cpu_ms"],
    );
}

fn invalid_specs_are_refused_over_http(node: &Node) {
    let spec = |fields: &str| {
        format!(r#"{{"name":"f","spec":{{"component":"00","inputs":["input"]{fields}}}}}"#)
    };
    let json = [("content-type", "application/json")];
    for (fields, words) in [
        (
            r#","outptus":["o"]"#,
            ["outptus", "expected one of", "outputs"],
        ),
        (r#","limits":{"cpu_ms":0}"#, ["f", "0", "expected"]),
        (
            r#","limits":{"memory":1}"#,
            ["memory", "memory_bytes", "expected one of"],
        ),
        (r#","on_error":"shrug""#, ["shrug", "dead-letter", "skip"]),
        ("", ["component", "00", "expected"]),
    ] {
        let (status, answer) = post(node, "/v1/functions", &json, spec(fields));
        assert_eq!(status, 400, "{answer}");
        assert_contains(&answer, &words);
    }
}

/// Actions of the hostile guest, with the expected parts of the function's error.
const ACTIONS: [(&str, &[&str]); 13] = [
    (
        "loop",
        &["2000 ms of CPU time in process", "raise its limit cpu_ms"],
    ),
    (
        "eat",
        &[
            "bytes of memory in process",
            "its limit memory_bytes is 67108864",
        ],
    ),
    ("trap", &["trapped in process", "on purpose"]),
    ("recurse", &["trapped in process"]),
    (
        "refuse",
        &["could not process a batch of 1 records", "not this batch"],
    ),
    (
        "nonsense",
        &["returned an invalid result", "this host reads version 2"],
    ),
    (
        "empty",
        &["returned an invalid result", "does not begin with \"MSOB\""],
    ),
    (
        "huge-counts",
        &["returned an invalid result", "does not fit its count"],
    ),
    (
        "wrong-input",
        &[
            "row 0 belongs to record 4294967295",
            "expected one from 0 to 0",
        ],
    ),
    ("twice", &["two results for record 0"]),
    ("topic", &["output topic 200", "the deployment has 1"]),
    ("flood-emit", &["emit more than 1024 times for one batch"]),
    ("exit", &["trapped in process", "Exited"]),
];

#[test]
fn faulty_guest_stops_only_its_function() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "input"]);
    let plain = function("hostile/hostile.wasm");
    node.ok(&[
        "function",
        "deploy",
        "good",
        &plain,
        "--input",
        "input",
        "--to",
        "good-output",
    ]);
    let before = resident_bytes(&node);
    for (action, _) in ACTIONS {
        let component = match action {
            "exit" => function("hostile/hostile-wasi.wasm"),
            _ => plain.clone(),
        };
        let settings = format!("{{\"deed\":\"{action}\"}}");
        let args = [
            "function",
            "deploy",
            action,
            &component,
            "--input",
            "input",
            "--to",
            "nowhere",
            "--settings",
            &settings,
        ];
        node.ok(&args);
    }
    produce_one(&node, "input");
    for (action, words) in ACTIONS {
        fails_with(&node, "function", action, words);
        let next = [
            "the record at offset 0 of input-0 can't be processed",
            "resume",
            "skip or dead-letter",
            "reset",
        ];
        fails_with(&node, "function", action, &next);
        bystander.wait_for_progress();
    }
    // The hostile guests have produced no output, and the function next to them has worked.
    assert_eq!(node.ok(&["topic", "consume", "nowhere"]), "");
    deployment(&node, "function", "good", |row| {
        row["records_out"] == 1 && row["state"] == "running"
    });
    let grown = resident_bytes(&node).saturating_sub(before);
    assert!(
        grown < GROWTH_BYTES_MAX,
        "the node holds {grown} bytes more"
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn trap_follows_the_error_policy() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "input"]);
    let records = r#"{"records":[{"value":"six"},{"value":"seven"},{"value":"eight"}]}"#;
    assert_eq!(
        post(
            &node,
            "/v1/topics/input/records",
            &[("content-type", "application/json")],
            records
        )
        .0,
        200
    );
    let component = function("hostile/hostile.wasm");
    for policy in ["skip", "dead-letter"] {
        let name = format!("of-{policy}");
        let output = format!("out-{policy}");
        let letters = format!("letters-{policy}");
        let common = [
            "function", "deploy", &name, &component, "--input", "input", "--to", &output,
        ];
        let settings = [
            "--settings",
            r#"{"deed":"trap-on-seven"}"#,
            "--on-error",
            policy,
        ];
        let dead: &[&str] = if policy == "skip" {
            &[]
        } else {
            &["--dead-letter-topic", &letters]
        };
        node.ok(&[&common[..], &settings, dead].concat());
        deployment(&node, "function", &name, |row| {
            row["lag"] == 0 && row["records_failed"] == 1
        });
        // The outcome of a transaction is decided before its marker is in the output topic.
        let kept = eventually(
            "what was kept is to be read",
            Duration::from_secs(30),
            || Some(node.ok(&["topic", "consume", &output])).filter(|lines| !lines.is_empty()),
        );
        assert_eq!(kept, "six\neight\n");
    }
    let letters = eventually(
        "the dead letter can be read",
        Duration::from_secs(30),
        || {
            Some(rows(&node.ok(&[
                "topic",
                "consume",
                "letters-dead-letter",
                "-o",
                "json",
            ])))
            .filter(|rows| !rows.is_empty())
        },
    );
    assert_eq!(letters[0]["value"], "seven");
    assert_contains(
        &letters[0]["headers"].to_string(),
        &["seven", "trapped in process", "input"],
    );
    bystander.assert_unaffected(&node);
}

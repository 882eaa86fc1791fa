//! Tests that create, build and run functions with the toolchains of this machine.

mod python;

use bytes::Bytes;
use millstream_function::project::{Language, Template, Trial, TrialRow, build, scaffold, test};
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_task::script::stored_file;
use std::path::{Path, PathBuf};

fn cache() -> PathBuf {
    std::env::var_os("HOME")
        .map_or_else(std::env::temp_dir, PathBuf::from)
        .join(".cache/millstream")
}

/// Timestamp of all records.
const TIME: i64 = 1000;

fn trial<'a>(component: &Path, settings: &str, values: impl IntoIterator<Item = &'a str>) -> Trial {
    let mut records = Columns::default();
    for value in values {
        records.push(TIME, None, Some(value.as_bytes()), []);
    }
    Trial {
        component: Bytes::from(stored_file(component, std::fs::read(component).unwrap()).unwrap()),
        settings: serde_json::from_str(settings).unwrap(),
        records: Some(records),
        cache: Some(cache().join("compiled")),
        ..Trial::default()
    }
}

async fn from_folder_to_answer(language: Language, file: &str) {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("my-function");
    scaffold(&project, language, Template::Transform, "my-function").unwrap();
    let built = build(&project, &cache()).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(built.path, project.join(file));
    let sample = std::fs::read_to_string(project.join("sample.jsonl")).unwrap();
    let trial = |settings: &str| Trial {
        cache: Some(folder.path().join("code")),
        ..trial(&built.path, settings, sample.lines())
    };
    let runtime = Runtime::real();
    let report = test(&runtime, trial("{}")).await.unwrap();
    assert_eq!(report.rows[0], TrialRow::Dropped { input: Some(0) });
    assert!(
        matches!(&report.rows[1], TrialRow::Written { input: Some(1), topic: 0, value: Some(value), .. } if value.contains("\"large\":true")),
        "{report:?}"
    );
    assert!(
        matches!(&report.rows[2], TrialRow::Failed { input: Some(2), message } if message.contains("not JSON")),
        "{report:?}"
    );
    let report = test(&runtime, trial(r#"{"min": 100}"#)).await.unwrap();
    assert!(
        matches!(&report.rows[0], TrialRow::Written { input: Some(0), .. }),
        "{report:?}"
    );
    let refused = test(&runtime, trial(r#"{"min": "much"}"#))
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("expected a number"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the tutorial also builds one; `cargo xtask test --all` runs it"]
async fn a_new_rust_function_builds_and_runs() {
    from_folder_to_answer(Language::Rust, "my-function.wasm").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the test of the commands also builds one; `cargo xtask test --all` runs it"]
async fn a_new_javascript_function_builds_and_runs() {
    from_folder_to_answer(Language::JavaScript, "target/my-function.js").await;
}

/// Uses every output type for a record, and text beyond ASCII and Latin-1.
const TYPED: &str = r#"import type { Output, Record } from "millstream";
export function process(record: Record, out: Output): void {
  if (record.index === 0) {
    out.keep(1);
    out.row({ topic: 2, key: "k\u00eb", value: "snow \u2603 \ud83d\ude00", headers: [["h", "1"], ["h", null]], timestamp: 5 });
    out.keep(2);
  } else if (record.index === 1) {
    out.value("caf\u00e9");
    const reused = new Uint8Array([104, 105]);
    out.row({ key: null, value: reused });
    reused.fill(0);
    out.value(null);
    out.keep();
  } else if (record.index === 3) {
    out.json(record.json());
  } else {
    out.keep(1);
    out.value("taken back");
    throw new Error("not th\u00efs one");
  }
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn typescript_builds_and_writes_every_kind_of_output() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("typed");
    scaffold(&project, Language::JavaScript, Template::Transform, "typed").unwrap();
    std::fs::remove_file(project.join("src/index.js")).unwrap();
    std::fs::write(project.join("src/index.ts"), TYPED).unwrap();
    let built = build(&project, &cache()).unwrap_or_else(|error| panic!("{error}"));
    let exact = r#"{"id":9007199254740993,"a":[-18446744073709551615,0.30000000000000004],"s":"\"9007199254740993"}"#;
    let trial = trial(&built.path, "{}", ["zero \u{e9}", "one", "two", exact]);
    let report = test(&Runtime::real(), trial).await.unwrap();
    let written = |input, topic, value: Option<&str>| TrialRow::Written {
        input: Some(input),
        timestamp: TIME,
        topic,
        name: None,
        key: None,
        value: value.map(str::to_owned),
        headers: Vec::new(),
    };
    let routed = TrialRow::Written {
        input: Some(0),
        topic: 2,
        name: None,
        timestamp: 5,
        key: Some("k\u{eb}".into()),
        value: Some("snow \u{2603} \u{1f600}".into()),
        headers: vec![("h".into(), Some("1".into())), ("h".into(), None)],
    };
    let failed = TrialRow::Failed {
        input: Some(2),
        message: "not th\u{ef}s one (src/index.ts:19)\n    at process (src/index.ts:19)".into(),
    };
    let [kept, first, second, third] = [
        (0, 1, Some("zero \u{e9}")),
        (1, 0, Some("caf\u{e9}")),
        (1, 0, Some("hi")),
        (1, 0, None),
    ]
    .map(|(a, b, c)| written(a, b, c));
    let again = written(0, 2, Some("zero \u{e9}"));
    let last = written(1, 0, Some("one"));
    let exact = written(3, 0, Some(exact));
    assert_eq!(
        report.rows,
        [
            kept, routed, again, first, second, third, last, failed, exact
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_traps_fails_alone() {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/guests/hostile/hostile.wasm");
    let trial = trial(
        &path,
        r#"{"deed": "trap-on-seven"}"#,
        ["one", "two", "seven", "eight"],
    );
    let report = test(&Runtime::real(), trial).await.unwrap();
    let failed: Vec<bool> = report
        .rows
        .iter()
        .map(|row| matches!(row, TrialRow::Failed { .. }))
        .collect();
    assert_eq!(failed, [false, false, true, false], "{report:?}");
    assert!(
        matches!(&report.rows[2], TrialRow::Failed { input: Some(2), message } if message.contains("seven")),
        "{report:?}"
    );
}

#[test]
fn a_folder_in_use_and_a_bad_name_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("precious"), "").unwrap();
    let taken = scaffold(folder.path(), Language::Rust, Template::Transform, "f").unwrap_err();
    assert!(
        taken.to_string().contains("the folder is not empty"),
        "{taken}"
    );
    for name in ["", "My Function", "../x", "1st"] {
        assert!(
            scaffold(
                &folder.path().join("new"),
                Language::Rust,
                Template::Transform,
                name
            )
            .is_err(),
            "{name}"
        );
    }
    let nothing = build(&folder.path().join("nowhere"), folder.path()).unwrap_err();
    assert!(
        nothing.to_string().contains("millstream function new"),
        "{nothing}"
    );
}

#[test]
fn compiler_errors_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("broken");
    scaffold(&project, Language::Rust, Template::Transform, "broken").unwrap();
    std::fs::write(project.join("src/lib.rs"), "fn broken( {}").unwrap();
    // The build replaces the SDK of another version.
    std::fs::write(
        project.join("sdk/Cargo.toml"),
        "[package]\nname = \"millstream\"\nversion = \"1.0.0\"\n",
    )
    .unwrap();
    std::fs::write(project.join("sdk/src/output.rs"), "outdated").unwrap();
    let error = build(&project, &cache()).unwrap_err();
    assert!(
        error.to_string().contains("src/lib.rs:1") && !error.to_string().contains("outdated"),
        "{error}"
    );
}

/// Each record contains the body of `process`, so that one build runs all cases.
const BODIES: &str = r#"import { check } from "./web.js";
const began = Date.now();
function nameOf(order: any) {
  const customer = /^[äöüäöüäöüäöü☃☃☃☃☃☃☃☃☃☃☃☃]/.test(order.id) ? {} : order.customer;
  return order.id +
    customer.name;
}
Object.assign(globalThis, { check, nameOf });
export async function process(record: any, out: any) {
  await null;
  return new Function("record", "out", "began", record.text())(record, out, began);
}
"#;

/// Function body with the value that it writes, or with the start of its error message.
const CASES: [(&str, Result<&str, &str>); 46] = [
    (
        "return fetch('http://localhost:1/')",
        Err(
            "HTTP is not allowed for this function; deploy it with --allow-http ORIGIN (src/index.ts:11)",
        ),
    ),
    (
        "return check('url').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('pattern').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('decoder').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('events').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('abort').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('channel').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('blob').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('form').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('response').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('timeouts').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "return check('small').then((it) => out.value(it))",
        Ok("as expected"),
    ),
    (
        "nameOf({})",
        Err(
            "cannot read property 'name' of undefined (src/index.ts:6)\n    at nameOf (src/index.ts:6)",
        ),
    ),
    (
        "new URL('nowhere')",
        Err("Invalid URL: nowhere (src/index.ts:11)"),
    ),
    ("setTimeout(() => out.json(1), 2)", Ok("1")),
    (
        "setTimeout(() => out.json(1), 60000)",
        Err("a timeout or an interval would keep the record waiting"),
    ),
    (
        "new ReadableStream()",
        Err("ReadableStream is not defined: functions have no streams"),
    ),
    (
        "return Promise.resolve(7).then((it) => out.json(it))",
        Ok("7"),
    ),
    (
        "Promise.resolve('later').then((it) => out.value(it))",
        Ok("later"),
    ),
    (
        "out.json(Math.abs(Date.now() - began) < 60000 && began > 1.7e12)",
        Ok("true"),
    ),
    (
        "out.json(Math.random() !== Math.random() && crypto.randomUUID().length === 36)",
        Ok("true"),
    ),
    (
        "out.value(new TextDecoder().decode(new TextEncoder().encode('h\u{e9}')))",
        Ok("h\u{e9}"),
    ),
    (
        "console.log('%s has', 'ada', { amount: [1, 2n] }); out.json(structuredClone({ a: [1] }))",
        Ok("{\"a\":[1]}"),
    ),
    (
        "const it = structuredClone({ view: new DataView(new ArrayBuffer(8), 2, 4), error: new RangeError('far', { cause: 5 }) }); \
         out.json([it.view.byteOffset, it.view.byteLength, it.error instanceof RangeError, it.error.message, it.error.cause])",
        Ok("[2,4,true,\"far\",5]"),
    ),
    (
        "return { user: 'ada' }",
        Err("process returned a value ({user: \"ada\"}), which goes nowhere: say"),
    ),
    (
        "return Promise.resolve(5)",
        Err("process returned a value (5), which goes nowhere"),
    ),
    (
        "return (function* () {})()",
        Err("process returned a generator, which nothing runs"),
    ),
    (
        "return new Promise(() => {})",
        Err("it waits for something that never comes: a function can wait only for fetch"),
    ),
    (
        "Promise.reject(new Error('nobody looks'))",
        Err("nobody looks"),
    ),
    (
        "new WebSocket('ws://localhost')",
        Err("WebSocket is not defined: a function has no sockets"),
    ),
    (
        "out.value((1.5).toLocaleString('ja'))",
        Err("functions do not support the locale \"ja\" in Intl.NumberFormat"),
    ),
    ("globalThis.before = record; out.json(1)", Ok("1")),
    ("out.json(record.index - before.index)", Ok("1")),
    (
        "out.json({ id: 9007199254740993n, text: 'a\"b' })",
        Ok("{\"id\":9007199254740993,\"text\":\"a\\\"b\"}"),
    ),
    (
        "out.row({ user: 'ada' })",
        Err("out.row got the field \"user\"; expected an object with some of topic"),
    ),
    ("out.row('text')", Err("out.row got text; expected")),
    (
        "out.row({ headers: ['name', 'value'] })",
        Err("a header is name; expected a pair"),
    ),
    (
        "out.row({ timestamp: null })",
        Err("the timestamp is null; expected whole milliseconds"),
    ),
    (
        "out.row({ timestamp: Date.parse('never') })",
        Err("the timestamp is NaN"),
    ),
    (
        "out.json({}, 1)",
        Err("out.value and out.json take one argument"),
    ),
    (
        "out.json({ user: Promise.resolve(1) })",
        Err("a Promise has no JSON form: await it first"),
    ),
    ("out.json([record])", Err("a record has no JSON form")),
    (
        "out.json(record.value)",
        Err("out.json got a Uint8Array, which has no JSON form"),
    ),
    (
        "out.json(structuredClone(JSON.parse('{\"__proto__\":1}')))",
        Ok("{\"__proto__\":1}"),
    ),
    ("out.json(new Map([[1, 2]]))", Err("out.json got a Map")),
    ("throw { code: 5 }", Err("{code: 5}")),
];

#[tokio::test(flavor = "multi_thread")]
async fn javascript_features_work_or_fail_with_a_reason() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("expected");
    scaffold(
        &project,
        Language::JavaScript,
        Template::Transform,
        "expected",
    )
    .unwrap();
    std::fs::remove_file(project.join("src/index.js")).unwrap();
    std::fs::write(project.join("src/index.ts"), BODIES).unwrap();
    std::fs::write(project.join("src/web.js"), include_str!("project/web.js")).unwrap();
    let built = build(&project, &cache()).unwrap_or_else(|error| panic!("{error}"));
    let trial = trial(&built.path, "{}", CASES.map(|(body, _)| body));
    let report = test(&Runtime::real(), trial).await.unwrap();
    assert_eq!(report.rows.len(), CASES.len(), "{report:?}");
    for ((body, expected), row) in CASES.iter().zip(&report.rows) {
        match (expected, row) {
            (
                Ok(expected),
                TrialRow::Written {
                    value: Some(value), ..
                },
            ) => assert_eq!(value, expected, "{body}"),
            (Err(expected), TrialRow::Failed { message, .. }) => {
                assert!(message.starts_with(expected), "{body}: {message}")
            }
            _ => panic!("{body}: {row:?}"),
        }
    }
    let lines: Vec<&str> = report
        .log
        .iter()
        .map(|line| line.message.as_str())
        .collect();
    assert_eq!(lines, ["ada has {amount: [1, 2n]}"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_of_web_globals_loads_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alone.js");
    for global in ["URL", "URLPattern", "AbortController", "Blob"] {
        let source = format!("export const process = (_, out) => out.value(typeof {global});");
        std::fs::write(&path, source).unwrap();
        let report = test(&Runtime::real(), trial(&path, "{}", [""]))
            .await
            .unwrap();
        assert!(
            matches!(&report.rows[0], TrialRow::Written { value: Some(value), .. } if value == "function"),
            "{global}: {report:?}"
        );
    }
}

/// Builds a function with these sources, and returns its log for one record.
async fn log_of(language: Language, files: &[(&str, &str)]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("logs");
    scaffold(&project, language, Template::Transform, "logs").unwrap();
    for (name, text) in files {
        std::fs::write(project.join("src").join(name), text).unwrap();
    }
    let built = build(&project, &cache()).unwrap_or_else(|error| panic!("{error}"));
    let report = test(&Runtime::real(), trial(&built.path, "{}", ["a"]))
        .await
        .unwrap();
    report.log.into_iter().map(|line| line.message).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_imports_and_requires_buffer_and_crypto() {
    let index = "import { createHash } from 'crypto'; import buffer from 'node:buffer'; import old from './old.cjs';
        export const process = () => console.log(old.map((it) => it === buffer || it.createHash === createHash).join());";
    let old = "module.exports = [require('crypto'), require('node:crypto'), require('buffer'), require('buffer/')];";
    let log = log_of(
        Language::JavaScript,
        &[("index.js", index), ("old.cjs", old)],
    )
    .await;
    assert_eq!(log, ["true,true,true,true"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_prints_to_the_log() {
    let source = r#"struct Print;
        impl millstream::Transform for Print {
            fn configure(_: &str) -> Result<Self, String> { Ok(Self) }
            fn process(&mut self, record: &millstream::Record, _: &mut millstream::Output) -> Result<(), String> {
                println!("got {} at {}", record.text()?, record.offset());
                eprintln!("odd {} at {}", record.text()?, record.offset());
                Ok(())
            }
        }
        millstream::export!(Print);"#;
    let log = log_of(Language::Rust, &[("lib.rs", source)]).await;
    assert_eq!(log, ["got a at 0", "odd a at 0"]);
}

#[test]
fn a_missing_package_is_reported_with_a_hint() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("lacking");
    scaffold(
        &project,
        Language::JavaScript,
        Template::Transform,
        "lacking",
    )
    .unwrap();
    std::fs::write(
        project.join("src/index.js"),
        "import dates from \"no-such-dates\";\nexport const process = dates;\n",
    )
    .unwrap();
    let error = build(&project, &cache()).unwrap_err().to_string();
    assert!(
        error.contains("\"no-such-dates\"") && error.contains("npm install NAME"),
        "{error}"
    );
}

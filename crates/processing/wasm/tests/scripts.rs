//! The engine of scripts, `functions/sdk/js/engine.wasm`.

mod fuel;
mod json;

use crate::guests::{RecordedLogs, engine, instance_with, records, texts};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_wasm::{Call, Http, HttpRequest, HttpResponse, Instance, Limits, State};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

async fn start(script: &str) -> Instance {
    // The first test compiles the engine, and the others find it in the cache.
    static COMPILING: LazyLock<tokio::sync::Mutex<()>> = LazyLock::new(Default::default);
    let _alone = COMPILING.lock().await;
    let compiled = engine().compile(script.to_owned().into()).await.unwrap();
    let limits = Limits {
        cpu: Duration::from_secs(60),
        wall: Duration::from_secs(600),
        ..Limits::default()
    };
    instance_with(&compiled, "{}", limits, Arc::new(RecordedLogs::default()))
}

/// Answers each request with its body.
struct Echo;

#[async_trait]
impl Http for Echo {
    async fn send(&self, requests: Vec<HttpRequest>) -> Result<Vec<HttpResponse>, String> {
        let answer = |request: HttpRequest| HttpResponse {
            status: 200,
            headers: Vec::new(),
            body: request.body,
        };
        Ok(requests.into_iter().map(answer).collect())
    }
}

/// Returns for each record its values one after the other, or `failed: MESSAGE`.
async fn results(instance: &mut Instance, input: &Columns) -> Vec<String> {
    let keys = Vec::from_iter((0..input.len()).map(usize::to_le_bytes));
    let states = keys.iter().map(|key| State {
        key,
        value: None,
        timer: None,
        expiry: None,
    });
    let call = Call {
        times: &vec![0; keys.len()],
        state_indexes: &Vec::from_iter((0..).take(keys.len())),
        states: &Vec::from_iter(states),
        http: Some(Arc::new(Echo)),
        ..Call::default()
    };
    let outcome = instance.call(input, &call).await.unwrap().outcome;
    let mut results = vec![String::new(); input.len()];
    for output in &outcome.outputs {
        for (input, text) in output.inputs.iter().zip(texts(&output.records)) {
            results[*input as usize] += &text;
        }
    }
    for failure in outcome.failures {
        results[failure.input as usize] += &format!("failed: {}", failure.message);
    }
    results
}

async fn run(script: &str, values: &[&str]) -> Vec<String> {
    results(&mut start(script).await, &records(values)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_share_a_promise_keep_their_digits_errors_and_timeouts() {
    let script = "import { stringify } from 'millstream';
        let token;
        export async function process(record, out) {
          const value = record.json();
          if (value.unawaited) return void token.then(() => out.json(value));
          await (token ??= fetch('http://localhost/'));
          if (value === 'reject') return void Promise.reject('rejected');
          if (value === 'throw') return queueMicrotask(() => { throw 'thrown'; });
          if (value === 'late') return void setTimeout(() => out.json(value), 1);
          const body = stringify(value).replace('7', '8');
          out.json(await (await fetch('http://localhost/', { method: 'POST', body })).json());
        }";
    let input = [
        "7.50",
        "7.500000000000000001",
        "\"reject\"",
        "\"throw\"",
        "\"late\"",
        "7.5",
        r#"{"unawaited":1.50}"#,
    ];
    let expected = [
        "8.50",
        "8.500000000000000001",
        "failed: rejected",
        "failed: thrown",
        "\"late\"",
        "8.5",
        r#"{"unawaited":1.50}"#,
    ];
    assert_eq!(run(script, &input).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unawaited_callback_writes_or_fails_its_own_record() {
    let script = "let shared, kept = [];
        const sleep = (ms) => new Promise((done) => setTimeout(done, ms));
        const background = () => new Promise((done) => setTimeout(done, 1).unref());
        export function process(record, out) {
          const write = () => out.json(1);
          eval(record.text());
        }";
    for (code, expected) in [
        ("(shared ??= sleep(1)).then(write)", "1"),
        ("(shared ??= background()).then(write)", "1"),
        (
            "kept.push(write); shared ??= sleep(1).then(() => kept.map((f) => f()))",
            "1",
        ),
        (
            "kept.push(record); Promise.race([shared ??= new Promise(() => {}), 1]).then(write)",
            "1",
        ),
        (
            "const cycle = new Promise(() => {}); cycle.then(() => write(cycle)); write()",
            "1",
        ),
        ("(shared ??= sleep(60000)).then(write)", "failed"),
        ("(shared ??= new Promise(() => {})).then(write)", "failed"),
    ] {
        for found in run(script, &[code; 3]).await {
            assert_eq!(found.split(':').next(), Some(expected), "{code}: {found}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stack_has_the_lines_and_names_of_typescript() {
    let script = "enum Kind { Paid } declare namespace A {} 'namespace B {}';
        /* namespace C { */ interface Order {
          kind: Kind;
        } declare global { namespace D {} } export declare namespace E { namespace F {} }
        function kindOf(order: Order): Kind {
          return order.kind;
        }
        export async function process(record: any) {
          (await Array.fromAsync([record.json()])).map(kindOf);
        }\n//# sourceURL=my (1).ts";
    let expected = "failed: cannot read property 'kind' of null (my (1).ts:6)
    at kindOf (my (1).ts:6)
    at process (my (1).ts:9)";
    assert_eq!(run(script, &["null"]).await, [expected]);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_for_which_quickjs_has_no_line_get_one() {
    for line in [
        "/(/;",
        "export { absent };",
        "import { absent } from 'millstream';",
        "import 'host';",
        "import './start.js';",
        "namespace A.B { throw 1 }\n//# sourceURL=script.ts",
    ] {
        let mut instance = start(&format!("export function process() {{}}\n{line}\n")).await;
        let error = instance.prepare().await.unwrap_err().to_string();
        let file = line
            .split_once("URL=")
            .map_or("script.js", |(_, file)| file);
        assert!(error.contains(&format!("({file}:2)")), "{line}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recursion_ends_with_an_error_after_a_thousand_calls() {
    let script = "const count = (depth) => depth && count(depth - 1) + 1;
        export const process = (record, out) => out.json(count(record.json()));";
    let found = run(script, &["-1", "1000"]).await;
    assert!(found[0].contains("at count (script.js:1)"), "{found:?}");
    assert_eq!(found[1], "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_that_would_lose_data_fail_their_record() {
    let script = "export const process = (record, out) => eval(record.text());";
    let mut instance = start(script).await;
    for (code, message) in [
        (
            "record.value = record.value.slice(1)",
            "'value' is read-only",
        ),
        ("record.headers = []", "'headers' is read-only"),
        ("record.state.count = 1", "'count' is read-only"),
        ("out.json({ ...record })", "no fields to copy"),
        ("out.json({ ...record.state })", "no fields to copy"),
        ("out.json(record)", "has no JSON"),
        ("JSON.stringify(record)", "has no JSON"),
        ("out.value = 'a'", "'value' is read-only"),
        ("record.state.set('count', 1)", "without a name"),
        ("record.state.get(0)", "without a name"),
        ("record.state.delete('count')", "without a name"),
        ("out.json({ a: new Set([1]) })", "Set in \"a\" has no JSON"),
        ("out.row({ json: [new Map()] })", "has no JSON"),
        ("out.json({ a: record.value })", "has no JSON"),
        ("out.json(new Map().values())", "has no JSON"),
        ("out.row({ headers: { a: 'b' } })", "expected a pair"),
        ("throw new Error('a', { cause: 'b' })", "(cause: b)"),
        ("Promise.any([Promise.reject(1)])", "(cause: [1])"),
    ] {
        let found = results(&mut instance, &records(&[code])).await;
        assert!(found[0].contains(message), "{code}: {found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loop_keeps_no_copies_of_value_and_state() {
    let script = "export function process(record, out) {
          record.state.set(record.json());
          let sum = 0;
          while (sum < 2000) sum += record.json()[0] + record.state.get()[0];
          out.json(sum);
        }";
    let value = format!(r#"[1,"{}"]"#, "a".repeat(100_000));
    assert_eq!(run(script, &[&value]).await, ["2000"]);
}

/// Each record has new names, and the first of a batch leaves a cycle that refers to the batch.
#[tokio::test(flavor = "multi_thread")]
async fn names_and_batches_are_freed() {
    let script = "export function process(record, out) {
          out.json(record.json());
          const list = [record];
          if (record.index === 0) list.push(list);
        }";
    let mut instance = start(script).await;
    for batch in 0..100 {
        let value = |index| format!(r#"{{"{batch}-{index:0>250}":[1.0,{{"{index}-{batch}":1}}]}}"#);
        let values = Vec::from_iter((0..1000).map(value));
        let input = records(&Vec::from_iter(values.iter().map(String::as_str)));
        assert_eq!(results(&mut instance, &input).await, values);
        let bytes = instance.memory_bytes();
        assert!(bytes < 16 << 20, "{bytes} bytes after batch {batch}");
    }
}

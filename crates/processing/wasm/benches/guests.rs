//! Cost of a function call without a log or other threads: packing, the call, the guest, and the
//! assembly of its output.
//!
//! ```text
//! cargo bench -p millstream-wasm --bench guests -- [COMPONENT[=MODE]..]
//! ```
//! The default is `tests/guests/filter`. For JavaScript, pass the absolute path of
//! `tests/guests/conformance-js/src/index.js` with the mode `filter` (`out.json`) or `filter-row` (`out.row`).
//!
//! Prints one line per component with the best of several rounds: CPU nanoseconds per record, in
//! total and for the guest.
#![allow(missing_docs, clippy::unwrap_used, clippy::panic, reason = "a bench")]

use bytes::Bytes;
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_wasm::{Engine, EngineLimits, Instance, InstanceConfig, Limits, LogLevel, LogSink};
use std::sync::Arc;
use std::time::Duration;

/// Records per call, as many as a task reads at once.
const BATCH: u64 = 8_000;
/// Calls per round.
const CALLS: u64 = 10;
/// Number of rounds. The best one is reported.
const ROUNDS: u64 = 7;

struct InstanceLog;

impl LogSink for InstanceLog {
    fn line(&self, level: LogLevel, message: &str) {
        eprintln!("{level:?}: {message}");
    }
}

/// Creates an event of the comparison with Kafka Streams (`bench/functions.md`): 105 bytes of JSON
/// on average.
fn event(i: u64) -> (String, String) {
    let draw = |k: u64| {
        let mut z = 1u64.wrapping_add((8 * i + k + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    };
    let kind = [
        "view", "click", "search", "cart", "purchase", "refund", "login", "logout",
    ][(draw(1) % 8) as usize];
    let region = ["eu-w", "eu-c", "us-e", "us-w", "ap-s", "ap-n"][(draw(4) % 6) as usize];
    let user = format!("u{}", 100_000 + draw(0) % 10_000);
    let cents = draw(2) % 100_000;
    let whole = cents / 100;
    let part = cents % 100;
    let time = 1_760_000_000_000 + i;
    let ok = draw(3) & 1 == 1;
    let value = format!(
        r#"{{"id":{i},"user":"{user}","kind":"{kind}","region":"{region}","amount":{whole}.{part:02},"ts":{time},"ok":{ok}}}"#
    );
    (user, value)
}

fn events(from: u64) -> Columns {
    let mut columns = Columns::default();
    for i in from..from + BATCH {
        let (user, value) = event(i);
        columns.push(
            1_760_000_000_000 + i as i64,
            Some(user.as_bytes()),
            Some(value.as_bytes()),
            [],
        );
    }
    columns
}

fn process_cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the CPU nanoseconds per record (total, guest) and the number of output records.
async fn round(instance: &mut Instance, batches: &[Columns]) -> (f64, f64, usize) {
    let all = process_cpu();
    let guest = instance.cpu();
    let mut out = 0;
    for batch in batches {
        let outcome = instance.process(batch).await.unwrap();
        assert!(
            outcome.failures.is_empty(),
            "{:?}",
            outcome.failures.first()
        );
        out += outcome
            .outputs
            .iter()
            .map(|output| output.records.len())
            .sum::<usize>();
    }
    let records = batches.iter().map(Columns::len).sum::<usize>() as f64;
    let each = |spent: Duration| spent.as_nanos() as f64 / records;
    (each(process_cpu() - all), each(instance.cpu() - guest), out)
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut components: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with("--"))
        .collect();
    if components.is_empty() {
        let folder = env!("CARGO_MANIFEST_DIR");
        components.push(format!("{folder}/../../../tests/guests/filter/filter.wasm"));
    }
    let engine = Engine::new(
        &Runtime::real(),
        EngineLimits {
            instances_max: 8,
            ..EngineLimits::default()
        },
        None,
    )
    .unwrap();
    let batches: Vec<Columns> = (0..CALLS).map(|call| events(call * BATCH)).collect();
    println!(
        "{:>9} {:>9} {:>9} {:>8}  component",
        "ns/record", "guest", "out", "MiB"
    );
    for component in components {
        let (path, settings) = match component.split_once('=') {
            Some((path, mode)) => (path, format!(r#"{{"mode":"{mode}"}}"#)),
            None => (component.as_str(), "{}".to_owned()),
        };
        let bytes =
            Bytes::from(std::fs::read(path).unwrap_or_else(|error| panic!("{path}: {error}")));
        let compiled = engine.compile(bytes).await.unwrap();
        let limits = Limits {
            cpu: Duration::from_secs(60),
            ..Limits::default()
        };
        let config = InstanceConfig {
            function: "bench".into(),
            settings,
            outputs: 1,
            limits,
            log: Arc::new(InstanceLog),
            context: millstream_wasm::Context::default(),
        };
        let mut instance = compiled.instance(config).unwrap();
        let mut best = (f64::MAX, f64::MAX, 0);
        for _ in 0..ROUNDS {
            let (all, guest, out) = round(&mut instance, &batches).await;
            best = (best.0.min(all), best.1.min(guest), out);
        }
        let memory = instance.memory_bytes() as f64 / f64::from(1 << 20);
        println!(
            "{:>9.0} {:>9.0} {:>9} {memory:>8.1}  {component}",
            best.0, best.1, best.2,
        );
    }
}

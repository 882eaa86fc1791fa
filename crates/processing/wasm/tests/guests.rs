//! Guests, records and log receivers for the engine's tests.
use bytes::Bytes;
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_wasm::{
    Compiled, Engine, EngineLimits, Instance, InstanceConfig, Limits, LogLevel, LogSink,
};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Reads a built component by its path from `tests/guests/`.
pub fn component(path: &str) -> Bytes {
    let file = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../../../tests/guests")
        .join(path);
    Bytes::from(std::fs::read(&file).unwrap_or_else(|error| {
        panic!(
            "{}: {error}; build it with tests/guests/build.sh",
            file.display()
        )
    }))
}

#[derive(Default)]
pub struct RecordedLogs(pub Mutex<Vec<(LogLevel, String)>>);

impl LogSink for RecordedLogs {
    fn line(&self, level: LogLevel, message: &str) {
        self.0.lock().unwrap().push((level, message.to_owned()));
    }
}

impl RecordedLogs {
    pub fn lines(&self) -> Vec<(LogLevel, String)> {
        self.0.lock().unwrap().clone()
    }
}

/// Creates an engine that caches compiled code in the build directory, because a QuickJS component
/// takes seconds to compile.
pub fn engine() -> Engine {
    engine_with(&Runtime::real(), 16)
}

pub fn engine_with(runtime: &Runtime, instances_max: u32) -> Engine {
    let cache = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("compiled-guests");
    let limits = EngineLimits {
        instances_max,
        ..EngineLimits::default()
    };
    Engine::new(runtime, limits, Some(cache)).unwrap()
}

pub fn instance_with(
    compiled: &Compiled,
    settings: &str,
    limits: Limits,
    log: Arc<dyn LogSink>,
) -> Instance {
    let config = InstanceConfig {
        function: "under-test".into(),
        settings: settings.into(),
        outputs: 2,
        limits,
        log,
        context: millstream_wasm::Context::default(),
    };
    compiled.instance(config).unwrap()
}

pub fn instance(compiled: &Compiled, settings: &str) -> Instance {
    instance_with(
        compiled,
        settings,
        Limits::default(),
        Arc::new(RecordedLogs::default()),
    )
}

pub fn records(values: &[&str]) -> Columns {
    let mut columns = Columns::default();
    for (index, value) in values.iter().enumerate() {
        columns.push(
            1_760_000_000_000 + index as i64,
            Some(format!("k{index}").as_bytes()),
            Some(value.as_bytes()),
            [],
        );
    }
    columns
}

pub fn texts(columns: &Columns) -> Vec<String> {
    columns
        .values
        .iter()
        .map(|value| String::from_utf8_lossy(value.unwrap_or(b"(null)")).into_owned())
        .collect()
}

//! A node with an object store, and outside programs that read its tables through its catalog.

use millstream_e2e::{Moto, Node, binary, clients_folder, eventually, run_program};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Names the Python environment that has Spark.
const SPARK_VARIABLE: &str = "MILLSTREAM_TEST_SPARK";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    DuckDb,
    PyIceberg,
    Spark,
}

impl Reader {
    pub const QUICK: [Self; 2] = [Self::DuckDb, Self::PyIceberg];

    /// Returns the quick readers, and Spark in the long tests.
    pub fn available() -> Vec<Self> {
        let spark = std::env::var_os(SPARK_VARIABLE).map(|_| Self::Spark);
        Self::QUICK.into_iter().chain(spark).collect()
    }
}

pub struct Lake {
    pub node: Node,
    pub moto: Option<Moto>,
    /// The processes of `lake.py`, which start at their first request.
    python: OnceLock<Script>,
    spark: OnceLock<Script>,
    _folder: Option<tempfile::TempDir>,
}

impl Lake {
    /// Returns the node on S3 that all running tests share. Each test needs its own topic names.
    pub fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Lake>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let lake = shared
            .upgrade()
            .unwrap_or_else(|| Arc::new(Self::on_s3(&[])));
        *shared = Arc::downgrade(&lake);
        lake
    }

    pub fn on_s3(settings: &[&str]) -> Self {
        let moto = Moto::start();
        Self::start(&Moto::settings(&moto.address), settings, Some(moto), None)
    }

    pub fn in_folder(settings: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("tier.url=file://{}", folder.path().display());
        Self::start(&[url], settings, None, Some(folder))
    }

    fn start(
        store: &[String],
        settings: &[&str],
        moto: Option<Moto>,
        folder: Option<tempfile::TempDir>,
    ) -> Self {
        let store = store.iter().map(String::as_str);
        Self {
            node: Node::start(&store.chain(settings.iter().copied()).collect::<Vec<_>>()),
            moto,
            python: OnceLock::new(),
            spark: OnceLock::new(),
            _folder: folder,
        }
    }

    /// Creates a topic whose table is committed as often as possible.
    pub fn create(&self, topic: &str, args: &[&str]) {
        let configs = ["lake.enable=true", "lake.commit.interval.ms=100"];
        let mut all = vec!["topic", "create", topic];
        all.extend(configs.into_iter().flat_map(|config| ["--config", config]));
        all.extend(args);
        self.node.ok(&all);
    }

    /// Registers the next version of a topic's schema. `kind` is `avro`, `json` or `protobuf`.
    pub fn register(&self, topic: &str, kind: &str, schema: &str) {
        let file = self.node.folder().join(format!("{topic}.schema"));
        std::fs::write(&file, schema).unwrap();
        let subject = format!("{topic}-value");
        let file = file.to_str().unwrap();
        self.node
            .ok(&["schema", "register", &subject, file, "--type", kind]);
    }

    pub fn produce(&self, topic: &str, values: &[Value]) {
        let lines: String = values.iter().map(|value| format!("{value}\n")).collect();
        self.produce_with(topic, &[], &lines);
    }

    pub fn produce_with(&self, topic: &str, args: &[&str], lines: &str) {
        let mut command = Command::new(binary());
        command.args(["topic", "produce", topic, "--http", &self.node.http]);
        run_program(command.args(args), lines);
    }

    /// Returns the URL of moto.
    pub fn s3(&self) -> Option<String> {
        let moto = self.moto.as_ref()?;
        Some(format!("http://{}", moto.address))
    }

    /// Returns the node's catalog as `lake.py` takes it.
    pub fn catalog(&self) -> Value {
        json!({"uri": format!("http://{}/iceberg", self.node.http), "s3": self.s3()})
    }

    /// Sends a request to `lake.py`, and returns the rows.
    pub fn ask(&self, reader: Reader, mut request: Value) -> Result<Vec<Value>, String> {
        request["reader"] = json!(format!("{reader:?}").to_lowercase());
        let script = if reader == Reader::Spark {
            let folder = std::env::var_os(SPARK_VARIABLE).expect("`--all` installs Spark");
            self.spark.get_or_init(|| Script::start(folder.into()))
        } else {
            self.python
                .get_or_init(|| Script::start(clients_folder().join("python")))
        };
        let answer = script.ask(&request);
        let rows = answer["rows"].as_array().cloned();
        rows.ok_or_else(|| format!("{reader:?}: {}", answer["error"]))
    }

    pub fn duckdb(&self, sql: &str) -> Result<Vec<Value>, String> {
        let request = json!({"catalog": self.catalog(), "sql": sql});
        self.ask(Reader::DuckDb, request)
    }

    /// Returns the rows of a topic's table, sorted by partition and offset.
    pub fn read(&self, reader: Reader, topic: &str) -> Result<Vec<Value>, String> {
        self.read_from(reader, &self.catalog(), ["public", topic])
    }

    pub fn read_from(
        &self,
        reader: Reader,
        catalog: &Value,
        table: [&str; 2],
    ) -> Result<Vec<Value>, String> {
        let mut rows = self.ask(reader, json!({"catalog": catalog, "table": table}))?;
        rows.sort_by_key(|row| (row["_kafka_partition"].as_i64(), row["_offset"].as_i64()));
        Ok(rows)
    }

    /// Waits until a topic's table has `count` rows, and returns them.
    pub fn rows(&self, reader: Reader, topic: &str, count: usize) -> Vec<Value> {
        self.rows_from(reader, &self.catalog(), ["public", topic], count)
    }

    pub fn rows_from(
        &self,
        reader: Reader,
        catalog: &Value,
        table: [&str; 2],
        count: usize,
    ) -> Vec<Value> {
        let mut last = None;
        let what = format!("{reader:?} reads {count} rows of {table:?}");
        eventually(&what, TIMEOUT, || {
            let read = self.read_from(reader, catalog, table);
            let seen = read.as_ref().map(Vec::len).map_err(Clone::clone);
            if last.replace(seen.clone()).as_ref() != Some(&seen) {
                eprintln!("{table:?}: {seen:?}");
            }
            read.ok().filter(|rows| rows.len() == count)
        })
    }

    /// Returns the catalog's answer for a topic's table, if the table exists.
    pub fn metadata(&self, topic: &str) -> Option<Value> {
        let http = &self.node.http;
        let url = format!("http://{http}/iceberg/v1/namespaces/public/tables/{topic}");
        let output = Command::new("curl").args(["-sf", &url]).output().unwrap();
        serde_json::from_slice(&output.stdout).ok()
    }
}

impl Drop for Lake {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the node's log:\n{}", self.node.log());
        }
    }
}

/// A process of `lake.py`, which answers one request at a time.
struct Script(Mutex<(Child, BufReader<ChildStdout>)>);

impl Script {
    fn start(environment: PathBuf) -> Self {
        let mut process = Command::new(environment.join("bin/python"))
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/lake.py"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        Self(Mutex::new((process, output)))
    }

    fn ask(&self, request: &Value) -> Value {
        let (process, output) = &mut *self.0.lock().unwrap();
        writeln!(process.stdin.as_mut().unwrap(), "{request}").unwrap();
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("lake.py answered {line:?}"))
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        let (process, _) = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        // Spark's JVM ends with the script. The script may have exited already.
        let _ = process.kill();
        let _ = process.wait();
    }
}

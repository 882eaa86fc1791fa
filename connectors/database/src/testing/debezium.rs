//! Debezium's embedded engine, whose records the format `debezium` must equal.
//!
//! `MILLSTREAM_TEST_DEBEZIUM` names the folder with its `libs` and `classes`, which
//! `cargo xtask test --all` installs from `tests/clients/java/debezium`.

use super::{DEADLINE, Database, Engine};
use millstream_record::Columns;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

/// Members of the envelope and of its `source` whose values are times, positions or versions.
const UNCOMPARED: &[&str] = &[
    "ts_ms", "ts_us", "ts_ns", "version", "pos", "lsn", "sequence", "txId",
];

const COMMON_PROPERTIES: &str = "name=oracle topic.prefix=c database.hostname=127.0.0.1 \
    offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore \
    key.converter.schemas.enable=false value.converter.schemas.enable=false \
    value.converter.replace.null.with.default=false record.processing.threads=1";

/// A running engine with the topic prefix `c`. It ends when it is dropped.
pub struct Debezium {
    engine: Child,
    log: PathBuf,
    lines: Receiver<String>,
    records: Vec<Value>,
}

impl Debezium {
    /// Starts to capture one table, which is named as `SCHEMA.TABLE`.
    #[must_use]
    pub fn start(server: &Database, database: &str, table: &str) -> Self {
        let own = match server.engine {
            Engine::Postgres => format!(
                "connector.class=io.debezium.connector.postgresql.PostgresConnector \
                 database.user=postgres database.dbname={database} plugin.name=pgoutput \
                 publication.autocreate.mode=filtered message.prefix.exclude.list=millstream"
            ),
            Engine::Mysql => format!(
                "connector.class=io.debezium.connector.mysql.MySqlConnector database.user=root \
                 database.server.id=77 database.include.list={database} include.schema.changes=false \
                 schema.history.internal=io.debezium.relational.history.MemorySchemaHistory"
            ),
        };
        let folder = std::env::var("MILLSTREAM_TEST_DEBEZIUM").unwrap();
        let log = server.folder().join("debezium.log");
        let mut engine = Command::new("java")
            .args(["-XX:TieredStopAtLevel=1", "-Duser.timezone=UTC", "-cp"])
            .args([&format!("{folder}/classes:{folder}/libs/*"), "Embedded"])
            .args(COMMON_PROPERTIES.split(' ').chain(own.split(' ')))
            .arg(format!("database.port={}", server.port()))
            .arg(format!("database.password={}", Database::PASSWORD))
            .arg(format!("table.include.list={table}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let output = BufReader::new(engine.stdout.take().unwrap());
        let (sender, lines) = sync_channel(1);
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self {
            engine,
            log,
            lines,
            records: Vec::new(),
        }
    }

    /// Waits until the engine has written this many records in all.
    pub fn wait_for(&mut self, count: usize) {
        while self.records.len() < count {
            let Ok(line) = self.lines.recv_timeout(DEADLINE) else {
                let log = fs::read_to_string(&self.log).unwrap();
                panic!("{log}\nDebezium wrote only {} records", self.records.len());
            };
            self.records.push(serde_json::from_str(&line).unwrap());
        }
    }

    /// Compares the engine's records with ours. Returns one line for each value that differs.
    pub fn differences(&mut self, topic: &str, ours: &Columns) -> Vec<String> {
        self.wait_for(ours.len());
        let parse = |bytes: Option<&[u8]>| {
            bytes.map_or(Value::Null, |it| serde_json::from_slice(it).unwrap())
        };
        let mut differences = Vec::new();
        let pairs = ours.keys.iter().zip(ours.values.iter()).zip(&self.records);
        for (index, ((key, value), theirs)) in pairs.enumerate() {
            let ours = json!({"topic": topic, "key": parse(key), "value": parse(value)});
            let theirs = json!({"topic": theirs[0], "key": theirs[1], "value": theirs[2]});
            compare(
                &index.to_string(),
                Some(&ours),
                Some(&theirs),
                &mut differences,
            );
        }
        differences
    }
}

impl Drop for Debezium {
    fn drop(&mut self) {
        // The engine may have ended already.
        let _ = self.engine.kill().and_then(|()| self.engine.wait());
    }
}

fn compare(
    path: &str,
    ours: Option<&Value>,
    theirs: Option<&Value>,
    differences: &mut Vec<String>,
) {
    let (parent, name) = path.rsplit_once('.').unwrap_or_default();
    let is_uncompared =
        UNCOMPARED.contains(&name) && (parent.ends_with(".value") || parent.ends_with(".source"));
    match (ours, theirs) {
        (Some(Value::Object(ours)), Some(Value::Object(theirs))) => {
            let only_theirs = theirs.keys().filter(|name| !ours.contains_key(*name));
            for name in ours.keys().chain(only_theirs) {
                compare(
                    &format!("{path}.{name}"),
                    ours.get(name),
                    theirs.get(name),
                    differences,
                );
            }
        }
        // The converter keeps nulls here, also where Debezium relies on its schema's default.
        (Some(ours), Some(Value::Null)) if name == "snapshot" && ours == "false" => {}
        (Some(_), Some(_)) if is_uncompared || ours == theirs => {}
        _ => {
            let [ours, theirs] =
                [ours, theirs].map(|it| it.map_or("nothing".into(), Value::to_string));
            differences.push(format!("{path}: ours is {ours}, Debezium's is {theirs}"));
        }
    }
}

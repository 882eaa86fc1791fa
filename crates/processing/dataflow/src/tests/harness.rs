//! A batch engine over in-memory topics, and a view with its result and changelog.

use super::topics::{Topics, find_table};
use crate::{Dataflow, Emit, Error, Input, Key, Options, Program, PushOutput, compile};
use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::physical_plan::collect;
use millstream_local_copy::{Limits as CopyLimits, LocalCopy, Position};
use millstream_record::Columns;
use millstream_schema::rows::RowBuilder;
use millstream_sql_dialect::{
    ErrorContext, ScalarFunctions, explain_error, logical_plan, optimize, parse_continuous_query,
    parse_query,
};
use millstream_upgrade::Meaning;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tempfile::TempDir;

/// Time of the clock, later than all ordinary records.
pub(super) const NOW_MS: i64 = 1_000_000_000;
pub(super) const PARTITIONS: i32 = 2;
/// Most commits fill the buffer, and the others leave their entries in it.
const COPY_LIMITS: CopyLimits = CopyLimits {
    cache_bytes: 1 << 20,
    buffer_bytes: 8 << 10,
};

/// Kind of a local copy.
#[derive(Clone, Copy)]
pub(super) enum Storage {
    Fake,
    Files,
}

#[derive(Clone)]
pub(super) struct Record {
    pub(super) topic: &'static str,
    pub(super) partition: i32,
    pub(super) time_ms: i64,
    pub(super) key: Option<String>,
    /// JSON's null stands for a tombstone.
    pub(super) value: Value,
}

/// Topics with their records, and the views over them.
pub(super) struct Database {
    topics: Arc<Topics>,
    state: SessionState,
}

impl Database {
    /// Creates topics from descriptions such as `orders id:integer name:string`. A topic without
    /// fields has no schema.
    pub(super) fn new(descriptions: &[&str]) -> Self {
        let topics = Arc::new(Topics::default());
        for description in descriptions {
            let mut words = description.split_whitespace();
            let name = words.next().unwrap();
            let fields = words.filter_map(|word| word.split_once(':'));
            let fields = fields.map(|(name, kind)| (name.to_owned(), property(kind)));
            topics.create(name, fields.collect());
        }
        let state = topics.session();
        Self { topics, state }
    }

    pub(super) fn append(&self, records: &[Record]) {
        self.topics.append(records);
    }

    /// Returns the sorted rows of a batch query.
    pub(super) async fn query(&self, sql: &str) -> Result<Vec<String>, Error> {
        let mut state = self.state.clone();
        state.mark_start_execution();
        let statement = parse_query(sql, Meaning::CURRENT)?;
        let batches = async {
            let plan = optimize(&state, &logical_plan(&state, statement).await?)?;
            let planner = state.query_planner();
            let physical = planner.create_physical_plan(&plan, &state).await?;
            collect(physical, ScalarFunctions::task_context(&state)).await
        };
        let batches = batches.await.map_err(explain)?;
        Ok(sorted(batches.iter().flat_map(lines).collect()))
    }

    pub(super) async fn view(&self, sql: &str, options: Options) -> Result<View, Error> {
        let program = async |options| {
            let plan =
                logical_plan(&self.state, parse_continuous_query(sql, Meaning::CURRENT)?).await;
            let program = plan.and_then(|plan| compile(&self.state, &plan, options, find_table));
            program.map_err(explain)
        };
        let first = program(options.clone()).await?;
        let [layout, again] = [first.layout(), program(options).await?.layout()];
        assert_eq!(layout.text + &layout.nodes, again.text + &again.nodes);
        self.start(Arc::new(first))
    }

    pub(super) fn start(&self, program: Arc<Program>) -> Result<View, Error> {
        let row_builders = program.sources.iter().map(|source| {
            RowBuilder::new(
                &source.layout,
                &source.projection,
                self.topics.schemas.clone(),
            )
        });
        let row_builders = row_builders.collect();
        let layout = program.layout().text;
        assert!(!layout.contains(" more "), "an unnamed column in {layout}");
        let flow = Dataflow::new(program.clone())?;
        let mut view = View {
            program,
            flow,
            row_builders,
            offset: 0,
            now_ms: NOW_MS,
            result: BTreeMap::new(),
            changelog: BTreeMap::new(),
            loaded_bytes_max: 0,
            folder: None,
        };
        view.set_idle(false);
        Ok(view)
    }
}

pub(super) struct View {
    pub(super) program: Arc<Program>,
    pub(super) flow: Dataflow,
    pub(super) now_ms: i64,
    row_builders: Vec<RowBuilder>,
    offset: i64,
    /// Committed rows by key.
    result: BTreeMap<String, String>,
    changelog: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Limit of the tables that a start from a copy loads.
    loaded_bytes_max: usize,
    /// Folder of a copy in files.
    pub(super) folder: Option<TempDir>,
}

impl View {
    /// Pushes records of one partition.
    pub(super) fn push(&mut self, records: &[Record]) -> Result<PushOutput, Error> {
        let mut pushed = PushOutput {
            late: Vec::new(),
            appended: None,
        };
        let mut columns = columns(records);
        let partition = records[0].partition;
        columns.offsets = (self.offset..).take(records.len()).collect();
        self.offset += records.len() as i64;
        let tombstones: Vec<bool> = records
            .iter()
            .map(|record| record.value.is_null())
            .collect();
        for source in (0..self.row_builders.len())
            .filter(|source| self.program.sources[*source].topic == records[0].topic)
        {
            let rows = self.row_builders[source].build(&columns, partition)?.batch;
            assert_eq!(rows.num_rows(), records.len());
            pushed = self.flow.push(Input {
                source,
                partition,
                rows: &rows,
                tombstones: &tombstones,
                records: &columns,
                now_ms: self.now_ms,
            })?;
        }
        Ok(pushed)
    }

    /// Commits until all windows before the watermark are closed.
    pub(super) fn commit(&mut self) {
        self.commit_once();
        while self.flow.status().is_closing {
            self.commit_once();
        }
    }

    pub(super) fn commit_once(&mut self) {
        self.flow.advance(None).unwrap();
        self.flow.tick(self.now_ms).unwrap();
        loop {
            self.apply_changes();
            self.flow.take_state(&mut |key, value| match value {
                Some(value) => drop(self.changelog.insert(key.to_vec(), value.to_vec())),
                None => drop(self.changelog.remove(key)),
            });
            if !self.flow.has_parts() {
                break;
            }
        }
        self.flow.commit();
        self.flow.advance_copy(position()).unwrap();
    }

    /// Replaces the state by what the changelog or the copy restores, as after a crash.
    pub(super) fn restart(&mut self) {
        self.flow.abort();
        self.flow.store.assert_equals(&self.changelog);
        if let Some(copy) = self.flow.store.take_copy() {
            return self.open(copy);
        }
        let bytes = self.flow.store.entry_bytes();
        self.flow = Dataflow::new(self.program.clone()).unwrap();
        self.changelog
            .iter()
            .for_each(|(key, value)| self.flow.restore(key, Some(value)).unwrap());
        assert_eq!(self.flow.store.entry_bytes(), bytes);
        self.set_idle(false);
    }

    /// Builds a copy from the changelog, and starts again with it.
    pub(super) fn move_to(&mut self, storage: Storage, loaded_bytes_max: usize) {
        self.loaded_bytes_max = loaded_bytes_max;
        let mut copy = match storage {
            Storage::Fake => LocalCopy::in_memory(COPY_LIMITS),
            Storage::Files => {
                let folder = self.folder.insert(TempDir::new().unwrap());
                LocalCopy::create(&folder.path().join("copy"), COPY_LIMITS).unwrap()
            }
        };
        for (key, value) in &self.changelog {
            copy.put(key, Some(value));
        }
        copy.advance(position()).unwrap();
        self.open(copy);
    }

    fn open(&mut self, mut copy: LocalCopy) {
        if let Some(folder) = &self.folder {
            copy.sync().unwrap();
            drop(copy);
            copy = LocalCopy::open(&folder.path().join("copy"), COPY_LIMITS).unwrap();
        }
        self.flow = Dataflow::new(self.program.clone()).unwrap();
        self.flow.open(copy, self.loaded_bytes_max).unwrap();
        self.set_idle(false);
    }

    /// Closes all windows and commits.
    pub(super) fn close(&mut self) {
        self.set_idle(true);
        self.flow.advance(Some(NOW_MS)).unwrap();
        self.commit();
    }

    pub(super) fn rows(&self) -> Vec<String> {
        sorted(self.result.values().cloned().collect())
    }

    /// Number of committed entries of operators.
    pub(super) fn entries(&self) -> usize {
        self.changelog
            .keys()
            .filter(|key| usize::from(key[1]) >= crate::store::RESERVED_TABLES)
            .count()
    }

    /// Lets the watermark follow the first partitions of each source with an event time.
    pub(super) fn follow_partitions(&mut self, count: i32) {
        let mut origins = millstream_task::Origins::default();
        for (input, source) in self.program.sources.iter().enumerate() {
            let all =
                (0..count).map(|partition| millstream_task::InputPartition { input, partition });
            origins.direct.extend(
                all.filter(|_| source.event_time.is_some())
                    .map(millstream_task::Origin::from),
            );
        }
        self.flow.set_origins(origins);
    }

    fn set_idle(&mut self, is_idle: bool) {
        self.follow_partitions(PARTITIONS);
        for source in 0..self.row_builders.len() {
            (0..PARTITIONS).for_each(|partition| self.flow.set_idle(source, partition, is_idle));
        }
    }

    fn apply_changes(&mut self) {
        let changes = self.flow.take_changes().unwrap();
        let rows = lines(&changes.rows);
        let keys: Vec<String> = match &self.program.key {
            Key::Columns(key) => lines(&changes.rows.project(key).unwrap()),
            Key::Append => (self.result.len()..)
                .take(rows.len())
                .map(|number| number.to_string())
                .collect(),
            Key::Row => rows
                .iter()
                .zip(&changes.copies)
                .map(|(row, copy)| format!("{row} {copy}"))
                .collect(),
        };
        assert_eq!(
            keys.iter().collect::<HashSet<_>>().len(),
            rows.len(),
            "a key changes twice"
        );
        for ((key, row), is_deleted) in keys.into_iter().zip(rows).zip(changes.deleted) {
            if is_deleted {
                assert_eq!(self.result.remove(&key), Some(row));
            } else {
                let old = self.result.insert(key, row);
                assert!(
                    old.is_none() || self.program.options.emit != Emit::Final,
                    "a final row changes"
                );
            }
        }
    }
}

/// Reads words such as `final lateness=1000`.
pub(super) fn options(text: &str) -> Options {
    let number = |name: &str| {
        text.split_whitespace()
            .find_map(|word| word.strip_prefix(name)?.parse::<i64>().ok())
    };
    let emit = [("final", Emit::Final), ("stream", Emit::Stream)]
        .into_iter()
        .find(|emit| text.contains(emit.0));
    let lateness_ms = number("lateness=");
    let retention_ms = number("retention=");
    Options {
        name: "v".to_owned(),
        emit: emit.map_or(Emit::Changes, |emit| emit.1),
        lateness_ms,
        retention_ms,
        ..Options::default()
    }
}

/// Returns the lines of a file below this crate, without comments. An indented line continues the
/// previous one.
pub(super) fn read_lines(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(path))
        .unwrap();
    text.replace("\n ", " ")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

pub(super) fn by_partition(records: &[Record]) -> BTreeMap<(&'static str, i32), Vec<Record>> {
    let mut partitions = BTreeMap::<_, Vec<Record>>::new();
    records.iter().for_each(|record| {
        partitions
            .entry((record.topic, record.partition))
            .or_default()
            .push(record.clone())
    });
    partitions
}

pub(super) fn lines(batch: &RecordBatch) -> Vec<String> {
    let options = FormatOptions::new()
        .with_null("NULL")
        .with_timestamp_tz_format(Some("%s%.f"));
    let columns: Vec<_> = batch
        .columns()
        .iter()
        .map(|column| ArrayFormatter::try_new(column.as_ref(), &options).unwrap())
        .collect();
    let line = |row| {
        columns
            .iter()
            .map(|column| column.value(row).to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    (0..batch.num_rows()).map(line).collect()
}

/// Returns the JSON Schema of a field.
fn property(kind: &str) -> Value {
    match kind {
        "date" => json!({"type": ["string", "null"], "format": "date"}),
        "money" => json!({"type": ["number", "null"], "millstream.decimal": [15, 2]}),
        _ => json!({"type": [kind, "null"]}),
    }
}

fn explain(error: DataFusionError) -> Error {
    let context = ErrorContext {
        tables: &Vec::new,
        memory_bytes_max: usize::MAX,
    };
    explain_error(error, &context)
}

fn position() -> Position {
    Position {
        text: String::new(),
        is_urgent: false,
    }
}

fn sorted(mut rows: Vec<String>) -> Vec<String> {
    rows.sort();
    rows
}

pub(super) fn columns(records: &[Record]) -> Columns {
    let mut columns = Columns::default();
    for record in records {
        let value = (!record.value.is_null()).then(|| record.value.to_string());
        columns.push(
            record.time_ms,
            record.key.as_deref().map(str::as_bytes),
            value.as_deref().map(str::as_bytes),
            [],
        );
    }
    columns
}

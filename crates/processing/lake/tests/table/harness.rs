//! A store in memory whose writes can fail or pause, and a topic of keys.

use arrow::array::{
    ArrayRef, AsArray, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow::compute::concat_batches;
use arrow::datatypes::{Int64Type, SchemaRef};
use async_trait::async_trait;
use millstream_lake::{
    Advance, Claim, Columns, Error, Lake, Position, Retention, Snapshot, Table, TableId,
    convert_batch,
};
use millstream_runtime::{Runtime, SimDisk};
use millstream_store::{Cache, Counters, CountingStore, Error as StoreError, Guard, TierStore};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicId};
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;

pub const P0: PartitionIndex = PartitionIndex(0);

#[derive(Default)]
pub struct Faults {
    /// Changes that succeed before one fails.
    pub failure: Mutex<Option<u64>>,
    /// The next change of an object with this suffix reports itself, and waits.
    pub pause: Mutex<Option<Pause>>,
}

pub struct Pause {
    pub suffix: &'static str,
    pub reached: oneshot::Sender<()>,
    pub resume: oneshot::Receiver<()>,
}

#[async_trait]
impl Guard for Faults {
    async fn permit(&self, _: &CountingStore, object: &Path) -> Result<(), StoreError> {
        let name = object.to_string();
        let pause = self.pause.lock().take_if(|one| name.ends_with(one.suffix));
        if let Some(pause) = pause {
            pause.reached.send(()).unwrap();
            pause.resume.await.unwrap();
        }
        let mut failure = self.failure.lock();
        let left = failure.take();
        *failure = left.and_then(|left| left.checked_sub(1));
        match left {
            Some(0) => Err(StoreError::Refused {
                kind: ErrorKind::Unavailable,
                message: format!("{object}: the connection was reset"),
            }),
            _ => Ok(()),
        }
    }
}

pub struct Harness {
    pub runtime: Runtime,
    pub objects: Arc<InMemory>,
    pub store: Arc<CountingStore>,
    pub faults: Arc<Faults>,
    pub lake: Lake,
    pub id: TableId,
}

impl Harness {
    pub fn new(seed: u64) -> Self {
        let runtime = Runtime::simulated(seed, Arc::new(SimDisk::new()));
        Self::with(runtime, Arc::new(InMemory::new()), "s3://bucket")
    }

    pub fn with(runtime: Runtime, objects: Arc<InMemory>, bucket: &str) -> Self {
        let faults = Arc::new(Faults::default());
        let guard: Arc<dyn Guard> = faults.clone();
        let store = TierStore::new(objects.clone(), bucket, Path::from("prefix"));
        let disk = runtime.disk.clone();
        let store = CountingStore::new(store, Counters::default(), disk.clone(), Some(guard));
        let store = Arc::new(store);
        let cache = Cache::new(disk, "/cache".into(), 1 << 20);
        Self {
            lake: Lake::new(runtime.clone(), store.clone(), Arc::new(cache)),
            runtime,
            objects,
            store,
            faults,
            id: TableId {
                topic: "orders".to_owned(),
                topic_id: TopicId(uuid::Uuid::from_u128(1)),
            },
        }
    }

    /// Returns a node with the same objects, and empty caches.
    pub fn other_node(&self) -> Self {
        let mut runtime = self.runtime.clone();
        runtime.disk = Arc::new(SimDisk::new());
        Self::with(runtime, self.objects.clone(), "s3://bucket")
    }

    pub async fn open(&self) -> Result<Table, Error> {
        self.open_with(rows(0..0, 0).schema()).await
    }

    pub async fn open_with(&self, schema: SchemaRef) -> Result<Table, Error> {
        let claim = Claim {
            table: self.id.clone(),
            columns: columns(schema.clone()),
        };
        let mut table = Table::open(&self.lake, claim).await?;
        table.set_columns(columns(schema)).await?;
        Ok(table)
    }

    pub async fn snapshot(&self) -> Arc<Snapshot> {
        self.lake.snapshot(&self.id).await.unwrap().unwrap()
    }

    /// Reads all files, including their deleted rows.
    pub async fn read(&self, schema: &SchemaRef) -> Result<RecordBatch, Error> {
        let snapshot = self.snapshot().await;
        let stored = snapshot.stored_schema()?;
        let mut batches = Vec::new();
        for file in &snapshot.files {
            let content = self
                .lake
                .read(&self.id, &file.name, file.bytes, 0..file.bytes);
            let content = content.await?;
            for batch in ParquetRecordBatchReaderBuilder::try_new(content)?.build()? {
                batches.push(convert_batch(&convert_batch(&batch?, &stored)?, schema)?);
            }
        }
        Ok(concat_batches(schema, &batches)?)
    }

    pub async fn offsets(&self) -> Vec<i64> {
        let all = self.read(&rows(0..0, 0).schema()).await.unwrap();
        all["_offset"].as_primitive::<Int64Type>().values().to_vec()
    }

    /// Returns the objects whose name contains `part`.
    pub async fn objects(&self, part: &str) -> Vec<Path> {
        let all = self.store.list(&Path::default()).await.unwrap();
        let paths = all.into_iter().map(|object| object.location);
        paths
            .filter(|path| path.to_string().contains(part))
            .collect()
    }

    /// Checks that the store has only the objects of the current snapshot.
    pub async fn assert_no_orphans(&self) {
        let snapshot = self.other_node().snapshot().await;
        let files = &snapshot.files;
        let with_deletes = files.iter().filter(|file| file.deleted_rows > 0).count();
        assert_eq!(self.objects("/data/").await.len(), files.len());
        assert_eq!(self.objects("/deletes/").await.len(), with_deletes);
        assert!(self.objects("/manifests/").await.len() <= 3);
        assert!(self.objects(".metadata.json").await.len() <= 10);
        let hint = self.objects("version-hint.text").await;
        let hint = self.store.get(&hint[0]).await.unwrap();
        assert_eq!(hint, snapshot.version.to_string());
    }
}

pub fn columns(schema: SchemaRef) -> Columns {
    Columns {
        decoder: format!("{:?}", schema.fields()),
        schema,
    }
}

/// Returns rows of partition 0. The key is the offset modulo 10.
pub fn rows(offsets: Range<i64>, time_ms: i64) -> RecordBatch {
    let count = offsets.clone().count();
    let keys = offsets.clone().map(|offset| (offset % 10).to_string());
    let times = TimestampMillisecondArray::from(vec![time_ms; count]).with_timezone("+00:00");
    let columns: [(&str, ArrayRef); 4] = [
        ("_partition", Arc::new(Int32Array::from(vec![0; count]))),
        ("_offset", Arc::new(Int64Array::from_iter_values(offsets))),
        ("_timestamp", Arc::new(times)),
        ("_key", Arc::new(StringArray::from_iter_values(keys))),
    ];
    RecordBatch::try_from_iter(columns).unwrap()
}

pub fn position(table: &Table) -> Position {
    let position = table.progress().partitions.get(&P0);
    position.cloned().unwrap_or_default()
}

pub fn up_to(next: i64) -> BTreeMap<PartitionIndex, Advance> {
    let advance = Advance {
        next: Offset(next),
        ..Advance::default()
    };
    [(P0, advance)].into()
}

pub async fn stage(table: &mut Table, batch: &RecordBatch) -> Result<(), Error> {
    let mut encoder = table.encoder()?;
    encoder.write(batch)?;
    table.add(encoder.finish()?).await
}

/// Commits the next `count` offsets.
pub async fn append(table: &mut Table, count: i64, time_ms: i64) -> Result<(), Error> {
    let next = position(table).next.0;
    stage(table, &rows(next..next + count, time_ms)).await?;
    table.commit(&up_to(next + count)).await
}

/// Completes the maintenance, and keeps only the current snapshot.
pub async fn maintain(table: &mut Table) -> Result<(), Error> {
    while table.maintain(&Retention::default()).await?.has_more {}
    Ok(())
}

pub fn sequence(offsets: Range<i64>) -> Vec<i64> {
    offsets.collect()
}

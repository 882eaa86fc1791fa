//! The files of a copy in `lsm-tree`, with the thread that compacts them.
//!
//! The tree's memtable is never used: every write is an ingestion. Every read sees the newest
//! version, and a snapshot keeps the files of its version, so a compaction keeps no old values.

use crate::files::{Files, Run, Version};
use crate::folder::Folder;
use crate::{Bytes, Error, Limits};
use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Leveled, Verdict};
use lsm_tree::config::{BlockSizePolicy, CompressionPolicy, PinningPolicy, RestartIntervalPolicy};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, Config, DescriptorTable, SeqNo,
    SequenceNumberCounter,
};
use parking_lot::{Condvar, Mutex};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// An ingestion waits while level 0 has this many runs. `lsm-tree` itself never waits, each run
/// slows every range, and their number is stored in one byte.
const LEVEL_0_RUNS_MAX: usize = 8;
/// The same while compactions are delayed.
const DELAYED_RUNS_MAX: usize = 48;
/// A range reads one block of every run. These four values give it few runs and small blocks, at
/// the cost of more compaction; `examples/measure.rs` shows both.
const LEVEL_0_RUNS_DUE: u8 = 2;
const LEVEL_RATIO: f32 = 16.0;
const BLOCK_BYTES: u32 = 2 << 10;
const RESTART_INTERVAL: u8 = 8;
/// Compression by level; the last entry applies to all deeper ones. The first two levels are small,
/// and most compactions rewrite them.
const COMPRESSION: [CompressionType; 3] = [
    CompressionType::None,
    CompressionType::None,
    CompressionType::Lz4,
];
const OPEN_FILES_MAX: usize = 256;
/// More than any table has.
const SECTIONS_MAX: u32 = 1000;
/// Added to the niceness of the thread that opens the copy.
const NICENESS: i32 = 5;

pub(crate) struct TreeFiles {
    shared: Arc<Shared>,
    compactor: Option<JoinHandle<()>>,
}

struct Shared {
    tree: AnyTree,
    table_bytes: u64,
    stop: Stop,
    is_delayed: AtomicBool,
    compaction: Mutex<Compaction>,
    changed: Condvar,
    /// Last, so that the lock outlives the tree.
    folder: Arc<Folder>,
}

/// State of the compactor.
#[derive(Default)]
struct Compaction {
    is_due: bool,
    /// Reported by the next ingestion.
    error: Option<Error>,
}

impl TreeFiles {
    /// Creates an empty tree in place of any other.
    pub fn create(folder: Folder, limits: Limits) -> Result<Self, Error> {
        folder.clear()?;
        let files = Self::start(folder, limits)?;
        files.shared.folder.mark_complete()?;
        Ok(files)
    }

    pub fn open(folder: Folder, limits: Limits) -> Result<Self, Error> {
        verify_manifest(&folder.tree())
            .and_then(|()| verify_section_counts(&folder.tree()))
            .map_err(|error| folder.note(Error::of_io(&folder.path, &error)))?;
        Self::start(folder, limits)
    }

    fn start(folder: Folder, limits: Limits) -> Result<Self, Error> {
        let stop = Stop::default();
        let next = SequenceNumberCounter::default();
        let config = Config::new(folder.tree(), next.clone(), Default::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes(
                limits.cache_bytes as u64,
            )))
            .use_descriptor_table(Some(Arc::new(DescriptorTable::new(OPEN_FILES_MAX))))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .data_block_restart_interval_policy(RestartIntervalPolicy::all(RESTART_INTERVAL))
            .data_block_compression_policy(CompressionPolicy::new(COMPRESSION))
            .filter_block_partitioning_policy(PinningPolicy::all(true))
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_pinning_policy(PinningPolicy::all(false))
            .index_block_pinning_policy(PinningPolicy::all(false))
            .with_compaction_filter_factory(Some(Arc::new(stop.clone())));
        let tree = guarded(&folder, || config.open())?;
        // The tree does not recover its counter, and a lower number would hide newer entries.
        next.set(tree.get_highest_persisted_seqno().unwrap_or(0) + 1);
        let shared = Arc::new(Shared {
            tree,
            table_bytes: 4 * limits.buffer_bytes.max(1) as u64,
            stop,
            is_delayed: AtomicBool::new(false),
            compaction: Mutex::default(),
            changed: Condvar::new(),
            folder: Arc::new(folder),
        });
        shared.compaction.lock().is_due = true;
        let owned = shared.clone();
        let compactor = std::thread::Builder::new()
            .name("copy-compactor".to_owned())
            .spawn(move || owned.run_compactor())
            .map_err(|error| Error::of_io(&shared.folder.path, &error))?;
        Ok(Self {
            shared,
            compactor: Some(compactor),
        })
    }
}

impl Files for TreeFiles {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let value = self.shared.tree.get(key, SeqNo::MAX);
        value.map_err(|error| self.shared.folder.tree_error(&error))
    }

    fn snapshot(&self) -> Version {
        let version = self.shared.tree.get_version_history_lock().latest_version();
        // The files are opened and deleted by name, so the folder stays locked while they are read.
        let held = (version, self.shared.folder.clone());
        Arc::new(move |from, to| {
            let (version, folder) = held.clone();
            let range = from..to;
            let entries = lsm_tree::Tree::create_internal_range::<&[u8], _>(
                version,
                &range,
                SeqNo::MAX,
                None,
            );
            Box::new(entries.map(move |entry| match entry {
                Ok(entry) => Ok((entry.key.user_key, entry.value)),
                Err(error) => Err(folder.tree_error(&error)),
            }))
        })
    }

    fn ingest(&self, run: Run<'_>) -> Result<(), Error> {
        let shared = &self.shared;
        shared.wait_for_room()?;
        guarded(&shared.folder, || {
            let mut ingestion = shared.tree.ingestion()?;
            for (key, value) in run {
                match value {
                    Some(value) => ingestion.write(key, value)?,
                    None => ingestion.write_tombstone(key)?,
                }
            }
            ingestion.finish()
        })?;
        shared.wake_compactor();
        Ok(())
    }

    fn delay_compaction(&self, is_delayed: bool) {
        self.shared.is_delayed.store(is_delayed, Ordering::Relaxed);
        self.shared.wake_compactor();
    }

    fn disk_bytes(&self) -> u64 {
        self.shared.tree.disk_space()
    }

    fn cache_bytes(&self) -> u64 {
        self.shared.tree.tree_config().cache.size()
    }
}

impl Drop for TreeFiles {
    fn drop(&mut self) {
        let compaction = self.shared.compaction.lock();
        self.shared.stop.0.store(true, Ordering::Relaxed);
        drop(compaction);
        self.shared.changed.notify_all();
        if let Some(compactor) = self.compactor.take() {
            // The thread catches the panics of the tree.
            let _ = compactor.join();
        }
    }
}

impl Shared {
    fn is_full(&self) -> bool {
        let is_delayed = self.is_delayed.load(Ordering::Relaxed);
        let runs_max = if is_delayed {
            DELAYED_RUNS_MAX
        } else {
            LEVEL_0_RUNS_MAX
        };
        self.tree.l0_run_count() >= runs_max
    }

    fn wake_compactor(&self) {
        self.compaction.lock().is_due = true;
        self.changed.notify_all();
    }

    fn wait_for_room(&self) -> Result<(), Error> {
        let mut compaction = self.compaction.lock();
        loop {
            if let Some(error) = compaction.error.take() {
                return Err(error);
            }
            if !self.is_full() {
                return Ok(());
            }
            compaction.is_due = true;
            self.changed.notify_all();
            self.changed.wait(&mut compaction);
        }
    }

    fn run_compactor(&self) {
        millstream_os::lower_thread_priority(NICENESS);
        let mut compaction = self.compaction.lock();
        while !self.stop.is_set() {
            if !std::mem::take(&mut compaction.is_due) {
                self.changed.wait(&mut compaction);
                continue;
            }
            drop(compaction);
            let result = guarded(&self.folder, || self.compact());
            compaction = self.compaction.lock();
            compaction.is_due |= result == Ok(true);
            compaction.error = result.err().or(compaction.error.take());
            self.changed.notify_all();
        }
    }

    /// Runs one compaction. Returns whether another one may be due.
    fn compact(&self) -> lsm_tree::Result<bool> {
        let before = self.tree.current_version().id();
        let was_full = self.is_full();
        if !was_full && self.is_delayed.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let strategy = Leveled::default()
            .with_l0_threshold(LEVEL_0_RUNS_DUE)
            .with_level_ratio_policy(vec![LEVEL_RATIO])
            .with_table_target_size(self.table_bytes);
        let mut result = self.tree.compact(Arc::new(strategy), SeqNo::MAX);
        // The strategy does nothing if it finds no tables to merge in its most urgent level.
        if result.is_ok() && was_full && self.tree.current_version().id() == before {
            result = self.tree.major_compact(self.table_bytes, SeqNo::MAX);
        }
        if self.stop.is_set() {
            return Ok(false);
        }
        result.map(|()| self.tree.current_version().id() != before)
    }
}

/// Ends a running compaction with an error. The tree's own stop signal must not be used: it
/// installs the half that was written.
#[derive(Clone, Default)]
struct Stop(Arc<AtomicBool>);

impl Stop {
    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Factory for Stop {
    fn name(&self) -> &str {
        "stop"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Stop {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.is_set() {
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        Ok(Verdict::Keep)
    }
}

/// The tree panics at some kinds of damage.
fn guarded<T>(folder: &Folder, call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, Error> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| folder.tree_error(&error)),
        Err(_) => Err(folder.note(Error::damage(&folder.path, "its files are malformed"))),
    }
}

/// The tree stores a checksum of its manifest but does not verify it. The manifest has the order of
/// the runs, so damage in it would return old values.
fn verify_manifest(tree: &Path) -> io::Result<()> {
    let current = std::fs::read(tree.join("current"))?;
    let (id, rest) = current
        .split_first_chunk()
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    let manifest = std::fs::read(tree.join(format!("v{}", u64::from_le_bytes(*id))))?;
    let mut hasher = ChecksummedWriter::new(io::sink());
    hasher.write_all(&manifest)?;
    if !rest.starts_with(&hasher.checksum().into_u128().to_le_bytes()) {
        return Err(io::Error::other("its manifest has a wrong checksum"));
    }
    Ok(())
}

/// The tree allocates memory for the sections of a table before it verifies their number, so damage
/// there would abort the process at every start. Files that a crash has cut off are skipped.
fn verify_section_counts(tree: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(tree.join("tables"))? {
        let file = std::fs::File::open(entry?.path())?;
        let mut position = [0; 8];
        let mut head = [0; 8];
        let read = file
            .read_exact_at(&mut position, file.metadata()?.len().saturating_sub(16))
            .and_then(|()| file.read_exact_at(&mut head, u64::from_le_bytes(position)));
        if let (Ok(()), [b'T', b'O', b'C', b'!', count @ ..]) = (read, head)
            && u32::from_le_bytes(count) > SECTIONS_MAX
        {
            return Err(io::Error::other("a table of contents is malformed"));
        }
    }
    Ok(())
}

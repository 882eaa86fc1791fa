//! Settings and fixed limits of cold storage.

use millstream_runtime::Backoff;
use std::path::PathBuf;
use std::time::Duration;

/// Segments per manifest update. A crash loses at most this many uploads.
pub(crate) const SEGMENTS_PER_COMMIT: usize = 8;
/// Attempts to write a manifest against other writers before the change is postponed.
pub(crate) const COMMIT_ATTEMPTS: usize = 8;
/// Attempts to upload one segment per round.
pub(crate) const UPLOAD_ATTEMPTS: u32 = 3;
/// Memory of one large upload: two parts in flight, and the next one.
pub(crate) const UPLOAD_BYTES_MAX: u32 = 24 << 20;
/// Memory of all uploads of a node.
pub(crate) const TOTAL_UPLOAD_BYTES_MAX: usize = 128 << 20;
/// Expired objects that one turn deletes.
pub(crate) const DELETIONS_PER_TURN: usize = 1000;
/// Delays between the attempts to delete objects that the backup's copies hold back.
pub(crate) const PINNED_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));
/// Time without a read after which a reader loses its read-ahead.
pub(crate) const READER_IDLE_MAX: Duration = Duration::from_secs(30);

/// Settings of [`crate::Tier`].
#[derive(Debug, Clone)]
pub struct Config {
    /// Folder of the local cache for the files of tables.
    pub cache_dir: PathBuf,
    /// Folder in which a rehearsal keeps its manifests.
    pub rehearsal_dir: PathBuf,
    /// Maximum size of the local cache; 0 disables it.
    pub cache_bytes_max: u64,
    /// Maximum memory for chunks that were read, or are read ahead.
    pub chunk_cache_bytes_max: u64,
    /// Maximum memory for pages and `.meta` objects.
    pub index_bytes_max: u64,
    /// Size of a chunk, which is the smallest unit of a read. Fixed per segment at its upload.
    pub chunk_bytes: usize,
    /// Maximum bytes per read, except for a single larger batch.
    pub read_bytes_max: usize,
    /// Concurrent segment uploads per partition.
    pub uploads_max: usize,
    /// Entries of a new page, at least two.
    pub page_entries: usize,
    /// Concurrent read requests of readers, and again of read-ahead. Others wait.
    pub reads_max: usize,
    /// Manifests kept per partition.
    pub manifests_kept: u64,
    /// Delays after failures.
    pub backoff: Backoff,
    /// Interval of the search for unreferenced objects.
    pub sweep_interval: Duration,
    /// Minimum age of an unreferenced object before it is deleted. It must exceed the duration of
    /// any upload.
    pub garbage_age: Duration,
    /// Time for which the Iceberg table of a deleted topic stays.
    pub table_delay: Duration,
}

impl Config {
    /// Default settings with a cache in `cache_dir`.
    #[must_use]
    pub fn new(cache_dir: PathBuf) -> Self {
        Self {
            rehearsal_dir: cache_dir.with_file_name("rehearsal"),
            cache_dir,
            cache_bytes_max: 1 << 30,
            chunk_cache_bytes_max: 256 << 20,
            index_bytes_max: 64 << 20,
            chunk_bytes: 1 << 20,
            read_bytes_max: 4 << 20,
            uploads_max: 4,
            page_entries: 64,
            reads_max: 32,
            manifests_kept: 10,
            backoff: Backoff::new(Duration::from_millis(200), Duration::from_secs(60)),
            sweep_interval: Duration::from_secs(24 * 3600),
            garbage_age: Duration::from_secs(24 * 3600),
            table_delay: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

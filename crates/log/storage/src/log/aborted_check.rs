//! Compares the transaction indexes of a folder with its checkpoint when the log is opened. Without
//! an entry, readers of committed records would get the records of an aborted transaction.

use super::listing::Listing;
use super::producer_checkpoint;
use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::names::{self, Suffix};
use crate::txn_index::{self, Digest};
use millstream_runtime::Disk;
use millstream_types::Offset;
use std::collections::BTreeMap;
use std::path::Path;

/// Returns the digests of the transaction indexes, and updates `listing` if files were removed.
///
/// If the index of a local segment is missing or changed, the producer state after the first
/// segment's start is removed. Its owner then reads the whole log, which rebuilds the indexes.
pub(super) async fn check(
    (disk, folder): (&dyn Disk, &Path),
    listing: &mut Listing,
    stored: Option<&Checkpoint>,
) -> Result<BTreeMap<Offset, Digest>, Error> {
    let segments = listing.segments();
    let files = listing.txn_indexes();
    let mut unmatched = stored
        .map(|stored| stored.aborted.clone())
        .unwrap_or_default();
    if stored.is_none() && listing.has(producer_checkpoint::NAME) {
        // Kafka did not write this folder, so its checkpoint was lost.
        unmatched.extend(segments.first().map(|first| (*first, Digest::UNKNOWN)));
    }
    let mut digests = BTreeMap::new();
    let mut stale = Vec::new();
    for base in files {
        let path = names::file(folder, base, Suffix::TxnIndex);
        let (entries, _) =
            txn_index::decode(disk.read(&path).await.map_err(Error::io("read", &path))?);
        let is_intact = unmatched
            .get(&base)
            .is_none_or(|digest| digest.is_prefix_of(&entries));
        if is_intact {
            unmatched.remove(&base);
        }
        digests.insert(base, Digest::of(&entries));
    }
    if let Some(base) = unmatched.keys().find(|base| segments.contains(base)) {
        let file = names::file(folder, *base, Suffix::TxnIndex);
        tracing::warn!(file = %file.display(), "an index of aborted transactions is not confirmed by the checkpoint; it is rebuilt from the log");
        let later = listing
            .snapshots()
            .filter(|at| segments.first().is_some_and(|first| at > first));
        stale.extend(later.map(|at| names::file(folder, at, Suffix::Snapshot)));
        stale.extend(
            listing
                .has(producer_checkpoint::NAME)
                .then(|| producer_checkpoint::path(folder)),
        );
    }
    if !stale.is_empty() {
        for path in &stale {
            disk.remove_file(path)
                .await
                .map_err(Error::io("remove", path))?;
        }
        disk.sync_dir(folder)
            .await
            .map_err(Error::io("sync", folder))?;
        *listing = Listing::of(disk, folder).await?;
    }
    Ok(digests)
}

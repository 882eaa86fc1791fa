//! *Flat* segments, which the releases before 0.3 have uploaded. [`millstream_upgrade::bucket`]
//! describes them. They are read in place, and expire beside the newer segments.

use crate::entry::Entry;
use crate::error::Error;
use crate::layout::{self, Kind, Name};
use crate::manifest::Manifest;
use crate::meta::Meta;
use crate::state::Partition;
use crate::tier::Shared;
use crate::walk::ALL;
use bytes::Bytes;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

/// The `.txnindex` of a flat segment. Without bytes it may not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flat {
    pub aborts_bytes: u64,
    pub aborts_crc32c: u32,
}

impl Shared {
    /// Reads what a `.meta` would have, except for the producer snapshot.
    pub(crate) async fn flat_meta(
        &self,
        partition: &Partition,
        segment: &Entry,
    ) -> Result<Meta, Error> {
        let mut aborted = Bytes::new();
        if segment.aborts_from.is_some() {
            let read = self.read_object(partition, segment, Kind::TxnIndex, |_, it| Ok(it));
            aborted = read.await?;
        }
        let decode = |object: &str, chunks: Bytes| {
            let meta = millstream_upgrade::bucket::meta(&chunks, &aborted, segment.min_timestamp.0);
            let meta = meta.ok_or_else(|| Error::corrupt(object, "its checksum does not fit"))?;
            Meta::decode(object, meta.into())
        };
        self.read_object(partition, segment, Kind::Chunks, decode)
            .await
    }

    /// Removes the objects from `expired` that the manifest or one of the copies still needs. The
    /// name of a flat segment does not show its end, which can be above the floor.
    pub(crate) async fn spare_flat(
        &self,
        partition: &Partition,
        manifest: &Manifest,
        copies: &[Path],
        expired: &mut Vec<Path>,
    ) -> Result<(), Error> {
        let mut unnamed = Name::all(expired.iter().filter(|object| layout::is_flat(object)));
        if !unnamed.is_empty() {
            let walk = self.walk(partition, manifest, ALL);
            walk.remove_from(&mut unnamed).await?;
            self.remove_pinned(partition, copies, &mut unnamed).await?;
        }
        expired.retain(|object| {
            !layout::is_flat(object) || Name::of(object).is_some_and(|name| unnamed.contains(&name))
        });
        Ok(())
    }

    /// Puts the segments of remote storage before those of a flat copy. The first backups left
    /// them out, so their restore begins at the present log start of `remote`.
    pub(crate) async fn complete_copy(
        &self,
        partition: &Partition,
        copy: &mut Manifest,
        mut remote: Manifest,
    ) -> Result<(), Error> {
        let border = copy.entries.first().map_or(copy.vacant_to, |it| it.base);
        if border <= copy.log_start {
            return Ok(());
        }
        let cold = remote.log_start.clamp(copy.log_start, border)..border;
        // After the restore of an earlier checkpoint, these offsets can have other records.
        let mut walk = self.walk(partition, &remote, cold.clone());
        let newer = walk.find(|entry| entry.flat.is_none()).await?;
        let lost = newer.map(|entry| entry.base..border);
        if let Some(lost) = lost.or_else(|| remote.lacks(&cold)) {
            return Err(Error::Incomplete {
                folder: self.manifests(partition).to_string(),
                first: lost.start,
                last: lost.end + -1,
            });
        }
        self.start_at(partition, &mut remote, cold.start).await?;
        self.truncate(partition, &mut remote, border).await?;
        copy.log_start = cold.start;
        copy.entries.splice(..0, remote.entries);
        copy.holes = remote.holes;
        copy.live.oldest = None;
        self.recount(partition, copy).await
    }
}

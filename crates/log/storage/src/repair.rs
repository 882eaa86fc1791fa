//! Repair of a partition's folder that no node has open: lists damaged batches and removes them on
//! request.
//!
//! A damaged batch is replaced by an empty one with the same offsets, like those that compaction
//! leaves. No offset changes, and none is reused. The damaged bytes are stored next to the segment:
//!
//! ```text
//! 00000000000000000000.log          | batch 0-2 | damaged 3-5 | batch 6-9 |   becomes   | batch 0-2 | empty 3-5 | batch 6-9 |
//! 00000000000000000003.damaged      | damaged 3-5 |
//! ```
//!
//! A segment whose file was deleted is listed as damage without bytes. The repair accepts the loss:
//! readers skip it from then on.

use crate::checkpoint::{self, Checkpoint};
use crate::epochs::{self, Epochs};
use crate::error::Error;
use crate::log::{ExpectedFiles, Listing, MISSING, add_missing, find_missing};
use crate::names::{self, CLEANED, Suffix};
use crate::scan::RECOVERY_CHUNK_BYTES;
use crate::segment::{Damage, Intact, RecoveryScope, Segment};
use bytes::Bytes;
use millstream_record::{Batch, check_stored};
use millstream_runtime::{DiskFile, EntryKind, OpenMode, Runtime};
use millstream_types::{LeaderEpoch, Offset, TopicConfig};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of copies of damaged bytes for one offset.
const COPIES_MAX: usize = 1_000;

/// Result of the repair of one damaged range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repaired {
    pub damage: Damage,
    /// Set if the records are valid and were kept. Only their base offset or leader epoch was
    /// wrong, or one byte of a transaction marker.
    pub keeps_records: bool,
    /// Path of the copy of the damaged bytes. `None` for records whose file was deleted.
    pub copy: Option<PathBuf>,
}

/// Folder of a partition that no node has open.
pub struct ClosedPartition<'a> {
    runtime: &'a Runtime,
    folder: &'a Path,
    /// Base offsets of the segments in order.
    bases: Vec<Offset>,
    checkpoint: Checkpoint,
    epochs: Epochs,
    /// Base offsets of indexes without a segment.
    orphans: Vec<Offset>,
    /// Offsets whose segments are missing before or between the others.
    missing: Vec<Range<Offset>>,
}

impl<'a> ClosedPartition<'a> {
    /// Reads the folder without changing it.
    ///
    /// # Errors
    /// I/O errors and [`Error::Format`].
    pub async fn open(runtime: &'a Runtime, folder: &'a Path) -> Result<Self, Error> {
        let disk = &*runtime.disk;
        let entries = disk
            .read_dir(folder)
            .await
            .map_err(Error::io("list", folder))?;
        let files = entries
            .into_iter()
            .filter(|(_, kind)| *kind == EntryKind::File)
            .map(|(name, _)| name);
        let listing = Listing::from_names(files.collect());
        let mut checkpoint = if listing.has(checkpoint::NAME) {
            Checkpoint::read(disk, folder).await?.unwrap_or_default()
        } else {
            Checkpoint::default()
        };
        let epochs = if listing.has(epochs::NAME) {
            Epochs::read(disk, folder).await?.unwrap_or_default()
        } else {
            Epochs::default()
        };
        let bases = listing.segments();
        let orphans = listing
            .indexes()
            .filter(|base| !bases.contains(base))
            .collect();
        // The topic's options are unknown here. Only compacted logs have a checkpoint without
        // segments, and the first segments may be only in remote storage.
        let expected = ExpectedFiles {
            is_compacted: false,
            has_remote: true,
        };
        let missing = find_missing(&listing, &bases, &mut checkpoint, expected);
        Ok(Self {
            runtime,
            folder,
            bases,
            checkpoint,
            epochs,
            orphans,
            missing,
        })
    }

    /// Returns the first offset of the log in this folder.
    #[must_use]
    pub fn start(&self) -> Offset {
        let first = self.bases.first().copied().unwrap_or_default();
        first.max(self.checkpoint.log_start)
    }

    /// Returns the newest leader epoch of the log.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// Returns whether the folder has no segment.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.bases.is_empty()
    }

    /// Checks every batch and returns the damage in log order. An append that a kill interrupted is
    /// not damage: the next start removes it.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn damages(&self) -> Result<Vec<Damage>, Error> {
        let mut damages = Vec::new();
        for (at, base) in self.bases.iter().enumerate() {
            let next = self.bases.get(at + 1).copied();
            let segment = Segment::open_closed(
                self.runtime,
                self.folder,
                *base,
                next.unwrap_or(Offset(i64::MAX)),
            );
            let segment = segment.await?;
            let found = segment.all_damages().await?;
            let known = damages.len();
            damages.extend(
                found
                    .into_iter()
                    .filter_map(|damage| self.bound_damage(damage, next)),
            );
            if next.is_none()
                && damages.len() == known
                && let Some(last) = segment.last_batch().await?
            {
                damages.extend(segment.damage_of_last(last, &self.checkpoint, &self.epochs));
            }
        }
        damages.extend(
            self.missing(&damages)
                .await?
                .into_iter()
                .map(|offsets| Damage {
                    path: names::file(self.folder, offsets.start, Suffix::Log),
                    bytes: 0..0,
                    offsets,
                    problem: MISSING.to_owned(),
                }),
        );
        damages.sort_by_key(|damage| damage.offsets.start);
        Ok(damages)
    }

    /// Returns the first intact batches at these offsets, for the repair of another replica.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn read_intact(&self, offsets: &Range<Offset>) -> Result<Intact, Error> {
        let intact = Intact::read(&self.segments_with(offsets).await?, offsets).await?;
        Ok(Intact {
            skips_damage: true,
            ..intact
        })
    }

    /// Writes the batches of another replica over damage, if they are the damaged ones. Returns
    /// whether the damage has become smaller.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn patch(
        &self,
        damage: &Damage,
        copy: &Intact,
        is_compacted: bool,
    ) -> Result<bool, Error> {
        let segments = self.segments_with(&damage.offsets).await?;
        let segment = segments.into_iter().find(|one| one.path() == damage.path);
        match segment.zip(copy.patch_for(damage, &self.epochs, is_compacted)) {
            Some((segment, patch)) => segment.patch(damage, patch).await,
            None => Ok(false),
        }
    }

    async fn segments_with(&self, offsets: &Range<Offset>) -> Result<Vec<Arc<Segment>>, Error> {
        let mut segments = Vec::new();
        for (at, base) in self.bases.iter().enumerate() {
            let next = self.bases.get(at + 1).copied().unwrap_or(Offset(i64::MAX));
            if *base < offsets.end && offsets.start < next {
                let segment = Segment::open_closed(self.runtime, self.folder, *base, next);
                segments.push(Arc::new(segment.await?));
            }
        }
        Ok(segments)
    }

    /// Returns the offset ranges whose files are missing. The recovery point reveals a missing
    /// range at the end of the log.
    async fn missing(&self, damages: &[Damage]) -> Result<Vec<Range<Offset>>, Error> {
        let mut missing = self.missing.clone();
        for pair in self.bases.windows(2) {
            let Some(size) = self.checkpoint.sizes.get(&pair[0]) else {
                continue;
            };
            let segment = Segment::open_closed(self.runtime, self.folder, pair[0], pair[1]).await?;
            if let Some(end) = segment.end_if_shorter(*size).await? {
                add_missing(&mut missing, end.max(self.checkpoint.log_start)..pair[1]);
            }
        }
        // If the log has no segments, the node creates one at its next start.
        let Some(last) = self.bases.last() else {
            return Ok(missing);
        };
        let segment =
            Segment::open_closed(self.runtime, self.folder, *last, Offset(i64::MAX)).await?;
        // If the last segment is damaged, the damaged range already reaches the end of the log.
        if damages
            .last()
            .is_none_or(|damage| damage.offsets.start < *last)
        {
            let end = segment.scanned_end().await?.max(self.checkpoint.log_start);
            add_missing(&mut missing, end..self.checkpoint.recovery_point);
        }
        Ok(missing)
    }

    /// Sets the end offset of damage at the end of the log, where no later batch defines it.
    /// Returns `None` for an unfinished append.
    fn bound_damage(&self, mut damage: Damage, next_segment: Option<Offset>) -> Option<Damage> {
        let is_last = next_segment.is_none() && damage.offsets.end.0 == i64::MAX;
        if !is_last {
            return Some(damage);
        }
        let start = damage.offsets.start;
        let synced = self.checkpoint.recovery_point;
        damage.offsets.end = synced.max(start + 1);
        (start < synced).then_some(damage)
    }

    /// Removes all damage that [`ClosedPartition::damages`] returned. The damaged bytes are copied
    /// before anything changes.
    ///
    /// # Errors
    /// I/O errors, and [`Error::Corrupt`] if a segment is still damaged afterwards.
    pub async fn repair(&self, damages: &[Damage]) -> Result<Vec<Repaired>, Error> {
        let (missing, damages): (Vec<&Damage>, Vec<&Damage>) =
            damages.iter().partition(|damage| damage.bytes.is_empty());
        let mut by_segment: BTreeMap<Offset, Vec<&Damage>> = BTreeMap::new();
        for damage in damages {
            let base = self
                .bases
                .iter()
                .rev()
                .find(|base| **base <= damage.offsets.start);
            by_segment
                .entry(base.copied().unwrap_or_default())
                .or_default()
                .push(damage);
        }
        if !self.checkpoint.sizes.is_empty() || !self.checkpoint.counts.is_empty() {
            // Repaired segments are smaller. The next start stores their sizes.
            let checkpoint = Checkpoint {
                sizes: BTreeMap::new(),
                counts: Vec::new(),
                missing: missing.iter().map(|one| one.offsets.clone()).collect(),
                ..self.checkpoint.clone()
            };
            checkpoint.write(&*self.runtime.disk, self.folder).await?;
        }
        let mut repaired = Vec::new();
        for (base, damages) in by_segment {
            repaired.extend(self.rewrite(base, &damages).await?);
            self.rebuild_indexes(base).await?;
        }
        if let Some(last) = missing.last() {
            self.accept_missing(last.offsets.end).await?;
        }
        let accepted = |damage: &Damage| Repaired {
            damage: damage.clone(),
            keeps_records: false,
            copy: None,
        };
        repaired.extend(missing.into_iter().map(accepted));
        Ok(repaired)
    }

    /// Changes the folder so that nothing counts as missing. `end` is the end of the last missing
    /// range.
    async fn accept_missing(&self, end: Offset) -> Result<(), Error> {
        let disk = &self.runtime.disk;
        let mut checkpoint = Checkpoint {
            segments: self.bases.clone(),
            sizes: BTreeMap::new(),
            counts: Vec::new(),
            missing: Vec::new(),
            ..self.checkpoint.clone()
        };
        if self.bases.iter().all(|base| *base < end) {
            // The log continues in a new segment, so that no offset is used twice.
            let path = names::file(self.folder, end, Suffix::Log);
            disk.open(&path, OpenMode::Append)
                .await
                .map_err(Error::io("create", &path))?;
            checkpoint.segments.push(end);
        }
        for base in &self.orphans {
            for suffix in [Suffix::Index, Suffix::TimeIndex] {
                let path = names::file(self.folder, *base, suffix);
                if disk
                    .exists(&path)
                    .await
                    .map_err(Error::io("look for", &path))?
                {
                    disk.remove_file(&path)
                        .await
                        .map_err(Error::io("remove", &path))?;
                }
            }
        }
        checkpoint.write(&**disk, self.folder).await?;
        disk.sync_dir(self.folder)
            .await
            .map_err(Error::io("sync", self.folder))
    }

    async fn rewrite(&self, base: Offset, damages: &[&Damage]) -> Result<Vec<Repaired>, Error> {
        let disk = &self.runtime.disk;
        let path = names::file(self.folder, base, Suffix::Log);
        let target = names::file_ending(self.folder, base, Suffix::Log, CLEANED);
        let path = path.as_path();
        let target = target.as_path();
        let old = disk
            .open(path, OpenMode::Read)
            .await
            .map_err(Error::io("open", path))?;
        if disk
            .exists(target)
            .await
            .map_err(Error::io("look for", target))?
        {
            disk.remove_file(target)
                .await
                .map_err(Error::io("remove", target))?;
        }
        let new = disk
            .open(target, OpenMode::CreateNew)
            .await
            .map_err(Error::io("create", target))?;
        let mut repaired = Vec::new();
        let mut position = 0;
        for damage in damages {
            copy((&old, path), position..damage.bytes.start, (&new, target)).await?;
            let bytes = read((&old, path), damage.bytes.clone()).await?;
            let copy = self.save_copy(damage.offsets.start, bytes.clone()).await?;
            let epoch = self
                .epochs
                .at(damage.offsets.start)
                .unwrap_or(LeaderEpoch::FIRST);
            let sound = misplaced(bytes.clone(), &damage.offsets)
                .or_else(|| restored_marker(&bytes, damage));
            let keeps_records = sound.is_some();
            let batch = sound.unwrap_or_else(|| Batch::placeholder(&damage.offsets, epoch));
            new.append(&batch.with_offsets(damage.offsets.start, epoch, None))
                .await
                .map_err(Error::io("write", target))?;
            position = damage.bytes.end;
            repaired.push(Repaired {
                damage: (*damage).clone(),
                keeps_records,
                copy: Some(copy),
            });
        }
        copy((&old, path), position..old.len(), (&new, target)).await?;
        new.sync().await.map_err(Error::io("sync", target))?;
        disk.rename(target, path)
            .await
            .map_err(Error::io("replace", path))?;
        disk.sync_dir(self.folder)
            .await
            .map_err(Error::io("sync", self.folder))?;
        Ok(repaired)
    }

    /// Writes a copy of damaged bytes next to the segment.
    async fn save_copy(&self, offset: Offset, bytes: Bytes) -> Result<PathBuf, Error> {
        let disk = &self.runtime.disk;
        let mut path = self.folder.join(format!("{:020}.damaged", offset.0));
        for number in 1..COPIES_MAX {
            if !disk
                .exists(&path)
                .await
                .map_err(Error::io("look for", &path))?
            {
                break;
            }
            path = self
                .folder
                .join(format!("{:020}.damaged.{number}", offset.0));
        }
        disk.write_atomic(&path, bytes)
            .await
            .map_err(Error::io("write", &path))?;
        Ok(path)
    }

    async fn rebuild_indexes(&self, base: Offset) -> Result<(), Error> {
        let next = self.bases.iter().find(|other| **other > base).copied();
        let segment = Segment::open_closed(
            self.runtime,
            self.folder,
            base,
            next.unwrap_or(Offset(i64::MAX)),
        )
        .await?;
        let left = segment.all_damages().await?;
        // Rebuilding the indexes would truncate a segment at the first damaged batch.
        if let Some(damage) = left
            .into_iter()
            .find_map(|damage| self.bound_damage(damage, next))
        {
            return Err(damage.error());
        }
        let scope = RecoveryScope {
            recovery_point: Offset::ZERO,
            log_start: Offset::ZERO,
            same_boot: true,
            is_last: next.is_none(),
            is_resumable: false,
        };
        let config = TopicConfig::default();
        let mut epochs = self.epochs.clone();
        let (segment, _) = Segment::recover(
            self.runtime,
            self.folder,
            (base, 0),
            (scope, &config),
            &mut epochs,
        )
        .await?;
        segment.complete_files().await?;
        segment.sync_indexes().await?;
        segment.sync_log().await
    }
}

/// Returns the batch in damaged bytes if only its base offset or leader epoch is wrong. The CRC
/// does not cover them.
fn misplaced(bytes: Bytes, offsets: &Range<Offset>) -> Option<Batch> {
    let (mut batches, problem) = check_stored(bytes);
    let batch = batches
        .pop()
        .filter(|_| problem.is_none() && batches.is_empty())?;
    (i64::from(batch.last_offset_delta()) + 1 == offsets.end - offsets.start).then_some(batch)
}

/// Returns the transaction marker that differs from the damaged bytes in one byte. Without its
/// marker, a transaction would share the outcome of its producer's next one.
fn restored_marker(bytes: &Bytes, damage: &Damage) -> Option<Batch> {
    let positions = 0..if damage.may_be_marker() {
        bytes.len()
    } else {
        0
    };
    positions
        .flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte)))
        .find_map(|(at, byte)| {
            let mut changed = bytes.to_vec();
            changed[at] = byte;
            misplaced(changed.into(), &damage.offsets).filter(Batch::is_control)
        })
}

type File<'a> = (&'a Arc<dyn DiskFile>, &'a Path);

async fn read((file, path): File<'_>, bytes: Range<u64>) -> Result<Bytes, Error> {
    let len = usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX);
    file.read_at(bytes.start, len)
        .await
        .map_err(Error::io("read", path))
}

async fn copy(from: File<'_>, bytes: Range<u64>, (to, path): File<'_>) -> Result<(), Error> {
    let mut at = bytes.start;
    while at < bytes.end {
        let piece = read(from, at..bytes.end.min(at + RECOVERY_CHUNK_BYTES as u64)).await?;
        if piece.is_empty() {
            return Err(Error::corrupt(
                from.1,
                at,
                "the file became shorter while it was read",
            ));
        }
        at += piece.len() as u64;
        to.append(&[piece])
            .await
            .map_err(Error::io("write", path))?;
    }
    Ok(())
}

//! `--accept-loss`: gives up cold records that are missing, or that the local log contradicts. A
//! *hole* is a range of entries whose objects are missing. Pages never change, so the root lists
//! the holes, and every walk skips them.

use crate::StoreError;
use crate::entry::{Entry, overlap};
use crate::error::Error;
use crate::layout::{self, Kind};
use crate::manifest::Manifest;
use crate::meta::chunks_from;
use crate::source::SegmentSource;
use crate::state::{Partition, Work};
use crate::tier::{Shared, Tier};
use crate::transactions::{OpenTransaction, TransactionChanges};
use crate::turn::Turn;
use crate::walk::ALL;
use millstream_storage::AbortedTxn;
use millstream_types::{ErrorKind, Offset};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Offsets whose loss an operator has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    pub offsets: Range<Offset>,
    /// Transactions before the hole that a lost marker may have aborted. They count as aborted.
    pub undecided: Vec<OpenTransaction>,
}

impl Hole {
    pub(crate) fn aborted(&self) -> impl Iterator<Item = AbortedTxn> {
        self.undecided.iter().map(|open| AbortedTxn {
            producer: open.producer,
            first_offset: open.first,
            last_offset: self.offsets.start,
            last_stable: open.first,
        })
    }
}

/// Sizes of listed objects.
pub(crate) type Sizes = BTreeMap<Path, u64>;

impl Tier {
    /// Records in the manifest that the offsets that are neither local nor in the store have no
    /// records. Readers skip them from then on, and uploads continue. It also gives up the
    /// records in the store that the local log contradicts. Returns the offsets of both.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Fenced`].
    pub async fn accept_loss(
        &self,
        source: &dyn SegmentSource,
    ) -> Result<Vec<Range<Offset>>, Error> {
        let turn = self.turn(source);
        let _writer = turn.partition.writer.lock().await;
        let _pins = turn.partition.pins.lock().await;
        let found = self.0.reload(&turn.partition).await?;
        let remote = turn.remote_only();
        let mut next = Manifest::clone(&found);
        // The cluster may have been recovered from metadata that is older than the store.
        next.leader_epoch = next.leader_epoch.min(turn.epoch);
        let mut accepted = Vec::new();
        while let Some(lost) = next.lacks(&remote) {
            if next.end().is_some_and(|end| end <= lost.start) {
                next.vacant_to = lost.end;
                if !next.open.is_empty() {
                    next.holes.push(Hole {
                        offsets: lost.clone(),
                        undecided: next.open.clone(),
                    });
                }
            } else {
                next.log_start = lost.end;
            }
            accepted.push(lost);
        }
        accepted.extend(Box::pin(turn.give_up_absent(&mut next, &remote)).await?);
        next.holes.sort_by_key(|hole| hole.offsets.start);
        let manifest = if next == *found {
            found
        } else {
            turn.commit_as_leader(next).await?
        };
        match turn.checked_manifest().await {
            Err(Error::Diverged { remote_end, .. }) => {
                accepted.push(turn.first_difference(&manifest, remote_end).await?..remote_end);
                // All local records are uploaded again, so none that differs can stay.
                let mut next = Manifest::clone(&manifest);
                self.0
                    .truncate(&turn.partition, &mut next, remote.end)
                    .await?;
                turn.commit_as_leader(next).await?;
            }
            checked => drop(checked?),
        }
        turn.partition.succeeded(Work::Upload);
        turn.partition.succeeded(Work::Delete);
        turn.partition.schedule.lock().verified = None;
        accepted
            .iter()
            .for_each(|lost| turn.partition.was_read(lost));
        Ok(accepted)
    }
}

impl Turn<'_> {
    pub async fn commit_as_leader(&self, next: Manifest) -> Result<Arc<Manifest>, Error> {
        self.require_leadership().await?;
        self.commit(next).await
    }

    /// Turns the entries with absent objects into holes, and returns their offsets within `remote`.
    /// Records that the local log still has are uploaded again instead.
    async fn give_up_absent(
        &self,
        root: &mut Manifest,
        remote: &Range<Offset>,
    ) -> Result<Vec<Range<Offset>>, Error> {
        let mut accepted = Vec::new();
        for (entry, _) in self.shared.absent(&self.partition, root).await? {
            let undecided = self.undecided(root, &entry).await?;
            let start = entry.base.max(root.log_start);
            let lost = start.max(remote.start)..entry.end.min(remote.end);
            accepted.extend((!lost.is_empty()).then_some(lost));
            let is_local = entry.end > remote.end;
            if is_local {
                self.truncate_local(root, start, remote).await?;
            }
            let offsets = entry.base..entry.end.min(remote.end);
            match root.holes.last_mut() {
                _ if offsets.is_empty() => {}
                Some(last) if last.offsets.end == offsets.start && undecided.is_empty() => {
                    last.offsets.end = offsets.end;
                }
                _ => root.holes.push(Hole { offsets, undecided }),
            }
            if is_local {
                break;
            }
        }
        self.shared.recount(&self.partition, root).await?;
        Ok(accepted)
    }

    /// Removes the records from `start` on, so that the next uploads copy the local ones again.
    pub async fn truncate_local(
        &self,
        root: &mut Manifest,
        start: Offset,
        remote: &Range<Offset>,
    ) -> Result<(), Error> {
        self.shared.truncate(&self.partition, root, start).await?;
        root.vacant_to = remote.end;
        if root.entries.is_empty() {
            root.log_start = root.log_start.max(remote.end);
        }
        Ok(())
    }

    /// Returns the transactions that are open before a lost entry, and that it may have aborted.
    async fn undecided(
        &self,
        root: &Manifest,
        lost: &Entry,
    ) -> Result<Vec<OpenTransaction>, Error> {
        let Some(from) = lost.aborts_from else {
            return Ok(Vec::new());
        };
        let reader = self.tier.reader(&self.partition, &Arc::new(root.clone()));
        let mut walk = self.shared.walk(&self.partition, root, from..lost.base);
        let mut changes = TransactionChanges::default();
        while let Some(segment) = walk.next_segment().await? {
            let chunks = reader.chunks(&segment).await?;
            let chunks = chunks_from(&chunks, from);
            for index in 0..chunks.len() {
                for batch in reader.batches(&segment, &chunks[index..]).await? {
                    changes.observe(&batch);
                }
            }
        }
        let mut open = changes.apply(&[]);
        // An earlier hole can hide the marker between two transactions of a producer.
        let has_hole = root
            .holes
            .iter()
            .any(|hole| overlap(&hole.offsets, &(from..lost.base)));
        open.retain(|open| has_hole || open.first >= from);
        if lost.is_page() || open.is_empty() {
            return Ok(open);
        }
        // A segment that has lost only its `.log` still lists its aborts.
        let meta = match self.shared.meta(&self.partition, lost).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => return Ok(open),
            meta => meta?,
        };
        open.retain_mut(|open| {
            let aborted = meta
                .aborted
                .iter()
                .find(|txn| txn.producer == open.producer);
            open.first = aborted.map_or(lost.base, |txn| txn.first_offset);
            open.first < lost.base
        });
        Ok(open)
    }

    /// Bisects for the first offset at which the store has a record that the local log lacks.
    async fn first_difference(
        &self,
        manifest: &Arc<Manifest>,
        remote_end: Offset,
    ) -> Result<Offset, Error> {
        let mut unknown = self.source.log().local_start()..self.source.log_end().min(remote_end);
        while !unknown.is_empty() {
            let middle = unknown.start + (unknown.end - unknown.start) / 2;
            if self.differs(manifest, middle).await? {
                unknown.end = middle;
            } else {
                unknown.start = middle + 1;
            }
        }
        Ok(unknown.end)
    }
}

impl Shared {
    /// Compares all entries of a manifest with a listing. Returns those that can't be read because
    /// an object is missing or has another size.
    pub(crate) async fn absent(
        &self,
        partition: &Partition,
        manifest: &Manifest,
    ) -> Result<Vec<(Entry, Error)>, Error> {
        let mut absent = Vec::new();
        if manifest.entries.is_empty() {
            return Ok(absent);
        }
        let prefix = self.store.store.prefix();
        let folder = layout::partition_prefix(prefix, &partition.topic, partition.id);
        let sizes = self.sizes(&folder).await?;
        let mut walk = self.walk(partition, manifest, ALL);
        while let Some(entry) = walk.pop() {
            match self.check_listed(partition, &entry, &sizes) {
                Err(error) => absent.push((entry, error)),
                Ok(()) if entry.is_page() => walk.open(&entry).await?,
                Ok(()) => {}
            }
        }
        Ok(absent)
    }

    pub(crate) async fn sizes(&self, folder: &Path) -> Result<Sizes, Error> {
        let listed = self.store.list(folder).await?.into_iter();
        Ok(listed.map(|one| (one.location, one.size)).collect())
    }

    /// Checks that `sizes` has the objects that a read of the entry needs.
    pub(crate) fn check_listed(
        &self,
        partition: &Partition,
        entry: &Entry,
        sizes: &Sizes,
    ) -> Result<(), Error> {
        for (kind, expected) in entry.objects() {
            if matches!(kind, Kind::Meta | Kind::Chunks) && !self.needs_meta(entry) {
                continue;
            }
            let path = self.object_path(partition, &entry.object(kind));
            let found = *sizes.get(&path).ok_or_else(|| StoreError::Missing {
                object: path.to_string(),
                store: self.store.store.name().to_owned(),
            })?;
            if found != expected {
                let problem = format!("it has {found} bytes; expected {expected}");
                return Err(Error::corrupt(&path, problem));
            }
        }
        Ok(())
    }
}

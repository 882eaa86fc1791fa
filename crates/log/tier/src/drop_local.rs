//! Drops local segments, each only after this node has found its records in the store.

use crate::entry::Entry;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::Manifest;
use crate::plan;
use crate::source::SegmentSource;
use crate::state::Work;
use crate::tier::Tier;
use crate::turn::Turn;
use futures::{StreamExt, TryStreamExt};
use millstream_types::Offset;

/// Objects of a partition whose sizes are requested at the same time.
const CHECKS_MAX: usize = 8;

impl Tier {
    /// Drops every local segment of a leader that is in the store, regardless of local retention.
    /// Returns the number of freed bytes.
    ///
    /// # Errors
    /// Errors of the disk and the store; [`Error::Unreadable`] if a copy has left the store.
    pub async fn drop_local(&self, source: &dyn SegmentSource) -> Result<u64, Error> {
        let turn = self.turn(source);
        let _writer = turn.partition.writer.lock().await;
        let manifest = turn.checked_manifest().await?;
        let (end, bytes) = turn.oldest_uploaded(&manifest, u64::MAX).await?;
        if bytes == 0 || !turn.still_leads().await {
            return Ok(0);
        }
        turn.drop_verified(&manifest, end).await?;
        Ok(bytes)
    }

    /// Drops the oldest uploaded segments of a leader or a follower until `bytes` are free. It does
    /// not wait for a turn in progress. Returns the number of freed bytes.
    ///
    /// # Errors
    /// See [`Tier::drop_local`].
    pub async fn drop_uploaded(
        &self,
        source: &dyn SegmentSource,
        bytes: u64,
    ) -> Result<u64, Error> {
        if source.log().segment_count() < 2 {
            return Ok(0);
        }
        let turn = self.turn(source);
        let _pins = turn.partition.pins.lock().await;
        let manifest = match turn.verified_manifest() {
            Some(manifest) => manifest,
            None => self.0.reload(&turn.partition).await?,
        };
        let (end, bytes) = turn.oldest_uploaded(&manifest, bytes).await?;
        if bytes == 0 || end > source.stable_end() {
            return Ok(0);
        }
        turn.check_same_record(&manifest, end + -1).await?;
        turn.drop_verified(&manifest, end).await?;
        Ok(bytes)
    }

    /// Drops the local segments of a follower below `leader_start`, the first local offset of its
    /// leader, if this node finds them in the store. Returns their number. After a failure it does
    /// nothing until the retry delay is over.
    ///
    /// # Errors
    /// [`Error::NotShared`]; errors of the store and the disk.
    pub async fn follow(
        &self,
        source: &dyn SegmentSource,
        leader_start: Offset,
    ) -> Result<usize, Error> {
        let turn = self.turn(source);
        turn.partition.succeeded(Work::Upload);
        turn.partition.succeeded(Work::Delete);
        self.repeat_failed_read(&turn.partition).await;
        let bases = source.log().segment_bases(source.log().local_start() + 1);
        let Some(end) = bases.into_iter().rfind(|base| *base <= leader_start) else {
            return turn.record(Work::Follow, Ok(0));
        };
        if !turn.is_due(Work::Follow) {
            return Ok(0);
        }
        let _writer = turn.partition.writer.lock().await;
        let dropped = async {
            let manifest = self.0.reload(&turn.partition).await?;
            turn.drop_verified(&manifest, end).await
        };
        turn.record(Work::Follow, dropped.await)
    }
}

impl Turn<'_> {
    /// Applies `local.retention.*`, and returns the number of dropped segments.
    pub async fn retain_local(&self) -> Result<usize, Error> {
        let Some(manifest) = self.verified_manifest() else {
            return Ok(0);
        };
        let end = plan::local_end(
            &self.source.closed_segments().await?,
            manifest.end().unwrap_or(Offset::ZERO),
            self.source.local_bytes(),
            (&self.source.config(), self.shared.retention_time()),
        );
        match end {
            Some(end) if self.still_leads().await => self.drop_verified(&manifest, end).await,
            _ => Ok(0),
        }
    }

    /// Returns the end and the size of the oldest uploaded segments that have `wanted` bytes.
    async fn oldest_uploaded(
        &self,
        manifest: &Manifest,
        wanted: u64,
    ) -> Result<(Offset, u64), Error> {
        let mut end = Offset::ZERO;
        let mut bytes = 0;
        for segment in self.source.closed_segments().await? {
            if bytes < wanted && Some(segment.next) <= manifest.end() {
                end = segment.next;
                bytes += segment.size;
            }
        }
        Ok((end, bytes))
    }

    /// Drops the local segments below `end` after a check that their objects exist, and that the
    /// manifest is durable. Returns their number.
    async fn drop_verified(&self, manifest: &Manifest, end: Offset) -> Result<usize, Error> {
        let offsets = self.source.log().local_start()..end;
        if let Some(lacking) = manifest.lacks(&offsets) {
            return Err(Error::NotShared {
                partition: self.partition.name.clone(),
                offset: lacking.start,
                store: self.tier.store_name().to_owned(),
            });
        }
        let walk = self.shared.walk(&self.partition, manifest, offsets);
        let mut checks = Vec::new();
        for segment in walk.segments().await? {
            checks.push(self.check_size(segment));
        }
        let checks = futures::stream::iter(checks).buffered(CHECKS_MAX);
        checks.try_collect::<()>().await?;
        let manifests = self.shared.manifests(&self.partition);
        self.shared.store.sync_names(&manifests).await?;
        self.source.delete_local_before(end).await
    }

    async fn check_size(&self, segment: Entry) -> Result<(), Error> {
        let path = self
            .shared
            .object_path(&self.partition, &segment.object(Kind::Log));
        let error = match self.shared.store.size(&path).await {
            Ok(found) if found == segment.bytes => return Ok(()),
            Ok(found) => Error::corrupt(
                path,
                format!("it has {found} bytes; expected {}", segment.bytes),
            ),
            Err(error) => error.into(),
        };
        Err(self.partition.unreadable(segment.offsets(), error))
    }
}

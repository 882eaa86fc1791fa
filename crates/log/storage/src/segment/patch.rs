//! Repair of damaged bytes with the batches of another replica.
//!
//! Replicas store the same bytes for a batch, so a copy is written over the damage. No position
//! changes, the indexes stay valid, and a crash in between leaves only the same damage.

use super::{Damage, Segment};
use crate::epochs::Epochs;
use crate::error::Error;
use bytes::Bytes;
use millstream_record::{Batch, check_stored};
use millstream_types::Offset;
use std::ops::Range;
use std::sync::Arc;

/// Size of the batches of one [`Intact`], unless its first batch is larger.
pub const INTACT_BYTES: usize = 4 << 20;

/// The first intact batches in a range of offsets.
#[derive(Debug, Clone, Default)]
pub struct Intact {
    /// Empty if the log has no intact batch in the range.
    pub batches: Vec<Batch>,
    /// Set if damaged or missing records may have been left out.
    pub skips_damage: bool,
}

impl Intact {
    /// Reads from segments that are in log order.
    pub(crate) async fn read(
        segments: &[Arc<Segment>],
        offsets: &Range<Offset>,
    ) -> Result<Self, Error> {
        let mut intact = Self::default();
        for segment in segments {
            segment.read_intact(offsets, &mut intact).await?;
        }
        Ok(intact)
    }

    /// Returns the bytes that belong at the start of `damage`, if these batches are known to be the
    /// damaged ones.
    ///
    /// Two logs have the same record at an offset if its leader epoch is the same. Replicas compact
    /// on their own, so a copy from a compacted log must also have the size of the damage.
    /// Otherwise it could bring back a deleted key, or lack a tombstone.
    pub(crate) fn patch_for(
        &self,
        damage: &Damage,
        epochs: &Epochs,
        is_compacted: bool,
    ) -> Option<Bytes> {
        let room = usize::try_from(damage.bytes.end - damage.bytes.start).ok()?;
        let mut patch = Vec::new();
        let mut next = damage.offsets.start;
        let mut has_gaps = false;
        for batch in &self.batches {
            if batch.base_offset() < next
                || batch.next_offset() > damage.offsets.end
                || epochs.at(batch.base_offset()) != Some(batch.partition_leader_epoch())
            {
                break;
            }
            has_gaps |= batch.base_offset() > next || batch.record_count() == 0;
            next = batch.next_offset();
            patch.extend_from_slice(batch.bytes());
        }
        let is_prefix = !is_compacted && !has_gaps && patch.len() < room;
        (!patch.is_empty() && (patch.len() == room || is_prefix)).then(|| patch.into())
    }
}

impl Segment {
    /// Writes `patch` at the start of `damage`, and checks the range again. Returns whether the
    /// damage has become smaller.
    pub async fn patch(&self, damage: &Damage, patch: Bytes) -> Result<bool, Error> {
        let start = damage.bytes.start;
        let stored = self.log.read_at(start, patch.len()).await;
        // A wrong leader epoch makes the batches after it look damaged.
        if stored.map_err(Error::io("read", &self.path))? == patch {
            return Ok(false);
        }
        let written = self.log.write_at(start, patch).await;
        written.map_err(Error::io("write", &self.path))?;
        self.sync_log().await?;
        let from = (start, damage.offsets.start);
        let left = self.find_damage(from, damage.bytes.end, self.extent(), None);
        let left = left.await?.unwrap_or_default();
        let is_smaller = left.first().is_none_or(|first| first.bytes.start > start);
        let mut damages = self.damages.lock();
        damages.retain(|known| !damage.bytes.contains(&known.bytes.start));
        damages.extend(left);
        damages.sort_by_key(|known| known.bytes.start);
        Ok(is_smaller)
    }

    /// Returns the known damage in file order.
    pub fn damages(&self) -> Vec<Damage> {
        self.damages.lock().clone()
    }

    /// Fills `intact` from this segment, unless it has batches already.
    async fn read_intact(&self, offsets: &Range<Offset>, intact: &mut Intact) -> Result<(), Error> {
        let extent = self.extent();
        let mut from = offsets.start.max(self.base);
        while intact.batches.is_empty() && from < offsets.end.min(extent.next) {
            self.check_near(from, INTACT_BYTES).await?;
            if let Some(damage) = self.damage_at(from) {
                intact.skips_damage = true;
                from = damage.offsets.end;
                continue;
            }
            let place = self.position_of(from).await?;
            let Some(place) = place.filter(|place| place.base < offsets.end) else {
                break;
            };
            let damage = self.damage_from(&place);
            let end = damage.map_or(extent.size, |damage| damage.bytes.start);
            let len = end.saturating_sub(place.position);
            let len = len.min(place.size.max(INTACT_BYTES as u64));
            let len = usize::try_from(len).unwrap_or(INTACT_BYTES);
            let bytes = self.log.read_at(place.position, len).await;
            intact.batches = check_stored(bytes.map_err(Error::io("read", &self.path))?).0;
            intact.batches.retain(|one| one.base_offset() < offsets.end);
            intact.skips_damage |= intact.batches.is_empty();
            from = place.next;
        }
        Ok(())
    }
}

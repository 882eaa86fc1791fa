//! Changes to the tree of a manifest. They change only the root in memory, because the backup's
//! copies and earlier roots share its pages.

use crate::entry::Entry;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::{Live, Manifest, Page};
use crate::state::Partition;
use crate::tier::Shared;
use crate::walk::ALL;
use millstream_record::crc32c;
use millstream_types::Offset;

impl Shared {
    /// Moves the oldest entries of the highest full level into new pages. A level is full with the
    /// entries of two pages, so the newest entries always stay in the root. Returns whether a level
    /// was full.
    pub(crate) async fn fold(
        &self,
        partition: &Partition,
        root: &mut Manifest,
    ) -> Result<bool, Error> {
        let size = self.config.page_entries;
        let levels = Vec::from_iter(root.entries.chunk_by(|one, next| one.level == next.level));
        let Some(full) = levels.into_iter().find(|level| level.len() >= 2 * size) else {
            return Ok(false);
        };
        let start = root.entries.partition_point(|one| one.base < full[0].base);
        let folded = start..start + (full.len() / size - 1) * size;
        let mut pages = Vec::new();
        for entries in root.entries[folded.clone()].chunks(size) {
            let content = Page::encode(entries);
            let sum = entries.iter().copied().reduce(Entry::followed_by);
            let page = Entry {
                id: self.unique_id(),
                level: entries[0].level + 1,
                // With its own end, the page of a failed commit would lie behind `swept_to`.
                name_end: root.end(),
                index_bytes: content.len() as u64,
                crc32c: crc32c(&[&content]),
                ..sum.unwrap_or_default()
            };
            self.put_object(partition, page.object(Kind::Page), content)
                .await?;
            pages.push(page);
        }
        root.entries.splice(folded, pages);
        Ok(true)
    }

    /// Raises the log start, and removes the entries below it from the root.
    pub(crate) async fn start_at(
        &self,
        partition: &Partition,
        root: &mut Manifest,
        start: Offset,
    ) -> Result<(), Error> {
        let start = start.max(root.log_start);
        let was_covered = root.start().is_some_and(|first| first <= start);
        root.log_start = start;
        root.entries.retain(|entry| entry.end > start);
        if was_covered {
            root.skip_leading_gap();
        }
        root.holes.retain(|hole| hole.offsets.end > start);
        let begun = root.epochs.partition_point(|(_, first)| *first <= start);
        root.epochs.drain(..begun.saturating_sub(1));
        if root.live.oldest.is_some_and(|oldest| oldest.end <= start) {
            self.recount(partition, root).await?;
        }
        Ok(())
    }

    /// Removes the records from `end` on. The entries of a page that reaches beyond `end` move back
    /// into the root.
    pub(crate) async fn truncate(
        &self,
        partition: &Partition,
        root: &mut Manifest,
        end: Offset,
    ) -> Result<(), Error> {
        let before = root.end();
        let was_covered = root.start() == Some(root.log_start);
        while let Some(last) = root.entries.pop_if(|last| last.end > end) {
            if last.base.max(root.log_start) >= end || root.is_in_hole(&last) {
                continue;
            }
            if last.is_page() {
                let entries = self.page(partition, &last).await?;
                let live = entries.iter().filter(|entry| entry.end > root.log_start);
                root.entries.extend(live);
            } else {
                root.entries.push(last.ended_at(end));
            }
        }
        if was_covered {
            root.skip_leading_gap();
        }
        root.end_holes_at(end);
        root.log_start = root.log_start.min(end);
        root.swept_to = root.swept_to.min(end);
        root.vacant_to = end;
        root.epochs.retain(|(_, first)| *first < end);
        root.open.retain(|open| open.first < end);
        if root.end() != before {
            self.recount(partition, root).await?;
        }
        Ok(())
    }

    /// Updates [`Manifest::live`].
    pub(crate) async fn recount(
        &self,
        partition: &Partition,
        root: &mut Manifest,
    ) -> Result<(), Error> {
        let total = self.walk(partition, root, ALL).total().await?;
        let is_live = |one: &Entry| {
            one.end > root.log_start && Some(one.end) <= root.end() && !root.is_in_hole(one)
        };
        let oldest = match root.live.oldest.filter(is_live) {
            None => self.walk(partition, root, ALL).next_segment().await?,
            known => known,
        };
        root.live = Live {
            segments: total.segments,
            bytes: total.bytes,
            oldest,
        };
        Ok(())
    }
}

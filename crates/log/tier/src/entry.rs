//! Entries of a manifest. An entry describes a segment, or a *page*: an immutable object with the
//! entries of the next lower level. The entry of a page sums up all segments below it, so that a
//! search can skip the page without reading it.

use crate::flat::Flat;
use crate::layout::{self, Kind, Name};
use millstream_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use uuid::Uuid;

/// A segment or a page in the object store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Unique id of the upload.
    pub id: Uuid,
    /// 0 for a segment, 1 for a page of segments, 2 for a page of such pages, and so on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub level: u8,
    /// First offset. The first batch can begin before it.
    pub base: Offset,
    /// Offset after the last record.
    pub end: Offset,
    /// End in the names of its objects, if that is later than `end`: a truncated segment keeps its
    /// name, and a page has the end of the manifest that first named it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name_end: Option<Offset>,
    /// Set if the backup has uploaded the segment, into its own folder.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_backup: bool,
    pub segments: usize,
    pub records: u64,
    /// Size of the `.log` objects.
    pub bytes: u64,
    /// Size of the `.meta` or `.page` object.
    pub index_bytes: u64,
    /// CRC-32C of the `.log` or `.page` object.
    pub crc32c: u32,
    pub min_timestamp: TimestampMs,
    /// Largest timestamp, -1 if no record has one.
    pub max_timestamp: TimestampMs,
    /// Time of the last upload.
    pub uploaded: TimestampMs,
    /// Time at which all records had arrived. The backup and earlier releases do not store it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arrived: Option<TimestampMs>,
    /// Set if a segment has records, but no timestamps.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_undated: bool,
    /// First offset of the transactions that its markers abort.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aborts_from: Option<Offset>,
    /// Set if a segment has the producer snapshot at its end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_snapshot: bool,
    /// Set for a segment of a release before 0.3. `index_bytes` is then the size of its `.chunks`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub flat: Option<Flat>,
}

impl Entry {
    #[must_use]
    pub const fn offsets(&self) -> Range<Offset> {
        self.base..self.end
    }

    pub(crate) const fn is_page(&self) -> bool {
        self.level > 0
    }

    /// Returns a time at which all records had arrived.
    pub(crate) fn arrival(&self) -> TimestampMs {
        self.arrived.unwrap_or(self.uploaded)
    }

    /// Time from which `retention.ms` counts by Kafka's rule. As on the local disk, records without
    /// timestamps expire by the time of their write.
    pub(crate) fn retention_time(&self) -> TimestampMs {
        if self.is_undated {
            self.uploaded.max(self.max_timestamp)
        } else {
            self.max_timestamp
        }
    }

    pub(crate) fn name(&self) -> Name {
        let flat_end = self.flat.map(|_| self.base);
        Name {
            base: self.base,
            end: flat_end.or(self.name_end).unwrap_or(self.end),
            id: self.id,
        }
    }

    /// Name of one of its objects, relative to the partition.
    pub(crate) fn object(&self, kind: Kind) -> String {
        if self.is_backup {
            self.name().object(layout::BACKUP, kind)
        } else {
            self.name().object(layout::SEGMENTS, kind)
        }
    }

    /// Its objects with their sizes.
    pub(crate) fn objects(&self) -> Vec<(Kind, u64)> {
        if self.is_page() {
            vec![(Kind::Page, self.index_bytes)]
        } else if let Some(flat) = self.flat {
            let mut objects = vec![(Kind::Log, self.bytes), (Kind::Chunks, self.index_bytes)];
            objects.extend(
                self.aborts_from
                    .and(Some((Kind::TxnIndex, flat.aborts_bytes))),
            );
            objects
        } else {
            vec![(Kind::Log, self.bytes), (Kind::Meta, self.index_bytes)]
        }
    }

    /// CRC-32C of one of its objects, unless that has its own.
    pub(crate) fn crc32c_of(&self, kind: Kind) -> Option<u32> {
        match kind {
            Kind::Log | Kind::Page => Some(self.crc32c),
            Kind::TxnIndex => self.flat.map(|flat| flat.aborts_crc32c),
            Kind::Meta | Kind::Chunks | Kind::Snapshot | Kind::Copy => None,
        }
    }

    /// Sums up this entry and the following one. The result names no object.
    pub(crate) fn followed_by(self, next: Self) -> Self {
        let has_arrival = self.arrived.is_some() || next.arrived.is_some();
        Self {
            base: self.base,
            end: next.end,
            segments: self.segments + next.segments,
            records: self.records + next.records,
            bytes: self.bytes + next.bytes,
            min_timestamp: self.min_timestamp.min(next.min_timestamp),
            max_timestamp: self.max_timestamp.max(next.max_timestamp),
            uploaded: self.uploaded.max(next.uploaded),
            arrived: has_arrival.then(|| self.arrival().max(next.arrival())),
            is_undated: self.is_undated || next.is_undated,
            aborts_from: self.aborts_from.into_iter().chain(next.aborts_from).min(),
            has_snapshot: self.has_snapshot || next.has_snapshot,
            ..Self::default()
        }
    }

    /// This segment without the records from `end` on, which stay in its objects.
    pub(crate) fn ended_at(self, end: Offset) -> Self {
        Self {
            end,
            name_end: self.name_end.or(Some(self.end)),
            records: self.records.min((end - self.base).unsigned_abs()),
            has_snapshot: false,
            ..self
        }
    }
}

pub(crate) fn overlap(one: &Range<Offset>, other: &Range<Offset>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

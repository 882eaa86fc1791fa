//! Decodes the records of a batch one by one or as columns. Each batch is decompressed once.

use crate::batch::{Batch, TimestampType};
use crate::codec::Limits;
use crate::columns::Columns;
use crate::error::Error;
use crate::walk::{self, RawRecord, RecordRef};
use bytes::Bytes;
use millstream_types::{Offset, TimestampMs};

/// Maximum size of a column's data, limited by its `u32` positions.
const COLUMN_BYTES_MAX: usize = u32::MAX as usize;

impl Batch {
    /// Decodes the records as columns.
    ///
    /// # Errors
    /// Fails if the records cannot be decompressed within the limits or cannot be parsed.
    pub fn records(&self, limits: &Limits) -> Result<Columns, Error> {
        let mut columns = Columns::default();
        columns.append_batch(self, self.base_offset(), limits)?;
        Ok(columns)
    }

    /// Calls `visit` with each record in order.
    ///
    /// # Errors
    /// The errors of [`Batch::records`]. The records before an invalid one have been visited.
    pub fn for_each_record(
        &self,
        limits: &Limits,
        mut visit: impl FnMut(RecordRef<'_>),
    ) -> Result<(), Error> {
        self.visit(&self.decompressed_payload(limits)?, |_, record| {
            visit(record)
        })
    }

    /// Returns offset and timestamp of the first record at or after `start` with a timestamp of at
    /// least `time`.
    ///
    /// The broker does not validate compressed records, so they may be unreadable. The result is
    /// then the start of the batch.
    #[must_use]
    pub fn find_by_timestamp(
        &self,
        start: Offset,
        time: TimestampMs,
    ) -> Option<(Offset, TimestampMs)> {
        let mut found = None;
        let read = self.for_each_record(&Limits::default(), |record| {
            if found.is_none() && record.offset >= start && record.timestamp >= time {
                found = Some((record.offset, record.timestamp));
            }
        });
        let batch_start = || (self.base_offset().max(start), self.max_timestamp());
        found.or_else(|| {
            (read.is_err() && self.max_timestamp() >= time && self.next_offset() > start)
                .then(batch_start)
        })
    }

    /// Returns the decompressed records.
    pub(crate) fn decompressed_payload(&self, limits: &Limits) -> Result<Bytes, Error> {
        if usize::try_from(self.record_count()).is_ok_and(|count| count > limits.records_max) {
            return Err(Error::TooManyRecords {
                record_count: self.record_count(),
                limit: limits.records_max,
            });
        }
        self.codec()
            .decompress(&self.payload(), limits.decompressed_bytes_max)
    }

    /// Calls `visit` with each record in `plain`, in raw and in decoded form.
    pub(crate) fn visit<'p>(
        &self,
        plain: &'p [u8],
        mut visit: impl FnMut(RawRecord<'p>, RecordRef<'p>),
    ) -> Result<(), Error> {
        let record_count = self.record_count();
        let last_offset_delta = self.last_offset_delta();
        let count = usize::try_from(record_count).map_err(|_| Error::Counts {
            record_count,
            last_offset_delta,
        })?;
        let append_time = match self.timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(self.max_timestamp()),
        };
        let base_offset = self.base_offset().0;
        let base_timestamp = self.base_timestamp().0;
        let mut rest = plain;
        let mut lowest = 0;
        for index in 0..count {
            let raw = walk::next(&mut rest, index)?;
            if raw.offset_delta < lowest || raw.offset_delta > i64::from(last_offset_delta) {
                return Err(Error::Record {
                    index,
                    problem: "its offset delta is out of order",
                });
            }
            lowest = raw.offset_delta + 1;
            let record = RecordRef {
                offset: Offset(base_offset.saturating_add(raw.offset_delta)),
                timestamp: append_time.unwrap_or(TimestampMs(
                    base_timestamp.saturating_add(raw.timestamp_delta),
                )),
                key: raw.key,
                value: raw.value,
                headers: raw.headers,
            };
            visit(raw, record);
        }
        if rest.is_empty() {
            Ok(())
        } else {
            Err(Error::Trailing {
                bytes: rest.len(),
                record_count: count,
            })
        }
    }
}

impl Columns {
    /// Adds the records of a batch from offset `from` on. Invalid UTF-8 in header names, which
    /// Kafka allows, is replaced as in Kafka's own client.
    ///
    /// # Errors
    /// The errors of [`Batch::records`]. The records before an invalid one have been added.
    pub fn append_batch(
        &mut self,
        batch: &Batch,
        from: Offset,
        limits: &Limits,
    ) -> Result<(), Error> {
        let plain = batch.decompressed_payload(limits)?;
        if self.payload_bytes().saturating_add(plain.len()) > COLUMN_BYTES_MAX {
            return Err(Error::TooLarge {
                bytes: self.payload_bytes() + plain.len(),
                limit: COLUMN_BYTES_MAX,
                option: "bytes of one set of columns",
            });
        }
        batch.visit(&plain, |_, record| {
            if record.offset < from {
                return;
            }
            self.offsets.push(record.offset.0);
            self.timestamps.push(record.timestamp.0);
            self.keys.push(record.key);
            self.values.push(record.value);
            self.headers.push_raw(record.headers);
        })
    }
}

//! Sends the rows of a query, at once or in parts.

use crate::error::{Error, code};
use crate::message::Formats;
use crate::values::{Column, Values, types};
use crate::wire::{Writer, replace_nul_bytes};
use arrow::array::timezone::Tz;
use bytes::BytesMut;
use futures::StreamExt;
use millstream_sql::{LeftOut, Rows};
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use std::ops::Range;

pub(super) struct Cursor {
    pub(super) columns: Vec<Column>,
    /// Start of the command tag, if these are the rows of `RETURNING`.
    pub(super) write_tag: Option<&'static str>,
    /// `None` after the last batch.
    rows: Option<Rows>,
    /// Columns of the current batch.
    batch: Vec<Values>,
    unsent: Range<usize>,
    batch_count: u64,
    zone: Option<Tz>,
    /// Error of the query. A held cursor repeats it, so that its rows do not seem complete.
    failure: Option<Error>,
}

impl Cursor {
    pub(super) fn new(columns: Vec<Column>, rows: Rows, zone: Option<&str>) -> Self {
        Self {
            columns,
            write_tag: None,
            rows: Some(rows),
            batch: Vec::new(),
            unsent: 0..0,
            batch_count: 0,
            zone: zone.and_then(|name| name.parse().ok()),
            failure: None,
        }
    }

    /// Sends at most `rows_max` rows, and returns their number.
    pub(super) async fn send(
        &mut self,
        writer: &mut Writer,
        formats: &Formats,
        rows_max: u64,
    ) -> Result<u64, Error> {
        let mut message = DataRow::new(BytesMut::new(), width(self.columns.len(), formats)?);
        let mut sent = 0;
        while sent < rows_max && self.read(writer, formats, &mut message.data).await? {
            writer.send(&message)?;
            writer.flush_if_full().await?;
            sent += 1;
        }
        Ok(sent)
    }

    /// Skips at most `rows_max` rows, and returns their number.
    pub(super) async fn skip(&mut self, writer: &mut Writer, rows_max: u64) -> Result<u64, Error> {
        let mut skipped = 0;
        while skipped < rows_max && self.next_row(writer).await?.is_some() {
            skipped += 1;
        }
        Ok(skipped)
    }

    /// Replaces `out` by the values of the next row. Returns whether there is one.
    pub(super) async fn read(
        &mut self,
        writer: &mut Writer,
        formats: &Formats,
        out: &mut BytesMut,
    ) -> Result<bool, Error> {
        let Some(row) = self.next_row(writer).await? else {
            return Ok(false);
        };
        out.clear();
        for (index, values) in self.batch.iter().enumerate() {
            values.write(row, formats.is_binary(index), out)?;
        }
        Ok(true)
    }

    async fn next_row(&mut self, writer: &mut Writer) -> Result<Option<usize>, Error> {
        if self.failure.is_none() {
            self.failure = self.fill(writer).await.err();
        }
        self.failure
            .clone()
            .map_or_else(|| Ok(self.unsent.next()), Err)
    }

    async fn fill(&mut self, writer: &mut Writer) -> Result<(), Error> {
        while self.unsent.is_empty()
            && let Some(rows) = &mut self.rows
        {
            // Encoding runs on an I/O thread, whose other connections must not wait for a long
            // result. A yield costs a system call, which a short one is spared.
            if self.batch_count > 1 {
                tokio::task::yield_now().await;
            }
            self.batch_count += 1;
            if let Some(batch) = rows.batches.next().await.transpose()? {
                let columns = rows.schema.fields().iter().zip(batch.columns());
                self.batch = columns
                    .take(self.columns.len())
                    .map(|(field, array)| Values::new(field, array, self.zone))
                    .collect::<Result<_, _>>()?;
                self.unsent = 0..batch.num_rows();
                continue;
            }
            warn_left_out(&(rows.left_out)(), writer)?;
            (self.rows, self.batch) = (None, Vec::new());
        }
        Ok(())
    }
}

pub(super) fn warn_left_out(left_out: &[LeftOut], writer: &mut Writer) -> Result<(), Error> {
    for one @ LeftOut { topic, records, .. } in left_out {
        let count = one.field_warning().unwrap_or_else(|| format!(
            "records of {topic:?} that do not match its schema were left out: {records}; they are in \"{topic}$quarantine\""
        ));
        writer.warn(&match one.caveat() {
            Some(caveat) => format!("{count}; {caveat}"),
            None => count,
        })?;
    }
    Ok(())
}

pub(super) fn description(columns: &[Column], formats: &Formats) -> Result<RowDescription, Error> {
    width(columns.len(), formats)?;
    let field = |(
        index,
        Column {
            name,
            data_type,
            modifier,
        },
    ): (usize, &Column)| {
        let format = formats.is_binary(index).into();
        FieldDescription::new(
            replace_nul_bytes(name),
            0,
            0,
            data_type.oid(),
            types::size(data_type),
            *modifier,
            format,
        )
    };
    Ok(RowDescription::new(
        columns.iter().enumerate().map(field).collect(),
    ))
}

/// Checks and returns the number of columns.
pub(super) fn width(columns: usize, formats: &Formats) -> Result<i16, Error> {
    formats.check(columns)?;
    i16::try_from(columns).map_err(|_| {
        Error::new(
            code::LIMIT_EXCEEDED,
            format!(
                "the result has {} columns, and the limit is {}",
                columns,
                i16::MAX
            ),
        )
    })
}

//! Sends the rows of a query, at once or in parts.

use crate::error::{Error, code};
use crate::message::Formats;
use crate::values::{Column, Values, types};
use crate::wire::{Writer, replace_nul_bytes};
use bytes::BytesMut;
use futures::StreamExt;
use millstream_sql::{LeftOut, Rows};
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::CommandComplete;
use std::ops::Range;

pub(super) struct Cursor {
    pub(super) columns: Vec<Column>,
    /// `None` after the last batch.
    rows: Option<Rows>,
    /// Columns of the current batch.
    batch: Vec<Values>,
    unsent: Range<usize>,
}

impl Cursor {
    pub(super) fn new(columns: Vec<Column>, rows: Rows) -> Self {
        Self {
            columns,
            rows: Some(rows),
            batch: Vec::new(),
            unsent: 0..0,
        }
    }

    /// Sends the next `rows_max` rows, or all rows if `rows_max` is zero.
    pub(super) async fn send(
        &mut self,
        writer: &mut Writer,
        formats: &Formats,
        rows_max: u64,
    ) -> Result<(), Error> {
        let mut message = DataRow::new(BytesMut::new(), width(&self.columns, formats)?);
        let mut sent = 0;
        while rows_max == 0 || sent < rows_max {
            let Some(row) = self.next_row(writer).await? else {
                return writer.send(&CommandComplete::new(format!("SELECT {sent}")));
            };
            message.data.clear();
            for (index, values) in self.batch.iter().enumerate() {
                values.write(row, formats.is_binary(index), &mut message.data)?;
            }
            writer.send(&message)?;
            writer.flush_if_full().await?;
            sent += 1;
        }
        writer.send(&PortalSuspended::new())
    }

    async fn next_row(&mut self, writer: &mut Writer) -> Result<Option<usize>, Error> {
        while self.unsent.is_empty()
            && let Some(rows) = &mut self.rows
        {
            // Encoding runs on an I/O thread, whose other connections must not wait for a long
            // result.
            tokio::task::yield_now().await;
            if let Some(batch) = rows.batches.next().await.transpose()? {
                let columns = rows.schema.fields().iter().zip(batch.columns());
                self.batch = columns
                    .map(|(field, array)| Values::new(field, array))
                    .collect::<Result<_, _>>()?;
                self.unsent = 0..batch.num_rows();
                continue;
            }
            warn_left_out(&(rows.left_out)(), writer)?;
            (self.rows, self.batch) = (None, Vec::new());
        }
        Ok(self.unsent.next())
    }
}

pub(super) fn warn_left_out(left_out: &[LeftOut], writer: &mut Writer) -> Result<(), Error> {
    for LeftOut { topic, records } in left_out {
        writer.warn(&format!(
            "records of {topic:?} that do not match its schema were left out: {records}; they are in \"{topic}$quarantine\""
        ))?;
    }
    Ok(())
}

pub(super) fn description(columns: &[Column], formats: &Formats) -> Result<RowDescription, Error> {
    width(columns, formats)?;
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
fn width(columns: &[Column], formats: &Formats) -> Result<i16, Error> {
    formats.check(columns.len())?;
    i16::try_from(columns.len()).map_err(|_| {
        Error::new(
            code::LIMIT_EXCEEDED,
            format!(
                "the result has {} columns, and the limit is {}",
                columns.len(),
                i16::MAX
            ),
        )
    })
}

//! Rows that a client sends for a topic, as with `COPY FROM`.

use crate::records::Collector;
use crate::transaction::{Change, Target};
use crate::{Statements, Transaction};
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use millstream_access::{Caller, Right};
use millstream_sql::{Error, Insert, RecordWriter, target_columns};

/// Collects rows for a transaction. Dropping it discards them.
pub struct Load {
    caller: Caller,
    target: Target,
    columns: Vec<FieldRef>,
    collector: Collector,
}

impl Load {
    pub(crate) fn start(
        statements: &Statements,
        caller: Caller,
        insert: &Insert,
        transaction: &Transaction,
    ) -> Result<Self, Error> {
        caller.require(Right::Write(&insert.topic))?;
        let topic = statements.changeable_topic(&insert.topic)?;
        let schemas = statements.streams.lookup.as_ref();
        let columns = target_columns(insert, schemas)?;
        let writer = RecordWriter::new(
            insert,
            &Schema::new(columns.clone()),
            schemas,
            &statements.forms,
        )?;
        let collector = statements.memory.collector(
            writer,
            (topic.partitions, &topic.configs),
            transaction.usage(),
        )?;
        Ok(Self {
            caller,
            target: Target {
                has_key: statements.has_key(&topic.name),
                topic,
                offsets: Vec::new(),
            },
            columns,
            collector,
        })
    }

    /// Returns the columns that each row must have.
    #[must_use]
    pub fn columns(&self) -> &[FieldRef] {
        &self.columns
    }

    /// Adds rows, whose values are cast to the types of the columns. After an error or a
    /// cancellation, the load must be dropped.
    pub async fn add(&mut self, rows: RecordBatch) -> Result<(), Error> {
        self.collector.add(&self.caller, rows).await
    }

    /// Adds the rows to the transaction with which the load has started, and returns their number.
    pub fn finish(self, transaction: &mut Transaction) -> usize {
        let count = self.collector.records.count;
        transaction.push(Change::appending(self.target, self.collector.records));
        count
    }
}

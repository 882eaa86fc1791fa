//! Rows that a client sends for a topic, as with `COPY FROM`.

use crate::Statements;
use crate::writes::Collector;
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use millstream_access::{Caller, Right};
use millstream_sql::{Error, Insert, RecordWriter, target_columns};
use millstream_task::TopicView;
use std::sync::Arc;

/// Collects rows, and writes all or none. Dropping it discards them.
pub struct Load {
    statements: Arc<Statements>,
    caller: Caller,
    topic: TopicView,
    columns: Vec<FieldRef>,
    collector: Collector,
}

impl Load {
    pub(crate) fn start(
        statements: Arc<Statements>,
        caller: Caller,
        insert: &Insert,
    ) -> Result<Self, Error> {
        caller.require(Right::Write(&insert.topic))?;
        let topic = statements.writable_topic(&insert.topic)?;
        let schemas = statements.streams.lookup.as_ref();
        let columns = target_columns(insert, schemas)?;
        let writer = RecordWriter::new(insert, &Schema::new(columns.clone()), schemas)?;
        let collector = statements
            .writes
            .collector(writer, (topic.partitions, &topic.configs));
        Ok(Self {
            statements,
            caller,
            topic,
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
        self.statements
            .writes
            .add(&self.caller, &mut self.collector, rows)
            .await
    }

    /// Writes the rows and returns their number.
    pub async fn commit(self) -> Result<usize, Error> {
        self.caller.require_not_revoked()?;
        self.caller.require(Right::Write(&self.topic.name))?;
        let guard = self.statements.lock_table(&self.topic).await?;
        self.statements
            .writes
            .commit(&self.topic, self.collector.records, guard)
            .await
    }
}

//! Rows that a client sends for a topic, as with `COPY FROM`.

use crate::permissions::Client;
use crate::records::{Collector, Records};
use crate::transaction::{Change, Target};
use crate::{Statements, Transaction};
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use millstream_access::{Caller, Right};
use millstream_record::KeySet;
use millstream_sql::{Error, Insert, RecordWriter, target_columns};
use std::sync::Arc;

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
        let pending = transaction.pending_tables();
        let target = statements.target(&insert.topic, &pending)?;
        let schemas = pending.schemas(statements.streams.lookup.clone());
        let columns = target_columns(insert, schemas.as_ref())?;
        let writer = RecordWriter::new(
            insert,
            &Schema::new(columns.clone()),
            schemas.as_ref(),
            &statements.forms,
        )?;
        let collector = statements.memory.collector(
            writer,
            (target.topic.partitions, &target.topic.configs),
            transaction.usage(),
        )?;
        Ok(Self {
            caller,
            target,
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

    /// Adds the rows to the transaction with which the load has started, or commits them by
    /// themselves. Returns their number.
    pub(crate) async fn finish(
        self,
        statements: &Statements,
        client: &Client,
        transaction: Option<&mut Transaction>,
    ) -> Result<usize, Error> {
        let records = self.collector.finish().await?;
        let target = &self.target;
        if let Some(transaction) = transaction {
            statements
                .add_loaded(client, target, &records, transaction)
                .await?;
            return Ok(records.count);
        }
        let mut attempts = statements.attempts(Some(&target.topic.name)).await;
        loop {
            let mut transaction = Transaction::default();
            statements
                .add_loaded(client, target, &records, &mut transaction)
                .await?;
            let result = statements.commit(client, transaction).await;
            if !attempts.go_on(result.as_ref().err()).await {
                return result.map(|()| records.count);
            }
        }
    }
}

impl Statements {
    async fn add_loaded(
        &self,
        client: &Client,
        target: &Target,
        records: &Arc<Records>,
        transaction: &mut Transaction,
    ) -> Result<(), Error> {
        let mut change = Change::appending(target.clone(), records.clone());
        if target.has_key {
            self.note_offsets(&mut change.target, transaction).await?;
            let earlier = transaction.all();
            self.check_new_keys(&client.caller, &change, earlier, &KeySet::default())
                .await?;
        }
        transaction.push(change);
        Ok(())
    }
}

//! `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE`, which add changes to a transaction, and `COMMIT`.

use crate::commits::{CONFLICT_BACKOFF, unknown_outcome};
use crate::permissions::Client;
use crate::queries::Destination;
use crate::records::{Records, Usage};
use crate::tables::require_sql_table;
use crate::transaction::{Change, Changes, Target};
use crate::{Statements, Transaction};
use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use arrow::util::display::array_value_to_string;
use futures::{StreamExt, TryStreamExt};
use millstream_access::{Caller, Right};
use millstream_sql::{
    EXCLUDED, Error, Insert, LeftOut, Modify, Outcome, RecordWriter, Request, Returning, Rows,
    Upsert, Write, batch_bytes, primary_key,
};
use millstream_task::TopicView;
use millstream_types::TopicConfig;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Size limit of the rows of `RETURNING`, which wait in memory until the statement has succeeded.
const RETURNED_BYTES_MAX: usize = 16 << 20;

/// A statement that changes rows. Its queries see the changes of the statements before it.
struct Writing<'a> {
    statements: &'a Statements,
    client: Client,
    request: Request,
    transaction: &'a mut Transaction,
    /// Rows that it has written.
    count: usize,
    left_out: Vec<LeftOut>,
    /// Rows of an `INSERT` before `ON CONFLICT` has changed or dropped them.
    proposed: Option<Arc<Change>>,
}

impl Statements {
    /// Runs a statement in a transaction of its own, and again after a conflict.
    pub(crate) async fn write_alone(
        &self,
        client: &Client,
        request: &Request,
        write: &Write,
    ) -> Result<Outcome, Error> {
        if let Write::Modify(modify) = write
            && let Some(topic) = modify.erased_topic()
        {
            return Box::pin(self.erase(client, request, topic, modify)).await;
        }
        let _turn = match write.table().filter(|table| self.has_key(table)) {
            Some(table) => Some(self.commits.take_turn(table).await),
            None => None,
        };
        let clock = &self.streams.clock;
        let deadline = clock.elapsed() + self.commits.time_max;
        let mut backoff = CONFLICT_BACKOFF;
        loop {
            let mut transaction = Transaction::default();
            let result = match self.write(client, request, write, &mut transaction).await {
                Ok(outcome) => self.commit(client, transaction).await.map(|()| outcome),
                Err(error) => Err(error),
            };
            if !matches!(result, Err(Error::ConcurrentUpdate { .. })) || clock.elapsed() > deadline
            {
                return result;
            }
            self.commits.back_off(&mut backoff).await;
        }
    }

    /// Adds the changes of a statement to a transaction. After an error, some may have been added.
    pub(crate) async fn write(
        &self,
        client: &Client,
        request: &Request,
        write: &Write,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let (client, request) = transaction.changes().show(client, request);
        let mut writing = Writing {
            statements: self,
            client,
            request,
            transaction,
            count: 0,
            proposed: None,
            left_out: Vec::new(),
        };
        if let Write::Returning(returning) = write {
            return writing.returning(returning).await.map(Outcome::Rows);
        }
        writing.run(write).await?;
        if let Write::Truncate(tables) = write {
            let message = format!("{}: all rows deleted", tables.join(", "));
            return Ok(crate::dispatch::done(write.tag(), message));
        }
        let count = writing.count;
        let table = write.table().unwrap_or_default();
        Ok(Outcome::Done {
            tag: format!("{} {count}", write.tag()),
            message: format!("{table}: {count} records appended"),
            left_out: writing.left_out,
            warning: None,
        })
    }

    /// Writes the changes of a transaction, if the caller may still make them.
    pub(crate) async fn commit(
        &self,
        client: &Client,
        transaction: Transaction,
    ) -> Result<(), Error> {
        let caller = &client.caller;
        let changes = transaction.changes();
        if changes.0.is_empty() {
            return Ok(());
        }
        let deletions = transaction.deletions();
        drop(transaction);
        let mut last = None;
        for one in changes.0.values() {
            let topic = &one.target().topic;
            if last.replace(topic.id) == Some(topic.id) {
                continue;
            }
            caller.require_not_revoked()?;
            caller.require(Right::Write(&topic.name))?;
            if self
                .streams
                .topics
                .topic(&topic.name)
                .is_none_or(|now| now.id != topic.id)
            {
                return Err(Error::UnknownTable {
                    table: topic.name.clone(),
                    hint: "it was dropped during the transaction, so no row was written".to_owned(),
                });
            }
            if one.truncated().is_some() {
                self.check_truncation(caller, topic)?;
            }
        }
        // Checking all partitions first leaves aborted records only after rare races. The client can
        // still cancel while the check waits for other writers.
        let checked = self.commits.check(&changes).await?;
        client.has_begun_commit.store(true, Ordering::Relaxed);
        if deletions.is_empty() {
            return self.commits.commit(changes, checked).await;
        }
        let commits = self.commits.clone();
        let committed = caller.perform_steps(|steps| async move {
            let written = commits.write_and_truncate(&changes, &checked).await;
            for (action, table) in deletions.iter().filter(|_| written.is_ok()) {
                steps.done(action, table);
            }
            Ok(written)
        });
        committed
            .await
            .map_err(|_| unknown_outcome("the node stops"))?
    }

    /// Converts all rows to records for a topic with these partitions and options.
    pub(crate) async fn collect(
        &self,
        caller: &Caller,
        (rows, writer): (&mut Rows, RecordWriter),
        topic: (i32, &BTreeMap<String, String>),
        usage: Usage,
    ) -> Result<Records, Error> {
        let mut collector = self.memory.collector(writer, topic, usage)?;
        while let Some(batch) = rows.batches.try_next().await? {
            collector.add(caller, batch).await?;
        }
        Ok(collector.records)
    }

    pub(crate) fn has_key(&self, table: &str) -> bool {
        !primary_key(table, self.streams.lookup.as_ref()).is_empty()
    }

    /// Checks that the records of a table without a key may be deleted.
    fn check_truncation(&self, caller: &Caller, topic: &TopicView) -> Result<(), Error> {
        let name = &topic.name;
        caller.require(Right::Delete(name))?;
        let policy = topic.configs.get("cleanup.policy");
        let obstacle = if policy.is_some_and(|policy| !policy.contains("delete")) {
            Some("its cleanup.policy keeps its records".to_owned())
        } else {
            let user = crate::drop_table::dependent(caller, name, &[]);
            user.map(|user| format!("{user} depends on it and would not see deletes"))
        };
        obstacle.map_or(Ok(()), |obstacle| {
            Err(Error::Unsupported {
                what: format!("TRUNCATE of {name:?}"),
                instead: format!(
                    "it has no primary key, and {obstacle}; use a table with a primary key"
                ),
            })
        })
    }
}

impl Writing<'_> {
    async fn run(&mut self, write: &Write) -> Result<(), Error> {
        match write {
            Write::Insert(insert) => {
                let target = self.target(&insert.topic).await?;
                self.insert(target, insert).await
            }
            Write::Upsert(upsert) => self.upsert(upsert).await,
            Write::Modify(modify) => self.modify(modify, write.tag() == "DELETE").await,
            Write::Truncate(tables) => {
                for table in tables {
                    self.truncate(table).await?;
                }
                Ok(())
            }
            Write::Returning(_) => Err(Error::Internal {
                reason: "a statement has RETURNING twice".to_owned(),
            }),
        }
    }

    /// Computes all rows before the commit, so that an error in them leaves the table unchanged.
    async fn returning(mut self, returning: &Returning) -> Result<Rows, Error> {
        let statements = self.statements;
        let mut changes = self.transaction.changes();
        let start = self.transaction.savepoint();
        self.run(&returning.write).await?;
        for change in self.transaction.since(start) {
            changes.add(EXCLUDED, change);
        }
        let (client, request) = changes.show(&self.client, &self.request);
        let query = returning.query(statements.streams.lookup.as_ref())?;
        let mut rows = statements
            .rows(&client, &request, &query, Destination::Client)
            .await?;
        let mut batches = Vec::new();
        let mut bytes = 0;
        while let Some(batch) = rows.batches.try_next().await? {
            bytes += batch_bytes(&batch);
            if bytes > RETURNED_BYTES_MAX {
                return Err(Error::TooComplex {
                    what: "rows after RETURNING with a size in bytes of",
                    value: bytes,
                    limit: RETURNED_BYTES_MAX,
                });
            }
            batches.push(batch);
        }
        if self.count > 1 && !matches!(returning.write, Write::Modify(_)) {
            let written = self.transaction.since(start);
            batches = in_insert_order(batches, written, self.proposed.as_deref()).await?;
        }
        let left_out = self.left_out;
        Ok(Rows {
            schema: rows.schema,
            batches: futures::stream::iter(batches).map(Ok).boxed(),
            left_out: Box::new(move || left_out.clone()),
        })
    }

    /// Finds a table. This must precede the reading of its schema and its rows.
    async fn target(&self, name: &str) -> Result<Target, Error> {
        let statements = self.statements;
        self.client.caller.require(Right::Write(name))?;
        let mut target = Target {
            topic: statements.changeable_topic(name)?,
            has_key: statements.has_key(name),
            offsets: Vec::new(),
        };
        if target.has_key {
            self.note_offsets(&mut target).await?;
            // Rows within these offsets can have a column that another node has just added.
            statements.other_nodes().catch_up().await;
        }
        Ok(target)
    }

    async fn note_offsets(&self, target: &mut Target) -> Result<(), Error> {
        let commits = &self.statements.commits;
        for partition in target.topic.topic_partitions() {
            let offsets = commits.settled(&target.topic.name, partition).await?;
            target.offsets.push(offsets);
        }
        Ok(())
    }

    async fn insert(&mut self, target: Target, insert: &Insert) -> Result<(), Error> {
        let change = self.records(target, insert).await?;
        self.count += change.records.count;
        self.transaction.push(change);
        Ok(())
    }

    async fn records(&mut self, target: Target, insert: &Insert) -> Result<Change, Error> {
        let statements = self.statements;
        let client = &self.client;
        let request = &insert.request(&self.request);
        let mut rows = statements
            .rows(client, request, &insert.query, Destination::Topic)
            .await?;
        let writer = RecordWriter::new(
            insert,
            &rows.schema,
            statements.forms.lookup(),
            &statements.forms,
        )?
        .with_time_zone(request.time_zone.clone());
        let topic = (target.topic.partitions, &target.topic.configs);
        let usage = self.transaction.usage();
        let records = statements
            .collect(&client.caller, (&mut rows, writer), topic, usage)
            .await?;
        for one in (rows.left_out)() {
            if self
                .left_out
                .iter()
                .all(|known| known.topic != one.topic || known.field != one.field)
            {
                self.left_out.push(one);
            }
        }
        Ok(Change::appending(target, records))
    }

    async fn modify(&mut self, modify: &Modify, deletes: bool) -> Result<(), Error> {
        if modify.erased_topic().is_some() {
            return Err(Error::Unsupported {
                what: format!(
                    "DELETE FROM {:?} in a transaction or with RETURNING",
                    modify.table
                ),
                instead: "an erasure can't be rolled back; send it alone, with autocommit"
                    .to_owned(),
            });
        }
        let target = self.target(&modify.table).await?;
        let insert = modify.to_insert(self.statements.streams.lookup.as_ref())?;
        let mut change = self.records(target, &insert).await?;
        change.deletes = deletes && change.records.count > 0;
        self.count += change.records.count;
        self.transaction.push(change);
        Ok(())
    }

    async fn upsert(&mut self, upsert: &Upsert) -> Result<(), Error> {
        let statements = self.statements;
        let schemas = statements.streams.lookup.as_ref();
        let target = self.target(&upsert.insert.topic).await?;
        if !upsert.has_key(schemas)? {
            return self.insert(target, &upsert.insert).await;
        }
        let changed_rows = upsert.changed_rows(schemas)?;
        let proposed = Arc::new(self.records(target.clone(), &upsert.insert).await?);
        let mut changes = self.transaction.changes();
        changes.add(EXCLUDED, &proposed);
        self.proposed = Some(proposed.clone());
        (self.client, self.request) = changes.show(&self.client, &self.request);
        if let Some(query) = upsert.repeated_key().filter(|_| proposed.records.count > 1) {
            self.refuse_repeated_key(&query).await?;
        }
        self.insert(target.clone(), &upsert.new_rows(schemas)?)
            .await?;
        if let Some(insert) = changed_rows {
            self.insert(target, &insert).await?;
            // A row that another writer adds or deletes between the two queries is in both or none.
            statements.commits.check(&Changes::of(&proposed)).await?;
        }
        Ok(())
    }

    async fn refuse_repeated_key(&self, query: &str) -> Result<(), Error> {
        let rows = self
            .statements
            .rows(&self.client, &self.request, query, Destination::Topic);
        let mut batches = rows.await?.batches;
        while let Some(batch) = batches.try_next().await? {
            if batch.num_rows() > 0 {
                let key = array_value_to_string(batch.column(0), 0).unwrap_or_default();
                let reason = format!(
                    "ON CONFLICT DO UPDATE command cannot affect row a second time: several rows have the key {key}; give each key once"
                );
                return Err(Error::Invalid { reason });
            }
        }
        Ok(())
    }

    /// Deletes the rows of a table with a key one by one, so that its readers see that.
    async fn truncate(&mut self, name: &str) -> Result<(), Error> {
        let statements = self.statements;
        let mut target = self.target(name).await?;
        require_sql_table(
            &target.topic,
            "TRUNCATE",
            "`millstream topic empty` deletes its records",
        )?;
        if target.has_key {
            let schemas = statements.streams.lookup.as_ref();
            let deletes = Modify::delete_all(name).to_insert(schemas)?;
            let mut change = self.records(target, &deletes).await?;
            change.truncates = true;
            self.transaction.push(change);
            return Ok(());
        }
        statements.check_truncation(&self.client.caller, &target.topic)?;
        let config = TopicConfig::parse(&target.topic.configs);
        if config.is_ok_and(|config| config.lake_enable && config.lake_retention_ms != 0) {
            self.client.warnings.lock().insert(format!(
                "the Iceberg table of {name:?} keeps the deleted rows as history, and other engines still see them; `millstream topic alter {name} --config lake.retention.ms=0` removes all rows that the log has deleted"
            ));
        }
        self.note_offsets(&mut target).await?;
        let records = statements.memory.no_records(self.transaction.usage())?;
        self.transaction.push(Change {
            target,
            records,
            truncates: true,
            deletes: false,
        });
        Ok(())
    }
}

/// Sorts the rows of `RETURNING`, which come by partition and offset, as the `INSERT` has given
/// them. ORMs match them with their objects by position.
async fn in_insert_order(
    batches: Vec<RecordBatch>,
    written: &[Arc<Change>],
    proposed: Option<&Change>,
) -> Result<Vec<RecordBatch>, Error> {
    let mut first_rows = BTreeMap::new();
    if let Some(proposed) = proposed {
        for place in proposed.records.places().await? {
            first_rows.entry(place.key).or_insert(place.row);
        }
    }
    let mut places = Vec::new();
    for change in written {
        places.extend(change.records.places().await?);
    }
    places.sort_by_key(|place| place.partition);
    let mut rows: Vec<(usize, usize)> = Vec::new();
    for (index, batch) in batches.iter().enumerate() {
        rows.extend((0..batch.num_rows()).map(|row| (index, row)));
    }
    // A function such as `unnest` gives any number of rows per record.
    if rows.len() != places.len() {
        return Ok(batches);
    }
    let mut pairs = Vec::from_iter(places.iter().zip(rows));
    pairs.sort_by_key(|(place, _)| first_rows.get(&place.key).copied().unwrap_or(place.row));
    let order = Vec::from_iter(pairs.into_iter().map(|(_, row)| row));
    let sorted = interleave_record_batch(&Vec::from_iter(&batches), &order);
    Ok(vec![sorted.map_err(|error| Error::Internal {
        reason: error.to_string(),
    })?])
}

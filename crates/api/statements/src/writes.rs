//! `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE`, which add changes to a transaction, and `COMMIT`.

use crate::commits::{CONFLICT_BACKOFF, Commits, unknown_outcome};
use crate::drop_table::Drops;
use crate::permissions::Client;
use crate::queries::Destination;
use crate::records::{Records, Usage};
use crate::tables::require_sql_table;
use crate::transaction::{Change, Changes, Target};
use crate::{Isolation, Savepoint, Statements, Transaction};
use arrow::array::{ArrayRef, BinaryArray, RecordBatch};
use arrow::compute::interleave_record_batch;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use futures::{FutureExt, StreamExt, TryStreamExt};
use millstream_access::{Caller, Right};
use millstream_record::KeySet;
use millstream_runtime::{Backoff, Clock};
use millstream_schema::SchemaLookup;
use millstream_schema::layout::KEY;
use millstream_sql::{
    EXCLUDED, Error, Insert, LeftOut, Modify, Outcome, RecordWriter, Request, Returning, Rows,
    SqlState, Upsert, Write, batch_bytes, primary_key,
};
use millstream_task::TopicView;
use millstream_types::{Offset, TopicConfig};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// Size limit of the rows of `RETURNING`, which wait in memory until the statement has succeeded.
const RETURNED_BYTES_MAX: usize = 16 << 20;

/// A statement that changes rows. Its queries see the changes of the statements before it.
struct Writing<'a> {
    statements: &'a Statements,
    client: Client,
    request: Request,
    transaction: &'a mut Transaction,
    /// The schemas as the transaction sees them.
    schemas: Arc<dyn SchemaLookup>,
    /// Start of the changes that have the rows of `RETURNING`.
    start_of_rows: Savepoint,
    /// Rows that it has written.
    count: usize,
    left_out: Vec<LeftOut>,
    /// Rows of an `INSERT` before `ON CONFLICT` has changed or dropped them.
    proposed: Option<Arc<Change>>,
}

/// Source of the record keys in a table with a primary key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    OfColumns,
    /// The rows have been read with their `_key`, which an earlier release may have spelled otherwise.
    OfRecords,
}

/// The attempts of a statement that is a transaction of its own.
pub(crate) struct Attempts<'a> {
    commits: &'a Commits,
    clock: &'a dyn Clock,
    deadline: Duration,
    backoff: Backoff,
    _turn: Option<OwnedMutexGuard<()>>,
}

impl Attempts<'_> {
    /// Returns whether to try again after an attempt with this error, and waits before that.
    pub(crate) async fn go_on(&mut self, error: Option<&Error>) -> bool {
        let is_conflict = matches!(error, Some(Error::ConcurrentUpdate { .. }));
        if !is_conflict || self.clock.elapsed() > self.deadline {
            return false;
        }
        self.commits.back_off(&mut self.backoff).await;
        true
    }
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
        let mut attempts = self.attempts(write.table()).await;
        loop {
            let mut transaction = Transaction::default();
            let result = match self.write(client, request, write, &mut transaction).await {
                Ok(outcome) => self.commit(client, transaction).await.map(|()| outcome),
                Err(error) => Err(error),
            };
            let error = result.as_ref().err().cloned();
            if !attempts.go_on(error.as_ref()).await {
                return result;
            }
        }
    }

    /// Starts the attempts of a statement, after its turn if it writes a table with a key.
    pub(crate) async fn attempts(&self, table: Option<&str>) -> Attempts<'_> {
        let has_key = |table: &&str| !primary_key(table, self.streams.lookup.as_ref()).is_empty();
        let turn = match table.filter(has_key) {
            Some(table) => Some(self.commits.take_turn(table).await),
            None => None,
        };
        let clock = self.streams.clock.as_ref();
        Attempts {
            commits: &self.commits,
            clock,
            deadline: clock.elapsed() + self.commits.time_max,
            backoff: CONFLICT_BACKOFF,
            _turn: turn,
        }
    }

    /// Adds the changes of a statement to a transaction, which `client` and `request` must show.
    /// After an error, some may have been added.
    pub(crate) async fn write(
        &self,
        client: &Client,
        request: &Request,
        write: &Write,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let mut writing = Writing {
            statements: self,
            client: client.clone(),
            request: request.clone(),
            schemas: request.pending.schemas(self.streams.lookup.clone()),
            start_of_rows: transaction.savepoint(),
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
        let read = transaction.reads();
        let deletions = transaction.deletions();
        let dropped = Vec::from_iter(transaction.drops().filter(|one| !one.is_new).cloned());
        let created = Vec::from_iter(transaction.pending_tables().new_tables().cloned());
        drop(transaction);
        if changes.0.is_empty() && read.is_empty() && dropped.is_empty() {
            return Ok(());
        }
        self.check_targets(caller, &changes)?;
        // Checking all partitions first leaves aborted records only after rare races. The client can
        // still cancel while the check waits for other writers.
        let checked = self.commits.check(&changes, read).await?;
        if !dropped.is_empty() {
            let drops = Drops {
                dropped,
                created,
                events: Vec::from_iter(deletions),
            };
            // Without its type, the compiler need not prove through all callers that it is `Send`.
            return self
                .commit_drops(client, drops, changes, checked)
                .boxed()
                .await;
        }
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

    /// Checks that the tables of a transaction still exist, and that the caller may change them.
    fn check_targets(&self, caller: &Caller, changes: &Changes) -> Result<(), Error> {
        let mut last = None;
        for one in changes.0.values() {
            let topic = &one.target().topic;
            if last.replace(topic.id) == Some(topic.id) {
                continue;
            }
            caller.require_not_revoked()?;
            caller.require(Right::Write(&topic.name))?;
            if one.target().is_new {
                continue;
            }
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
        Ok(())
    }

    /// Converts all rows to records for a topic with these partitions and options.
    pub(crate) async fn collect(
        &self,
        caller: &Caller,
        (rows, writer): (&mut Rows, RecordWriter),
        topic: (i32, &BTreeMap<String, String>),
        usage: Usage,
    ) -> Result<Arc<Records>, Error> {
        let mut collector = self.memory.collector(writer, topic, usage)?;
        while let Some(batch) = rows.batches.try_next().await? {
            collector.add(caller, batch).await?;
        }
        collector.finish().await
    }

    /// Sets the offsets that a statement knows: those of the transaction's pins, if it has some.
    pub(crate) async fn note_offsets(
        &self,
        target: &mut Target,
        transaction: &Transaction,
    ) -> Result<(), Error> {
        for partition in target.topic.topic_partitions() {
            let mut offsets = Offset::ZERO..Offset::ZERO;
            if !target.is_new {
                offsets = self.commits.settled(&target.topic.name, partition).await?;
            }
            if transaction.isolation != Isolation::ReadCommitted {
                offsets.end = transaction.pins.end(partition).unwrap_or(offsets.end);
            }
            target.offsets.push(offsets);
        }
        Ok(())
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
        self.run(&returning.write).await?;
        let start = self.start_of_rows;
        for change in self.transaction.since(start) {
            changes.add(EXCLUDED, change);
        }
        let (client, request) = self.transaction.show(changes, &self.client, &self.request);
        let query = returning.query(self.schemas.as_ref())?;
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
        statements.require_current(Destination::Topic).await?;
        let mut target = statements.target(name, &self.request.pending)?;
        if target.has_key {
            statements
                .note_offsets(&mut target, self.transaction)
                .await?;
            // Rows within these offsets can have a column that another node has just added.
            statements.other_nodes().catch_up().await;
        }
        Ok(target)
    }

    fn add(&mut self, change: Change) {
        self.count += change.records.count;
        self.transaction.push(change);
    }

    /// Fails if a row of `change` has the key of another row, unless `freed` has that key.
    async fn check_new_keys(&self, change: &Change, freed: &KeySet) -> Result<(), Error> {
        let earlier = self.transaction.all();
        self.statements
            .check_new_keys(&self.client.caller, change, earlier, freed)
            .await
    }

    /// Lets the next queries read the records of a change as the table `"name$excluded"`.
    fn show_excluded(&mut self, change: &Arc<Change>) {
        let mut changes = self.transaction.changes();
        changes.add(EXCLUDED, change);
        (self.client, self.request) = self.transaction.show(changes, &self.client, &self.request);
    }

    async fn insert(&mut self, target: Target, insert: &Insert) -> Result<(), Error> {
        let change = self.records(target, insert, Keys::OfColumns).await?;
        if change.target.has_key {
            self.check_new_keys(&change, &KeySet::default()).await?;
        }
        self.add(change);
        Ok(())
    }

    async fn records(
        &mut self,
        target: Target,
        insert: &Insert,
        keys: Keys,
    ) -> Result<Change, Error> {
        let statements = self.statements;
        let client = &self.client;
        let request = &insert.request(&self.request);
        let mut rows = statements
            .rows(client, request, &insert.query, Destination::Topic)
            .await?;
        let mut writer = RecordWriter::new(
            insert,
            &rows.schema,
            self.schemas.as_ref(),
            &statements.forms,
        )?
        .with_time_zone(request.time_zone.clone());
        if keys == Keys::OfRecords {
            writer = writer.with_record_keys();
        }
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
        let insert = modify.to_insert(self.schemas.as_ref())?;
        let mut change = self.records(target, &insert, Keys::OfRecords).await?;
        if modify.sets_key(self.schemas.as_ref()) && change.records.count > 0 {
            return Box::pin(self.change_keys(modify, Arc::new(change))).await;
        }
        change.deletes = deletes && change.records.count > 0;
        self.add(change);
        Ok(())
    }

    /// Moves rows to the keys of their columns. `updated` has the new rows under their old keys.
    async fn change_keys(&mut self, modify: &Modify, updated: Arc<Change>) -> Result<(), Error> {
        let target = &updated.target;
        self.show_excluded(&updated);
        let insert = modify.with_new_keys(self.schemas.as_ref())?;
        let moved = self
            .records(target.clone(), &insert, Keys::OfColumns)
            .await?;
        self.check_new_keys(&moved, &updated.records.keys).await?;
        let tombstones = self.tombstones(&updated, &moved.records).await?;
        let target = target.clone();
        self.transaction.push(Change::appending(target, tombstones));
        self.start_of_rows = self.transaction.savepoint();
        self.add(moved);
        Ok(())
    }

    /// Returns a tombstone for each key of `old` that `new` lacks.
    async fn tombstones(&self, old: &Change, new: &Records) -> Result<Arc<Records>, Error> {
        let statements = self.statements;
        let topic = &old.target.topic;
        let insert = Insert {
            topic: topic.name.clone(),
            columns: vec![KEY.to_owned()],
            query: String::new(),
        };
        let schema = Arc::new(Schema::new(vec![Field::new(KEY, DataType::Binary, true)]));
        let writer = RecordWriter::new(&insert, &schema, self.schemas.as_ref(), &statements.forms)?
            .with_record_keys();
        let options = (topic.partitions, &topic.configs);
        let mut collector = statements
            .memory
            .collector(writer, options, new.usage.clone())?;
        for batch in Vec::from_iter(old.records.batches.values().flatten()) {
            let records = batch.load().await?;
            let is_gone = |key: &&[u8]| new.keys.position(key).is_none();
            let keys = Vec::from_iter(records.keys.iter().flatten().filter(is_gone));
            let keys: ArrayRef = Arc::new(BinaryArray::from_vec(keys));
            let rows = RecordBatch::try_new(schema.clone(), vec![keys]).map_err(internal)?;
            collector.add(&self.client.caller, rows).await?;
        }
        collector.finish().await
    }

    async fn upsert(&mut self, upsert: &Upsert) -> Result<(), Error> {
        let schemas = self.schemas.clone();
        let target = self.target(&upsert.insert.topic).await?;
        if !upsert.has_key(schemas.as_ref())? {
            return self.insert(target, &upsert.insert).await;
        }
        let changed_rows = upsert.changed_rows(schemas.as_ref())?;
        let proposed = Arc::new(
            self.records(target.clone(), &upsert.insert, Keys::OfColumns)
                .await?,
        );
        if let Some(position) = proposed
            .records
            .keys
            .repeated()
            .filter(|_| upsert.updates())
        {
            let key = proposed.records.key_at(position).await?;
            return Err(SqlState::CardinalityViolation.error(format!(
                "ON CONFLICT DO UPDATE command cannot affect row a second time: several rows have the key {}; give each key once",
                String::from_utf8_lossy(&key)
            )));
        }
        self.show_excluded(&proposed);
        self.proposed = Some(proposed.clone());
        let new_rows = upsert.new_rows(schemas.as_ref())?;
        let change = self
            .records(target.clone(), &new_rows, Keys::OfRecords)
            .await?;
        self.add(change);
        if let Some(insert) = changed_rows {
            let change = self.records(target, &insert, Keys::OfRecords).await?;
            self.add(change);
            // A row that another writer adds or deletes between the two queries is in both or none.
            let proposed = Changes::of(&proposed);
            self.statements
                .commits
                .check(&proposed, BTreeMap::new())
                .await?;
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
            let deletes = Modify::delete_all(name).to_insert(self.schemas.as_ref())?;
            let mut change = self.records(target, &deletes, Keys::OfRecords).await?;
            change.truncates = true;
            self.transaction.push(change);
            return Ok(());
        }
        if !target.is_new {
            statements.check_truncation(&self.client.caller, &target.topic)?;
        }
        let config = TopicConfig::parse(&target.topic.configs);
        if config.is_ok_and(|config| config.lake_enable && config.lake_retention_ms != 0) {
            self.client.warnings.lock().insert(format!(
                "the Iceberg table of {name:?} keeps the deleted rows as history, and other engines still see them; `millstream topic alter {name} --config lake.retention.ms=0` removes all rows that the log has deleted"
            ));
        }
        statements
            .note_offsets(&mut target, self.transaction)
            .await?;
        let records = Arc::new(statements.memory.no_records(self.transaction.usage())?);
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
    Ok(vec![sorted.map_err(internal)?])
}

fn internal(error: ArrowError) -> Error {
    let reason = error.to_string();
    Error::Internal { reason }
}

//! `CREATE TABLE` and `ALTER TABLE`.

use crate::catalog::new_topic;
use crate::commits::Checked;
use crate::dispatch::done;
use crate::permissions::Client;
use crate::queries::Destination;
use crate::records::{Records, Usage};
use crate::remainders::{Remainder, Work};
use crate::streams::POLL_INTERVAL;
use crate::transaction::{Change, Changes, Definition, Target};
use crate::{Statements, Transaction};
use arrow::datatypes::SchemaRef;
use millstream_access::Right;
use millstream_metadata::tables::storable;
use millstream_metadata::topics::check_new;
use millstream_metadata::{Schema, SchemaType as StoredType};
use millstream_schema::{MemorySchemas, SchemaLookup, SchemaType, value_subject};
use millstream_sql::{
    AddColumns, CreateTable, Error, Insert, NewTable, Outcome, PendingTables, Purpose,
    RecordWriter, Request, SqlState, StreamSpec, is_sql_table, primary_key, staging_topic,
    table_schema,
};
use millstream_task::{
    DeploymentSpec, Error as TaskError, TopicView, after_next_record, between_steps,
    check_not_internal,
};
use millstream_types::{ErrorKind, PRODUCE_FUNCTION, TopicId};
use std::sync::Arc;

const CREATE_TABLE: &str = "CREATE TABLE";
const ALTER_TABLE: &str = "ALTER TABLE";

/// A new table after its query has run.
struct Draft {
    schema: Option<String>,
    records: Arc<Records>,
    outcome: Outcome,
}

impl Statements {
    pub(crate) async fn add_columns(
        &self,
        client: &Client,
        request: &Request,
        columns: &AddColumns,
    ) -> Result<Outcome, Error> {
        let name = &columns.table;
        let Some(types) = self.added_columns(client, request, columns).await? else {
            return Ok(done(ALTER_TABLE, format!("table {name} does not exist")));
        };
        let _guard = self.streams.ddl_lock.lock().await;
        let (version, schema) = wider_schema(columns, &types, self.streams.lookup.as_ref())?;
        if let Some(text) = schema {
            let mut change = self.streams.change();
            change.register(&value_subject(name), json_schema(text), Some(Some(version)));
            let target = millstream_access::Target::new("topic", name);
            let work = change.commit();
            client.caller.perform(ALTER_TABLE, target, work).await?;
        }
        Ok(done(ALTER_TABLE, format!("table {name} altered")))
    }

    /// Like [`Self::add_columns`], for a name that the transaction has dropped.
    pub(crate) async fn add_pending_columns(
        &self,
        client: &Client,
        request: &Request,
        columns: &AddColumns,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let name = &columns.table;
        let Some(types) = self.added_columns(client, request, columns).await? else {
            return Ok(done(ALTER_TABLE, format!("table {name} does not exist")));
        };
        let schemas = request.pending.schemas(self.streams.lookup.clone());
        if let (_, schema @ Some(_)) = wider_schema(columns, &types, schemas.as_ref())? {
            let topic = self.writable_topic(name, &request.pending)?;
            transaction.define(Definition::Create(NewTable { topic, schema }));
        }
        Ok(done(ALTER_TABLE, format!("table {name} altered")))
    }

    /// Returns the types of the new columns, or `None` if the statement allows a missing table.
    async fn added_columns(
        &self,
        client: &Client,
        request: &Request,
        columns: &AddColumns,
    ) -> Result<Option<SchemaRef>, Error> {
        let name = &columns.table;
        client.caller.require(Right::Create(name))?;
        client.caller.require(Right::Write(name))?;
        let pending = &request.pending;
        if columns.if_exists && pending.topic(name, self.streams.topics.as_ref()).is_none() {
            return Ok(None);
        }
        require_sql_table(
            &self.writable_topic(name, pending)?,
            ALTER_TABLE,
            "register a new version of its schema",
        )?;
        let rows = self.rows(client, request, &columns.query, Destination::Topic);
        Ok(Some(rows.await?.schema))
    }

    /// Creates the topic only after the query has succeeded.
    pub(crate) async fn create_table(
        &self,
        client: &Client,
        request: &Request,
        table: &CreateTable,
    ) -> Result<Outcome, Error> {
        let name = &table.name;
        check_rights(client, table)?;
        self.await_name(name).await?;
        if self.streams.topics.topic(name).is_some() {
            return exists(table);
        }
        let draft = self.draft(client, request, table, Usage::default()).await?;
        let has_rows = draft.records.count > 0;
        let (topic, remainder) = self
            .create_topic(client, table, draft.schema, has_rows)
            .await?;
        between_steps(name)?;
        let target = Target {
            topic,
            has_key: false,
            is_new: false,
            offsets: Vec::new(),
        };
        let changes = Changes::of(&Arc::new(Change::appending(target, draft.records)));
        self.commits
            .commit(changes, Checked::default())
            .await
            .map_err(|error| Error::Service {
                kind: error.kind(),
                message: format!(
                    "the table {name:?} is dropped again unless all its rows were written: {error}"
                ),
            })?;
        if let Some(remainder) = remainder {
            remainder.end().await?;
        }
        Ok(draft.outcome)
    }

    /// Creates a table under a name that the transaction has dropped. Its topic waits for the commit.
    pub(crate) async fn create_pending_table(
        &self,
        client: &Client,
        request: &Request,
        table: &CreateTable,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let name = &table.name;
        let streams = &self.streams;
        check_rights(client, table)?;
        if request
            .pending
            .topic(name, streams.topics.as_ref())
            .is_some()
        {
            return exists(table);
        }
        client.check_no_view(name)?;
        // The rows would meet the function only after the old table is gone.
        if table.configs.contains_key(PRODUCE_FUNCTION) {
            return Err(Error::Unsupported {
                what: format!(
                    "{PRODUCE_FUNCTION} for a table whose name the transaction has dropped"
                ),
                instead: "commit the DROP first".to_owned(),
            });
        }
        let topic = new_topic(&streams.runtime, name, table.partitions, &table.configs);
        let image = streams.remainders.quorum.image();
        let options = storable(&image, &table.configs);
        check_new(&image, &staging_topic(topic.id), &options).map_err(|error| Error::Invalid {
            reason: error.to_string(),
        })?;
        let draft = self
            .draft(client, request, table, transaction.usage())
            .await?;
        let target = Target {
            topic: topic.clone(),
            has_key: !table.primary_key.is_empty(),
            is_new: true,
            offsets: Vec::new(),
        };
        let schema = draft.schema;
        transaction.define(Definition::Create(NewTable { topic, schema }));
        transaction.push(Change::appending(target, draft.records));
        Ok(draft.outcome)
    }

    /// Runs the query of a new table.
    async fn draft(
        &self,
        client: &Client,
        request: &Request,
        table: &CreateTable,
        usage: Usage,
    ) -> Result<Draft, Error> {
        let name = &table.name;
        let request = &for_new_table(request);
        let mut rows = self
            .rows(client, request, &table.query, Destination::Topic)
            .await?;
        let schema = table_schema(table, &rows.schema)?;
        let schemas = draft_registry(name, schema.as_deref())?;
        let insert = Insert {
            topic: name.clone(),
            columns: Vec::new(),
            query: table.query.clone(),
        };
        let writer = RecordWriter::new(&insert, &rows.schema, &schemas, &self.forms)?
            .with_time_zone(request.time_zone.clone());
        let options = (table.partitions, &table.configs);
        let records = self
            .collect(&client.caller, (&mut rows, writer), options, usage)
            .await?;
        let count = records.count;
        let tag = if count == 0 {
            CREATE_TABLE.to_owned()
        } else {
            format!("SELECT {count}")
        };
        let outcome = Outcome::Done {
            tag,
            message: format!("topic {name} created with {count} records"),
            left_out: (rows.left_out)(),
            warning: None,
        };
        Ok(Draft {
            schema,
            records,
            outcome,
        })
    }

    async fn create_topic(
        &self,
        client: &Client,
        table: &CreateTable,
        schema: Option<String>,
        has_rows: bool,
    ) -> Result<(TopicView, Option<Remainder>), Error> {
        let _guard = self.streams.ddl_lock.lock().await;
        client.check_no_view(&table.name)?;
        let subject = value_subject(&table.name);
        let registered = self
            .streams
            .lookup
            .latest(&subject)
            .map(|latest| latest.text.to_string());
        if registered.is_some() && registered != schema {
            let reason = format!(
                "the subject {subject:?} has another schema; delete it, or choose another name"
            );
            return Err(Error::AlreadyExists { reason });
        }
        let streams = &self.streams;
        let name = &table.name;
        let mut change = streams.change();
        let id = change.create_topic(&streams.runtime, name, table.partitions, &table.configs);
        let schema = schema.filter(|_| registered.is_none());
        let owns_schema = schema.is_some();
        if let Some(text) = schema {
            change.register(&subject, json_schema(text), Some(None));
        }
        let work = Work::NewTable { id, owns_schema };
        let remainder = has_rows.then(|| {
            streams
                .remainders
                .add(&mut change, id.to_string(), name, work)
        });
        let target = millstream_access::Target::new("topic", name);
        client
            .caller
            .perform(CREATE_TABLE, target, change.commit())
            .await?;
        let topic = streams.topics.topic(name).filter(|topic| topic.id == id);
        let topic = topic.ok_or_else(|| Error::UnknownTable {
            table: name.clone(),
            hint: "it was dropped immediately after its creation".to_owned(),
        })?;
        Ok((topic, remainder))
    }

    /// Waits for an unfinished statement that may still delete the topic with this name.
    async fn await_name(&self, name: &str) -> Result<(), Error> {
        let streams = &self.streams;
        let key = StreamSpec::key(name);
        if streams
            .host
            .deployment(&key)
            .is_some_and(|view| view.deletes_topic(name))
        {
            streams.host.finish(&key).await?;
        }
        let deadline = streams.clock.elapsed() + streams.results_timeout;
        while self.check_created(name).is_err() && streams.clock.elapsed() < deadline {
            streams.clock.sleep(POLL_INTERVAL).await;
        }
        self.check_created(name)
    }

    fn check_created(&self, name: &str) -> Result<(), Error> {
        match self.streams.topics.topic(name) {
            Some(topic) if self.streams.remainders.contains(&topic.id.to_string()) => {
                Err(Error::Service {
                    kind: ErrorKind::Unavailable,
                    message: format!("the table {name:?} is still being created: try again"),
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the table exists with this id, and has no committed record.
    pub(crate) async fn is_empty_table(&self, name: &str, id: TopicId) -> Result<bool, TaskError> {
        let topics = self.streams.topics.as_ref();
        let Some(topic) = topics.topic(name).filter(|topic| topic.id == id) else {
            return Ok(false);
        };
        for partition in topic.topic_partitions() {
            topics.settled_offsets(partition).await?;
            match after_next_record(topics, (name, partition), None).await {
                Err(error) if error.kind == ErrorKind::Invalid => {}
                found => return found.map(|_| false),
            }
        }
        Ok(true)
    }

    /// Returns a table whose rows a statement may change now, without its offsets.
    pub(crate) fn target(&self, name: &str, pending: &PendingTables) -> Result<Target, Error> {
        let topic = self.writable_topic(name, pending)?;
        topic.check_not_replaced()?;
        let schemas = pending.schemas(self.streams.lookup.clone());
        let has_key = !primary_key(name, schemas.as_ref()).is_empty();
        if has_key && !is_sql_table(&topic) {
            let reason = format!(
                "SQL changes only the tables of CREATE TABLE, but the rows of {name:?} come from a source, a stream or a function, which would not know of the change; change the table that it reads"
            );
            return Err(SqlState::WrongObjectType.error(reason));
        }
        Ok(Target {
            is_new: pending.is_new(topic.id),
            topic,
            has_key,
            offsets: Vec::new(),
        })
    }

    pub(crate) fn writable_topic(
        &self,
        name: &str,
        pending: &PendingTables,
    ) -> Result<TopicView, Error> {
        check_not_internal(name)?;
        if let Some(table) = pending.0.get(name) {
            let topic = table.as_ref().map(|table| table.topic.clone());
            return topic.ok_or_else(|| Error::UnknownTable {
                table: name.to_owned(),
                hint: "this transaction has dropped it".to_owned(),
            });
        }
        if self.engine.is_view(name) {
            return Err(Error::Invalid {
                reason: format!(
                    "{name:?} is a materialized view; insert into the topics that it reads"
                ),
            });
        }
        self.check_created(name)?;
        if let Some(topic) = self.streams.topics.topic(name) {
            return Ok(topic);
        }
        // The cluster may be waiting for the restore of this topic.
        self.streams.topics.check_writable(name)?;
        Err(Error::UnknownTable {
            table: name.to_owned(),
            hint: "writing needs a topic, and CREATE TABLE creates one".to_owned(),
        })
    }
}

fn check_rights(client: &Client, table: &CreateTable) -> Result<(), Error> {
    let name = &table.name;
    check_new_name(client, name)?;
    client.caller.require(Right::Write(name))?;
    let is_set = |option: &&str| table.configs.contains_key(*option);
    if millstream_types::ADMIN_OPTIONS.iter().any(is_set) {
        client.caller.require(Right::Admin)?;
    }
    Ok(())
}

/// Returns the answer to a `CREATE TABLE` whose name is taken.
fn exists(table: &CreateTable) -> Result<Outcome, Error> {
    let name = &table.name;
    let reason = format!("topic {name:?} already exists; choose another name, or use INSERT INTO");
    table
        .if_not_exists
        .then(|| done(CREATE_TABLE, format!("topic {name} already exists")))
        .ok_or(Error::AlreadyExists { reason })
}

/// Returns the latest version of a table's schema, and the next one unless it has all the columns.
fn wider_schema(
    columns: &AddColumns,
    types: &SchemaRef,
    schemas: &dyn SchemaLookup,
) -> Result<(i32, Option<String>), Error> {
    let name = &columns.table;
    let latest = schemas.latest(&value_subject(name)).ok_or_else(|| Error::Invalid {
        reason: format!("{name:?} has only whole values and no schema; copy its rows to a table with columns"),
    })?;
    let text = columns.schema(&latest, types, schemas)?;
    draft_registry(name, text.as_deref())?;
    Ok((latest.version, text))
}

pub(crate) const fn json_schema(text: String) -> Schema {
    Schema {
        schema_type: StoredType::Json,
        text,
        references: Vec::new(),
    }
}

/// Returns a registry with only the schema of a topic that does not exist yet.
fn draft_registry(topic: &str, schema: Option<&str>) -> Result<MemorySchemas, Error> {
    let schemas = MemorySchemas::new();
    if let Some(text) = schema {
        let registered = schemas.register(&value_subject(topic), SchemaType::Json, text, &[]);
        registered.map_err(|error| Error::Schema {
            topic: topic.to_owned(),
            reason: error.to_string(),
        })?;
    }
    Ok(schemas)
}

pub(crate) fn for_new_table(request: &Request) -> Request {
    Request {
        purpose: Purpose::NewTable,
        ..request.clone()
    }
}

/// Keeps routine statements, which tools send by themselves, away from the topics of producers.
pub(crate) fn require_sql_table(
    topic: &TopicView,
    statement: &str,
    instead: &str,
) -> Result<(), Error> {
    if is_sql_table(topic) {
        return Ok(());
    }
    let reason = format!(
        "{statement} is refused, because the topic {:?} was not created by CREATE TABLE; if you mean this topic, {instead}",
        topic.name
    );
    Err(Error::Invalid { reason })
}

/// Checks that the caller may give this name to a topic or view.
pub(crate) fn check_new_name(client: &Client, name: &str) -> Result<(), Error> {
    check_name(name)?;
    Ok(client.caller.require(Right::Create(name))?)
}

pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    millstream_metadata::topics::check_name(name).map_err(|error| Error::Invalid {
        reason: error.to_string(),
    })?;
    Ok(check_not_internal(name)?)
}

//! `INSERT`, `UPDATE`, `DELETE` and `CREATE TABLE`.

use crate::Statements;
use crate::dispatch::done;
use crate::permissions::Client;
use crate::queries::Destination;
use crate::streams::schemas_error;
use millstream_access::Right;
use millstream_metadata::schemas::Register;
use millstream_metadata::{Schema, SchemaType as StoredType};
use millstream_schema::{MemorySchemas, SchemaType, value_subject};
use millstream_sql::{
    CreateTable, Error, Insert, Modify, Outcome, Purpose, RecordWriter, Request, primary_key,
    table_schema,
};
use millstream_task::{TopicView, check_not_internal};
use tokio::sync::OwnedMutexGuard;

const CREATE_TABLE: &str = "CREATE TABLE";

impl Statements {
    pub(crate) async fn insert(
        &self,
        client: &Client,
        request: &Request,
        insert: &Insert,
        tag: &str,
    ) -> Result<Outcome, Error> {
        client.caller.require(Right::Write(&insert.topic))?;
        let topic = self.writable_topic(&insert.topic)?;
        let guard = self.lock_table(&topic).await?;
        let query = client.session.insert_query(insert).await?;
        let request = match insert.columns.is_empty() {
            true => &for_writing(request),
            false => request,
        };
        let mut rows = self
            .rows(client, request, &query, Destination::Topic)
            .await?;
        let writer = RecordWriter::new(insert, &rows.schema, self.streams.lookup.as_ref())?
            .with_time_zone(request.time_zone.clone());
        let records = self
            .writes
            .collect(
                &client.caller,
                &mut rows,
                writer,
                (topic.partitions, &topic.configs),
            )
            .await?;
        let count = self.writes.commit(&topic, records, guard).await?;
        let message = format!("{}: {count} records appended", topic.name);
        Ok(Outcome::Done {
            tag: format!("{tag} {count}"),
            message,
            left_out: (rows.left_out)(),
            warning: None,
        })
    }

    pub(crate) async fn modify(
        &self,
        client: &Client,
        request: &Request,
        modify: &Modify,
    ) -> Result<Outcome, Error> {
        client.caller.require(Right::Write(&modify.table))?;
        self.writable_topic(&modify.table)?;
        let insert = modify.to_insert(self.streams.lookup.as_ref())?;
        self.insert(client, request, &insert, modify.verb()).await
    }

    /// Makes this node's writes to a table with a primary key take turns, so that an `UPDATE` does
    /// not overwrite a change that it has not read.
    pub(crate) async fn lock_table(
        &self,
        table: &TopicView,
    ) -> Result<Option<OwnedMutexGuard<()>>, Error> {
        if primary_key(&table.name, self.streams.lookup.as_ref()).is_empty() {
            return Ok(None);
        }
        self.writes.lock(table).await.map(Some)
    }

    pub(crate) fn create_index(&self, client: &Client, table: &str) -> Result<Outcome, Error> {
        client.caller.require(Right::Write(table))?;
        self.writable_topic(table)?;
        Ok(Outcome::Done {
            tag: "CREATE INDEX".to_owned(),
            message: format!("topic {table} is unchanged"),
            left_out: Vec::new(),
            warning: Some(
                "CREATE INDEX has no effect; a materialized view has an index on its key"
                    .to_owned(),
            ),
        })
    }

    /// Creates the topic only after the query has succeeded.
    pub(crate) async fn create_table(
        &self,
        client: &Client,
        request: &Request,
        table: &CreateTable,
    ) -> Result<Outcome, Error> {
        let name = &table.name;
        check_new_name(client, name)?;
        client.caller.require(Right::Write(name))?;
        if table.configs.contains_key("remote.storage.enable")
            || table
                .configs
                .contains_key(millstream_types::PRODUCE_FUNCTION)
        {
            client.caller.require(Right::Admin)?;
        }
        if self.streams.topics.topic(name).is_some() {
            let reason =
                format!("topic {name:?} already exists; choose another name, or use INSERT INTO");
            return table
                .if_not_exists
                .then(|| done(CREATE_TABLE, format!("topic {name} already exists")))
                .ok_or(Error::AlreadyExists { reason });
        }
        let request = &for_writing(request);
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
        let writer = RecordWriter::new(&insert, &rows.schema, &schemas)?
            .with_time_zone(request.time_zone.clone());
        let records = self
            .writes
            .collect(
                &client.caller,
                &mut rows,
                writer,
                (table.partitions, &table.configs),
            )
            .await?;
        let topic = self.create_topic(client, table, schema).await?;
        let count = self
            .writes
            .commit(&topic, records, None)
            .await
            .map_err(|error| Error::Service {
                kind: error.kind(),
                message: format!(
                    "the topic {name:?} was created, but writing its rows failed: {error}"
                ),
            })?;
        let tag = if count == 0 {
            CREATE_TABLE.to_owned()
        } else {
            format!("SELECT {count}")
        };
        Ok(Outcome::Done {
            tag,
            message: format!("topic {name} created with {count} records"),
            left_out: (rows.left_out)(),
            warning: None,
        })
    }

    async fn create_topic(
        &self,
        client: &Client,
        table: &CreateTable,
        schema: Option<String>,
    ) -> Result<TopicView, Error> {
        let _guard = self.streams.ddl_lock.lock().await;
        client.check_no_view(&table.name)?;
        let subject = value_subject(&table.name);
        let schemas = &self.streams.schemas;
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
        let topic = self
            .streams
            .topics
            .create(&table.name, table.partitions, &table.configs)
            .await?;
        client
            .caller
            .audit_change(CREATE_TABLE, &format!("topic:{}", table.name));
        if let Some(text) = schema.filter(|_| registered.is_none()) {
            let schema = Schema {
                schema_type: StoredType::Json,
                text,
                references: Vec::new(),
            };
            schemas
                .register(Register {
                    subject,
                    schema,
                    checked_against: Some(None),
                })
                .await
                .map_err(schemas_error)?;
        }
        Ok(topic)
    }

    pub(crate) fn writable_topic(&self, name: &str) -> Result<TopicView, Error> {
        check_not_internal(name)?;
        if self
            .streams
            .specs()
            .iter()
            .any(|spec| spec.view.is_some() && spec.output == name)
        {
            return Err(Error::Invalid {
                reason: format!(
                    "{name:?} is a materialized view; insert into the topics that it reads"
                ),
            });
        }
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

fn for_writing(request: &Request) -> Request {
    Request {
        purpose: Purpose::Write,
        ..request.clone()
    }
}

/// Checks that the caller may give this name to a topic or view.
pub(crate) fn check_new_name(client: &Client, name: &str) -> Result<(), Error> {
    millstream_metadata::topics::check_name(name).map_err(|error| Error::Invalid {
        reason: error.to_string(),
    })?;
    check_not_internal(name)?;
    Ok(client.caller.require(Right::Create(name))?)
}

//! `CREATE INDEX` and `DROP INDEX`. The indexes of a table are an option of its topic, so they are
//! in the metadata and the backup, and go with the table.

use crate::dispatch::done;
use crate::dry_run::{compare, identify};
use crate::export::{INDEX, topic_id};
use crate::permissions::Client;
use crate::transaction::Definition;
use crate::{Statements, Transaction};
use millstream_access::{Caller, Right, Target};
use millstream_metadata::configs::{Alter, IncrementalAlter, Operation, Resource};
use millstream_metadata::topics::TopicRef;
use millstream_operations::{Action, Change, ExportedObject};
use millstream_sql::{
    CreateIndex, Error, NewTable, Outcome, PendingTables, SqlState, index_columns, is_sql_table,
    quoted,
};
use millstream_sql_dialect::split_schema;
use millstream_task::TopicView;
use millstream_types::{DeclaredIndex, SQL_INDEXES};
use millstream_upgrade::LEVEL_OF_INDEXES;

const CREATE_INDEX: &str = "CREATE INDEX";
const DROP_INDEX: &str = "DROP INDEX";
/// PostgreSQL's limit of the columns of an index.
const COLUMNS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 255;

/// An index with its table.
type Stored = (TopicView, DeclaredIndex);

impl Statements {
    pub(crate) async fn create_index(
        &self,
        client: &Client,
        create: &CreateIndex,
    ) -> Result<Outcome, Error> {
        let table = &create.table;
        let pending = PendingTables::default();
        let guard = self.streams.ddl_lock.lock().await;
        let (topic, index) = match self.new_index(client, create, &pending)? {
            Ok(new) => new,
            Err(outcome) => return Ok(outcome),
        };
        let obstacle = self.engine.index_obstacle(table, &index).await?;
        let unused = obstacle.map(|reason| format!("no query uses this index, because {reason}"));
        // The options of a producer's topic are not for those who may only write to it.
        if unused.is_some() && !self.is_of_sql(&topic) {
            return Ok(created(format!("topic {table} is unchanged"), unused));
        }
        self.alter_indexes(
            client,
            CREATE_INDEX,
            &topic,
            Operation::Append(index.item()),
        )
        .await?;
        drop(guard);
        let warning = match unused {
            None if !create.is_concurrent => self.await_build(table, &index).await,
            unused => unused,
        };
        let nulls = create.moves_nulls.then(|| {
            "the index has the default place of nulls, so an ORDER BY with another one sorts its rows".to_owned()
        });
        Ok(created(
            format!("index {} created", index.name),
            warning.or(nulls),
        ))
    }

    /// Like [`Self::create_index`], for a name that the transaction has dropped.
    pub(crate) fn create_pending_index(
        &self,
        client: &Client,
        create: &CreateIndex,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let pending = transaction.pending_tables();
        let (mut topic, index) = match self.new_index(client, create, &pending)? {
            Ok(new) => new,
            Err(outcome) => return Ok(outcome),
        };
        let mut all = DeclaredIndex::all(&topic.configs);
        all.push(index.clone());
        let items = Vec::from_iter(all.iter().map(DeclaredIndex::item));
        topic
            .configs
            .insert(SQL_INDEXES.to_owned(), items.join(","));
        let checked =
            millstream_metadata::configs::check_topic(&self.views.0.image(), &topic.configs);
        checked.map_err(|error| Error::Invalid {
            reason: error.to_string(),
        })?;
        let old = pending.new_tables().find(|it| it.topic.id == topic.id);
        let schema = old.and_then(|it| it.schema.clone());
        transaction.define(Definition::Create(NewTable { topic, schema }));
        Ok(created(format!("index {} created", index.name), None))
    }

    pub(crate) async fn drop_indexes(
        &self,
        client: &Client,
        names: &[String],
        if_exists: bool,
    ) -> Result<Outcome, Error> {
        let _guard = self.streams.ddl_lock.lock().await;
        let mut found = Vec::new();
        for name in names {
            match self.stored_index(&client.caller, name) {
                Some((topic, index)) => {
                    client.caller.require(Right::Write(&topic.name))?;
                    found.push((topic, index));
                }
                None if if_exists => {}
                None => {
                    let reason = format!(
                        "the index {name:?} does not exist; pg_indexes lists the indexes, but a primary key goes only with its table"
                    );
                    return Err(SqlState::UndefinedObject.error(reason));
                }
            }
        }
        for (topic, index) in found {
            self.alter_indexes(
                client,
                DROP_INDEX,
                &topic,
                Operation::Subtract(index.item()),
            )
            .await?;
        }
        Ok(done(
            DROP_INDEX,
            format!("index {} dropped", names.join(", ")),
        ))
    }

    /// Returns an index of a table that the caller may see.
    pub(crate) fn stored_index(&self, caller: &Caller, name: &str) -> Option<Stored> {
        let mut all = self.stored_indexes(caller).into_iter();
        all.find(|(_, index)| index.name == name)
    }

    /// Returns the indexes as the objects of a project.
    pub(crate) fn exported_indexes(&self, caller: &Caller) -> Vec<ExportedObject> {
        let all = self.stored_indexes(caller).into_iter();
        let export = |(topic, index): Stored| ExportedObject {
            owns: Vec::new(),
            flow: Default::default(),
            kind: INDEX.to_owned(),
            spec: statement(&topic.name, &index).into(),
            reads: vec![topic_id(&topic.name)],
            writes: vec![format!("{INDEX}/{}", index.name)],
            name: index.name,
        };
        all.filter(|(_, index)| !index.columns.is_empty())
            .map(export)
            .collect()
    }

    /// Compares the statement of a project with the stored index.
    pub(crate) async fn try_index(
        &self,
        client: &Client,
        create: &CreateIndex,
        change: &mut Change,
    ) -> Result<(), Error> {
        let table = &create.table;
        let topic = self.streams.topics.topic(table);
        let index = declared(create, topic.is_none_or(|it| self.is_of_sql(&it)));
        identify(change, INDEX, &index.name);
        change.reads = vec![topic_id(table)];
        change.action = Action::Create;
        if let Some((topic, old)) = self.stored_index(&client.caller, &index.name) {
            compare(
                change,
                &statement(&topic.name, &old),
                &statement(table, &index),
            );
            if change.action == Action::None {
                return Ok(());
            }
            change.statements = vec![format!("{DROP_INDEX} IF EXISTS {}", quoted(&old.name))];
        }
        client.caller.require(Right::Write(table))?;
        change.may_resolve = true;
        self.indexed_topic(table, &PendingTables::default())?;
        match self.engine.index_obstacle(table, &index).await? {
            Some(reason) => Err(Error::Invalid {
                reason: format!("no query could use it, because {reason}; leave the statement out"),
            }),
            None => Ok(()),
        }
    }

    /// Returns the new index with its table, or the outcome of a statement that changes nothing.
    fn new_index(
        &self,
        client: &Client,
        create: &CreateIndex,
        pending: &PendingTables,
    ) -> Result<Result<Stored, Outcome>, Error> {
        client.caller.require(Right::Write(&create.table))?;
        let topic = self.indexed_topic(&create.table, pending)?;
        let mut index = declared(create, self.is_of_sql(&topic));
        for (what, value, limit) in [
            (
                "an index with a count of columns of",
                index.columns.len(),
                COLUMNS_MAX,
            ),
            (
                "a name with a size in bytes of",
                create.name.as_ref().map_or(0, String::len),
                NAME_BYTES_MAX,
            ),
        ] {
            if value > limit {
                return Err(Error::TooComplex { what, value, limit });
            }
        }
        if self.views.0.image().feature_level() < LEVEL_OF_INDEXES {
            let warning = "CREATE INDEX has no effect until all nodes are upgraded; repeat it then";
            let message = format!("topic {} is unchanged", topic.name);
            return Ok(Err(created(message, Some(warning.to_owned()))));
        }
        if self.is_name_of_table(&client.caller, &index.name) {
            let reason = format!(
                "{:?} already exists as a table or its primary key; choose another name for the index",
                index.name
            );
            if create.if_not_exists {
                return Ok(Err(created(reason.clone(), Some(reason))));
            }
            return Err(Error::AlreadyExists { reason });
        }
        let mut taken = self.stored_indexes(&client.caller);
        taken.retain(|(topic, _)| !pending.0.contains_key(&topic.name));
        taken.extend(
            pending
                .new_tables()
                .flat_map(|table| indexes_of(&table.topic)),
        );
        let chosen = index.name.clone();
        for number in 1.. {
            let Some((table, old)) = taken.iter().find(|(_, old)| old.name == index.name) else {
                break;
            };
            if create.if_not_exists || (table.id == topic.id && *old == index) {
                let message = format!("index {} already exists", index.name);
                return Ok(Err(created(message.clone(), Some(message))));
            }
            if create.name.is_some() {
                let reason = format!(
                    "the index {chosen:?} already exists on {:?}; drop it, or choose another name",
                    table.name
                );
                return Err(Error::AlreadyExists { reason });
            }
            index.name = format!("{chosen}{number}");
        }
        Ok(Ok((topic, index)))
    }

    fn is_name_of_table(&self, caller: &Caller, name: &str) -> bool {
        let table = |name: &str| {
            let topic = self.streams.topics.topic(name);
            topic.filter(|it| caller.may(Right::Describe(name)) && self.is_of_sql(it))
        };
        let of_key = name.strip_suffix("_pkey").and_then(table);
        table(name).is_some() || of_key.is_some_and(|it| it.is_table())
    }

    fn indexed_topic(&self, name: &str, pending: &PendingTables) -> Result<TopicView, Error> {
        let view = self
            .streams
            .topics
            .topic(name)
            .filter(|_| self.is_view(name));
        view.map_or_else(|| self.writable_topic(name, pending), Ok)
    }

    fn is_view(&self, name: &str) -> bool {
        self.stored_stream(name)
            .is_some_and(|spec| spec.view.is_some())
    }

    fn is_of_sql(&self, topic: &TopicView) -> bool {
        is_sql_table(topic) || self.is_view(&topic.name)
    }

    fn stored_indexes(&self, caller: &Caller) -> Vec<Stored> {
        let image = self.views.0.image();
        let indexed = image
            .topics()
            .filter(|it| it.overrides.contains_key(SQL_INDEXES));
        let visible = indexed.filter(|it| caller.may(Right::Describe(&it.name)));
        let topics = visible.filter_map(|it| self.streams.topics.topic(&it.name));
        topics.flat_map(|topic| indexes_of(&topic)).collect()
    }

    async fn alter_indexes(
        &self,
        client: &Client,
        action: &str,
        topic: &TopicView,
        operation: Operation,
    ) -> Result<(), Error> {
        let name = SQL_INDEXES.to_owned();
        let alter = IncrementalAlter {
            resource: Resource::Topic(TopicRef::Id(topic.id)),
            changes: vec![Alter { name, operation }],
            validate_only: false,
        };
        let target = Target::new("topic", &topic.name);
        Ok(client.caller.command(action, target, alter).await?)
    }

    /// Returns a warning unless this node has built the index within the time of a statement.
    async fn await_build(&self, table: &str, index: &DeclaredIndex) -> Option<String> {
        let cause = tokio::select! {
            built = self.engine.build_index(table, index) => built.err()?.to_string(),
            () = self.streams.clock.sleep(self.streams.results_timeout) => "the build goes on".to_owned(),
        };
        Some(format!(
            "queries scan {table:?} until the index is built: {cause}"
        ))
    }
}

/// Returns the index of a statement. As in PostgreSQL, it is in the schema of its table.
fn declared(create: &CreateIndex, has_schemas: bool) -> DeclaredIndex {
    let parts = split_schema(&create.table).filter(|_| has_schemas);
    let name = create.name.clone().unwrap_or_else(|| {
        let table = parts.map_or(create.table.as_str(), |(_, name)| name);
        let columns = create.columns.iter().map(|it| it.name.as_str());
        Vec::from_iter([table].into_iter().chain(columns).chain(["idx"]))
            .join("_")
            .replace('.', "_")
    });
    DeclaredIndex {
        name: parts.map_or(name.clone(), |(schema, _)| format!("{schema}.{name}")),
        columns: create.columns.clone(),
    }
}

fn indexes_of(topic: &TopicView) -> Vec<Stored> {
    let all = DeclaredIndex::all(&topic.configs).into_iter();
    all.map(|index| (topic.clone(), index)).collect()
}

fn statement(table: &str, index: &DeclaredIndex) -> String {
    let name = quoted(index.name_in(table));
    format!(
        "{CREATE_INDEX} {name} ON {} ({})",
        quoted(table),
        index_columns(&index.columns)
    )
}

fn created(message: String, warning: Option<String>) -> Outcome {
    Outcome::Done {
        tag: CREATE_INDEX.to_owned(),
        message,
        left_out: Vec::new(),
        warning,
    }
}

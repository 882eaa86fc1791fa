//! Statements of one caller: queries with parameters over the topics and views that the caller may
//! use.

pub(crate) mod access;
pub(crate) mod add_columns;
pub(crate) mod command;
pub(crate) mod create_function;
pub(crate) mod create_index;
pub(crate) mod declaration;
pub(crate) mod frontend;
pub(crate) mod insert_target;
pub(crate) mod lengths;
pub(crate) mod modify;
pub(crate) mod parameters;
pub(crate) mod records;
pub(crate) mod returning;
pub(crate) mod saved_views;
pub(crate) mod show;
pub(crate) mod table_columns;
pub(crate) mod upsert;
pub(crate) mod words;

use crate::both::calls::statement::Call;
use crate::both::query::Context;
use crate::both::uncommitted::Overlay;
use crate::worker::planner::Planner;
use crate::{Engine, Error, Follower, PendingTables, QueryStream, StreamSpec, Tail, Uncommitted};
use access::{Access, Right, VisibleRows};
use arrow::datatypes::{Field, SchemaRef};
use command::{Command, CreateView, Insert, Write};
use frontend::Frontend;
use futures::future::BoxFuture;
use insert_target::InsertTarget;
use millstream_sql_dialect::{Semantics, unsupported};
use millstream_upgrade::Meaning;
use parameters::{Parameter, parameter_count};
use saved_views::SavedViews;
use show::lists_queries;
use std::sync::Arc;

/// One statement with the values of its parameters.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct Request {
    pub sql: String,
    /// Values of `$1`, `$2` and so on.
    pub parameters: Vec<Parameter>,
    /// Name in the IANA database; `None` for UTC.
    pub time_zone: Option<String>,
    /// Time at which the statement reads all tables and views; `None` for the present.
    pub as_of: Option<millstream_types::TimestampMs>,
    /// Set for a stored query. A new statement has the current version.
    pub meaning: Option<Meaning>,
    pub purpose: crate::Purpose,
    /// Set if the rows are written to a topic.
    pub is_stored: bool,
    /// Columns to whose types the rows are converted.
    pub target: Option<InsertTarget>,
    /// Partitions for which [`Session::uncommitted`] has changes.
    pub tails: Vec<Tail>,
    /// Tables that the statement's transaction has dropped or replaced.
    pub pending: PendingTables,
    /// Set if the query reads up to the offsets of [`Uncommitted::pin`].
    pub is_repeatable: bool,
    /// Queries that take the place of views in `CREATE MATERIALIZED VIEW`, by name.
    pub inlined: std::collections::BTreeMap<String, String>,
    #[serde(skip)]
    pub frontend: Option<Arc<dyn Frontend>>,
}

impl Request {
    #[must_use]
    pub fn new(sql: impl Into<String>) -> Self {
        Self {
            sql: sql.into(),
            ..Self::default()
        }
    }

    pub(crate) fn semantics(&self) -> Semantics {
        Semantics {
            time_zone: self.time_zone.clone(),
            meaning: self.meaning.unwrap_or(Meaning::CURRENT),
        }
    }
}

/// The engine with the permissions of one caller.
#[derive(Clone)]
pub struct Session {
    pub engine: Arc<Engine>,
    pub access: Arc<dyn Access>,
    pub views: Arc<dyn SavedViews>,
    /// Records of the caller's open transaction.
    pub uncommitted: Option<Arc<dyn Uncommitted>>,
}

impl Session {
    /// Runs one statement that returns rows.
    ///
    /// # Errors
    /// Those of [`Engine::query`], a missing parameter, or a topic that the caller may not read.
    pub async fn query(&self, request: Request) -> Result<QueryStream, Error> {
        self.start(request, Goal::Rows).await
    }

    /// Returns the columns of a query or of `RETURNING` without running it.
    ///
    /// # Errors
    /// As for [`Self::query`].
    pub async fn columns(&self, mut request: Request) -> Result<SchemaRef, Error> {
        if let Command::Write(Write::Returning(returning)) = Command::parse(&request.sql)? {
            self.access
                .require(Right::Write, returning.write.table().unwrap_or_default())?;
            let schemas = request.pending.schemas(self.engine.schemas());
            request.sql = returning.query(schemas.as_ref())?;
        }
        Ok(self.start(request, Goal::Columns).await?.schema())
    }

    /// Infers the types of the parameters that have none from their use. Returns a field with
    /// the marks of its type for each parameter. Its layout is `Null` if nothing was inferred.
    ///
    /// # Errors
    /// The engine cannot plan now. The errors of the statement itself are reported when it runs.
    pub async fn parameter_types(&self, mut request: Request) -> Result<Vec<Field>, Error> {
        let schemas = request.pending.schemas(self.engine.schemas());
        let mut update = None;
        let mut returned = None;
        let mut command = Command::parse(&request.sql)?;
        if let Command::Write(Write::Returning(returning)) = command {
            returned = returning.query(schemas.as_ref()).ok();
            request.sql = returning.statement;
            command = Command::Write(returning.write);
        }
        let insert = match command {
            // A worker gets the whole statement.
            Command::Write(Write::Insert(insert)) if self.engine.workers().is_none() => {
                Some(insert)
            }
            Command::Write(Write::Upsert(upsert)) if self.engine.workers().is_none() => {
                update = upsert.changed_rows(schemas.as_ref()).ok().flatten();
                Some(upsert.insert)
            }
            Command::Write(Write::Modify(erasure)) if erasure.erased_topic().is_some() => {
                request.sql = erasure.positions();
                None
            }
            Command::Write(Write::Modify(modify))
                if self.access.may(Right::Write, &modify.table) =>
            {
                modify.to_insert(schemas.as_ref()).ok()
            }
            _ => None,
        };
        let of_insert = |insert: Insert| {
            let may_write = self.access.may(Right::Write, &insert.topic);
            let part = if may_write {
                insert.request(&request)
            } else {
                request.clone()
            };
            Request {
                sql: insert.query,
                ..part
            }
        };
        let mut parts = vec![insert.map_or_else(|| request.clone(), of_insert)];
        parts.extend(update.map(of_insert));
        if let Some(sql) = returned.filter(|sql| parameter_count(sql).is_ok_and(|count| count > 0))
        {
            parts.push(Request {
                sql,
                ..request.clone()
            });
        }
        let mut types = vec![parameters::untyped(); request.parameters.len()];
        for part in parts {
            let inferred = self.start(part, Goal::ParameterTypes).await?.schema();
            for (known, field) in types.iter_mut().zip(inferred.fields()) {
                if known.data_type().is_null() {
                    known.clone_from(field);
                }
            }
        }
        Ok(types)
    }

    /// Checks that the query of a new view can be planned, and that the view does not read itself.
    ///
    /// # Errors
    /// As for [`Self::query`].
    pub async fn check_view(
        &self,
        view: &CreateView,
        pending: &PendingTables,
    ) -> Result<(), Error> {
        let request = Request {
            pending: pending.clone(),
            ..Request::new(&view.query)
        };
        self.start(request, Goal::View(view.name.clone()))
            .await
            .map(drop)
    }

    /// Plans a stream or materialized view over topics that the caller may read.
    ///
    /// # Errors
    /// Those of [`Engine::create_stream_spec`], or a missing right.
    pub async fn create_stream_spec(&self, request: &Request) -> Result<StreamSpec, Error> {
        let request = &Request {
            meaning: request.meaning.or(Some(self.engine.newest_meaning())),
            ..request.clone()
        };
        if let Some(workers) = self.engine.workers() {
            let call = Call::StreamSpec(request.clone());
            return workers
                .call(&self.engine, Some(self), call, None)
                .await?
                .head();
        }
        let mut semantics = request.semantics();
        semantics.meaning = (self.engine.kept_meaning(&request.sql)).unwrap_or(semantics.meaning);
        let context = self.context_in(semantics, &Request::default());
        context.bindings.queries.lock().clone_from(&request.inlined);
        let spec = self
            .engine
            .stream_spec_in(context.clone(), &request.sql)
            .await
            .map_err(|error| self.without_views(error))?;
        context
            .log
            .require_on_referenced(Right::Read)
            .map(|()| spec)
    }

    /// Follows a topic or materialized view that the caller may read.
    ///
    /// # Errors
    /// The query is more than a filter and projection, `position` is not one that a follower has
    /// reported, too many clients follow changes, or a right is missing.
    pub async fn follow(&self, query: &str, position: Option<&str>) -> Result<Follower, Error> {
        if let Some(workers) = self.engine.workers() {
            return workers.follow(self, query, position).await;
        }
        let follower = self
            .engine
            .follow_in(self.context(), query, position)
            .await
            .map_err(|error| self.without_views(error))?;
        self.access
            .require(Right::Read, follower.topic())
            .map(|()| follower)
    }

    /// Explains why a continuous query does not find a view.
    fn without_views(&self, error: Error) -> Error {
        match error {
            Error::UnknownTable { table, .. }
                if self.views.query(&table).is_some()
                    && self.access.may(Right::Describe, &table) =>
            {
                unsupported(
                    &format!("reading the view {table:?} continuously"),
                    "write its query in its place, or create a materialized view of it",
                )
            }
            other => other,
        }
    }

    /// The future is boxed to save compile time. Otherwise the compiler proves again for every
    /// `async_trait` method above it that all of DataFusion's types are `Send`.
    pub(crate) fn start(
        &self,
        request: Request,
        goal: Goal,
    ) -> BoxFuture<'_, Result<QueryStream, Error>> {
        Box::pin(async move {
            let context = self.context_in(request.semantics(), &request);
            let admission = if lists_queries(&request.sql) {
                &self.engine.listings
            } else {
                &self.engine.admission
            };
            if let Some(workers) = self.engine.workers() {
                let plan = workers
                    .clone()
                    .query(self.clone(), context.clone(), request, goal);
                return self.engine.run(admission, context, plan).await;
            }
            let planner = Planner::new(self.clone(), context.clone());
            let plan = async move { planner.start(request, goal).await };
            self.engine.run(admission, context, plan).await
        })
    }

    /// Creates the context of one query, without the topics and system rows that the caller may not
    /// see.
    pub(crate) fn context(&self) -> Arc<Context> {
        self.context_in(Semantics::default(), &Request::default())
    }

    /// Like [`Self::context`], in the transaction of a request.
    pub(crate) fn context_in(&self, semantics: Semantics, request: &Request) -> Arc<Context> {
        let mut context = self.engine.unshared_context();
        context.semantics = semantics;
        context.log.uncommitted = Overlay::of(request, self.uncommitted.as_ref());
        if let Some(time) = request.as_of {
            context.log = context.log.at(time);
        }
        context.log.pending = Arc::new(request.pending.clone());
        context.schemas = request.pending.schemas(context.schemas);
        context.log.restrict(self.access.clone());
        context.files = self.engine.files(Some(self.access.clone()));
        context.functions.access = Some(self.access.clone());
        context.bindings.saved = Some((self.views.clone(), self.access.clone()));
        context.system = Arc::new(VisibleRows {
            all: context.system,
            access: self.access.clone(),
        });
        Arc::new(context)
    }
}

/// Result of planning. The goals without rows give a stream that has only a schema.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Goal {
    Rows,
    /// Like `Rows`, and sets [`Context::lookup`].
    RowsAndLookup,
    Columns,
    /// One column per parameter, with its inferred type.
    ParameterTypes,
    /// Columns of a new view with this name.
    View(String),
}

/// Use of a query's result, which decides whether `*` has the metadata columns.
#[derive(Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub enum Purpose {
    #[default]
    Read,
    /// The rows become records. A copy of one table keeps its keys, timestamps and headers.
    Write,
    /// Like `Write`, and the columns become those of a table.
    NewTable,
    Stream,
}

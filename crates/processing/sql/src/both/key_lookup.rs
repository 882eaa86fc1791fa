//! A *key lookup* is a query that selects plain columns of one table, and gives a parameter for
//! each column of its key. It needs a worker only once. Values in its text count as parameters.
//!
//! The worker that plans it sends a [`LookupPlan`], which has positions and no expressions. The node
//! keeps that by the statement's text, and answers later runs from the table's index, until the
//! [version of the catalog](crate::both::calls::catalog_version) changes. Each run takes rights, offsets,
//! the open transaction and the health of a view from its own context. A run that meets anything
//! unusual goes to a worker.

pub(crate) mod plan;

use crate::both::index::IndexedTable;
use crate::both::limits::RESULT_BYTES_MAX;
use crate::both::query::Context;
use crate::both::session::Goal;
use crate::both::topic::latest::LatestTable;
use crate::both::view::health::OnPartial;
use crate::node::lookup_operand as operand;
use crate::{Error, Parameter, Request, Right, Session, batch_bytes};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::sql::sqlparser::tokenizer::Token;
use futures::TryStreamExt;
use millstream_sql_dialect::{PositionedToken, tokens};
use parking_lot::Mutex;
use plan::LookupPlan;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

/// Number of lookups that a node keeps. A further one replaces an arbitrary one.
const LOOKUPS_MAX: usize = 256;
/// Size limit of the statement of a kept lookup.
const TEXT_BYTES_MAX: usize = 32 << 10;

/// The kept lookups of a node. All users share them.
#[derive(Default)]
pub(crate) struct KeyLookups(Mutex<HashMap<StatementKey, Arc<KeyLookup>>>);

/// The parts of a request that decide the plan of a lookup.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct StatementKey {
    /// The search path is already applied to it.
    sql: String,
    semantics: millstream_sql_dialect::Semantics,
    has_frontend: bool,
}

/// A lookup as its worker has planned it.
pub(crate) struct PlannedLookup {
    pub(crate) plan: LookupPlan,
    pub(crate) parameter_types: SchemaRef,
}

pub(crate) struct KeyLookup {
    planned: PlannedLookup,
    table: IndexedTable,
    schema: SchemaRef,
    /// See [`crate::Frontend::findings`].
    findings: Option<Value>,
    /// Version of the catalog.
    version: u64,
}

impl StatementKey {
    /// Returns `None` if the request cannot be a lookup.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let is_read = matches!(request.purpose, crate::Purpose::Read)
            && !request.is_stored
            && request.as_of.is_none()
            && request.target.is_none()
            && request.pending.0.is_empty();
        (is_read && !request.parameters.is_empty() && request.sql.len() <= TEXT_BYTES_MAX).then(
            || Self {
                sql: request.sql.clone(),
                semantics: request.semantics(),
                has_frontend: request.frontend.is_some(),
            },
        )
    }
}

/// Returns the request with a parameter for each integer and plain string after `=`, or `None` if it
/// has parameters already. Both mean the same, because the planner turns parameters into literals.
pub(crate) fn with_parameters(request: &Request) -> Option<Request> {
    let sql = &request.sql;
    if !request.parameters.is_empty() || sql.len() > TEXT_BYTES_MAX || !sql.contains('=') {
        return None;
    }
    let mut general = request.clone();
    general.sql.clear();
    let mut copied = 0;
    let mut follows_equals = false;
    for PositionedToken { token, offset } in tokens(sql).ok()? {
        let value = match &token {
            Token::Placeholder(_) => return None,
            Token::Whitespace(_) => continue,
            _ if !follows_equals => None,
            Token::Number(digits, false) => digits.parse::<i64>().ok().map(Value::from),
            Token::SingleQuotedString(text) if !text.contains('\'') => Some(text.as_str().into()),
            _ => None,
        };
        follows_equals = token == Token::Eq;
        if let Some(value) = value {
            let rest = sql[offset..].strip_prefix(&token.to_string())?;
            general.parameters.push(Parameter {
                value,
                sql_type: None,
            });
            general.sql += &format!("{}${} ", &sql[copied..offset], general.parameters.len());
            copied = sql.len() - rest.len();
        }
    }
    general.sql += &sql[copied..];
    Some(general)
}

impl KeyLookups {
    /// Returns the lookup of a statement if it is current and the caller may run it.
    pub(crate) fn get(&self, key: &StatementKey, session: &Session) -> Option<Arc<KeyLookup>> {
        let lookup = self.0.lock().get(key)?.clone();
        let may = |right| session.access.may(right, &lookup.table.topic.name);
        let is_usable = may(Right::Describe) && may(Right::Read) && lookup.is_current(session);
        is_usable.then_some(lookup)
    }

    pub(crate) fn keep(&self, key: StatementKey, lookup: KeyLookup) {
        let mut lookups = self.0.lock();
        if lookups.len() >= LOOKUPS_MAX {
            lookups.extract_if(|_, _| true).next();
        }
        lookups.insert(key, Arc::new(lookup));
    }
}

impl KeyLookup {
    /// Returns `None` if the catalog has changed since `version`, at which the worker has planned.
    pub(crate) async fn new(
        (planned, version): (PlannedLookup, u64),
        schema: SchemaRef,
        findings: Option<Value>,
        session: &Session,
    ) -> Option<Self> {
        let table = session
            .context()
            .indexed(&planned.plan.table)
            .await
            .ok()??;
        let lookup = Self {
            planned,
            table,
            schema,
            findings,
            version,
        };
        lookup.is_current(session).then_some(lookup)
    }

    pub(crate) fn is_current(&self, session: &Session) -> bool {
        session.engine.catalog_version.get() == Some(self.version)
    }

    /// Returns the whole result, or `None` if a worker must run the statement.
    pub(crate) async fn run(
        &self,
        request: &Request,
        goal: &Goal,
        context: &Arc<Context>,
    ) -> Result<Option<RecordBatch>, Error> {
        if context.log.topic(&self.table.topic.name).is_none() {
            return Ok(None);
        }
        context.log.require_on_referenced(Right::Read)?;
        if let Some((frontend, findings)) = request.frontend.as_ref().zip(self.findings.clone()) {
            frontend.set_findings(findings);
        }
        let schema = match goal {
            Goal::Columns => &self.schema,
            Goal::ParameterTypes => &self.planned.parameter_types,
            Goal::View(_) => return Ok(None),
            Goal::Rows | Goal::RowsAndLookup => {
                return self.row(&request.parameters, context).await;
            }
        };
        Ok(Some(RecordBatch::new_empty(schema.clone())))
    }

    async fn row(
        &self,
        parameters: &[Parameter],
        context: &Arc<Context>,
    ) -> Result<Option<RecordBatch>, Error> {
        let PlannedLookup {
            plan,
            parameter_types,
            ..
        } = &self.planned;
        let key = operand::key(plan, &self.table.layout.schema, parameters, parameter_types);
        let Some(selection) = key.and_then(|key| self.table.select_exactly(&key)) else {
            return Ok(None);
        };
        context.fix_offsets().await?;
        if self.table.shape.is_view {
            let health = context
                .view_health(&self.table.topic, OnPartial::RunQuery)
                .await?;
            if health.is_partial {
                return Ok(None);
            }
            context.counters.warn(health.warnings);
        } else {
            LatestTable::check(context, &self.table.topic).await?;
        }
        let mut read = plan.columns.clone();
        read.sort_unstable();
        read.dedup();
        let Some(mut batches) = self.table.rows(context, selection, &read).await? else {
            return Ok(None);
        };
        let Some(batch) = batches.try_next().await? else {
            return Ok(Some(RecordBatch::new_empty(self.schema.clone())));
        };
        // A producer can write several rows with the same key columns, which may need sorting.
        if batch.num_rows() > 1 || batches.try_next().await?.is_some() {
            return Ok(None);
        }
        let column = |wanted| {
            batch
                .column(read.partition_point(|one| one < wanted))
                .clone()
        };
        let row = RecordBatch::try_new(
            self.schema.clone(),
            plan.columns.iter().map(column).collect(),
        );
        Ok(row.ok().filter(|row| batch_bytes(row) <= RESULT_BYTES_MAX))
    }
}

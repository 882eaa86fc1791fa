//! Plans one statement of a session: parameters, the frontend's rewrites, views, and the check of
//! the right to read.

use crate::both::calls::catalog_version::KnownCatalog;
use crate::both::catalog::CATALOG;
use crate::both::engine::execute_plan;
use crate::both::key_lookup::plan::LookupPlan;
use crate::both::key_lookup::{PlannedLookup, with_parameters};
use crate::both::query::Context;
use crate::both::session::access::Right;
use crate::both::session::frontend::Relations;
use crate::both::session::parameters::Parameter;
use crate::both::session::saved_views::WithViews;
use crate::both::session::{Goal, Request, Session, parameters, show};
use crate::both::view::bindings::VIEW_DEPTH_MAX;
use crate::worker::kept::{KeptPlan, Shape, Terms, findings};
use crate::worker::stream::compile::refuse_encoded;
use crate::worker::{few_rows, without_rule};
use crate::{Error, Purpose, Stats};
use arrow::datatypes::SchemaRef;
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::EmptyRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::Statement as Sql;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use millstream_sql_dialect::{Planned, check_distinct, name_columns, parse_query};
use millstream_upgrade::Meaning;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone)]
pub(crate) struct Planner {
    pub(crate) session: Session,
    pub(crate) context: Arc<Context>,
    /// Version of the statement, or of the view that is being planned.
    pub(crate) meaning: Meaning,
    /// Views that are being planned, outermost first.
    views: Vec<String>,
    /// Plans of views by name and depth. Several passes open each table of a statement.
    planned_views: Arc<Mutex<HashMap<(String, usize), LogicalPlan>>>,
    /// Set once any view was planned.
    has_views: Arc<AtomicBool>,
    /// Set after the check of permissions. Later lookups of tables come from `information_schema`.
    is_planned: Arc<AtomicBool>,
    /// Set if the frontend has added parts of the caller's session to the plan.
    is_personal: Arc<AtomicBool>,
}

impl Planner {
    pub(crate) fn new(session: Session, context: Arc<Context>) -> Self {
        Self {
            session,
            meaning: context.semantics.meaning,
            context,
            views: Vec::new(),
            planned_views: Arc::default(),
            has_views: Arc::default(),
            is_planned: Arc::default(),
            is_personal: Arc::default(),
        }
    }

    pub(crate) async fn start(
        &self,
        request: Request,
        goal: Goal,
    ) -> Result<SendableRecordBatchStream, Error> {
        let known = self.known_catalog();
        let shape = known.as_ref().and_then(|_| Shape::of(&request));
        if let Some((known, shape)) = known.zip(shape.as_ref()) {
            if matches!(goal, Goal::Rows | Goal::RowsAndLookup)
                && let Some(plan) = known.plans.find(shape)
                && let Some(rows) = self.run_kept(&plan, shape, &request).await
            {
                return Ok(rows);
            }
            if let Some((schema, terms)) = known.plans.description(shape, &goal).as_deref()
                && terms.apply(&request, &self.context).is_ok()
            {
                return Ok(empty(schema.clone()));
            }
        }
        let rows = self.stream(request, goal, shape).boxed().await;
        rows.map_err(|error| self.context.explain(error))
    }

    /// Returns `None` outside of a worker, and if every query must use the disk.
    fn known_catalog(&self) -> Option<Arc<KnownCatalog>> {
        let known = self.session.engine.proxy()?.known_catalog();
        known.filter(|_| !self.context.limits.spills_at_once)
    }

    /// Returns the rows of a kept plan, or those of a fresh one if that fails before its first row.
    async fn run_kept(
        &self,
        plan: &KeptPlan,
        shape: &Shape,
        request: &Request,
    ) -> Option<SendableRecordBatchStream> {
        let now_ms = (*self.session.engine.proxy()?.query_time_ms.lock())?;
        let mut rows = plan
            .start(request, (shape, now_ms), &self.context)
            .await
            .ok()?;
        let planner = self.clone();
        let request = request.clone();
        let rows = async move {
            loop {
                match rows.next().await {
                    Some(Ok(batch)) if batch.num_rows() == 0 => {}
                    Some(Err(_)) => break,
                    first => {
                        planner.context.counters.note_kept_plan();
                        let rest = first.is_some().then_some(rows);
                        return Ok(stream::iter(first)
                            .chain(stream::iter(rest).flatten())
                            .boxed());
                    }
                }
            }
            drop(rows);
            planner.context.counters.set(Stats::default(), &[]);
            let fresh = planner.stream(request, Goal::Rows, None).boxed().await;
            fresh.map(StreamExt::boxed)
        };
        let rows = RecordBatchStreamAdapter::new(plan.schema.clone(), rows.try_flatten_stream());
        Some(Box::pin(rows))
    }

    /// Lets the worker keep a plan of the statement, whose fresh one has the columns `schema`.
    async fn learn(&self, request: &Request, shape: &Shape, schema: SchemaRef) {
        let Some(known) = self.known_catalog() else {
            return;
        };
        let plan = async |places: &[bool]| {
            let context = self.session.context_in(request.semantics(), request);
            let planner = Self::new(self.session.clone(), context);
            let plan = KeptPlan::new(planner, request, (shape, places), schema).await;
            plan.inspect_err(|error| tracing::debug!(%error, "a plan is not kept"))
                .ok()
        };
        known.plans.learn(shape, plan).await;
    }

    /// Returns the answer to a goal without rows, and keeps it for the statement `shape`.
    fn described(
        &self,
        (request, goal): (&Request, &Goal),
        shape: Option<&Shape>,
        schema: SchemaRef,
    ) -> SendableRecordBatchStream {
        if let Some((known, shape)) = self.known_catalog().zip(shape)
            && shape.is_query()
            && let Some(terms) = Terms::of(self, findings(request))
        {
            known
                .plans
                .keep_description(shape, goal, (schema.clone(), terms));
        }
        empty(schema)
    }

    pub(crate) fn is_personal(&self) -> bool {
        self.is_personal.load(Ordering::Relaxed)
    }

    /// Returns the plain views that have been planned.
    pub(crate) fn view_names(&self) -> Vec<String> {
        let views = self.planned_views.lock();
        views.keys().map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn is_planned(&self) -> bool {
        self.is_planned.load(Ordering::Relaxed)
    }

    /// Plans the query of a view.
    pub(crate) async fn view(
        &self,
        name: &str,
        query: &str,
        meaning: Meaning,
    ) -> Result<LogicalPlan, DataFusionError> {
        let invalid = |reason: &str| {
            Err(Error::Invalid {
                reason: format!("the view {name:?} {reason}"),
            }
            .into())
        };
        if self.views.iter().any(|outer| outer == name) {
            return invalid("reads itself; give the new view another name");
        }
        if self.views.len() >= VIEW_DEPTH_MAX {
            return invalid(&format!(
                "is nested in {VIEW_DEPTH_MAX} views, which is the limit; combine some of them"
            ));
        }
        self.has_views.store(true, Ordering::Relaxed);
        let key = (self.context.log.as_of.is_none()).then(|| (name.to_owned(), self.views.len()));
        if let Some(plan) =
            (key.as_ref()).and_then(|key| self.planned_views.lock().get(key).cloned())
        {
            return Ok(plan);
        }
        let mut inner = self.clone();
        inner.views.push(name.to_owned());
        inner.meaning = meaning;
        let mut statement = parse_query(query, meaning)?;
        standard_sql(&mut statement)
            .map(|sql| parameters::bind(sql, &[], false))
            .transpose()?;
        let mut state = inner.state()?;
        self.context.semantics.with(meaning).configure(&mut state);
        name_columns(&state, &mut statement).await?;
        let plan = self.context.plan(&state, statement, Purpose::Read).await?;
        check_distinct(plan.schema().fields().iter().map(|field| field.name()))?;
        (self.planned_views.lock()).extend(key.map(|key| (key, plan.clone())));
        Ok(plan)
    }

    async fn stream(
        &self,
        request: Request,
        goal: Goal,
        shape: Option<Shape>,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        let mut state = self.state()?;
        if cfg!(debug_assertions) {
            without_rule::apply(&mut state, &request.sql)?;
        }
        let purpose = request.purpose;
        let plan = match &goal {
            Goal::ParameterTypes => {
                // The statement reports its errors when it runs.
                let planned = self.plan(&mut state, &request, &goal).await;
                let is_small = planned
                    .as_ref()
                    .is_ok_and(|it| few_rows::is_candidate(&it.plan));
                let inferred = planned.map(|it| it.parameters).unwrap_or_default();
                let types = parameters::types(&inferred, request.parameters.len());
                let shape = shape.as_ref().filter(|_| is_small);
                return Ok(self.described((&request, &goal), shape, Arc::new(types)));
            }
            Goal::View(name) => {
                let plan = self
                    .view(name, &request.sql, self.context.semantics.meaning)
                    .await?;
                self.context.log.require_on_referenced(Right::Read)?;
                plan
            }
            Goal::Rows | Goal::RowsAndLookup | Goal::Columns => {
                self.plan(&mut state, &request, &goal).await?.plan
            }
        };
        if goal == Goal::RowsAndLookup && LookupPlan::of(&plan).is_some() {
            let lookup = self.lookup(&mut state, request.clone()).await;
            *self.context.lookup.lock() = lookup;
        }
        let shape = shape.filter(|_| few_rows::is_candidate(&plan));
        if matches!(goal, Goal::Rows | Goal::RowsAndLookup) {
            self.is_planned.store(true, Ordering::Relaxed);
            let rows = execute_plan(state, &self.context, plan, purpose).await?;
            if let Some(shape) = shape {
                self.learn(&request, &shape, rows.schema()).boxed().await;
            }
            return Ok(rows);
        }
        let analyzed =
            state
                .analyzer()
                .execute_and_check(plan, state.config_options(), |_, _| {})?;
        let schema = analyzed.schema().inner().clone();
        Ok(self.described((&request, &goal), shape.as_ref(), schema))
    }

    /// Plans a key lookup again without the values of its parameters.
    async fn lookup(&self, state: &mut SessionState, request: Request) -> Option<PlannedLookup> {
        // A run of a lookup checks the rights on one table, and on no view or inlined function.
        if self.has_views.load(Ordering::Relaxed)
            || !self.context.functions.bound.lock().is_empty()
            || self.context.log.readable.lock().len() != 1
        {
            return None;
        }
        let mut request = with_parameters(&request).unwrap_or(request);
        request.parameters.fill(Parameter::default());
        let planned = self
            .plan(state, &request, &Goal::ParameterTypes)
            .await
            .ok()?;
        let plan = LookupPlan::of(&planned.plan).filter(LookupPlan::has_only_parameters)?;
        let types = parameters::types(&planned.parameters, request.parameters.len());
        Some(PlannedLookup {
            plan,
            parameter_types: Arc::new(types),
        })
    }

    async fn plan(
        &self,
        state: &mut SessionState,
        request: &Request,
        goal: &Goal,
    ) -> Result<Planned, DataFusionError> {
        let show_query = show::query(&request.sql, &self.context).await?;
        let statement = parse_query(show_query.as_ref().unwrap_or(&request.sql), self.meaning)?;
        self.plan_parsed(state, request, goal, statement).await
    }

    pub(crate) async fn plan_parsed(
        &self,
        state: &mut SessionState,
        request: &Request,
        goal: &Goal,
        mut statement: Statement,
    ) -> Result<Planned, DataFusionError> {
        if matches!(request.purpose, Purpose::NewTable) {
            name_columns(state, &mut statement).await?;
        }
        let mut right = Right::Read;
        let mut targets = None;
        if let Some(sql) = standard_sql(&mut statement) {
            if let Some(target) = &request.target {
                targets = Some(target.prepare(sql, self.context.schemas.as_ref())?);
            }
            parameters::bind(sql, &request.parameters, *goal == Goal::ParameterTypes)?;
            if let Some(frontend) = &request.frontend {
                // The frontend gets a separate context, because it only describes topics and must
                // not need the right to read them.
                let context = self.session.context_in(Default::default(), request);
                let relations = Relations(Self::new(self.session.clone(), context));
                let is_general = frontend.prepare(sql, state, &relations).await?;
                self.is_personal.store(!is_general, Ordering::Relaxed);
            }
            if matches!(sql, Sql::ExplainTable { .. } | Sql::ShowColumns { .. }) {
                right = Right::Describe;
            }
        }
        // The planner would remove the ORDER BY of a view.
        if state
            .resolve_table_references(&statement)?
            .iter()
            .any(|name| self.session.views.query(name.table()).is_some())
        {
            state
                .config_mut()
                .options_mut()
                .sql_parser
                .enable_subquery_sort_elimination = false;
        }
        let planned = self
            .context
            .plan_statement(state, statement, request.purpose, targets.as_ref())
            .await?;
        self.context.log.require_on_referenced(right)?;
        if request.is_stored {
            refuse_encoded(&planned.plan)?;
        }
        Ok(planned)
    }

    pub(crate) fn state(&self) -> Result<SessionState, Error> {
        let state = self.session.engine.session(&self.context)?;
        state
            .catalog_list()
            .register_catalog(CATALOG.to_owned(), Arc::new(WithViews(self.clone())));
        Ok(state)
    }
}

/// Returns the standard SQL in a statement of DataFusion.
fn standard_sql(statement: &mut Statement) -> Option<&mut Sql> {
    match statement {
        Statement::Explain(explain) => standard_sql(&mut explain.statement),
        Statement::Statement(sql) => Some(sql),
        _ => None,
    }
}

fn empty(schema: SchemaRef) -> SendableRecordBatchStream {
    Box::pin(EmptyRecordBatchStream::new(schema))
}

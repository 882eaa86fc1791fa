//! Compiles the query of a stream to a chain of filters and projections over the rows of one topic.

use super::same_key::{SameKey, unchanged_columns};
use super::{input, input_key, record_time, wildcard};
use crate::Error;
use crate::both::query::Context;
use crate::both::session::Purpose;
use crate::both::stream::header::Header;
use crate::both::stream::spec::StreamSpec;
use crate::both::topic::inferred::used_fields;
use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::both::view;
use crate::both::view::options::StateOptions;
use crate::both::view::table::ViewTable;
use crate::worker::files::lake_table::HISTORY_SUFFIX;
use crate::worker::topic::source_columns::read_columns;
use crate::worker::view::compile::PlanCounts;
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::datasource::source_as_provider;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan, Volatility};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::Statement as Sql;
use millstream_dataflow::{Unnest, with_marks};
use millstream_schema::layout::{Layout, TIMESTAMP};
use millstream_schema::{Encoder, SchemaType, keyword};
use millstream_sql_dialect::{
    CHANGES_SUFFIX, LATEST_SUFFIX, SharedRows, apply_with_shared, compute_early, guard_condition,
    guard_expression, is_encoded, name_columns, parse_continuous_query, resolve_names, shallow,
    typed_column, unsupported,
};
use millstream_upgrade::Meaning;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A compiled query.
pub(crate) struct Program {
    pub(crate) input: String,
    pub(crate) layout: Arc<Layout>,
    /// Input columns that the query needs.
    pub(crate) projection: Vec<usize>,
    /// Paths of those columns, or of the members that the query needs of them.
    pub(crate) used_fields: Vec<String>,
    pub(crate) steps: Vec<Step>,
    /// Output columns.
    pub(crate) schema: SchemaRef,
    /// Output columns that become the record key.
    pub(crate) partition_by: Vec<String>,
    pub(crate) same_key: Option<SameKey>,
    /// Set if the records get no key.
    pub(crate) drops_keys: bool,
    pub(crate) encoder: Encoder,
}

/// An operation on the rows of the previous step.
pub(crate) enum Step {
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>, SchemaRef),
    Unnest(Unnest, SchemaRef),
}

/// The receiver of the rows of a continuous query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    View,
    Stream {
        has_lateness: bool,
    },
    /// A client that follows the query. Its columns have the names that any other query has.
    Follower,
}

impl Target {
    pub(crate) const fn stored(is_view: bool, options: &StateOptions) -> Self {
        let has_lateness = options.lateness_ms.is_some();
        if is_view {
            Self::View
        } else {
            Self::Stream { has_lateness }
        }
    }
}

/// Checks the result of a query that is written to a topic.
pub(crate) fn refuse_encoded(plan: &LogicalPlan) -> Result<(), Error> {
    if let Some(field) = plan.schema().fields().iter().find(|it| is_encoded(it)) {
        let name = field.name();
        return Err(unsupported(
            &format!("copying values in Debezium's encoding to the column {name:?}"),
            "sinks would store decimals as base64 and times as integers. Capture the table with format = \"row\", \
             or select single members and convert them; a cast to text or bigint keeps the encoded value",
        ));
    }
    Ok(())
}

/// Returns the columns of a result with the types that the schema of its topic declares.
pub(crate) fn typed_columns(result: &Schema) -> SchemaRef {
    let fields = result.fields().iter().map(|field| typed_column(field));
    Arc::new(Schema::new(Vec::from_iter(fields)))
}

/// Parses and plans a `CREATE STREAM` or `CREATE MATERIALIZED VIEW` statement.
pub(crate) async fn spec(
    state: &SessionState,
    sql: &str,
    context: &Arc<Context>,
) -> Result<StreamSpec, Error> {
    let header = Header::parse(sql)?;
    let target = Target::stored(header.is_view, &header.state);
    let plan = logical(state, &header.query, context, target).await?;
    refuse_encoded(&plan)?;
    let mut spec = if header.is_view
        || PlanCounts::of(&plan)?.needs_state(header.state.lateness_ms.is_some())
    {
        crate::worker::view::compile::spec(state, &plan, &header, context)?
    } else {
        let program = chain(state, &plan, context)?;
        // That option is about the state of the query that this one replaces.
        let mut options = header.state.clone();
        options.allows_history_loss = false;
        if options != StateOptions::default() {
            return Err(unsupported(
                "an option for windows or state in a stream without a join",
                "remove it",
            ));
        }
        let mut spec = StreamSpec {
            source_columns: read_columns(
                &program.layout,
                &program.projection,
                &header.query,
                &program.schema,
            ),
            ..header.spec(&program.input, &typed_columns(&program.schema))?
        };
        spec.add_read_columns(&program.input, &program.layout, &program.projection);
        if context.semantics.meaning >= Meaning::WHOLE_VALUES {
            let values = program.layout.values.as_ref();
            let binary = values.filter(|it| it.schema_type() != SchemaType::Json && !it.is_own());
            spec.input_schema = binary.map(|table| table.id());
        }
        // A repeated statement keeps its meaning, and is the way to a table for an earlier stream.
        let input = context.log.topic(&program.input);
        if input.is_some_and(|topic| topic.is_table()) {
            let mut steps = program.steps.iter();
            spec.keeps_all_rows = !steps.any(|step| matches!(step, Step::Filter(_)));
            spec.unchanged_columns = Some(unchanged_columns(&program));
        }
        spec
    };
    if spec.inputs().contains(&spec.output) {
        let noun = spec.noun();
        let name = &spec.name;
        let output = &spec.output;
        let reason = format!(
            "the {noun} {name:?} would write into {output:?}, the topic it reads, and never end; choose another topic"
        );
        return Err(Error::Invalid { reason });
    }
    if context.semantics.meaning >= Meaning::TABLES {
        input_key::check_alias(&spec, &plan, context.schemas.as_ref())?;
    }
    spec.check_repeated(context.semantics.meaning)?;
    if context.bindings.sampled_types.lock().are_in(plan.schema()) {
        spec.schema = keyword::sampled(&spec.schema);
    }
    let functions = context.functions.bound.lock().values().cloned().collect();
    Ok(StreamSpec {
        history: history_inputs(&plan)?,
        reads_changes: !header.is_view && reads_changes(&plan),
        sql: sql.trim().trim_end_matches(';').to_owned(),
        functions,
        semantics: context.semantics.clone(),
        ..spec
    })
}

/// Returns whether a plan reads a `"table$changes"`.
fn reads_changes(plan: &LogicalPlan) -> bool {
    let is_changes = |node: &LogicalPlan| matches!(node, LogicalPlan::TableScan(scan) if scan.table_name.table().ends_with(CHANGES_SUFFIX));
    let is_shared =
        |node: &LogicalPlan| SharedRows::of(node).is_some() && input::has_node(node, is_changes);
    let found = plan.exists(|node| Ok(is_changes(node) || is_shared(node)));
    found.unwrap_or_default()
}

/// Returns the topics that a plan reads as `"topic$history"`.
fn history_inputs(plan: &LogicalPlan) -> Result<Vec<String>, Error> {
    let mut names = std::collections::BTreeSet::new();
    // The closure returns no errors, so the traversal cannot fail.
    let _ = apply_with_shared(plan, |node| {
        if let LogicalPlan::TableScan(scan) = node {
            let name = scan.table_name.table();
            let name = name.trim_end_matches(LATEST_SUFFIX);
            names.insert(name.trim_end_matches(CHANGES_SUFFIX).to_owned());
        }
        Ok(TreeNodeRecursion::Continue)
    });
    let topics = names
        .iter()
        .filter_map(|it| it.strip_suffix(HISTORY_SUFFIX));
    match topics.clone().find(|topic| names.contains(*topic)) {
        Some(topic) => Err(unsupported(
            &format!("reading both {topic:?} and its history in a stream or view"),
            "it has one start in each topic, so name only one of them",
        )),
        None => Ok(topics.map(str::to_owned).collect()),
    }
}

/// Validates and compiles the query of a stream without state.
pub(crate) async fn program(
    state: &SessionState,
    query: &str,
    context: &Arc<Context>,
) -> Result<Program, Error> {
    let target = if context.bindings.is_stored {
        Target::Stream {
            has_lateness: false,
        }
    } else {
        Target::Follower
    };
    let plan = logical(state, query, context, target).await?;
    // Only the tasks of a deployment read a table as records.
    if target == Target::Follower
        && let Some(topic) = history_inputs(&plan)?.first()
    {
        let reason = format!(
            "the history of {topic:?} cannot be followed; follow the topic itself, or a stream or materialized view of its history"
        );
        return Err(Error::Invalid { reason });
    }
    chain(state, &plan, context)
}

/// Parses and plans a continuous query, without optimizing it.
pub(crate) async fn logical(
    state: &SessionState,
    query: &str,
    context: &Arc<Context>,
    target: Target,
) -> Result<LogicalPlan, Error> {
    let is_view = target == Target::View;
    context
        .bindings
        .is_continuous
        .store(true, Ordering::Relaxed);
    let mut statement = parse_continuous_query(query, context.semantics.meaning)?;
    if !matches!(&statement, Statement::Statement(sql) if matches!(sql.as_ref(), Sql::Query(_))) {
        return Err(unsupported(
            if is_view {
                "a view without a SELECT"
            } else {
                "a stream without a SELECT"
            },
            "write AS SELECT ... FROM topic",
        ));
    }
    let sets_time = target != Target::Follower && record_time::has_alias(&statement);
    let planning = async {
        if is_view {
            view::bindings::plan_views(state, &statement, context, 0).await?;
        }
        if target != Target::Follower {
            name_columns(state, &mut statement).await?;
        }
        // The columns of `*` depend on those of natural joins.
        resolve_names(state, &mut statement).await?;
        wildcard::narrow(
            &mut statement,
            context,
            matches!(target, Target::Stream { .. }),
        );
        let purpose = if is_view {
            Purpose::Read
        } else {
            Purpose::Stream
        };
        let mut plan = context.plan(state, statement, purpose).await?;
        if !is_view && context.semantics.meaning >= Meaning::TABLES {
            plan = input::read_changes(plan, target == Target::Stream { has_lateness: true })?;
        }
        if !sets_time || !plan.schema().has_column_with_unqualified_name(TIMESTAMP) {
            return Ok(plan);
        }
        if is_view {
            let instead = "its records have the time of their change; choose another name, or set the time in a stream";
            return Err(unsupported("AS _timestamp in a materialized view", instead).into());
        }
        record_time::plan(state, plan, context.semantics.time_zone.as_deref())
    };
    let planned = planning.await;
    context.bindings.tables.lock().clear();
    let plan = planned.map_err(|error| context.explain(error))?;
    if context.bindings.is_stored && !context.bindings.is_replaced {
        refuse_encoded(&plan)?;
    }
    Ok(plan)
}

fn chain(state: &SessionState, plan: &LogicalPlan, context: &Context) -> Result<Program, Error> {
    check(plan)?;
    let used_fields = used_fields(plan).map_err(|error| context.explain(error))?;
    let result = plan.schema();
    let plan = state
        .optimize(plan)
        .and_then(|optimized| compute_early(state, optimized, false))
        .map_err(|error| context.explain(error))?;
    let mut chain = Chain {
        state,
        steps: Vec::new(),
    };
    let (table, projection) = chain.walk(&plan).map_err(|error| context.explain(error))?;
    let provider = source_as_provider(&table.source).map_err(|error| context.explain(error))?;
    let provider: &dyn Any = provider.as_ref();
    let view = provider
        .downcast_ref::<ViewTable>()
        .map(|view| view.table.as_ref());
    // In the first version of meaning, the input of a stream is still planned as a table.
    let keyed = provider
        .downcast_ref::<LatestTable>()
        .map(|latest| &latest.table)
        .filter(|keyed| keyed.topic.name == table.table_name.table());
    let Some(topic) = provider.downcast_ref::<TopicTable>().or(view).or(keyed) else {
        return Err(unsupported(
            &format!("a stream over {}", table.table_name),
            "a stream reads a topic",
        ));
    };
    let computed = chain.steps.iter_mut().rev().find_map(|step| match step {
        Step::Project(_, schema) | Step::Unnest(_, schema) => Some(schema),
        Step::Filter(_) => None,
    });
    let schema = match computed {
        Some(schema) => {
            *schema = with_marks(schema, result);
            schema.clone()
        }
        None => {
            let field = |index: &usize| topic.layout.schema.fields()[*index].clone();
            Arc::new(Schema::new(Vec::from_iter(projection.iter().map(field))))
        }
    };
    let mut layout = Layout::clone(&topic.layout);
    if layout.values.iter().any(|it| it.of_files().is_some()) {
        // A later file can change the type of a column that the query does not read.
        layout.former_values = Some(millstream_schema::FormerValues::RefuseSelected);
    }
    Ok(Program {
        input: topic.topic.name.clone(),
        layout: Arc::new(layout),
        projection,
        used_fields,
        steps: chain.steps,
        schema,
        partition_by: Vec::new(),
        same_key: None,
        drops_keys: false,
        encoder: Encoder::for_results(),
    })
}

/// Rejects operations other than filters, projections and unnest over one topic, with an error
/// that names the operation.
fn check(plan: &LogicalPlan) -> Result<(), Error> {
    let mut found = None;
    let visited = plan.apply(|node| {
        found = unsupported_node(node).or_else(|| unsupported_expressions(node));
        Ok(if found.is_some() {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    });
    visited.map_err(|error| Error::Internal {
        reason: error.strip_backtrace(),
    })?;
    match found {
        Some((what, instead)) => Err(unsupported(&format!("{what} in a stream"), instead)),
        None => Ok(()),
    }
}

const ADD_LATENESS: &str =
    "use CREATE MATERIALIZED VIEW, or order by the event time and add WITH (lateness = '1 minute')";
const USE_A_QUERY: &str = "a stream filters, projects and joins; use CREATE MATERIALIZED VIEW, or a query over its output";

fn unsupported_node(node: &LogicalPlan) -> Option<(&'static str, &'static str)> {
    match node {
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::TableScan(_)
        | LogicalPlan::Unnest(_)
        | LogicalPlan::SubqueryAlias(_) => None,
        LogicalPlan::Aggregate(_) => Some(("GROUP BY or an aggregate such as count", USE_A_QUERY)),
        LogicalPlan::Distinct(_) => Some(("DISTINCT", ADD_LATENESS)),
        LogicalPlan::Join(_) => Some(("a join", USE_A_QUERY)),
        LogicalPlan::Sort(_) => Some(("ORDER BY", "records keep the order of their partition")),
        LogicalPlan::Limit(_) => Some(("LIMIT or OFFSET", "a stream has no end; filter by WHERE")),
        LogicalPlan::Window(_) => Some(("a window function", ADD_LATENESS)),
        LogicalPlan::Union(_) => Some((
            "this UNION",
            "make a stream of each part, both WITH (topic = 'the same')",
        )),
        LogicalPlan::Subquery(_) => Some(("a subquery", USE_A_QUERY)),
        LogicalPlan::EmptyRelation(_) | LogicalPlan::Values(_) => {
            Some(("a query without a topic", "name a topic after FROM"))
        }
        LogicalPlan::RecursiveQuery(_) => Some(("WITH RECURSIVE", USE_A_QUERY)),
        _ => Some(("this kind of query", USE_A_QUERY)),
    }
}

fn unsupported_expressions(node: &LogicalPlan) -> Option<(&'static str, &'static str)> {
    let mut found = None;
    for expression in node.expressions() {
        // The closure returns no errors, so the traversal cannot fail.
        let _ = expression.apply(|inner| {
            found = match inner {
                Expr::ScalarSubquery(_)
                | Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::SetComparison(_) => Some(("a subquery", USE_A_QUERY)),
                // With one argument, `age` uses the current date.
                Expr::ScalarFunction(call)
                    if call.func.signature().volatility == Volatility::Stable
                        || (call.func.name() == "age" && call.args.len() == 1) =>
                {
                    Some((
                        "the current time",
                        "it would stay at the time when the stream started: use _timestamp",
                    ))
                }
                _ => None,
            };
            Ok(if found.is_some() {
                TreeNodeRecursion::Stop
            } else {
                TreeNodeRecursion::Continue
            })
        });
        if found.is_some() {
            return found;
        }
    }
    None
}

struct Chain<'a> {
    state: &'a SessionState,
    steps: Vec<Step>,
}

impl Chain<'_> {
    /// Compiles the steps of the plan, innermost first. Returns the scanned table and the columns
    /// to read.
    fn walk<'p>(
        &mut self,
        plan: &'p LogicalPlan,
    ) -> Result<(&'p TableScan, Vec<usize>), DataFusionError> {
        match plan {
            LogicalPlan::TableScan(scan) => {
                let all = || (0..scan.source.schema().fields().len()).collect();
                Ok((scan, scan.projection.clone().unwrap_or_else(all)))
            }
            LogicalPlan::SubqueryAlias(alias) => self.walk(&alias.input),
            LogicalPlan::Filter(filter) => {
                let below = self.walk(&filter.input)?;
                let input = filter.input.schema();
                let condition = shallow(guard_condition(filter.predicate.clone(), input)?)?;
                let predicate = self.state.create_physical_expr(condition, input)?;
                self.steps.push(Step::Filter(predicate));
                Ok(below)
            }
            LogicalPlan::Projection(projection) => {
                let below = self.walk(&projection.input)?;
                let input = projection.input.schema();
                let mut expressions = Vec::new();
                let mut fields = Vec::new();
                for (expression, field) in projection.expr.iter().zip(projection.schema.fields()) {
                    let guarded = shallow(guard_expression(expression.clone(), input)?)?;
                    let physical = self.state.create_physical_expr(guarded, input)?;
                    let made = physical.return_field(input.as_arrow())?;
                    fields.push(
                        Field::new(field.name(), made.data_type().clone(), true)
                            .with_metadata(made.metadata().clone()),
                    );
                    expressions.push(physical);
                }
                let schema = Arc::new(Schema::new(fields));
                self.steps.push(Step::Project(expressions, schema));
                Ok(below)
            }
            LogicalPlan::Unnest(unnest) => {
                let below = self.walk(&unnest.input)?;
                let step = Unnest::of(unnest).ok_or_else(|| {
                    unsupported("unnest of anything but arrays in a stream", USE_A_QUERY)
                })?;
                let fields = unnest.schema.fields().iter();
                let fields = fields.map(|field| field.as_ref().clone().with_nullable(true));
                let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
                self.steps.push(Step::Unnest(step, schema));
                Ok(below)
            }
            LogicalPlan::EmptyRelation(_) => Err(Error::Invalid {
                reason: "the stream's condition is never true: it would write nothing".to_owned(),
            }
            .into()),
            _ => Err(unsupported("this kind of query in a stream", USE_A_QUERY).into()),
        }
    }
}

//! Compiles a logical plan to a program, one operator per node, and refuses what cannot be kept up
//! to date.

mod aggregate;
mod as_of;
mod bounds;
mod carriers;
mod clock;
mod doubt;
mod grouping_sets;
mod guests;
mod join;
mod local_time;
mod optimize;
mod over;
mod published;
mod record_checks;
mod requirements;
mod result;
mod scan;
mod stateless;
mod temporal;
mod time;
mod window;

pub use published::{ColumnTimes, RECORD_TIME};
pub use result::with_marks;
pub use scan::{FindTable, Table};

use super::codec::Codec;
use super::delta::Expression;
use super::expiry::Expiry;
use super::operator::{Grouping, Operator};
use super::store::RESERVED_TABLES;
use super::{Emit, Key, Options, Program, Source};
use crate::guest::calls_guest;
use arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::physical_expr::create_physical_expr;
use millstream_sql_dialect::{
    SharedRows, compute_early, guard_expression, optimize_with_shared, unsupported,
};
use requirements::Deadline;
use std::collections::BTreeMap;
use std::sync::Arc;
use time::Time;

const USE_A_QUERY: &str = "leave it out, and use it in a query over the result";
/// Maximum number of unique keys that are tracked for one node. Joins multiply them.
const KEYS_MAX: usize = 16;

/// Compiles a plan that has not been optimized.
pub fn compile(
    state: &SessionState,
    plan: &LogicalPlan,
    options: Options,
    find_table: FindTable,
) -> Result<Program> {
    // With a lateness, each reader of a query changes its operators, and so needs a copy.
    let copies = options.lateness_ms.is_some();
    let optimized = optimize_with_shared(plan, |plan, is_analyzed| {
        let start = optimize::Start {
            is_analyzed,
            copies,
        };
        let optimized = optimize::optimize(state, plan.clone(), start)?;
        let optimized = compute_early(state, optimized, options.lateness_ms.is_some())?;
        grouping_sets::expand(clock::split_filters(guests::extract_calls(optimized)?)?)
    })?;
    let attempt = |options: Options, trusts_table_keys: bool, is_eager: bool| {
        let mut compiler = Compiler {
            state,
            find_table,
            options,
            trusts_table_keys,
            is_eager,
            is_sealed: false,
            deadlines: Vec::new(),
            drafts: Vec::new(),
            sources: Vec::new(),
            event_times: BTreeMap::new(),
            tables: RESERVED_TABLES,
        };
        let root = compiler.node(&optimized)?;
        compiler.finish(root, plan.schema())
    };
    let build = |options: Options, trusts_table_keys: bool| {
        let lazy = attempt(options.clone(), trusts_table_keys, false);
        if lazy.is_err() && options.lateness_ms.is_some() {
            return attempt(options, trusts_table_keys, true);
        }
        lazy
    };
    let program = build(options.clone(), false)?;
    if program.key != Key::Row {
        return Ok(program);
    }
    // The key of a table is unique only while its writers keep it so: after a change of its type,
    // the topic has each row twice for a while. So the program checks it like a declared key.
    let Key::Columns(columns) = build(options.clone(), true)?.key else {
        return Ok(program);
    };
    let name = |at: &usize| program.schema.field(*at).name().clone();
    let key = columns.iter().map(name).collect();
    build(Options { key, ..options }, false)
}

/// Facts about the output of a node.
#[derive(Clone, Default)]
struct Properties {
    is_append_only: bool,
    /// Set if the number of rows grows with the number of records, not with the number of keys or
    /// groups.
    grows_with_records: bool,
    /// Set if a topic is read below this node other than through `latest`.
    reads_records: bool,
    /// Set in a stream if a row can depend on several records of a batch. A correlated subquery
    /// has such rows until they are joined with their records again. The result must not have them.
    mixes_records: bool,
    /// Sets of columns that are unique, the preferred one first.
    keys: Vec<Vec<usize>>,
    /// Event times that this node defines, as expressions over its output.
    times: Vec<(Expr, Time)>,
}

/// A compiled node. Nodes above it can still give it a limit or an expiry.
struct DraftNode<'a> {
    plan: &'a LogicalPlan,
    inputs: Vec<usize>,
    operator: Operator,
    properties: Properties,
}

type Compiled = (Operator, Properties);

struct Compiler<'a> {
    state: &'a SessionState,
    find_table: FindTable,
    options: Options,
    /// Set if the primary keys of tables count as unique.
    trusts_table_keys: bool,
    /// Set if deduplications and window functions choose an event time, and make their own rows
    /// final. That makes more rows late, so the first attempt leaves both to the windows above them.
    is_eager: bool,
    /// Set once the deadlines are complete. From then on, a traced time must not make more rows late.
    is_sealed: bool,
    /// The deadlines of the rows of sources, each with its source.
    deadlines: Vec<(usize, Deadline)>,
    drafts: Vec<DraftNode<'a>>,
    sources: Vec<Source>,
    /// Event time by source, as an expression over unqualified columns.
    event_times: BTreeMap<usize, Expr>,
    tables: usize,
}

impl<'a> Compiler<'a> {
    /// Compiles a node and its inputs, and returns its index.
    fn node(&mut self, plan: &'a LogicalPlan) -> Result<usize> {
        let mut inputs = plan
            .inputs()
            .into_iter()
            .map(|input| {
                let shared = self.grouped_input(plan);
                shared.map_or_else(|| self.node(input), Ok)
            })
            .collect::<Result<Vec<_>>>()?;
        if let Some(query) = SharedRows::of(plan)
            .filter(|rows| !rows.varies())
            .map(SharedRows::plan)
        {
            let mut drafts = self.drafts.iter();
            let known = drafts.position(|draft| std::ptr::eq(draft.plan, query));
            inputs.push(known.map_or_else(|| self.node(query), Ok)?);
        }
        // A subquery that occurs twice runs once, except for joins and windows, which their parent
        // nodes can still modify.
        let is_shared = !matches!(plan, LogicalPlan::Join(_) | LogicalPlan::Window(_));
        let is_same =
            |draft: &DraftNode<'_>| is_shared && draft.inputs == inputs && draft.plan == plan;
        if let Some(index) = self.drafts.iter().position(is_same) {
            return Ok(index);
        }
        let (operator, mut properties) = match self.carriers(plan) {
            Some(carriers) => self.timed_operator(plan, &carriers, &mut inputs[0])?,
            None => self.operator(plan, &inputs)?,
        };
        let keeps_records = matches!(
            operator,
            Operator::Aggregate(_) | Operator::TopN(_) | Operator::Over(_) | Operator::Session(_)
        );
        properties.mixes_records |=
            self.options.emit == Emit::Stream && properties.reads_records && keeps_records;
        properties.keys.truncate(KEYS_MAX);
        self.drafts.push(DraftNode {
            plan,
            inputs,
            operator,
            properties,
        });
        Ok(self.drafts.len() - 1)
    }

    /// Returns the input of an aggregate if an earlier grouping set has compiled it, so that its joins
    /// run once. With a lateness, each set needs its own, because its windows modify them.
    fn grouped_input(&self, plan: &LogicalPlan) -> Option<usize> {
        let (LogicalPlan::Aggregate(node), None) = (plan, self.options.lateness_ms) else {
            return None;
        };
        let mut drafts = self.drafts.iter();
        drafts.position(|draft| std::ptr::eq(draft.plan, node.input.as_ref()))
    }

    fn operator(&mut self, plan: &LogicalPlan, inputs: &[usize]) -> Result<Compiled> {
        match plan {
            LogicalPlan::TableScan(_) if let [query] = inputs => {
                self.shared_scan(plan.schema(), *query)
            }
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::Values(values) => self.values(&values.values, plan.schema()),
            LogicalPlan::EmptyRelation(empty) => self.values(
                &vec![Vec::new(); empty.produce_one_row.into()],
                plan.schema(),
            ),
            LogicalPlan::SubqueryAlias(_) => Ok((Operator::Union, self.inherit(inputs[0]))),
            LogicalPlan::Union(_) => self.union(inputs),
            LogicalPlan::Filter(filter) => self.filter(&filter.predicate, inputs[0]),
            LogicalPlan::Projection(projection) => self.project(&projection.expr, inputs[0]),
            LogicalPlan::Unnest(unnest) => self.unnest(unnest, inputs[0]),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate, inputs[0]),
            LogicalPlan::Join(join) => self.join(join, [inputs[0], inputs[1]]),
            LogicalPlan::Window(window) => self.window(window, inputs[0]),
            LogicalPlan::Sort(sort) => self.sort(sort, inputs[0]),
            LogicalPlan::Limit(_) => {
                Err(self.refuse("OFFSET, or LIMIT without ORDER BY,", USE_A_QUERY))
            }
            LogicalPlan::RecursiveQuery(_) => Err(self.refuse("WITH RECURSIVE", USE_A_QUERY)),
            _ => Err(self.refuse("this kind of query", USE_A_QUERY)),
        }
    }

    /// Compiles the keys of groups. Also returns the keys that are windows, by index.
    fn grouping(&mut self, keys: &[Expr], input: usize) -> Result<(Grouping, Vec<(usize, Time)>)> {
        let schema = self.schema(input);
        let mut expiry = Expiry::default();
        let mut windows = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            let Some(mut time) = self.time_of(input, key).filter(|time| time.is_window) else {
                continue;
            };
            if self.apply_requirements(&mut time)? {
                expiry.add(self.expiry(&self.deadline(key, &time)?, input)?);
            }
            windows.push((index, time));
        }
        let is_final = self.options.emit == Emit::Final && !expiry.is_never();
        Ok((
            Grouping {
                keys: self.expressions(keys, schema)?,
                codec: codec(keys, schema)?,
                expiry,
                is_final,
            },
            windows,
        ))
    }

    fn schema(&self, node: usize) -> &'a DFSchema {
        self.drafts[node].plan.schema()
    }

    /// Returns the properties of a node that passes on the rows of `input`.
    fn inherit(&self, input: usize) -> Properties {
        Properties {
            times: Vec::new(),
            ..self.drafts[input].properties.clone()
        }
    }

    const fn new_table(&mut self) -> usize {
        self.tables += 1;
        self.tables - 1
    }

    fn expression(&self, expr: &Expr, schema: &DFSchema) -> Result<Expression> {
        if calls_guest(expr) {
            let what = "a user's function in ORDER BY, OVER, VALUES, an event time or the condition of an outer join";
            return Err(self.refuse(
                what,
                "select it as a column of a subquery; for an event time, of a stream",
            ));
        }
        self.impure_expression(expr, schema)
    }

    fn impure_expressions(&self, exprs: &[Expr], schema: &DFSchema) -> Result<Vec<Expression>> {
        exprs
            .iter()
            .map(|expr| self.impure_expression(expr, schema))
            .collect()
    }

    /// Compiles an expression that is evaluated only once for each row.
    fn impure_expression(&self, expr: &Expr, schema: &DFSchema) -> Result<Expression> {
        if clock::reads_clock(expr) {
            return Err(self.refuse_clock());
        }
        create_physical_expr(
            &guard_expression(expr.clone(), schema)?,
            schema,
            self.state.execution_props(),
            &PhysicalPlanningContext::default(),
        )
    }

    fn expressions(&self, exprs: &[Expr], schema: &DFSchema) -> Result<Vec<Expression>> {
        exprs
            .iter()
            .map(|expr| self.expression(expr, schema))
            .collect()
    }

    fn refuse(&self, what: &str, instead: &str) -> DataFusionError {
        let place = if self.options.emit == Emit::Stream {
            "stream"
        } else {
            "materialized view"
        };
        unsupported(&format!("{what} in a {place}"), instead).into()
    }
}

fn codec(exprs: &[Expr], schema: &DFSchema) -> Result<Codec> {
    Codec::new(
        exprs
            .iter()
            .map(|expr| expr.get_type(schema))
            .collect::<Result<Vec<_>>>()?,
    )
}

fn nullable(schema: &DFSchema) -> SchemaRef {
    Arc::new(Schema::new(
        schema
            .fields()
            .iter()
            .map(|field| field.as_ref().clone().with_nullable(true))
            .collect::<Vec<_>>(),
    ))
}

fn column(schema: &DFSchema, index: usize) -> Expr {
    Expr::from(schema.qualified_field(index))
}

fn unaliased(expr: &Expr) -> &Expr {
    if let Expr::Alias(alias) = expr {
        unaliased(&alias.expr)
    } else {
        expr
    }
}

/// Returns the index of the column that an expression merely names.
fn column_index(expr: &Expr, schema: &DFSchema) -> Option<usize> {
    match unaliased(expr) {
        Expr::Cast(cast) => column_index(&cast.expr, schema)
            .filter(|at| keeps_values(schema.field(*at).data_type(), cast.field.data_type())),
        Expr::ScalarFunction(call) if call.name() == "marked" => {
            column_index(&call.args[0], schema)
        }
        other => schema.maybe_index_of_column(other.try_as_col()?),
    }
}

/// Returns whether a cast changes only the layout of each value on which it does not fail.
fn keeps_values(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Timestamp(from, zone), DataType::Timestamp(to, other_zone)) => {
            from <= to && zone.is_some() == other_zone.is_some()
        }
        _ => (from.is_string() && to.is_string()) || (from.is_integer() && to.is_integer()),
    }
}

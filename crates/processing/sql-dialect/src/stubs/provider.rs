//! The tables and stubs that DataFusion's planner sees.

use super::{INTERNAL, Stub, StubPlanner};
use crate::bind::Binder;
use crate::sharing::{self, named::NamedQueries};
use crate::signatures::{self, Kind};
use crate::types::Type;
use arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::catalog::TableFunctionArgs;
use datafusion::common::config::ConfigOptions;
use datafusion::common::{ResolvedTableReference, Result, TableReference, plan_datafusion_err};
use datafusion::datasource::provider_as_source;
use datafusion::execution::SessionState;
use datafusion::functions_aggregate::planner::AggregateFunctionPlanner;
use datafusion::functions_window::planner::WindowFunctionPlanner;
use datafusion::logical_expr::planner::{
    ContextProvider, ExprPlanner, RelationPlanner, TypePlanner,
};
use datafusion::logical_expr::{
    AggregateUDF, Expr, HigherOrderUDF, ScalarUDF, TableSource, WindowUDF,
};
use datafusion::sql::parser::Statement;
use datafusion::sql::planner::SqlToRel;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

pub(crate) struct Provider<'a> {
    state: &'a SessionState,
    tables: HashMap<ResolvedTableReference, Arc<dyn TableSource>>,
    /// The last two only plan `count(*)`.
    planners: [Arc<dyn ExprPlanner>; 3],
    relation_planners: Vec<Arc<dyn RelationPlanner>>,
}

/// A table whose scan `bind` replaces. The plan of a view is bound already, so the planner must not
/// put it into the plan of its reader.
pub(crate) struct Deferred {
    /// The columns, with the marks of their types.
    pub(crate) columns: SchemaRef,
    /// `None` for the rows of the last round of a recursive query.
    pub(crate) table: Option<Arc<dyn TableSource>>,
}

impl TableSource for Deferred {
    fn schema(&self) -> SchemaRef {
        self.columns.clone()
    }
}

impl<'a> Provider<'a> {
    pub(crate) fn new(state: &'a SessionState) -> Self {
        let mut relation_planners = state.relation_planners().to_vec();
        if sharing::is_on(state.config_options()) {
            relation_planners.push(Arc::new(NamedQueries::default()));
        }
        Self {
            state,
            relation_planners,
            tables: HashMap::new(),
            planners: [
                Arc::new(StubPlanner),
                Arc::new(AggregateFunctionPlanner),
                Arc::new(WindowFunctionPlanner),
            ],
        }
    }

    pub(crate) async fn open_tables(&mut self, statement: &Statement) -> Result<()> {
        for name in self.state.resolve_table_references(statement)? {
            let name = self.resolved(name);
            if let Entry::Vacant(entry) = self.tables.entry(name.clone())
                && let Ok(schema) = self.state.schema_for_ref(name.clone())
                && let Some(table) = schema.table(&name.table).await?
            {
                let table = provider_as_source(table);
                entry.insert(if table.get_logical_plan().is_some() {
                    let columns = table.schema();
                    let table = Some(table);
                    Arc::new(Deferred { columns, table })
                } else {
                    table
                });
            }
        }
        Ok(())
    }

    pub(crate) fn planner(&self) -> SqlToRel<'_, Self> {
        let mut options = self.options().sql_parser.clone();
        options.parse_float_as_decimal = true;
        SqlToRel::new_with_options(self, (&options).into())
    }

    fn resolved(&self, name: TableReference) -> ResolvedTableReference {
        let catalog = &self.options().catalog;
        name.resolve(&catalog.default_catalog, &catalog.default_schema)
    }
}

impl ContextProvider for Provider<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        let name = self.resolved(name);
        let table = self.tables.get(&name).cloned();
        table.ok_or_else(|| plan_datafusion_err!("table '{name}' not found"))
    }

    fn get_table_function_source(
        &self,
        name: &str,
        args: Vec<Expr>,
    ) -> Result<Arc<dyn TableSource>> {
        let function = self.state.table_functions().get(name);
        let function =
            function.ok_or_else(|| plan_datafusion_err!("table function '{name}' not found"))?;
        let (args, kind) = Binder::new(self.state).table_arguments(name, &args)?;
        let call = TableFunctionArgs::new(&args, self.state);
        let table = provider_as_source(function.create_table_provider_with_args(call)?);
        let mut columns = table.schema();
        if kind == Some(Type::Integer) {
            let value = Type::Integer.field(columns.field(0).name(), &DataType::Int64);
            columns = Arc::new(Schema::new(vec![value]));
        }
        let table = Some(table);
        Ok(Arc::new(Deferred { columns, table }))
    }

    fn create_cte_work_table(&self, _: &str, columns: SchemaRef) -> Result<Arc<dyn TableSource>> {
        let table = None;
        Ok(Arc::new(Deferred { columns, table }))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.planners
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        &self.relation_planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(StubPlanner))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        // DataFusion plans `unnest` itself, and asks for `trim` in the place of `btrim`.
        let name = if name == "trim" { "btrim" } else { name };
        let exists = (name != "unnest" && signatures::has(name, &[Kind::Function, Kind::Rows]))
            || INTERNAL.contains(&name)
            || signatures::declared(self.state, name).is_some();
        exists.then(|| Arc::new(Stub::named(name).into()))
    }

    fn get_higher_order_meta(&self, _name: &str) -> Option<Arc<HigherOrderUDF>> {
        None
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        signatures::is_aggregate(name).then(|| Arc::new(Stub::named(name).into()))
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        signatures::has(name, &[Kind::Window]).then(|| Arc::new(Stub::named(name).into()))
    }

    fn get_variable_type(&self, _names: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.state.config_options()
    }

    fn udf_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// The planner needs a name to suggest in its error, which we replace.
    fn udaf_names(&self) -> Vec<String> {
        vec!["count".to_owned()]
    }

    fn udwf_names(&self) -> Vec<String> {
        Vec::new()
    }
}

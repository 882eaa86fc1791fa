//! Functions of `CREATE FUNCTION`: a signature in front of a deployed function, or of a body in
//! JavaScript or SQL.
//!
//! Each statement opens only the functions that it names. A query runs them as they are deployed.
//! A stream or materialized view stores their signatures, and components or bodies, in its spec.

pub(crate) mod javascript;

use crate::worker::user_function::call::GuestCall;
use crate::worker::user_function::{syntax, values};
use crate::{Access, Error, Right};
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion::logical_expr::ScalarUDF;
use datafusion::sql::parser::Statement;
use javascript::Body;
use millstream_dataflow::Guest;
use millstream_runtime::Compute;
use millstream_sql_dialect::{
    Planned, SqlDefinition, Targets, declare_function, declare_sql_function, is_declared,
    parse_query, plan_statement, unsupported,
};
use millstream_task::{FunctionReference, FunctionRunner, FunctionUse, SqlLog};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Names that are syntax of the dialect rather than registered functions.
const RESERVED_NAMES: [&str; 6] = [
    "hop",
    "latest",
    "read_parquet",
    "session",
    "tumble",
    "unnest",
];

/// Content of a `CREATE FUNCTION` statement. It is stored: fields are only ever added.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SqlFunction {
    /// Name in SQL.
    pub name: String,
    /// Name and SQL type of each argument.
    pub(crate) arguments: Vec<(String, String)>,
    pub(crate) returns: Returns,
    #[serde(flatten)]
    pub(crate) code: Code,
    /// Hash of the deployed function's component, in the spec of a stream or materialized view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) component: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Returns {
    /// One value of this SQL type.
    Value(String),
    /// Rows with these names and SQL types.
    Table(Vec<(String, String)>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    /// Name of a deployed function.
    Function(String),
    Javascript(Body),
    /// The text is a query. The binder inlines it, so no guest runs.
    Sql(Body),
}

/// Port to the signatures that `CREATE FUNCTION` has stored.
pub trait SqlFunctions: Send + Sync + 'static {
    fn get(&self, name: &str) -> Option<SqlFunction>;
}

/// Services that functions need.
#[derive(Clone)]
pub(crate) struct FunctionPorts {
    pub(crate) signatures: Arc<dyn SqlFunctions>,
    pub(crate) runner: Arc<dyn FunctionRunner>,
    /// Shared compute threads, because a compilation must outlive the query that started it.
    pub(crate) compute: Compute,
}

/// The functions of one statement.
#[derive(Default)]
pub(crate) struct FunctionScope {
    pub(crate) ports: Option<FunctionPorts>,
    /// Permissions of the caller; `None` for the node itself.
    pub(crate) access: Option<Arc<dyn Access>>,
    /// Functions by name: those of a stored spec, and those that the statement has named so far.
    pub(crate) bound: Mutex<BTreeMap<String, SqlFunction>>,
}

impl SqlFunction {
    /// Returns the name of the deployed function that computes it, unless it has a body.
    #[must_use]
    pub fn deployed(&self) -> Option<&str> {
        match &self.code {
            Code::Function(name) => Some(name),
            Code::Javascript(_) | Code::Sql(_) => None,
        }
    }

    /// Returns the body of a function with `LANGUAGE sql`.
    #[must_use]
    pub fn query(&self) -> Option<&str> {
        match &self.code {
            Code::Sql(body) => Some(&body.text),
            Code::Function(_) | Code::Javascript(_) => None,
        }
    }

    /// Returns the arguments as SQL.
    #[must_use]
    pub fn arguments(&self) -> String {
        columns_sql(&self.arguments)
    }

    /// Returns the result type as SQL.
    #[must_use]
    pub fn returns(&self) -> String {
        match &self.returns {
            Returns::Value(sql_type) => sql_type.clone(),
            Returns::Table(columns) => format!("TABLE({})", columns_sql(columns)),
        }
    }

    /// Returns the statement that creates it.
    #[must_use]
    pub fn statement(&self) -> String {
        let name = &self.name;
        let code = match &self.code {
            Code::Function(function) => format!("AS '{function}'"),
            Code::Javascript(body) => body.clauses("javascript"),
            Code::Sql(body) => body.clauses("sql"),
        };
        let arguments = self.arguments();
        let returns = self.returns();
        format!("CREATE FUNCTION {name}({arguments}) RETURNS {returns} {code}")
    }

    /// Returns whether this copy in a stream or view has the stored `signature` and runs `component`.
    #[must_use]
    pub fn is_copy_of(&self, mut signature: Self, component: Option<&str>) -> bool {
        signature.component = component.map(str::to_owned);
        *self == signature
    }

    /// Returns the function as it is stored in the place of `old`: with the version of meaning of
    /// `old` if nothing else differs, and otherwise with the `newest`.
    #[must_use]
    pub fn replacing(&self, old: Option<&Self>, newest: millstream_upgrade::Meaning) -> Self {
        if let Some(old) = old.filter(|old| old.statement() == self.statement()) {
            return old.clone();
        }
        let mut function = self.clone();
        if let Code::Sql(body) = &mut function.code {
            body.meaning = newest;
        }
        function
    }

    /// Returns the error for a function that does not exist.
    #[must_use]
    pub fn not_found(name: &str) -> Error {
        Error::Service {
            kind: ErrorKind::NotFound,
            message: format!("function {name} does not exist; SHOW USER FUNCTIONS lists them"),
        }
    }

    pub(crate) const fn body(&self) -> Option<&Body> {
        match &self.code {
            Code::Function(_) | Code::Sql(_) => None,
            Code::Javascript(body) => Some(body),
        }
    }

    fn reference(&self, types: &values::Types) -> FunctionReference {
        FunctionReference {
            name: self.deployed().unwrap_or(&self.name).to_owned(),
            component: self.component.clone(),
            script: self.body().map(|body| body.script(&self.name, types)),
        }
    }
}

impl FunctionScope {
    /// Plans a statement with the functions that it names, and those that their bodies name.
    pub(crate) async fn plan(
        &self,
        state: &SessionState,
        mut statement: Statement,
        targets: Option<&Targets>,
    ) -> Result<Planned, DataFusionError> {
        let mut functions = Vec::new();
        let mut seen = BTreeSet::new();
        let mut open = syntax::called_names(&statement);
        while let Some(name) = open.pop_first() {
            if seen.insert(name.clone())
                && let Some(function) = self.bind(state, &name)?
            {
                let query = match &function.code {
                    Code::Sql(body) => Some(parse_query(&body.text, body.meaning)?),
                    Code::Function(_) | Code::Javascript(_) => None,
                };
                open.extend(query.iter().flat_map(syntax::called_names));
                functions.push((function, query));
            }
        }
        let mut extended = None;
        for (function, query) in &functions {
            syntax::rewrite_tables(&mut statement, function)?;
            let state = extended.get_or_insert_with(|| Box::new(state.clone()));
            if let (Code::Sql(body), Some(mut query)) = (&function.code, query.clone()) {
                for (called, _) in &functions {
                    syntax::rewrite_tables(&mut query, called)?;
                }
                let definition = SqlDefinition {
                    name: &function.name,
                    arguments: &function.arguments,
                    result: &function.returns(),
                    query,
                    meaning: body.meaning,
                    is_strict: body.is_strict,
                };
                declare_sql_function(state, definition)?;
            } else {
                let call = ScalarUDF::new_from_impl(self.open(function.clone()).await?);
                let call = ScalarUDF::new_from_impl(Guest(call));
                let types = function.arguments.iter().map(|(_, name)| name.as_str());
                declare_function(state, call, Some(&Vec::from_iter(types)))?;
            }
        }
        plan_statement(extended.as_deref().unwrap_or(state), statement, targets).await
    }

    /// Checks the name and the types of a new function, and that it can run.
    pub(crate) async fn check(
        &self,
        state: &SessionState,
        function: SqlFunction,
    ) -> Result<(), DataFusionError> {
        let name = &function.name;
        if is_built_in(state, name) {
            let reason = format!("{name} is a built-in function; choose another name");
            return Err(Error::AlreadyExists { reason }.into());
        }
        if function.query().is_none() {
            return Ok(self.open(function).await.map(drop)?);
        }
        let null = |(_, sql_type): &(String, String)| format!("NULL::{sql_type}");
        let nulls = Vec::from_iter(function.arguments.iter().map(null)).join(", ");
        let call = parse_query(
            &format!("SELECT {}({nulls})", quoted(name)),
            millstream_upgrade::Meaning::CURRENT,
        )?;
        self.bound.lock().insert(name.clone(), function);
        Box::pin(self.plan(state, call, None)).await.map(drop)
    }

    /// Returns the function with this name, at the version that the whole statement uses.
    fn bind(&self, state: &SessionState, name: &str) -> Result<Option<SqlFunction>, Error> {
        let mut bound = self.bound.lock();
        if let Some(function) = bound.get(name) {
            return Ok(Some(function.clone()));
        }
        let Some(ports) = self.ports.as_ref().filter(|_| !is_built_in(state, name)) else {
            return Ok(None);
        };
        let Some(mut function) = ports.signatures.get(name) else {
            return Ok(None);
        };
        if let Some(access) = &self.access {
            if access.require(Right::Describe, name).is_err() {
                return Ok(None);
            }
            access.require(Right::Read, name)?;
        }
        if let Some(deployed) = function.deployed() {
            function.component = Some(ports.runner.component(deployed)?);
        }
        bound.insert(name.to_owned(), function.clone());
        Ok(Some(function))
    }

    async fn open(&self, function: SqlFunction) -> Result<GuestCall, Error> {
        let ports = self.ports.as_ref();
        let ports =
            ports.ok_or_else(|| unsupported("CREATE FUNCTION", "this node has no functions"))?;
        let types = values::Types::of(&function)?;
        let runner = ports.runner.clone();
        let reference = function.reference(&types);
        // A reader runs the query of a view that is not filled yet, and must not see its inputs.
        let is_callers = self.access.is_some();
        let opened = ports.compute.run(async move {
            if is_callers {
                return runner.open(&reference, FunctionUse::Sql).await;
            }
            let log = SqlLog::FOR_ADMINISTRATORS;
            runner.open_with_log(&reference, log).await
        });
        let mut guest = opened.await.map_err(|error| Error::Aborted {
            reason: error.to_string(),
        })?;
        if let (Err(error), Some(body)) = (&mut guest, function.body()) {
            body.explain(&function.name, error);
        }
        Ok(GuestCall::new(function, types, guest?))
    }
}

/// Returns the names of the functions that a statement calls and that are not built in.
pub(crate) fn user_calls(state: &SessionState, statement: &Statement) -> BTreeSet<String> {
    let mut names = syntax::called_names(statement);
    names.retain(|name| !is_built_in(state, name));
    names
}

/// The names of the session count too, because rules recognize the calls in bound plans by them.
fn is_built_in(state: &SessionState, name: &str) -> bool {
    RESERVED_NAMES.contains(&name)
        || name.starts_with("pg_")
        || millstream_sql_dialect::is_built_in(name)
        || is_declared(state, name)
        || millstream_sql_dialect::ScalarFunctions::of(state)
            .0
            .contains_key(name)
        || state.table_functions().contains_key(name)
}

/// Returns whether a name needs no quotes.
pub(crate) fn is_plain_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn columns_sql(columns: &[(String, String)]) -> String {
    let column = |(name, sql_type): &(String, String)| {
        if name.is_empty() {
            sql_type.clone()
        } else if is_plain_name(name) {
            format!("{name} {sql_type}")
        } else {
            format!("{} {sql_type}", quoted(name))
        }
    };
    Vec::from_iter(columns.iter().map(column)).join(", ")
}

//! Functions that exist for one statement: those of users, and those of PostgreSQL's catalog.

use super::{Kind, Parameter, Signature, SqlBody};
use crate::Error;
use crate::types::{Modifier, Type, Written};
use arrow::datatypes::Field;
use datafusion::execution::SessionState;
use datafusion::logical_expr::ScalarUDF;
use millstream_schema::ColumnType;
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Clone, Default)]
struct Declarations(HashMap<String, Arc<Declared>>);

pub(crate) struct Declared {
    pub(crate) signatures: Vec<Signature>,
    pub(crate) code: Code,
}

pub(crate) enum Code {
    /// A function with the type of each argument, or with `None` if it takes any values.
    Function(Arc<ScalarUDF>, Option<Vec<Written>>),
    Sql(Box<SqlBody>),
}

/// Lets the statements of a session call a function. Its return field tells the type of its result.
///
/// `arguments` has the SQL type of each argument. With `None`, the function takes any values: it
/// gets arrays and integers as they are, and all others as text.
///
/// # Errors
/// A type does not exist.
pub fn declare_function(
    state: &mut SessionState,
    function: ScalarUDF,
    arguments: Option<&[&str]>,
) -> Result<(), Error> {
    let parse = |types: &[&str]| types.iter().copied().map(Written::parse).collect();
    let arguments: Option<Vec<Written>> = arguments.map(parse).transpose()?;
    let overloads = match &arguments {
        Some(types) => {
            let parameters = types.iter().map(|one| Parameter::Of(one.kind.clone()));
            vec![parameters.collect()]
        }
        None => vec![Vec::new(), vec![Parameter::Any]],
    };
    let name = function.name().to_owned();
    let code = Code::Function(Arc::new(function), arguments);
    declare(state, &name, overloads, code);
    Ok(())
}

pub(super) fn declare(
    state: &mut SessionState,
    name: &str,
    overloads: Vec<Vec<Parameter>>,
    code: Code,
) {
    let signature = |parameters: Vec<Parameter>| Signature {
        name: name.to_owned(),
        kind: Kind::Function,
        is_variadic: parameters == [Parameter::Any],
        parameters,
        result: Parameter::Any,
        is_ours: false,
        implementation: "",
        function: String::new(),
    };
    let signatures = overloads.into_iter().map(signature).collect();
    let earlier = state.config().get_extension::<Declarations>();
    let mut all = Arc::unwrap_or_clone(earlier.unwrap_or_default());
    (all.0).insert(name.to_owned(), Arc::new(Declared { signatures, code }));
    state.config_mut().set_extension(Arc::new(all));
}

/// Returns the field for the values of an SQL type, such as `numeric(10, 2)`.
///
/// # Errors
/// The type does not exist.
pub fn written_field(name: &str, sql_type: &str) -> Result<Field, Error> {
    let written = Written::parse(sql_type)?;
    Ok(Type::field(&written.kind, name, &written.layout()))
}

/// PostgreSQL's limit for the length of `varchar(n)` and `char(n)`.
const LENGTH_MAX: u32 = 10 << 20;

/// Returns the type of a column that is declared as `varchar(n)`, `char(n)` or an array of those.
///
/// # Errors
/// The type does not exist, or is an array of such arrays.
pub fn limited_text(sql_type: &str) -> Result<Option<ColumnType>, Error> {
    let written = Written::parse(sql_type)?;
    let text = match written.modifier {
        Some(Modifier::Length(length) | Modifier::PaddedLength(length))
            if !(1..=LENGTH_MAX).contains(&length) =>
        {
            let reason = format!("{sql_type} is no type; expected a length from 1 to {LENGTH_MAX}");
            return Err(crate::SqlState::InvalidParameter.error(reason));
        }
        Some(Modifier::Length(length)) => ColumnType::VarChar(length),
        Some(Modifier::PaddedLength(length)) => ColumnType::Char(length),
        _ => return Ok(None),
    };
    match written.kind.element() {
        None => Ok(Some(text)),
        Some(Type::Text) => Ok(Some(ColumnType::Array(Box::new(text)))),
        Some(_) => Err(crate::unsupported(
            &format!("a column of the type {sql_type}"),
            "write text[][], which has no length",
        )),
    }
}

/// Returns whether [`declare_function`] has added a function of this name.
#[must_use]
pub fn is_declared(state: &SessionState, name: &str) -> bool {
    declared(state, name).is_some()
}

pub(crate) fn declared(state: &SessionState, name: &str) -> Option<Arc<Declared>> {
    let all = state.config().get_extension::<Declarations>()?;
    all.0.get(name).cloned()
}

//! Binds the calls of functions and operators through their signatures.

use super::{Binder, Value, arrays, comparisons, conditionals, json, numbers, texts, times};
use crate::functions::internal;
use crate::functions::kernel::Kernel;
use crate::signatures::{self, Code, Declared, Kind, Resolved, Signature};
use crate::types::Type;
use arrow::datatypes::{Field, FieldRef};
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarUDF};
use std::iter::zip;
use std::sync::Arc;

/// Builds the expression of a call. `signatures.txt` has its name.
pub(super) type Implementation = fn(&Binder<'_>, Call<'_>) -> Result<Value>;

const GENERAL: &[(&str, Implementation)] = &[
    ("call", session_function),
    ("kernel", kernel_function),
    ("identity", |_, mut call| Ok(call.args.swap_remove(0))),
    ("type_name", |binder, mut call| {
        let mut value = call.args.swap_remove(0);
        if value.kind != Type::Unknown {
            value = binder.known(value)?;
        }
        Ok(Value::literal(value.kind.to_string().as_str(), Type::Text))
    }),
];

const IMPLEMENTATIONS: [&[(&str, Implementation)]; 8] = [
    GENERAL,
    arrays::IMPLEMENTATIONS,
    comparisons::IMPLEMENTATIONS,
    conditionals::IMPLEMENTATIONS,
    json::IMPLEMENTATIONS,
    numbers::IMPLEMENTATIONS,
    texts::IMPLEMENTATIONS,
    times::IMPLEMENTATIONS,
];

/// A call with its signature.
pub(super) struct Call<'a> {
    /// The name or symbol in the statement.
    pub(super) name: &'a str,
    /// The FUNCTION of the signature's line.
    pub(super) function: &'a str,
    /// The arguments in the types of the signature, and in any layouts. One for the parameter `any`
    /// can still be unknown.
    pub(super) args: Vec<Value>,
    /// Unknown if only the implementation knows the type.
    pub(super) result: Type,
}

impl Call<'_> {
    /// Returns the arguments in their canonical layouts.
    pub(super) fn canonical_args(&self) -> Result<Vec<Value>> {
        self.args.iter().cloned().map(Value::canonical).collect()
    }
}

impl Binder<'_> {
    /// Binds a call of a function or an operator, as if a statement had written it.
    pub(super) fn call(&self, name: &str, args: Vec<Value>) -> Result<Value> {
        if self.is_earlier() {
            return self.earlier_call(name, args);
        }
        let kinds = [Kind::Operator, Kind::Function, Kind::Rows];
        let args = self.padded_alike(name, args);
        let (signature, call) = self.resolve(name, &kinds, args)?;
        let mut all = IMPLEMENTATIONS.iter().copied().flatten();
        let found = all.find(|(other, _)| *other == signature.implementation);
        let missing = || internal_datafusion_err!("{name} has no implementation");
        (found.ok_or_else(missing)?.1)(self, call)
    }

    /// Finds the signature of a call among those of some kinds, and converts the arguments. The
    /// result of a function that returns rows is the array of those.
    pub(super) fn resolve(
        &self,
        name: &str,
        kinds: &[Kind],
        args: Vec<Value>,
    ) -> Result<(&'static Signature, Call<'static>)> {
        self.check_earlier(name, &args)?;
        let all = signatures::signatures(name).iter();
        let overloads = Vec::from_iter(all.filter(|one| kinds.contains(&one.kind)));
        let types = Vec::from_iter(args.iter().map(|arg| arg.kind.clone()));
        let Resolved {
            signature,
            parameters,
            result,
        } = signatures::resolve(name, &overloads, &types)?;
        let args = zip(args, &parameters).map(|(arg, kind)| self.convert(arg, kind));
        let call = Call {
            name: &signature.name,
            function: &signature.function,
            args: args.collect::<Result<_>>()?,
            result: match result {
                Some(row) if signature.kind == Kind::Rows => row.array(),
                other => other.unwrap_or(Type::Unknown),
            },
        };
        Ok((signature, call))
    }

    /// Binds a call of a user's function, or of one of PostgreSQL's catalog.
    pub(super) fn declared_call(&self, declared: &Declared, args: Vec<Value>) -> Result<Value> {
        let types = Vec::from_iter(args.iter().map(|arg| arg.kind.clone()));
        let overloads = Vec::from_iter(&declared.signatures);
        signatures::resolve(&overloads[0].name, &overloads, &types)?;
        let (function, arguments) = match &declared.code {
            Code::Function(function, arguments) => (function, arguments),
            Code::Sql(body) => return self.inline(body, args),
        };
        let args = zip(0.., args).map(|(at, arg): (usize, Value)| match arguments {
            Some(types) => self.cast(arg, &types[at])?.in_layout(&types[at].layout()),
            None if arg.kind.is_integer() || arg.kind.element().is_some() => arg.canonical(),
            None => texts::output(self, arg)?.canonical(),
        });
        let args = args.collect::<Result<_>>()?;
        udf_call(function, args, Type::Unknown)
    }

    /// Calls a function of the session. See [`udf_call`].
    pub(super) fn session_call(&self, name: &str, args: Vec<Value>, result: Type) -> Result<Value> {
        udf_call(
            &crate::ScalarFunctions::of(self.state).get(name)?,
            args,
            result,
        )
    }
}

/// Calls a function with the layouts that it asks for. If `result` is unknown, the marks of the
/// function's result tell the type.
pub(super) fn udf_call(function: &Arc<ScalarUDF>, args: Vec<Value>, result: Type) -> Result<Value> {
    let field = |arg: &Value| Arc::new(Field::new("", arg.layout.clone(), true));
    let given: Vec<FieldRef> = args.iter().map(field).collect();
    let wanted = fields_with_udf(&given, function.as_ref())?;
    let args = zip(args, &wanted).map(|(arg, field)| {
        let kind = arg.kind.clone();
        arg.arrow_cast(kind, field.data_type()).expr
    });
    let args = Vec::from_iter(args);
    let returned = function.return_field_from_args(ReturnFieldArgs {
        arg_fields: &wanted,
        scalar_arguments: &Vec::from_iter(args.iter().map(|arg| arg.as_literal())),
    })?;
    let kind = match result {
        Type::Unknown => Type::of(&returned),
        known => known,
    };
    let value = Value::new(function.call(args), kind, returned.data_type().clone());
    if value.kind.is_integer() || value.kind.is_text() {
        return value.canonical();
    }
    Ok(value)
}

/// Calls a kernel whose result has the canonical layout.
pub(super) fn kernel(body: &'static Kernel, args: Vec<Expr>, result: Type) -> Value {
    Value::of(body.call(args, &result.layout()), result)
}

/// Like [`kernel`], and gives the arguments their canonical layouts first.
pub(super) fn computed(
    body: &'static Kernel,
    args: impl IntoIterator<Item = Value>,
    result: Type,
) -> Result<Value> {
    let args = args.into_iter().map(|arg| Ok(arg.canonical()?.expr));
    Ok(kernel(body, args.collect::<Result<_>>()?, result))
}

fn session_function(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    binder.session_call(call.function, call.canonical_args()?, call.result)
}

fn kernel_function(_: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let missing = || internal_datafusion_err!("{} has no kernel", call.name);
    let body = internal::kernel(call.function).ok_or_else(missing)?;
    computed(body, call.args, call.result)
}

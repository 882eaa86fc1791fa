//! Lets DataFusion's planner resolve the names of a statement, but none of its types.
//!
//! Each function and operator becomes a *stub*: a call that takes any arguments, has the type
//! `Null`, and cannot run. A written cast becomes a cast to `Null` whose field names the type.
//! [`crate::bind`] then replaces both. A stub has the name that DataFusion would give its call,
//! because the nodes of a plan refer to each other's expressions by name.

mod provider;
mod syntax;
pub(crate) mod wide;

pub(crate) use provider::{Deferred, Provider};
pub(crate) use syntax::{hide_nested_cases, rewrite};

use crate::functions::kernel::SIGNATURE;
use crate::types::Written;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{DFSchema, Result, ScalarValue, TableReference, internal_err, plan_err};
use datafusion::logical_expr::function::{
    AccumulatorArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs,
};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr, TypePlanner,
};
use datafusion::logical_expr::{
    Accumulator, AggregateUDFImpl, Case, ColumnarValue, Expr, GetFieldAccess, PartitionEvaluator,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, WindowUDFImpl, lit,
};
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use std::fmt::Write;
use std::sync::Arc;

/// Key in the metadata of a written cast's field, whose value is the type.
pub(crate) const WRITTEN_TYPE: &str = "millstream.written";
/// Function of the syntax tree that stands for an operator. Its first argument is the symbol.
pub(crate) const OPERATOR: &str = "__operator";
/// Like [`OPERATOR`], for a comparison with `ANY` or `ALL` of an array.
pub(crate) const ANY: &str = "__any";
pub(crate) const ALL: &str = "__all";
/// Function that hides the type of its argument, where DataFusion would convert it.
pub(crate) const UNTYPED: &str = "__untyped";
/// Function around the argument of `unnest`, which DataFusion requires to be a list.
pub(crate) const LIST: &str = "__list";
/// `__length(list)` is the number of rows that `unnest(list)` has, or null for none.
pub(crate) const LENGTH: &str = "__length";
/// `__label(value, label)` is `value` with another name. See `names::labels`.
pub(crate) const LABEL: &str = "__label";
pub(crate) const SUBSCRIPT: &str = "__subscript";
/// `__row(is_present, name, value, ...)` is a table's row as `json`.
pub(crate) const ROW: &str = "__row";
/// `__undeclared(columns, object, ...)` has the undeclared members of the tables of a join.
pub(crate) const MERGED: &str = "__undeclared";
/// `__member(object, name, form)` is the text of a column of `json_to_record`.
pub(crate) const MEMBER: &str = "__member";
/// Constant key of `GROUP BY`. The keys after it are equal in all rows of a group.
pub(crate) const IMPLIED: &str = "__implied";
/// `__chain(first, symbol, operand, ...)` applies operators from left to right. See `chains`.
pub(crate) const CHAIN: &str = "__chain";
/// `__case(has_subject, subject, when, then, ..., else)` is a `CASE` with others inside it. DataFusion's
/// planner would visit the results of each level twice.
pub(crate) const CASE: &str = "__case";
const INTERNAL: &[&str] = &[
    CASE,
    CHAIN,
    ROW,
    MERGED,
    MEMBER,
    OPERATOR,
    ANY,
    ALL,
    UNTYPED,
    LIST,
    LENGTH,
    LABEL,
    WINDOW_TIME,
];
/// `__window_time(time, usage)` is the time of `tumble`, `hop` or `session`.
pub const WINDOW_TIME: &str = "__window_time";

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Stub {
    name: String,
    /// Set for an operator between two arguments, whose symbol is `name`.
    is_infix: bool,
}

/// The symbol of an operator, and its right operand.
pub(crate) type Link<'a> = (&'a str, &'a Expr);

/// Returns a call for a plan that is not yet bound.
#[must_use]
pub fn unbound_call(name: &str, args: Vec<Expr>) -> Expr {
    ScalarUDF::from(Stub::named(name)).call(args)
}

/// Like [`unbound_call`], for an operator.
#[must_use]
pub fn unbound_operator(left: Expr, symbol: &str, right: Expr) -> Expr {
    let stub = Stub {
        name: symbol.to_owned(),
        is_infix: true,
    };
    ScalarUDF::from(stub).call(vec![left, right])
}

/// Returns the `CASE` for the arguments of [`CASE`].
pub(crate) fn case_of(args: &[Expr]) -> Result<Case> {
    let has_subject = args.first() == Some(&lit(true));
    let mut args = args.iter().skip(1).cloned().map(Box::new);
    let subject = has_subject.then(|| args.next()).flatten();
    let mut branches = Vec::new();
    loop {
        match (args.next(), args.next()) {
            (Some(test), Some(result)) => branches.push((test, result)),
            _ if branches.is_empty() => return plan_err!("{CASE} is an internal function"),
            (otherwise, _) => return Ok(Case::new(subject, branches, otherwise)),
        }
    }
}

impl Stub {
    fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            is_infix: false,
        }
    }

    /// Returns the stub that an expression calls, with its arguments.
    pub(crate) fn of(expr: &Expr) -> Option<(&Self, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else {
            return None;
        };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    pub(crate) fn symbol(&self) -> &str {
        &self.name
    }

    /// Returns the first operand and the links if a call ends a chain of operators. It does not
    /// recurse into the left side, which can be very deep.
    pub(crate) fn chain<'a>(&'a self, args: &'a [Expr]) -> Option<(&'a Expr, Vec<Link<'a>>)> {
        let mut first = None;
        let mut links = Vec::new();
        let mut call = Some((self, args));
        while let Some((stub, [left, rest @ ..])) = call.filter(|(stub, _)| stub.is_link()) {
            if stub.is_infix {
                links.push((stub.symbol(), rest.first()?));
            }
            for [symbol, right] in rest.as_chunks().0.iter().rev() {
                links.push((symbol.as_literal()?.try_as_str()??, right));
            }
            first = Some(left);
            call = Self::of(left);
        }
        links.reverse();
        Some((first?, links))
    }

    fn is_link(&self) -> bool {
        self.is_infix || self.name == CHAIN
    }
}

fn is_sum(symbol: &str) -> bool {
    matches!(symbol, "+" | "-")
}

fn chain_name(first: &Expr, links: &[Link<'_>]) -> String {
    let mut name = operand_name(first, false);
    let mut previous = "";
    for &(symbol, right) in links {
        if is_sum(previous) && matches!(symbol, "*" | "/" | "%") {
            name = format!("({name})");
        }
        let is_path = symbol.ends_with('>') && symbol.starts_with(['-', '#']);
        let shown = if symbol == "<>" { "!=" } else { symbol };
        let _ = write!(name, " {shown} {}", operand_name(right, is_path));
        previous = symbol;
    }
    name
}

/// A sum has parentheses, so that `sum((a + b) * c)` and `sum(a + b * c)` have different names.
fn operand_name(operand: &Expr, is_path: bool) -> String {
    match (operand, Stub::of(operand)) {
        (Expr::Literal(ScalarValue::Utf8(Some(text)), _), _) if is_path => format!("'{text}'"),
        (Expr::Literal(value, _), _) if is_path => value.to_string(),
        (_, Some((stub, args)))
            if (stub.chain(args))
                .is_some_and(|(_, all)| all.last().is_some_and(|it| is_sum(it.0))) =>
        {
            format!("({})", operand.schema_name())
        }
        _ => operand.schema_name().to_string(),
    }
}

impl ScalarUDFImpl for Stub {
    fn name(&self) -> &str {
        &self.name
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names = || Vec::from_iter(args.iter().map(|arg| arg.schema_name().to_string()));
        Ok(match (self.symbol(), args) {
            _ if let Some((first, links)) = self.chain(args) => chain_name(first, &links),
            (UNTYPED | LIST, [value]) => value.schema_name().to_string(),
            (OPERATOR, [Expr::Literal(symbol, _), value]) => match symbol.to_string().as_str() {
                "+" => value.schema_name().to_string(),
                "NOT" => format!("NOT {}", value.schema_name()),
                symbol => format!("({symbol} {})", value.schema_name()),
            },
            (OPERATOR, [Expr::Literal(symbol, _), left, right]) => {
                format!("{} {symbol} {}", left.schema_name(), right.schema_name())
            }
            (ANY | ALL, [Expr::Literal(symbol, _), left, right]) => {
                let word = self.name.trim_start_matches('_').to_uppercase();
                let left = left.schema_name();
                format!("{left} {symbol} {word}({})", right.schema_name())
            }
            ("get_field", [value, Expr::Literal(name, _)]) => {
                format!("{}[{name}]", value.schema_name())
            }
            (SUBSCRIPT, [value, index]) => {
                format!("{}[{}]", value.schema_name(), index.schema_name())
            }
            (name, _) => format!("{name}({})", names().join(",")),
        })
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.name == LIST {
            DataType::new_list(DataType::Null, true)
        } else {
            DataType::Null
        })
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} was not bound", self.name)
    }
}

impl AggregateUDFImpl for Stub {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Null)
    }

    fn accumulator(&self, _args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        internal_err!("{} was not bound", self.name)
    }

    fn supports_null_handling_clause(&self) -> bool {
        true
    }

    fn supports_within_group_clause(&self) -> bool {
        crate::signatures::has(&self.name, &[crate::signatures::Kind::OrderedSet])
    }
}

impl WindowUDFImpl for Stub {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn partition_evaluator(
        &self,
        _args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        internal_err!("{} was not bound", self.name)
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(args.name(), DataType::Null, true)))
    }
}

/// Makes stubs of the syntax that is no call.
#[derive(Debug)]
struct StubPlanner;

fn planned<T>(name: &str, args: Vec<Expr>) -> Result<PlannerResult<T>> {
    Ok(PlannerResult::Planned(unbound_call(name, args)))
}

impl ExprPlanner for StubPlanner {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        Ok(PlannerResult::Planned(match expr.op.to_string().as_str() {
            wide::HIDE => wide::hidden(expr.left, schema)?,
            symbol => unbound_operator(expr.left, symbol, expr.right),
        }))
    }

    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        _schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let value = access.expr;
        match access.field_access {
            GetFieldAccess::NamedStructField { name } => {
                planned("get_field", vec![value, lit(name)])
            }
            GetFieldAccess::ListIndex { key } => planned(SUBSCRIPT, vec![value, *key]),
            GetFieldAccess::ListRange { start, stop, .. } => {
                planned(SUBSCRIPT, vec![value, *start, *stop])
            }
        }
    }

    fn plan_compound_identifier(
        &self,
        field: &Field,
        qualifier: Option<&TableReference>,
        names: &[String],
    ) -> Result<PlannerResult<Vec<Expr>>> {
        let column = Expr::Column((qualifier, field).into());
        let member = |value, name| unbound_call("get_field", vec![value, lit(name)]);
        Ok(PlannerResult::Planned(names.iter().fold(column, member)))
    }

    fn plan_position(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("position", args)
    }

    fn plan_extract(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("extract", args)
    }

    fn plan_substring(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("substring", args)
    }

    fn plan_overlay(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("overlay", args)
    }

    fn plan_struct_literal(
        &self,
        args: Vec<Expr>,
        has_names: bool,
    ) -> Result<PlannerResult<Vec<Expr>>> {
        planned(if has_names { "named_struct" } else { "row" }, args)
    }
}

impl TypePlanner for StubPlanner {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        let text = sql_type.to_string().to_lowercase();
        Written::parse(&text)?;
        let field = Field::new("", DataType::Null, true);
        let field = field.with_metadata([(WRITTEN_TYPE.to_owned(), text)].into());
        Ok(Some(Arc::new(field)))
    }
}

//! Applies an expression to the elements of arrays.

use super::internal::{function_parameters, internal_function};
use super::kernel::SIGNATURE;
use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, RecordBatch};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    self as logical, ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDFImpl, Signature,
};
use datafusion::physical_expr::create_physical_expr;
use serde::{Deserialize, Serialize};
use std::iter::zip;
use std::sync::Arc;

pub(super) const NAME: &str = "each_element";
/// The column of the expression that has an element of the first argument.
pub(crate) const ELEMENT: &str = "__element";
/// The column that has the second argument, which is the same for all elements of an array.
pub(crate) const OPERAND: &str = "__operand";

/// The operators that can travel to other nodes.
const OPERATORS: [Operator; 7] = {
    use Operator::{Eq, Gt, GtEq, IsNotDistinctFrom, Lt, LtEq, NotEq};
    [Eq, NotEq, Lt, LtEq, Gt, GtEq, IsNotDistinctFrom]
};

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct EachElement {
    pub(crate) expr: Expr,
    /// The layout of the array of the results.
    pub(crate) result: DataType,
}

/// An expression on its way to another node. A plan with any other expression stays on its node.
#[derive(Serialize, Deserialize)]
pub(super) enum Portable {
    Column(String),
    Literal(Option<String>, String),
    Cast(Box<Self>, String),
    Comparison(Box<Self>, usize, Box<Self>),
    Call(String, Vec<String>, Vec<Self>),
}

impl EachElement {
    pub(super) fn parameters(&self) -> Vec<String> {
        let expr = Portable::of(&self.expr).and_then(|it| serde_json::to_string(&it).ok());
        vec![expr.unwrap_or_default(), self.result.to_string()]
    }

    pub(super) fn from_parameters(parameters: &[String]) -> Option<Self> {
        let expr: Portable = serde_json::from_str(parameters.first()?).ok()?;
        Some(Self {
            expr: expr.into_expr()?,
            result: parameters.get(1)?.parse().ok()?,
        })
    }

    pub(crate) fn apply(&self, arrays: &ArrayRef, operand: Option<&ArrayRef>) -> Result<ArrayRef> {
        let (Some(lists), DataType::List(item)) = (arrays.as_list_opt::<i32>(), &self.result)
        else {
            return internal_err!("{NAME} takes and returns arrays");
        };
        // The buffer can have elements of other rows, for which the expression must not fail.
        let ends = zip(0.., lists.offsets().windows(2));
        let ranges = ends.map(|(row, ends)| ends[0]..ends[usize::from(lists.is_valid(row))]);
        let lengths = || ranges.clone().map(|range| range.len());
        let used = Int32Array::from_iter_values(ranges.clone().flatten());
        let mut inner = vec![take(lists.values(), &used, None)?];
        if let Some(operand) = operand {
            let rows = zip(0.., lengths()).flat_map(|(row, count)| std::iter::repeat_n(row, count));
            inner.push(take(operand, &Int32Array::from_iter_values(rows), None)?);
        }
        let results = evaluate(&self.expr, [ELEMENT, OPERAND], inner)?;
        Ok(Arc::new(ListArray::try_new(
            item.clone(),
            OffsetBuffer::from_lengths(lengths()),
            cast(&results, item.data_type())?,
            lists.nulls().cloned(),
        )?))
    }
}

/// Computes a bound expression over columns with these names.
pub(super) fn evaluate(
    expr: &Expr,
    names: impl IntoIterator<Item = impl Into<String>>,
    columns: Vec<ArrayRef>,
) -> Result<ArrayRef> {
    let fields = zip(names, &columns)
        .map(|(name, column)| Field::new(name, column.data_type().clone(), true));
    let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
    let expr = create_physical_expr(
        expr,
        &DFSchema::try_from(schema.clone())?,
        &ExecutionProps::new(),
        &PhysicalPlanningContext::default(),
    )?;
    let rows = RecordBatch::try_new(schema, columns)?;
    expr.evaluate(&rows)?.into_array(rows.num_rows())
}

impl ScalarUDFImpl for EachElement {
    fn name(&self) -> &'static str {
        NAME
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names = Vec::from_iter(args.iter().map(|arg| arg.schema_name().to_string()));
        let Self { expr, result } = self;
        Ok(format!("{NAME}({},{expr},{result})", names.join(",")))
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|it| it.to_array(args.number_rows));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(self.apply(&columns[0], columns.get(1))?.into())
    }
}

impl Portable {
    pub(super) fn of(expr: &Expr) -> Option<Self> {
        let boxed = |expr: &Expr| Self::of(expr).map(Box::new);
        Some(match expr {
            Expr::Column(column) => Self::Column(column.name.clone()),
            Expr::Literal(value, _) => {
                let text = value.cast_to(&DataType::Utf8).ok()?;
                let text = text.try_as_str()?.map(str::to_owned);
                Self::Literal(text, value.data_type().to_string())
            }
            Expr::Cast(cast) => Self::Cast(boxed(&cast.expr)?, cast.field.data_type().to_string()),
            Expr::BinaryExpr(both) => {
                let operator = OPERATORS.iter().position(|one| *one == both.op)?;
                Self::Comparison(boxed(&both.left)?, operator, boxed(&both.right)?)
            }
            Expr::ScalarFunction(call) => {
                let args = call.args.iter().map(Self::of).collect::<Option<_>>()?;
                let parameters = function_parameters(&call.func);
                Self::Call(call.name().to_owned(), parameters, args)
            }
            _ => return None,
        })
    }

    pub(super) fn into_expr(self) -> Option<Expr> {
        Some(match self {
            Self::Column(name) => logical::ident(name),
            Self::Literal(text, layout) => logical::lit(
                ScalarValue::Utf8(text)
                    .cast_to(&layout.parse().ok()?)
                    .ok()?,
            ),
            Self::Cast(value, layout) => logical::cast(value.into_expr()?, layout.parse().ok()?),
            Self::Comparison(left, at, right) => {
                logical::binary_expr(left.into_expr()?, *OPERATORS.get(at)?, right.into_expr()?)
            }
            Self::Call(name, parameters, args) => {
                let args = args.into_iter().map(Self::into_expr);
                internal_function(&name, &parameters)?.call(args.collect::<Option<_>>()?)
            }
        })
    }
}

//! Functions of bound plans. A *kernel* computes a column from columns. The binder has given its
//! arguments their layouts and has chosen that of its result, so a kernel has no rules for types.

use crate::Error;
use arrow::array::{Array, ArrayRef, AsArray, new_empty_array, new_null_array};
use arrow::compute::concat;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    TypeSignature, Volatility,
};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

/// Parameter of a call that returns null for the rows on which it fails.
const LENIENT: &str = "lenient";

/// Takes any arguments, and converts none of them.
pub(crate) static SIGNATURE: LazyLock<Signature> = LazyLock::new(|| {
    let any = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
    Signature::one_of(any, Volatility::Immutable)
});

#[derive(Debug)]
pub(crate) struct Kernel {
    /// The name in plans. No other kernel, and no function of a session, has it.
    pub(crate) name: &'static str,
    /// Returns [`Arguments::rows`] values in the layout [`Arguments::result`].
    pub(crate) body: fn(&Arguments<'_>) -> Result<ArrayRef>,
}

/// The arguments of a kernel for one batch, which has at least one row.
pub(crate) struct Arguments<'a> {
    pub(crate) values: &'a [ColumnarValue],
    pub(crate) rows: usize,
    pub(crate) result: &'a DataType,
}

/// A kernel with the layout of its result.
#[derive(Debug, Clone)]
pub(crate) struct KernelCall {
    kernel: &'static Kernel,
    /// `None` for the layout of the first argument.
    result: Option<DataType>,
    is_lenient: bool,
}

impl Kernel {
    /// Returns a call, or its value if all arguments are literals and it does not fail.
    ///
    /// The layout travels to other nodes as text, so it must have no marks.
    pub(crate) fn call(&'static self, args: Vec<Expr>, result: &DataType) -> Expr {
        KernelCall::new(self, Some(result.clone())).call(args)
    }

    /// Like [`Self::call`], for a result in the layout of the first argument.
    pub(crate) fn call_like_first(&'static self, args: Vec<Expr>) -> Expr {
        KernelCall::new(self, None).call(args)
    }
}

impl Arguments<'_> {
    /// Returns an argument with one value for each row.
    pub(crate) fn column(&self, index: usize) -> Result<ArrayRef> {
        self.values[index].to_array(self.rows)
    }

    /// Returns an argument if the call has it, and it is the same in all rows.
    pub(crate) fn constant(&self, index: usize) -> Option<&ScalarValue> {
        match self.values.get(index)? {
            ColumnarValue::Scalar(value) => Some(value),
            ColumnarValue::Array(_) => None,
        }
    }

    /// Returns an argument that is a constant text, or else an empty text.
    pub(crate) fn text(&self, index: usize) -> &str {
        let text = self.constant(index).and_then(|text| text.try_as_str()?);
        text.unwrap_or_default()
    }
}

impl KernelCall {
    const fn new(kernel: &'static Kernel, result: Option<DataType>) -> Self {
        Self {
            kernel,
            result,
            is_lenient: false,
        }
    }

    /// Returns the kernel that an expression calls, with its arguments.
    pub(crate) fn of(expr: &Expr) -> Option<(&Self, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else {
            return None;
        };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    /// Returns the call that gives null for each row on which this one fails.
    pub(crate) fn lenient(&self) -> Self {
        Self {
            is_lenient: true,
            ..self.clone()
        }
    }

    pub(crate) fn call(self, args: Vec<Expr>) -> Expr {
        match self.fold(&args) {
            Some(Ok(value)) => Expr::Literal(value, None),
            _ => ScalarUDF::from(self).call(args),
        }
    }

    /// Computes a call whose arguments are all literals.
    pub(crate) fn fold(&self, args: &[Expr]) -> Option<Result<ScalarValue>> {
        let literal = |arg: &Expr| Some(ColumnarValue::Scalar(arg.as_literal()?.clone()));
        let values = args.iter().map(literal).collect::<Option<Vec<_>>>()?;
        let first = || Some(values.first()?.data_type());
        let column = self.run(&values, 1, &self.result.clone().or_else(first)?);
        Some(column.and_then(|column| ScalarValue::try_from_array(&column, 0)))
    }

    pub(super) fn parameters(&self) -> Vec<String> {
        let result = self.result.as_ref().map(ToString::to_string);
        let mut parameters = vec![result.unwrap_or_default()];
        if self.is_lenient {
            parameters.push(LENIENT.to_owned());
        }
        parameters
    }

    pub(super) fn from_parameters(kernel: &'static Kernel, parameters: &[String]) -> Option<Self> {
        let result = match parameters.first()?.as_str() {
            "" => None,
            layout => Some(layout.parse().ok()?),
        };
        Some(Self {
            kernel,
            result,
            is_lenient: parameters.len() > 1,
        })
    }

    /// A lenient call halves a batch until it has found the rows that fail.
    fn run(&self, values: &[ColumnarValue], rows: usize, result: &DataType) -> Result<ArrayRef> {
        let arguments = Arguments {
            values,
            rows,
            result,
        };
        let column = (self.kernel.body)(&arguments);
        if column.is_ok() || !self.is_lenient {
            return column;
        }
        if rows == 1 {
            return Ok(new_null_array(result, 1));
        }
        let part = |start: usize, length: usize| {
            let values = values.iter().map(|value| match value {
                ColumnarValue::Array(column) => column.slice(start, length).into(),
                ColumnarValue::Scalar(_) => value.clone(),
            });
            self.run(&Vec::from_iter(values), length, result)
        };
        let half = rows / 2;
        Ok(concat(&[&part(0, half)?, &part(half, rows - half)?])?)
    }

    fn identity(&self) -> (&str, Option<&DataType>, bool) {
        (self.kernel.name, self.result.as_ref(), self.is_lenient)
    }
}

impl PartialEq for KernelCall {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for KernelCall {}

impl Hash for KernelCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl ScalarUDFImpl for KernelCall {
    fn name(&self) -> &'static str {
        self.kernel.name
    }

    /// Two calls in one node need different names if they differ only in their layouts.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names = args.iter().map(|arg| arg.schema_name().to_string());
        let names = Vec::from_iter(names.chain(self.parameters()));
        Ok(format!("{}({})", self.kernel.name, names.join(",")))
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let layout = self.result.as_ref().or(types.first());
        Ok(layout.cloned().unwrap_or(DataType::Null))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let first = args.arg_fields.first().map(|it| it.data_type().clone());
        let layout = self.return_type(first.as_slice())?;
        Ok(Arc::new(Field::new(self.kernel.name, layout, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = args.return_type();
        if args.number_rows == 0 {
            return Ok(new_empty_array(result).into());
        }
        if (args.args.iter()).all(|value| matches!(value, ColumnarValue::Scalar(_))) {
            let column = self.run(&args.args, 1, result)?;
            return Ok(ScalarValue::try_from_array(&column, 0)?.into());
        }
        Ok(self.run(&args.args, args.number_rows, result)?.into())
    }
}

/// Converts each text that is not null to a value of the array `A`.
pub(super) fn map_texts<'a, A: Array + FromIterator<Option<T>> + 'static, T>(
    texts: &'a ArrayRef,
    convert: impl Fn(&'a str) -> Result<T, Error>,
) -> Result<ArrayRef> {
    let texts = texts.as_string::<i32>().iter();
    let values = texts.map(|text| text.map(&convert).transpose());
    Ok(Arc::new(values.collect::<Result<A, Error>>()?))
}

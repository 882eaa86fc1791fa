//! One call that computes bound expressions in turn, hidden from the optimizer.

use super::arithmetic;
use super::each_element::{Portable, evaluate};
use super::kernel::SIGNATURE;
use arrow::array::{ArrayRef, new_null_array};
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, ident,
};

pub(super) const NAME: &str = "steps";

/// The first [`input`] of a *step* is the result of the step before, or else the first argument of
/// the call. Its other inputs are the next arguments.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Steps {
    /// Each step, with the number of its inputs.
    steps: Vec<(Expr, usize)>,
    result: Option<DataType>,
    /// Set if a row on which a step fails gets null.
    pub(crate) is_lenient: bool,
}

pub(crate) fn input(at: usize) -> Expr {
    ident(input_name(at))
}

fn input_name(at: usize) -> String {
    format!("__input_{at}")
}

impl Steps {
    /// Adds a step whose inputs have these layouts.
    pub(crate) fn push(&mut self, step: Expr, layouts: &[DataType]) -> Result<()> {
        let field = |(at, it): (usize, &DataType)| Field::new(input_name(at), it.clone(), true);
        let fields = Vec::from_iter(layouts.iter().enumerate().map(field));
        let schema = DFSchema::try_from(Schema::new(fields))?;
        let checked = step.transform_up(|part| arithmetic::rewrite(part, &schema))?;
        self.steps.push((checked.data, layouts.len()));
        Ok(())
    }

    pub(crate) fn call(mut self, args: Vec<Expr>, result: DataType) -> Expr {
        self.result = Some(result);
        ScalarUDF::from(self).call(args)
    }

    /// A step that cannot travel to other nodes has its text here, because layouts must tell it from others.
    pub(super) fn parameters(&self) -> Vec<String> {
        let steps = self.steps.iter().flat_map(|(step, inputs)| {
            let json = Portable::of(step).and_then(|it| serde_json::to_string(&it).ok());
            [inputs.to_string(), json.unwrap_or_else(|| step.to_string())]
        });
        let own = [self.layout().to_string(), self.is_lenient.to_string()];
        own.into_iter().chain(steps).collect()
    }

    pub(super) fn from_parameters(parameters: &[String]) -> Option<Self> {
        let ([result, is_lenient], steps) = parameters.as_chunks().0.split_first()?;
        let step = |[inputs, json]: &[String; 2]| {
            let step: Portable = serde_json::from_str(json).ok()?;
            Some((step.into_expr()?, inputs.parse().ok()?))
        };
        Some(Self {
            steps: steps.iter().map(step).collect::<Option<_>>()?,
            result: Some(result.parse().ok()?),
            is_lenient: is_lenient.parse().ok()?,
        })
    }

    fn layout(&self) -> &DataType {
        self.result.as_ref().unwrap_or(&DataType::Null)
    }

    /// A lenient call halves a batch until it has found the rows that fail.
    fn run(&self, args: &[ArrayRef]) -> Result<ArrayRef> {
        let mut rest = args[1..].iter().cloned();
        let last = (self.steps.iter()).try_fold(args[0].clone(), |previous, (step, inputs)| {
            let columns = [previous].into_iter().chain(rest.by_ref()).take(*inputs);
            evaluate(step, (0..).map(input_name), columns.collect())
        });
        let part = |start, end: usize| {
            let slices = args.iter().map(|it| it.slice(start, end - start));
            self.run(&Vec::from_iter(slices))
        };
        Ok(match (last, args[0].len()) {
            (Ok(last), _) => cast(&last, self.layout())?,
            (Err(error), _) if !self.is_lenient => return Err(error),
            (Err(_), rows @ ..=1) => new_null_array(self.layout(), rows),
            (Err(_), rows) => concat(&[&part(0, rows / 2)?, &part(rows / 2, rows)?])?,
        })
    }
}

impl ScalarUDFImpl for Steps {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Two calls in one node need different names if they differ only in their steps.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let steps = self.steps.iter().map(|(step, _)| step);
        let names = args.iter().chain(steps).map(Expr::schema_name);
        let names = Vec::from_iter(names.map(|name| name.to_string()));
        Ok(format!("{NAME}({})", names.join(",")))
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.layout().clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|it| it.to_array(args.number_rows));
        Ok(self.run(&columns.collect::<Result<Vec<_>>>()?)?.into())
    }
}

//! Runs the body of a shared expression. A *part* is a piece that the body has more than once. Each
//! of its places becomes a call with the numbers of the rows that reach that place. The call computes
//! only the rows that no earlier place has, so a part behind a `CASE` stays behind it.

use super::volatile::is_numbered;
use crate::functions::kernel::SIGNATURE;
use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array, new_empty_array};
use arrow::compute::{cast, interleave, take_record_batch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, UInt32Type};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, internal_err};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    ident,
};
use datafusion::optimizer::OptimizerConfig;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use std::cell::RefCell;
use std::collections::HashMap;
use std::iter::zip;
use std::rc::Rc;
use std::sync::Arc;

const ROW: &str = "row";

thread_local! {
    /// The innermost evaluation of a body on this thread. A function gets no other context.
    static EVALUATION: RefCell<Option<Rc<Evaluation>>> = const { RefCell::new(None) };
}

pub(super) struct Parts {
    /// The parts, and then the body.
    pub(super) exprs: Vec<Arc<dyn PhysicalExpr>>,
    /// The parameters, and then [`ROW`].
    schema: SchemaRef,
}

struct Evaluation {
    parts: Arc<Parts>,
    rows: RecordBatch,
    known: Vec<RefCell<Known>>,
}

/// The values of a part so far.
#[derive(Clone, Default)]
struct Known {
    values: Vec<ArrayRef>,
    /// For each row, the array and the index of its value.
    places: Vec<Option<(usize, usize)>>,
}

/// The call that stands for a part.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Part {
    name: String,
    index: usize,
    layout: DataType,
}

/// Replaces the repeated pieces of an expression by calls.
struct Splitter<'a> {
    counts: HashMap<&'a Expr, usize>,
    calls: HashMap<Expr, Expr>,
    parts: Vec<Expr>,
    schema: &'a DFSchema,
}

impl Parts {
    /// Compiles a body. Also returns its text.
    pub(super) fn new(
        body: Expr,
        parameters: &DFSchema,
        config: &dyn OptimizerConfig,
    ) -> Result<(Self, String)> {
        let row = Arc::new(Field::new(ROW, DataType::UInt32, false));
        let fields = Vec::from_iter(parameters.fields().iter().cloned().chain([row]));
        let schema = DFSchema::try_from(Schema::new(fields))?;
        let original = body.clone();
        let mut splitter = Splitter::new(&original, &schema)?;
        let body = splitter.split(body)?;
        splitter.parts.push(body);
        let mut props = ExecutionProps::new();
        props.config_options = Some(config.options());
        let context = PhysicalPlanningContext::default();
        let compile = |part| create_physical_expr(part, &schema, &props, &context);
        let parts = Self {
            exprs: splitter.parts.iter().map(compile).collect::<Result<_>>()?,
            schema: schema.inner().clone(),
        };
        let texts = Vec::from_iter(splitter.parts.iter().map(Expr::to_string));
        Ok((parts, texts.join("; ")))
    }

    pub(super) fn evaluate(self: &Arc<Self>, call: &ScalarFunctionArgs) -> Result<ArrayRef> {
        let count = call.number_rows;
        let mut columns = Vec::new();
        for (arg, field) in zip(&call.args, self.schema.fields()) {
            columns.push(cast(&arg.to_array(count)?, field.data_type())?);
        }
        columns.push(Arc::new(UInt32Array::from_iter_values((0..).take(count))));
        let rows = RecordBatch::try_new(self.schema.clone(), columns)?;
        let outer = EVALUATION.replace(Some(Rc::new(Evaluation {
            parts: self.clone(),
            rows: rows.clone(),
            known: vec![RefCell::default(); self.exprs.len()],
        })));
        let result = self.compute(self.exprs.len() - 1, &rows, call.return_type());
        EVALUATION.set(outer);
        result
    }

    fn compute(&self, index: usize, rows: &RecordBatch, layout: &DataType) -> Result<ArrayRef> {
        if rows.num_rows() == 0 {
            return Ok(new_empty_array(layout));
        }
        let values = self.exprs[index].evaluate(rows)?;
        Ok(cast(&values.into_array(rows.num_rows())?, layout)?)
    }
}

impl Evaluation {
    /// Returns the values of a part for some rows, which are in ascending order.
    fn values(&self, part: &Part, rows: &[u32]) -> Result<ArrayRef> {
        let mut known = self.known[part.index].borrow_mut();
        known.places.resize(self.rows.num_rows(), None);
        let is_missing = |row: &u32| known.places[*row as usize].is_none();
        let missing = UInt32Array::from_iter_values(rows.iter().copied().filter(is_missing));
        if !missing.is_empty() || known.values.is_empty() {
            let input = if missing.len() == self.rows.num_rows() {
                self.rows.clone()
            } else {
                take_record_batch(&self.rows, &missing)?
            };
            let array = known.values.len();
            for (index, row) in missing.values().iter().enumerate() {
                known.places[*row as usize] = Some((array, index));
            }
            (known.values).push(self.parts.compute(part.index, &input, &part.layout)?);
        }
        if let [all] = &known.values[..]
            && all.len() == rows.len()
        {
            return Ok(all.clone());
        }
        let places = Vec::from_iter(rows.iter().filter_map(|row| known.places[*row as usize]));
        let arrays = Vec::from_iter(known.values.iter().map(AsRef::as_ref));
        Ok(interleave(&arrays, &places)?)
    }
}

impl<'a> Splitter<'a> {
    fn new(body: &'a Expr, schema: &'a DFSchema) -> Result<Self> {
        let mut counts = HashMap::new();
        body.apply(|piece| {
            if is_costly(piece) && *counts.entry(piece).and_modify(|it| *it += 1).or_insert(1) > 1 {
                return Ok(TreeNodeRecursion::Jump);
            }
            // Two written calls of a user's function differ only by the numbers around them.
            Ok(if is_numbered(piece) {
                TreeNodeRecursion::Jump
            } else {
                TreeNodeRecursion::Continue
            })
        })?;
        Ok(Self {
            counts,
            calls: HashMap::new(),
            parts: Vec::new(),
            schema,
        })
    }

    fn split(&mut self, piece: Expr) -> Result<Expr> {
        let is_part = is_costly(&piece) && self.counts.get(&piece).is_some_and(|it| *it > 1);
        if is_part && let Some(call) = self.calls.get(&piece) {
            return Ok(call.clone());
        }
        let original = is_part.then(|| piece.clone());
        let split = piece.map_children(|child| self.split(child).map(Transformed::yes))?;
        let Some(original) = original else {
            return Ok(split.data);
        };
        let part = Part {
            name: format!("part{}", self.parts.len() + 1),
            index: self.parts.len(),
            layout: split.data.get_type(self.schema)?,
        };
        let call = ScalarUDF::from(part).call(vec![ident(ROW)]);
        self.parts.push(split.data);
        self.calls.insert(original, call.clone());
        Ok(call)
    }
}

/// A constant is no part, because some functions need it as one.
fn is_costly(piece: &Expr) -> bool {
    matches!(piece, Expr::ScalarFunction(_) | Expr::Case(_))
        && (piece.any_column_refs() || piece.is_volatile())
}

impl ScalarUDFImpl for Part {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.layout.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(evaluation) = EVALUATION.with_borrow(Clone::clone) else {
            return internal_err!("{} is outside of its shared expression", self.name);
        };
        let rows = args.args[0].to_array(args.number_rows)?;
        let rows = rows.as_primitive::<UInt32Type>().values();
        evaluation.values(self, rows).map(ColumnarValue::Array)
    }
}

//! An SQL function as a scalar function of DataFusion. It runs on the thread of its query.

use super::values::Types;
use crate::Error;
use crate::both::user_function::SqlFunction;
use arrow::array::{Array, ArrayRef};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use millstream_record::Columns;
use millstream_sql_dialect::QueryBudget;
use millstream_task::script::split_stack;
use millstream_task::{CallSite, OpenFunction, OperatorError, Outcome};
use millstream_types::{ErrorKind, PartitionIndex};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

const ORIGIN: CallSite<'static> = CallSite {
    topic: "",
    partition: PartitionIndex(0),
};
/// Maximum number of characters of an argument in a message.
const QUOTED_CHARS_MAX: usize = 100;

pub(crate) struct GuestCall {
    function: SqlFunction,
    types: Types,
    signature: Signature,
    guest: Arc<dyn OpenFunction>,
}

impl GuestCall {
    pub(crate) fn new(function: SqlFunction, types: Types, guest: Arc<dyn OpenFunction>) -> Self {
        // A guest cannot be proved pure.
        let signature = if types.arguments.is_empty() {
            Signature::nullary(Volatility::Volatile)
        } else {
            Signature::any(types.arguments.len(), Volatility::Volatile)
        };
        Self {
            function,
            types,
            signature,
            guest,
        }
    }

    /// Returns a record for each row whose NULL arguments do not prevent the call. Its offset is its row.
    fn records(&self, arrays: Vec<ArrayRef>, rows: usize) -> Result<Columns> {
        let nulls: Vec<_> = arrays.iter().map(|array| array.logical_nulls()).collect();
        let values = self
            .types
            .encode(arrays, rows)
            .map_err(|error| self.error(None, &format!("an argument has no JSON form: {error}")))?;
        let mut records = Columns::default();
        let nulls_max = match self.function.body() {
            Some(body) if body.is_strict => 0,
            Some(_) => nulls.len(),
            None => nulls.len().saturating_sub(1),
        };
        if nulls.iter().flatten().count() <= nulls_max {
            records.offsets.extend((0_i64..).take(rows));
            records.timestamps.resize(rows, 0);
            records.values = values;
            for _ in 0..rows {
                records.keys.push(None);
                records.headers.push([]);
            }
            return Ok(records);
        }
        for (row, value) in values.iter().enumerate() {
            let missing = nulls.iter().flatten().filter(|nulls| nulls.is_null(row));
            if missing.count() <= nulls_max {
                records.push(0, None, value, []);
                let last = records.len() - 1;
                records.offsets[last] = i64::try_from(row).unwrap_or(i64::MAX);
            }
        }
        Ok(records)
    }

    /// Calls the guest, and returns each outcome with the index of its first record. After a trap
    /// or an exceeded limit, a query calls it for each record. Tasks bisect their batches instead.
    fn call(&self, records: &Columns) -> Result<Vec<(usize, Outcome)>> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let budget = match (self.call_once(records)?, QueryBudget::current()) {
            (Ok(outcome), _) => return Ok(vec![(0, outcome)]),
            (Err(_), Some(budget)) if records.len() > 1 => budget,
            (Err(reason), _) => {
                let only = records.values.get(0).filter(|_| records.len() == 1);
                return Err(self.error(only, &reason));
            }
        };
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        for at in 0..records.len() {
            let mut single = Columns::default();
            single.push_from(records, at);
            let outcome = self
                .call_once(&single)?
                .map_err(|reason| self.error(single.values.get(0), &reason))?;
            for output in &outcome.outputs {
                bytes +=
                    output.records.payload_bytes() + output.records.len() * size_of::<[i64; 4]>();
            }
            if bytes > budget.value_bytes_max() {
                let reason = format!("{} made {bytes} bytes for one batch", self.function.name);
                return Err(DataFusionError::ResourcesExhausted(reason));
            }
            outcomes.push((at, outcome));
        }
        Ok(outcomes)
    }

    /// Makes one call. The inner error is a trap or an exceeded limit.
    fn call_once(&self, records: &Columns) -> Result<Result<Outcome, String>> {
        let is_cancelled = || QueryBudget::check_current().is_err();
        let called = self.guest.call_blocking(ORIGIN, records, &is_cancelled);
        QueryBudget::check_current()?;
        match called {
            Ok(outcome) => match outcome.failures.first() {
                Some(failure) => {
                    Err(self.error(records.values.get(failure.input as usize), &failure.message))
                }
                None => Ok(Ok(outcome)),
            },
            Err(error) if error.kind == ErrorKind::Guest => Ok(Err(error.message)),
            Err(OperatorError { kind, message }) => Err(Error::Service { kind, message }.into()),
        }
    }

    fn results(
        &self,
        records: &Columns,
        outcomes: &[(usize, Outcome)],
        rows: usize,
    ) -> Result<ArrayRef> {
        let mut values = Vec::with_capacity(records.len());
        let mut inputs = Vec::with_capacity(records.len());
        let mut counts = vec![0; rows];
        for (first, outcome) in outcomes {
            let outputs = outcome.outputs.iter();
            for (input, value) in
                outputs.flat_map(|one| one.inputs.iter().zip(one.records.values.iter()))
            {
                let Some(value) = value else { continue };
                let input = first + *input as usize;
                if self.types.columns.is_none() && inputs.last() == Some(&input) {
                    let reason = "it returned several records, which needs RETURNS TABLE";
                    return Err(self.error(records.values.get(input), reason));
                }
                counts[usize::try_from(records.offsets[input]).unwrap_or_default()] += 1;
                inputs.push(input);
                values.push(value);
            }
        }
        self.types.decode(&values, &counts).map_err(|error| {
            let mut each = values.iter().zip(&inputs);
            let found = each.find_map(|(value, input)| {
                Some((
                    records.values.get(*input),
                    self.types.decode(&[*value], &[1]).err()?,
                ))
            });
            let (argument, error) = found.unwrap_or((None, error));
            let returns = self.function.returns();
            self.error(
                argument,
                &format!("its result does not fit {returns}: {error}"),
            )
        })
    }

    fn error(&self, argument: Option<&[u8]>, reason: &str) -> DataFusionError {
        let name = &self.function.name;
        let function = self.function.deployed().unwrap_or(name);
        let body = self.function.body();
        let (reason, stack) = split_stack(reason);
        let lines = stack.lines().skip(1);
        let frames = lines.filter(|line| body.is_none_or(|body| !body.is_adapter_frame(line)));
        let stack = String::from_iter(frames.flat_map(|line| ["\n", line]));
        let argument = argument.map_or_else(|| "...".into(), String::from_utf8_lossy);
        let reason = format!(
            "{name}({argument:.QUOTED_CHARS_MAX$}) failed: {reason}; correct the function {function:?}, or leave out the row with WHERE{stack}"
        );
        Error::Invalid { reason }.into()
    }
}

impl ScalarUDFImpl for GuestCall {
    fn name(&self) -> &str {
        &self.function.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.types.result.data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(self.types.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = args.number_rows;
        let arrays = args.args.into_iter().map(|value| value.into_array(rows));
        let records = self.records(arrays.collect::<Result<_>>()?, rows)?;
        let outcomes = self.call(&records)?;
        self.results(&records, &outcomes, rows)
            .map(ColumnarValue::Array)
    }
}

impl fmt::Debug for GuestCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.function.name)
    }
}

impl PartialEq for GuestCall {
    fn eq(&self, other: &Self) -> bool {
        self.function == other.function
    }
}

impl Eq for GuestCall {}

impl Hash for GuestCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.hash(state);
    }
}

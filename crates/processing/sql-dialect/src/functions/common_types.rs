//! Functions whose arguments get a common type by PostgreSQL's rules, in which a quoted literal
//! takes the type of the others.

use crate::Error;
use arrow::datatypes::{DataType, FieldRef, IntervalUnit, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use millstream_schema::UTC;
use std::sync::{Arc, LazyLock};

const SERIES: &str = "generate_series";
pub(super) const FUNCTIONS: [&str; 2] = ["coalesce", SERIES];

static SIGNATURE: LazyLock<Signature> =
    LazyLock::new(|| Signature::user_defined(Volatility::Immutable));

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CommonType(pub(super) Arc<ScalarUDF>);

impl ScalarUDFImpl for CommonType {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.0.documentation()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if self.name() == SERIES {
            return series_types(types);
        }
        let parsed = types
            .iter()
            .find(|given| given.is_temporal() || **given == DataType::Boolean);
        let typed = |given: &DataType| match parsed {
            Some(parsed) if given.is_string() => parsed.clone(),
            _ => given.clone(),
        };
        self.0
            .coerce_types(&Vec::from_iter(types.iter().map(typed)))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(args)
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        self.0.inner().simplify(args, info)
    }

    fn short_circuits(&self) -> bool {
        self.0.short_circuits()
    }

    fn conditional_arguments<'a>(
        &self,
        args: &'a [Expr],
    ) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.0.inner().conditional_arguments(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.0.invoke_with_args(args)
    }
}

/// A series of times has instants, unless a bound is a `timestamp` and the other is no instant.
fn series_types(types: &[DataType]) -> Result<Vec<DataType>> {
    let is_whole = |given: &DataType| given.is_integer() || given.is_null();
    if (1..=3).contains(&types.len()) && types.iter().all(is_whole) {
        return Ok(vec![DataType::Int64; types.len()]);
    }
    if types.len() != 3 || types.iter().any(DataType::is_numeric) {
        let reason = format!("{SERIES} takes whole numbers, or two times and an interval");
        return Err(Error::Invalid { reason }.into());
    }
    let zones = types.iter().filter_map(|given| match given {
        DataType::Timestamp(_, zone) => Some(zone.clone()),
        _ => None,
    });
    let zone = zones.max().unwrap_or_else(|| Some(UTC.into()));
    let time = DataType::Timestamp(TimeUnit::Nanosecond, zone);
    let step = DataType::Interval(IntervalUnit::MonthDayNano);
    Ok(vec![time.clone(), time, step])
}

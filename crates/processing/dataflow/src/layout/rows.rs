//! Rows, expressions and types in a layout. The words are our own, because the texts of Arrow and
//! DataFusion change between their versions.

use crate::codec::Codec;
use crate::delta::{Delta, Expression};
use crate::expiry::Expiry;
use crate::operator::unnest::Unnest;
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::ScalarUDF;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr,
    Literal, NegativeExpr, NotExpr, TryCastExpr,
};
use datafusion::physical_expr::{ScalarFunctionExpr, split_conjunction};
use millstream_sql_dialect::windows::HopStarts;
use millstream_sql_dialect::{function_parameters, shared_parts};
use millstream_upgrade::state::digest;
use std::collections::BTreeSet;
use std::fmt::Display;

/// Length from which a text ends with its hash. Nested projections would double it at each level.
const CHARS_MAX: usize = 200;

/// The output of a node, in terms of sources and of operators with state.
#[derive(Clone)]
pub(super) struct Rows {
    origin: String,
    conditions: BTreeSet<String>,
    pub(super) columns: Vec<String>,
}

impl Rows {
    fn new(origin: String, columns: impl Iterator<Item = String>) -> Self {
        Self {
            origin,
            conditions: BTreeSet::new(),
            columns: columns.collect(),
        }
    }

    pub(super) fn of_source<'a>(source: usize, fields: impl Iterator<Item = &'a Field>) -> Self {
        let name = |field: &Field| format!("s{source}.{}", field.name().replace('\n', "\\n"));
        Self::new(format!("s{source}"), fields.map(name))
    }

    pub(super) fn of_table(table: usize, width: usize) -> Self {
        let columns = (0..width).map(|at| format!("t{table}.{at}"));
        Self::new(format!("t{table}"), columns)
    }

    pub(super) fn of_clock() -> Self {
        Self::new(String::new(), std::iter::once("now".to_owned()))
    }

    pub(super) fn union(inputs: &[&Self]) -> Self {
        if let [only] = inputs {
            return (*only).clone();
        }
        let origin = call("union", inputs.iter().map(|rows| rows.from()));
        let column = |at: usize| call("either", inputs.iter().map(|rows| &rows.columns[at]));
        Self::new(origin, (0..inputs[0].columns.len()).map(column))
    }

    pub(super) fn filter(&self, condition: &Expression) -> Self {
        let mut rows = self.clone();
        let parts = split_conjunction(condition).into_iter();
        rows.conditions.extend(parts.map(|part| self.text(part)));
        rows
    }

    pub(super) fn project<'a>(&self, list: impl IntoIterator<Item = &'a Expression>) -> Self {
        self.with_columns(list.into_iter().map(|expression| self.text(expression)))
    }

    pub(super) fn pick(&self, columns: &[usize]) -> Self {
        self.with_columns(columns.iter().map(|at| self.columns[*at].clone()))
    }

    pub(super) fn beside(&self, other: &Self) -> Self {
        self.with_columns(self.columns.iter().chain(&other.columns).cloned())
    }

    pub(super) fn unnest(&self, unnest: &Unnest) -> Self {
        let outer = if unnest.keeps_empty { "outer " } else { "" };
        let name = format!("{outer}unnest{}", unnest.depth);
        let lists = self.pick(&unnest.columns).columns;
        let mut rows = self.clone();
        rows.origin = call(&name, std::iter::once(&self.origin).chain(&lists));
        for at in &unnest.columns {
            rows.columns[*at] = call("element", [&self.columns[*at]]);
        }
        rows
    }

    /// Returns the origin of the rows, and the conditions that they have passed.
    pub(super) fn from(&self) -> String {
        let conditions = self.conditions.iter().map(|it| format!(" where {it}"));
        self.origin.clone() + &String::from_iter(conditions)
    }

    pub(super) fn all<'a>(&self, expressions: impl IntoIterator<Item = &'a Expression>) -> String {
        list(self.project(expressions).columns)
    }

    /// Returns the columns with the types and orders in which a codec stores them.
    pub(super) fn stored(&self, codec: &Codec) -> String {
        let names = self.columns.iter().map(String::as_str);
        let columns = fields(codec).zip(names.chain(std::iter::repeat("more")));
        list(columns.map(|(field, name)| format!("{name} {field}")))
    }

    pub(super) fn expiry(&self, expiry: &Expiry) -> String {
        let time = |(time, lag_ms): &(_, i64)| format!("{} + {lag_ms} ms", self.text(time));
        list(BTreeSet::from_iter(expiry.0.iter().map(time)))
    }

    fn with_columns(&self, columns: impl Iterator<Item = String>) -> Self {
        Self {
            origin: self.origin.clone(),
            conditions: self.conditions.clone(),
            columns: columns.collect(),
        }
    }

    fn text(&self, expression: &Expression) -> String {
        if let Some(column) = expression.downcast_ref::<Column>() {
            return self.columns[column.index()].clone();
        }
        if let Some(literal) = expression.downcast_ref::<Literal>() {
            return shortened(value(literal.value()));
        }
        let arguments = expression.children().into_iter();
        let function = expression.downcast_ref::<ScalarFunctionExpr>();
        if let Some(parts) = function.and_then(|function| shared_parts(function.fun())) {
            let mut inner = self.project(arguments);
            inner.columns.push("row".to_owned());
            return call("shared", parts.iter().map(|part| inner.text(part)));
        }
        call(&operation(expression), arguments.map(|it| self.text(it)))
    }
}

fn operation(expression: &Expression) -> String {
    if let Some(binary) = expression.downcast_ref::<BinaryExpr>() {
        return binary.op().to_string().to_lowercase();
    }
    if let Some(function) = expression.downcast_ref::<ScalarFunctionExpr>() {
        return function_name(function.fun());
    }
    if let Some(cast) = expression.downcast_ref::<CastExpr>() {
        return type_name(cast.cast_type());
    }
    if let Some(cast) = expression.downcast_ref::<TryCastExpr>() {
        return format!("try {}", type_name(cast.cast_type()));
    }
    let like = expression.downcast_ref::<LikeExpr>();
    let among = expression.downcast_ref::<InListExpr>();
    let case = expression.downcast_ref::<CaseExpr>();
    let is_negated = like.is_some_and(LikeExpr::negated) || among.is_some_and(InListExpr::negated);
    flags([
        ("not", is_negated || expression.is::<NotExpr>()),
        ("like", like.is_some()),
        ("in any case", like.is_some_and(LikeExpr::case_insensitive)),
        ("in", among.is_some()),
        ("case", case.is_some()),
        ("of", case.is_some_and(|case| case.expr().is_some())),
        ("is null", expression.is::<IsNullExpr>()),
        ("is not null", expression.is::<IsNotNullExpr>()),
        ("-", expression.is::<NegativeExpr>()),
    ])
}

/// Returns the name of a function, with the parameters that the planner has built into it.
fn function_name(function: &ScalarUDF) -> String {
    let mut parameters = function_parameters(function);
    if let Some(hop) = function.inner().downcast_ref::<HopStarts>() {
        parameters.push(format!("{} ms by {} ms", hop.size_ms, hop.slide_ms));
    }
    if parameters.iter().all(String::is_empty) {
        return function.name().to_owned();
    }
    let word = |text: &String| match text.parse() {
        Ok(data_type) => type_name(&data_type),
        Err(_) if text.is_empty() => "_".to_owned(),
        Err(_) => text.replace('\n', "\\n"),
    };
    let words = Vec::from_iter(parameters.iter().map(word));
    format!("{}[{}]", function.name(), words.join(" "))
}

/// Returns the rows of `VALUES`.
pub(super) fn constants(rows: &Delta) -> String {
    let cell = |column: &ArrayRef, row| ScalarValue::try_from_array(column, row).ok();
    let cells = |row| rows.columns().iter().filter_map(move |it| cell(it, row));
    let row = |row| call("", cells(row).map(|it| value(&it)));
    shortened(list((0..rows.len()).map(row)))
}

pub(super) fn value(value: &ScalarValue) -> String {
    match value {
        _ if value.is_null() => "null".to_owned(),
        ScalarValue::Decimal128(Some(digits), _, scale) => format!("{digits}e{}", -scale),
        ScalarValue::IntervalMonthDayNano(Some(it)) => {
            format!("{}mo{}d{}ns", it.months, it.days, it.nanoseconds)
        }
        _ if value.data_type().is_string() => serde_json::json!(value.to_string()).to_string(),
        _ => value.to_string().replace('\n', "\\n"),
    }
}

pub(super) fn types(codec: &Codec) -> String {
    list(fields(codec))
}

fn fields(codec: &Codec) -> impl Iterator<Item = String> {
    let fields = codec.types.iter().zip(&codec.orders);
    fields.map(|(data_type, order)| {
        flags([
            (&type_name(data_type), true),
            ("desc", order.descending),
            ("nulls last", !order.nulls_first),
        ])
    })
}

/// Types with the same bytes in a stored row have the same name.
pub(super) fn type_name(data_type: &DataType) -> String {
    let of = |field: &Field| type_name(field.data_type());
    match data_type {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => "text".to_owned(),
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => "bytes".to_owned(),
        DataType::Dictionary(_, value) => type_name(value),
        DataType::Decimal128(digits, scale) => format!("decimal({digits},{scale})"),
        DataType::Decimal256(digits, scale) => format!("decimal256({digits},{scale})"),
        DataType::Timestamp(it, None) => format!("timestamp[{}]", unit(*it)),
        DataType::Timestamp(it, Some(_)) => format!("instant[{}]", unit(*it)),
        DataType::Time32(it) | DataType::Time64(it) => format!("time[{}]", unit(*it)),
        DataType::Duration(it) => format!("duration[{}]", unit(*it)),
        DataType::List(item) | DataType::LargeList(item) => call("list", [of(item)]),
        DataType::FixedSizeList(item, size) => call(&format!("list{size}"), [of(item)]),
        DataType::Map(entry, _) => call("map", [of(entry)]),
        DataType::Struct(all) => {
            let member = |field: &Field| format!("{} {}", field.name().escape_debug(), of(field));
            call("struct", all.iter().map(|field| member(field)))
        }
        // The name of the variant, such as `int64`.
        other => format!("{other:?}").to_lowercase(),
    }
}

pub(super) const fn unit(unit: TimeUnit) -> &'static str {
    match unit {
        TimeUnit::Second => "s",
        TimeUnit::Millisecond => "ms",
        TimeUnit::Microsecond => "us",
        TimeUnit::Nanosecond => "ns",
    }
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

/// Returns the words whose condition holds.
pub(super) fn flags<const N: usize>(words: [(&str, bool); N]) -> String {
    Vec::from_iter(words.iter().filter(|word| word.1).map(|word| word.0)).join(" ")
}

fn call(name: &str, arguments: impl IntoIterator<Item = impl Display>) -> String {
    shortened(format!("{name}({})", list(arguments)))
}

fn shortened(text: String) -> String {
    if text.len() <= CHARS_MAX {
        return text;
    }
    format!("{text:.40}..{:016x}", digest(&text))
}

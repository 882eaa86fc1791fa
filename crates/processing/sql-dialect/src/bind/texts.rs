//! Texts and bytes: the text of each type, the types that are read from a text, and patterns.

use super::calls::computed;
use super::{Binder, Call, Implementation, Value, json, numbers};
use crate::functions::bytes::{BYTEA_INPUT, KEY_BYTES};
use crate::functions::number_template::{READ_NUMBER, WRITE_NUMBER};
use crate::functions::quoting::FORMAT;
use crate::functions::regular_expressions::{REGEX, SIMILAR_PATTERN};
use crate::functions::text_form::{BOOLEAN_INPUT, JSONB_FORM, TEXT_FORM, UUID_INPUT};
use crate::functions::text_functions::{CHECKED_COUNT, LIKE_PATTERN, LIMITED, UNPADDED};
use crate::signatures::Kind;
use crate::statement::unsupported;
use crate::types::{Modifier, Type};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::{Expr, Like, Operator, binary_expr, lit};
use millstream_schema::Comparison;

const CASELESS: Type = Type::Captured(Comparison::Caseless);

pub(super) const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("join", join),
    ("printing", printing),
    ("counting", counting),
    ("format", |binder, call| {
        computed(&FORMAT, outputs(binder, call.args)?, Type::Text)
    }),
    ("quote", |binder, mut call| {
        let text = binder.convert(call.args.swap_remove(0), &Type::Text)?;
        binder.call(call.function, vec![text])
    }),
    ("write_number", write_number),
    ("read_number", |_, call| {
        let digits = computed(&READ_NUMBER, call.args, Type::Text)?;
        numbers::parse(digits, &Type::Numeric)
    }),
    ("similar_part", |binder, mut call| {
        let pattern = computed(&SIMILAR_PATTERN, call.args.split_off(1), Type::Text)?;
        binder.call("substring", vec![call.args.remove(0), pattern])
    }),
    ("like", |_, call| like_test(call, None)),
    ("match", |_, call| regex_test(call)),
];

/// Casts a value of any type to text.
pub(super) fn printed(binder: &Binder<'_>, value: Value) -> Result<Value> {
    match value.kind {
        Type::Boolean => Ok(value.arrow_cast(Type::Text, &DataType::Utf8)),
        Type::Captured(Comparison::Padded) => computed(&UNPADDED, [value], Type::Text),
        _ => output(binder, value),
    }
}

/// Returns the text that a client gets. Unlike a cast, it has `t` for true, and keeps the spaces at
/// the end of a `character`.
pub(super) fn output(binder: &Binder<'_>, value: Value) -> Result<Value> {
    let value = match value.kind.innermost() {
        Type::Unknown if value.kind == Type::Unknown => binder.convert(value, &Type::Text)?,
        Type::Struct(_) | Type::Map(_) => json::convert(binder, value, &Type::Jsonb)?,
        // The text of a captured number is exact, and can have more digits than a decimal.
        Type::Numeric => value,
        Type::Text | Type::RecordKey | Type::RecordValue if value.layout.is_string() => value,
        _ => value.canonical()?,
    };
    let expr = match (value.kind.innermost(), &binder.zone) {
        (Type::Jsonb, _) => JSONB_FORM.call(vec![value.expr], &DataType::Utf8),
        _ if value.layout.is_string() => {
            return Ok(Value::new(value.expr, Type::Text, value.layout));
        }
        _ if value.layout.is_integer() => return Ok(value.arrow_cast(Type::Text, &DataType::Utf8)),
        (Type::TimestampTz, Some(zone)) => {
            TEXT_FORM.call(vec![value.expr, lit(zone)], &DataType::Utf8)
        }
        _ => TEXT_FORM.call(vec![value.expr], &DataType::Utf8),
    };
    Ok(Value::of(expr, Type::Text))
}

/// Reads a text as a boolean, a UUID, bytes, or a type that is held as text.
pub(super) fn parse(text: Value, to: &Type) -> Result<Value> {
    let kernel = match (&text.kind, to) {
        (_, Type::Boolean) => &BOOLEAN_INPUT,
        (_, Type::Uuid | Type::Captured(Comparison::UnorderedUuid)) => &UUID_INPUT,
        (Type::RecordKey, Type::Bytea) => &KEY_BYTES,
        (Type::RecordValue, Type::Bytea) => {
            let instead = "it is a text that shows the record; the column _raw_value has the bytes";
            return Err(unsupported("_value as a bytea", instead).into());
        }
        (_, Type::Bytea) => &BYTEA_INPUT,
        (_, Type::Captured(Comparison::Canonical)) if !text.is_null() => {
            let what = "comparing or combining this column with a text";
            let instead = "its type arrives as text, and only its database knows all spellings of a value; convert the column first with ::text, which compares its letters";
            return Err(unsupported(what, instead).into());
        }
        _ => return Ok(Value::new(text.expr, to.clone(), text.layout)),
    };
    computed(kernel, [text], to.clone())
}

/// Applies the length of `varchar(n)` or `char(n)`.
pub(super) fn limited(value: Value, modifier: &Modifier) -> Result<Value> {
    let (Modifier::Length(length) | Modifier::PaddedLength(length)) = modifier else {
        return Ok(value);
    };
    let limit = Value::literal(i64::from(*length), Type::BigInt);
    let cut = computed(&LIMITED, [value, limit], Type::Text)?;
    match modifier {
        Modifier::PaddedLength(_) => computed(&UNPADDED, [cut], Type::Text),
        _ => Ok(cut),
    }
}

/// Binds `LIKE` and `ILIKE`.
pub(super) fn like(
    binder: &Binder<'_>,
    value: Value,
    pattern: Value,
    like: &Like,
) -> Result<Value> {
    let symbol = match (like.negated, like.case_insensitive) {
        (false, false) => "~~",
        (false, true) => "~~*",
        (true, false) => "!~~",
        (true, true) => "!~~*",
    };
    let (_, call) = binder.resolve(symbol, &[Kind::Operator], vec![value, pattern])?;
    like_test(call, like.escape_char)
}

/// Binds `SIMILAR TO`, which is `~` with a converted pattern.
pub(super) fn similar(
    binder: &Binder<'_>,
    value: Value,
    pattern: Value,
    like: &Like,
) -> Result<Value> {
    let symbol = if like.negated { "!~" } else { "~" };
    let (_, mut call) = binder.resolve(symbol, &[Kind::Operator], vec![value, pattern])?;
    let escape = escape_text(like.escape_char);
    let pattern = computed(&SIMILAR_PATTERN, [call.args.remove(1), escape], Type::Text)?;
    call.args.push(pattern);
    regex_test(call)
}

fn join(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let operand = |value: Value| binder.convert(value, &call.result)?.canonical();
    let [left, right] = take_function_args(call.name, call.args)?;
    let (left, right) = (operand(left)?, operand(right)?);
    let joined = binary_expr(left.expr, Operator::StringConcat, right.expr);
    Ok(Value::of(joined, call.result))
}

fn printing(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    binder.session_call(call.function, outputs(binder, call.args)?, call.result)
}

fn outputs(binder: &Binder<'_>, values: Vec<Value>) -> Result<Vec<Value>> {
    let text = |value: Value| output(binder, value)?.canonical();
    values.into_iter().map(text).collect()
}

fn write_number(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let [mut number, template] = take_function_args(call.name, call.args)?;
    if !matches!(number.kind, Type::Real | Type::Double) {
        number = output(binder, number)?;
    }
    computed(&WRITE_NUMBER, [number, template], Type::Text)
}

/// Calls a function of the session whose last integer is a length or a position. DataFusion's
/// errors for those have no SQLSTATE, and it reserves memory for a negative length.
fn counting(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let mut args = call.canonical_args()?;
    if let Some(count) = args.iter_mut().rfind(|arg| arg.kind.is_integer()) {
        let wide = count.clone().arrow_cast(Type::BigInt, &DataType::Int64);
        let function = Value::literal(call.function, Type::Text);
        *count = computed(&CHECKED_COUNT, [wide, function], Type::BigInt)?;
    }
    binder.session_call(call.function, args, call.result)
}

/// DataFusion knows only the backslash as an escape character.
fn like_test(call: Call<'_>, escape: Option<char>) -> Result<Value> {
    let [value, mut pattern] = take_function_args(call.name, call.args)?;
    if escape.is_some() || pattern.text().is_some() {
        pattern = computed(&LIKE_PATTERN, [pattern, escape_text(escape)], Type::Text)?;
    }
    let ignores_case = call.name.ends_with('*') || value.kind == CASELESS;
    let [value, pattern] = operands(value, pattern)?.map(Box::new);
    let is_negated = call.name.starts_with('!');
    let test = Like::new(is_negated, value, pattern, None, ignores_case);
    Ok(Value::of(Expr::Like(test), Type::Boolean))
}

/// Binds `~` and its relatives, and `regexp_like`, which can have flags.
fn regex_test(mut call: Call<'_>) -> Result<Value> {
    let flags = call.args.split_off(2).pop();
    let [value, pattern] = take_function_args(call.name, call.args)?;
    let ignores_case = call.name.ends_with('*') || value.kind == CASELESS;
    let case = if ignores_case { "i" } else { "" };
    let flags = flags.unwrap_or_else(|| Value::literal(case, Type::Text));
    let operator = if call.name.starts_with('!') {
        Operator::RegexNotMatch
    } else {
        Operator::RegexMatch
    };
    let [value, pattern] = operands(value, computed(&REGEX, [pattern, flags], Type::Text)?)?;
    let test = binary_expr(value, operator, pattern);
    Ok(Value::of(test, Type::Boolean))
}

/// Gives a pattern the layout of its text, which stays a bare column for the filters of a scan.
fn operands(mut text: Value, pattern: Value) -> Result<[Expr; 2]> {
    if !text.layout.is_string() {
        text = text.canonical()?;
    }
    Ok([text.expr, pattern.in_layout(&text.layout)?.expr])
}

fn escape_text(escape: Option<char>) -> Value {
    Value::literal(escape.unwrap_or('\\').to_string().as_str(), Type::Text)
}

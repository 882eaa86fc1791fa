//! Comparisons. Each becomes one of DataFusion's, between two keys with the same layout. A column
//! stays bare if a constant can take its layout, because pruning and the index look for that shape.

use super::keys::{self, text_key};
use super::{Binder, Call, Implementation, Need, Value, texts};
use crate::functions::keys::{TIME, UUID};
use crate::signatures::common_type;
use crate::types::Type;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, TimeUnit};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::utils::split_binary;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, binary_expr, lit, when};
use millstream_schema::Comparison;
use millstream_upgrade::Meaning;

pub(super) const IMPLEMENTATIONS: &[(&str, Implementation)] =
    &[("compare", compare), ("compare_as", compare_as)];

const OPERATORS: [(&str, Operator); 6] = [
    ("=", Operator::Eq),
    ("<>", Operator::NotEq),
    ("<", Operator::Lt),
    ("<=", Operator::LtEq),
    (">", Operator::Gt),
    (">=", Operator::GtEq),
];

impl Binder<'_> {
    pub(super) fn compare(&self, left: Value, symbol: &str, right: Value) -> Result<Value> {
        self.call(symbol, vec![left, right])
    }

    /// Lets a text that is compared with a `char(n)` count as one, as PostgreSQL's `varchar` does.
    /// Drivers send their strings in that type, with the spaces that they have read from the column.
    pub(super) fn padded_alike(&self, symbol: &str, mut args: Vec<Value>) -> Vec<Value> {
        const PADDED: Type = Type::Captured(Comparison::Padded);
        if self.meaning >= Meaning::TABLES
            && OPERATORS.iter().any(|(other, _)| *other == symbol)
            && args.iter().any(|arg| arg.kind == PADDED)
        {
            for text in args.iter_mut().filter(|arg| arg.kind == Type::Text) {
                text.kind = PADDED;
            }
        }
        args
    }

    pub(super) fn is_not_distinct(&self, left: Value, right: Value) -> Result<Expr> {
        let both_null = left
            .expr
            .clone()
            .is_null()
            .and(right.expr.clone().is_null());
        let test = self.compare(left, "=", right)?.expr;
        Ok(match sides(test, Operator::Eq) {
            Ok([left, right]) => binary_expr(left, Operator::IsNotDistinctFrom, right),
            Err(test) => test.is_true().or(both_null),
        })
    }

    /// As in PostgreSQL, several items that read no column get a common type with the value first.
    pub(super) fn in_list(&self, value: &Value, items: Vec<Value>, negated: bool) -> Result<Expr> {
        let is_fixed = |item: &Value| !item.expr.any_column_refs();
        let fixed = Vec::from_iter(items.iter().filter(|it| is_fixed(it)).map(|it| &it.kind));
        let common = match fixed.len() {
            0 | 1 => None,
            _ => common_type([&value.kind].into_iter().chain(fixed), "IN").ok(),
        };
        let mut lists: Vec<(Expr, Vec<Expr>)> = Vec::new();
        let mut tests = Vec::new();
        for item in items {
            let item = match &common {
                Some(kind) if is_fixed(&item) => self.convert(item, kind)?,
                _ => item,
            };
            // The optimizer intersects lists as if all their items were distinct constants.
            match sides(self.compare(value.clone(), "=", item)?.expr, Operator::Eq) {
                Ok([key, item]) if is_constant(&item) => {
                    let items = other_zero(&item).into_iter().chain([item]);
                    match lists.iter_mut().find(|(other, _)| *other == key) {
                        Some((_, list)) => list.extend(items),
                        None => lists.push((key, items.collect())),
                    }
                }
                Ok([key, item]) => tests.push(key.eq(item)),
                Err(test) => tests.push(*test),
            }
        }
        if tests.is_empty() && lists.len() == 1 {
            let (key, list) = lists.swap_remove(0);
            return Ok(key.in_list(list, negated));
        }
        let lists = lists.into_iter().map(|(key, it)| key.in_list(it, false));
        let found = lists.chain(tests).reduce(Expr::or).unwrap_or(lit(false));
        Ok(if negated { !found } else { found })
    }
}

pub(super) fn symbol(op: Operator) -> String {
    let found = OPERATORS.iter().find(|(_, other)| *other == op);
    found.map_or_else(|| op.to_string(), |(symbol, _)| (*symbol).to_owned())
}

/// Returns the two keys of a comparison, or else the test if it has taken another form.
pub(super) fn sides(test: Expr, op: Operator) -> Result<[Expr; 2], Box<Expr>> {
    match test {
        Expr::BinaryExpr(test) if test.op == op => Ok([*test.left, *test.right]),
        other => Err(Box::new(other)),
    }
}

/// Joins two conditions. The optimizer merges two lists of one operand, and replaces an empty result
/// by a constant that is not null, so such a pair gets a test for null.
pub(super) fn logic(left: Expr, op: Operator, right: Expr) -> Result<Expr> {
    let is_negated =
        matches!(&right, Expr::Not(_)) || matches!(&right, Expr::InList(list) if list.negated);
    let shared = match list_operand(&right) {
        Some(operand) if op == Operator::And || is_negated => {
            (list_operand(&left) == Some(operand)).then(|| operand.clone())
        }
        _ => None,
    };
    let joined = binary_expr(left, op, right);
    match shared {
        Some(operand) => when(operand.is_not_null(), joined).end(),
        None => Ok(joined),
    }
}

fn compare(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let op = operator(call.name)?;
    let kind = common_type(call.args.iter().map(|arg| &arg.kind), call.name)?;
    let mut values = Vec::new();
    for arg in call.args {
        let value = if kind.is_integer() {
            Value::new(arg.expr, Type::BigInt, arg.layout)
        } else {
            binder.convert(arg, &kind)?
        };
        let value = match value.kind.innermost() {
            // A stream writes zeros at the end of a time's fraction, which a database leaves out.
            Type::Time => value.canonical()?,
            Type::Timestamp | Type::TimestampTz => binder.folded(value),
            _ => value,
        };
        values.push(value.map(|expr| expr));
    }
    let test = match against_constant(&values[0], op, &values[1]) {
        Some(test) => test,
        None => {
            let need = match op {
                Operator::Eq | Operator::NotEq => Need::Equality,
                _ => Need::Order,
            };
            let mut values = match widest_decimal(&values[0].layout, &values[1].layout) {
                Some(wide) => Vec::from_iter(
                    (values.into_iter()).map(|it| it.arrow_cast(Type::Numeric, &wide)),
                ),
                None if kind == Type::Interval => values,
                None => binder.common_layout(values)?,
            };
            let left = keys::key(values.remove(0), need)?;
            binary_expr(left.expr, op, keys::key(values.remove(0), need)?.expr)
        }
    };
    Ok(Value::of(test, Type::Boolean))
}

/// Compares a captured column with a value of a type that its own is close to.
fn compare_as(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let key = |arg: &Value| -> Result<Expr> {
        let text = || arg.clone().arrow_cast(Type::Text, &DataType::Utf8);
        Ok(match call.function {
            "uuid" if arg.kind == Type::Text => text_key(&UUID, text()).expr,
            "interval" => text_key(&TIME, texts::printed(binder, arg.clone())?).expr,
            _ => text().expr,
        })
    };
    let op = operator(call.name)?;
    let test = binary_expr(key(&call.args[0])?, op, key(&call.args[1])?);
    Ok(Value::of(test, Type::Boolean))
}

fn operator(symbol: &str) -> Result<Operator> {
    match OPERATORS.iter().find(|(other, _)| *other == symbol) {
        Some((_, op)) => Ok(*op),
        None => internal_err!("{symbol} is no comparison"),
    }
}

/// Compares a value that is its own key with a literal, in the value's layout.
fn against_constant(left: &Value, op: Operator, right: &Value) -> Option<Expr> {
    let fitted = |constant: &Value, other: &Value| {
        let is_plain = |it: &Value| keys::is_own_key(it, Need::Order) && !it.layout.is_nested();
        let own = constant.constant()?;
        let fitted = (is_plain(constant) && is_plain(other)).then(|| own.cast_to(&other.layout));
        let fitted = fitted?.ok()?;
        (fitted.cast_to(&constant.layout).ok()? == *own).then(|| lit(fitted))
    };
    if let Some(constant) = fitted(right, left) {
        return Some(binary_expr(left.expr.clone(), op, constant));
    }
    if let Some(constant) = fitted(left, right) {
        return Some(binary_expr(constant, op, right.expr.clone()));
    }
    between_ticks(left, op, right).or_else(|| between_ticks(right, op.swap()?, left))
}

/// Compares a coarse time, such as `_timestamp`, with a literal between two of its values. Behind a
/// cast of the column, the optimizer would truncate the literal.
fn between_ticks(time: &Value, op: Operator, constant: &Value) -> Option<Expr> {
    let ScalarValue::TimestampMicrosecond(Some(micros), _) = constant.constant()? else {
        return None;
    };
    let floor = lit(match &time.layout {
        DataType::Timestamp(TimeUnit::Second, zone) => {
            ScalarValue::TimestampSecond(Some(micros.div_euclid(1_000_000)), zone.clone())
        }
        DataType::Timestamp(TimeUnit::Millisecond, zone) => {
            ScalarValue::TimestampMillisecond(Some(micros.div_euclid(1_000)), zone.clone())
        }
        _ => return None,
    });
    let time = time.expr.clone();
    Some(match op {
        Operator::Gt | Operator::GtEq => time.gt(floor),
        Operator::Lt | Operator::LtEq => time.lt_eq(floor),
        Operator::Eq => time.clone().gt(floor.clone()).and(time.lt_eq(floor)),
        _ => time.clone().gt(floor.clone()).or(time.lt_eq(floor)),
    })
}

/// Returns the layout that holds two decimals exactly.
fn widest_decimal(left: &DataType, right: &DataType) -> Option<DataType> {
    let digits = |layout: &DataType| match *layout {
        DataType::Decimal128(all, scale) | DataType::Decimal256(all, scale) => {
            Some((all.saturating_add_signed(-scale), scale))
        }
        _ => None,
    };
    let [one, other] = [digits(left)?, digits(right)?];
    let scale = one.1.max(other.1);
    let all = one.0.max(other.0).saturating_add_signed(scale);
    Some(if all <= DECIMAL128_MAX_PRECISION {
        DataType::Decimal128(all, scale)
    } else {
        DataType::Decimal256(all.min(DECIMAL256_MAX_PRECISION), scale)
    })
}

/// A list compares the bits of floats, so it needs both zeros.
pub(super) fn other_zero(item: &Expr) -> Option<Expr> {
    match item.as_literal()? {
        ScalarValue::Float32(Some(zero)) if *zero == 0.0 => Some(lit(-zero)),
        ScalarValue::Float64(Some(zero)) if *zero == 0.0 => Some(lit(-zero)),
        _ => None,
    }
}

/// Returns whether an item of a list is the same for all rows, and not the literal null.
fn is_constant(item: &Expr) -> bool {
    let varies = item.exists(|part| {
        Ok(match part {
            Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_) => true,
            Expr::Literal(value, _) => value.is_null(),
            other => other.is_volatile_node() || crate::slots::is_slot(other),
        })
    });
    matches!(varies, Ok(false))
}

/// Returns the operand of a condition that the optimizer turns into a list.
fn list_operand(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::InList(list) => Some(&list.expr),
        Expr::Not(inner) => list_operand(inner),
        Expr::BinaryExpr(binary) if binary.op == Operator::Or => {
            let parts = split_binary(condition, Operator::Or).into_iter();
            let mut operands = parts.map(|part| match part {
                Expr::InList(list) => Some(list.expr.as_ref()),
                Expr::BinaryExpr(BinaryExpr {
                    left,
                    op: Operator::Eq,
                    right,
                }) => match (left.as_ref(), right.as_ref()) {
                    (column @ Expr::Column(_), other) | (other, column @ Expr::Column(_)) => {
                        (!other.any_column_refs()).then_some(column)
                    }
                    _ => None,
                },
                _ => None,
            });
            let first = operands.next()??;
            operands.all(|it| it == Some(first)).then_some(first)
        }
        _ => None,
    }
}

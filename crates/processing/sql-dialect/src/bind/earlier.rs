//! Binds SQL that a release before 0.4 has stored. `earlier.txt` lists the calls that it may have.
//! The rules here convert their arguments or results, so that they give the old answers.

use super::{Binder, Value};
use crate::earlier::may_differ;
use crate::functions::decimals::{DECIMAL_FORMULA, DECIMAL_ROUND, Size};
use crate::functions::json_forms::FIRST_MEMBER;
use crate::signatures::Declared;
use crate::types::{DURATION, Modifier, Type, Written};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::logical_expr::{Expr, lit};
use millstream_schema::FREE_NUMERIC;
use millstream_upgrade::Meaning;

/// Fields of a time that were integers.
const UNITS: &str = "year quarter month week day doy dow hour minute";
/// Functions that computed in floats.
const IN_FLOATS: &str =
    "sqrt exp ln log10 power pow stddev stddev_samp stddev_pop var_samp var_pop variance";
/// Places of a quotient, and of a product that would have more than [`PRODUCT_SCALE_MAX`].
const SCALE: i32 = 16;
const PRODUCT_SCALE_MAX: i32 = 20;

impl Binder<'_> {
    pub(super) fn is_earlier(&self) -> bool {
        self.meaning < Meaning::FIRST
    }

    /// Refuses a call of earlier SQL that `earlier.txt` lacks.
    pub(super) fn check_earlier(&self, name: &str, args: &[Value]) -> Result<()> {
        let allows = |line: &str| {
            let (names, classes) = line.strip_suffix(')')?.split_once(" (")?;
            let (release, names) = names.split_once(' ')?;
            let applies = release == "all" || (release == "0.3" && self.meaning == Meaning::OF_0_3);
            Some(applies && has_word(names, name) && fits(classes, args))
        };
        let mut lines = include_str!("../earlier.txt").lines();
        if !self.is_earlier() || lines.any(|line| allows(line) == Some(true)) {
            return Ok(());
        }
        let types = Vec::from_iter(args.iter().map(|arg| arg.kind.to_string()));
        let what = match (name, &types[..]) {
            ("cast", [from, to]) => format!("this cast from {from} to {to}"),
            ("key", [kind]) => format!("grouping or ordering by the type {kind}"),
            ("common", _) => format!("a common type for {}", types.join(", ")),
            _ => format!("{name} ({})", types.join(", ")),
        };
        Err(may_differ(&what, self.meaning).into())
    }

    /// Like [`Self::known`], for a value by which rows are grouped or ordered.
    pub(super) fn known_key(&self, value: Value) -> Result<Value> {
        self.check_earlier("key", std::slice::from_ref(&value))?;
        self.known(value)
    }

    /// Checks a call, and gives its arguments the types in which it computed.
    pub(super) fn earlier_arguments(&self, name: &str, args: Vec<Value>) -> Result<Vec<Value>> {
        if !self.is_earlier() {
            return Ok(args);
        }
        self.check_earlier(name, &args)?;
        let compares_number =
            has_word("= <> != < <= > >=", name) && args.iter().any(|arg| is("small", arg));
        let convert = |mut arg: Value| {
            if arg.is_wide() {
                arg.kind = Type::BigInt;
            }
            match (name, &arg.kind) {
                _ if has_word(IN_FLOATS, name) || (compares_number && arg.kind.is_text()) => {
                    self.convert(arg, &Type::Double)
                }
                ("sum", Type::BigInt) => Ok(arg.arrow_cast(Type::Numeric, &decimal(0))),
                ("sum" | "avg", Type::Real) => self.convert(arg, &Type::Double),
                ("avg", kind) if kind.is_integer() => self.convert(arg, &Type::Double),
                _ => Ok(arg),
            }
        };
        args.into_iter().map(convert).collect()
    }

    pub(super) fn earlier_call(&self, name: &str, args: Vec<Value>) -> Result<Value> {
        let mut args = self.earlier_arguments(name, args)?;
        let first = self.of_first_meaning();
        match (name, &mut args[..]) {
            ("*" | "/", [left, right]) => {
                if let Some(value) = self.decimal_formula(left, name, right)? {
                    return Ok(value);
                }
            }
            // With places, a half is rounded away from zero.
            ("round", [number]) if number.kind == Type::Double => {
                args.push(Value::literal(0_i32, Type::Integer));
            }
            ("extract" | "date_part", [unit, _]) if is("unit", unit) => {
                return first.convert(first.call("extract", args)?, &Type::Integer);
            }
            ("extract", _) => return first.call("date_part", args),
            ("->" | "->>", [json, step])
                if self.meaning < Meaning::OF_0_3
                    && !is("document", json)
                    && is("quoted", step) =>
            {
                let both = vec![json.clone().canonical()?.expr, step.expr.clone()];
                *json = Value::of(FIRST_MEMBER.call(both, &DataType::Utf8), json.kind.clone());
                *step = Value::literal(0_i64, Type::BigInt);
            }
            _ => {}
        }
        first.call(name, args)
    }

    pub(super) fn earlier_cast(&self, mut value: Value, to: &Written) -> Result<Value> {
        let first = self.of_first_meaning();
        let mut to = to.clone();
        match to.modifier {
            None if to.kind == Type::Numeric => to.modifier = Some(Modifier::Digits(decimal(10))),
            None | Some(Modifier::Digits(_)) => {}
            Some(_) => {
                let what = format!("a cast to {} with a length or precision", to.kind);
                return Err(may_differ(&what, self.meaning).into());
            }
        }
        let column = Expr::Column(Column::new_unqualified(""));
        let target = Value::new(column, to.kind.clone(), to.layout());
        self.check_earlier("cast", &[value.clone(), target.clone()])?;
        if value.kind.is_text() && is("timestamp", &target) {
            // Digits beyond the microseconds were cut, not rounded.
            let text = |text: &str| Value::literal(text, Type::Text);
            let args = vec![value, text(r"(\.\d{6})\d+"), text(r"\1")];
            value = first.call("regexp_replace", args)?;
        }
        first.written_cast(value, &to)
    }

    pub(super) fn earlier_function(&self, function: &Declared, args: Vec<Value>) -> Result<Value> {
        let result = (self.of_first_meaning()).declared_call(function, args.clone())?;
        self.check_earlier("function", &[vec![result.clone()], args].concat())?;
        Ok(result)
    }

    /// Returns the quotient or product of decimals with its old places, unless today's has them.
    fn decimal_formula(&self, left: &Value, symbol: &str, right: &Value) -> Result<Option<Value>> {
        let both = [left, right];
        if both.iter().all(|it| it.kind != Type::Numeric)
            || both
                .iter()
                .any(|it| it.kind == Type::Double || it.is_null())
        {
            return Ok(None);
        } else if self.meaning == Meaning::OF_FLOAT_LITERALS {
            return Err(may_differ(&format!("{symbol} of a numeric"), self.meaning).into());
        }
        let [left, right] = both.map(|it| self.convert(it.clone(), &Type::Numeric));
        let (left, right) = (left?, right?);
        let [of_left, of_right] = [&left, &right].map(|it| Size::of(&it.layout).scale);
        let scale = match (symbol, of_left + of_right) {
            ("/", 0) => return Ok(Some(cut_quotient(left.expr, right.expr, SCALE))),
            ("*", ..=SCALE) => return Ok(None),
            ("*", places @ ..=PRODUCT_SCALE_MAX) => places,
            _ => SCALE.max(of_left).max(of_right),
        };
        let layout = decimal(scale);
        let expr = DECIMAL_FORMULA.call(vec![left.expr, lit(symbol), right.expr], &layout);
        Ok(Some(Value::new(expr, Type::Numeric, layout)))
    }

    /// Returns a binder for the parts of a call that is already checked.
    fn of_first_meaning(&self) -> Self {
        Self {
            meaning: Meaning::FIRST,
            ..Self::new(self.state)
        }
    }
}

/// The average of decimals had four more places, and at least [`SCALE`] with a literal such as `1.0`.
pub(super) fn average(argument: &Value, total: Value, count: Value) -> Result<Value> {
    let has_literal = argument.expr.exists(|part| {
        Ok(matches!(
            part.as_literal(),
            Some(ScalarValue::Decimal128(_, _, 1..))
        ))
    })?;
    let least = if has_literal { SCALE } else { 0 };
    let scale = least.max(Size::of(&total.layout).scale + 4);
    Ok(cut_quotient(total.expr, count.expr, scale))
}

/// Divides, and leaves out the places after `scale`.
fn cut_quotient(left: Expr, right: Expr, scale: i32) -> Value {
    let finer = DataType::Decimal256(76, scale as i8 + 20);
    let exact = DECIMAL_FORMULA.call(vec![left, lit("/"), right], &finer);
    let cut = DECIMAL_ROUND.call(vec![exact, lit("trunc"), lit(scale)], &decimal(scale));
    Value::new(cut, Type::Numeric, decimal(scale))
}

/// Returns the widest layout with these places that is not free.
fn decimal(scale: i32) -> DataType {
    match DataType::Decimal128(38, scale as i8) {
        FREE_NUMERIC => DataType::Decimal128(37, scale as i8),
        layout => layout,
    }
}

fn has_word(words: &str, word: &str) -> bool {
    words.split(' ').any(|other| other == word)
}

/// Returns whether arguments have the classes of a line. A null has all classes.
fn fits(classes: &str, args: &[Value]) -> bool {
    let mut args = args.iter().peekable();
    let has_all = classes.split_terminator(", ").all(|part| {
        let choices = part.trim_start_matches(['?', '.']);
        let has = |arg: &&Value| arg.is_null() || choices.split('/').any(|class| is(class, arg));
        while part.starts_with('.') && args.next_if(has).is_some() {}
        args.next_if(has).is_some() || choices != part
    });
    has_all && args.next().is_none()
}

/// Returns whether a value is in a class of `earlier.txt`.
fn is(class: &str, value: &Value) -> bool {
    let Value { kind, layout, .. } = value;
    let quoted = |test: fn(&str) -> bool| value.text().is_some_and(test);
    let number = || {
        value
            .constant()
            .filter(|_| layout.is_numeric())?
            .to_string()
            .parse()
            .ok()
    };
    match class {
        "any" => true,
        "int" => kind.is_integer(),
        // A `numeric` with a fixed scale; `digits` is any.
        "numeric" => matches!(layout, DataType::Decimal128(..)) && *layout != FREE_NUMERIC,
        "digits" => *kind == Type::Numeric,
        "float" => *kind == Type::Double,
        // A float that is no half, because the cast of a half depended on its origin.
        "whole" => matches!(&value.expr, Expr::ScalarFunction(call)
            if has_word("ceil floor extract", call.name())
                || (call.name() == "round" && call.args.last() == Some(&lit(0_i32)))),
        // A constant that a float holds.
        "small" => value.constant().is_some_and(|it| {
            let float = it
                .cast_to(&DataType::Float64)
                .ok()
                .filter(|_| layout.is_numeric());
            matches!(float, Some(ScalarValue::Float64(Some(it))) if it.abs() < 9e15)
        }),
        "index" => kind.is_integer() && number().is_some_and(|it: i64| it >= 0),
        "text" => kind.is_text() || *kind == Type::Unknown,
        "quoted" => *kind == Type::Unknown,
        "hex" => quoted(|text| text == "hex"),
        "unit" => quoted(|text| has_word(UNITS, &text.to_lowercase())),
        "epoch" => quoted(|text| text.eq_ignore_ascii_case("epoch")),
        "zone" => quoted(|text| text == "UTC" || (text.contains('/') && !text.contains('+'))),
        // A date or time without a zone.
        "local" => quoted(|text| {
            text.matches('-').count() == 2 && text.chars().all(|it| "0123456789-: T".contains(it))
        }),
        // A regular expression without flags, classes, or escapes of letters.
        "pattern" => quoted(|text| {
            let is_mark = |rest: &str| rest.starts_with(|it: char| it.is_ascii_punctuation());
            text.split('\\').skip(1).all(is_mark) && !text.contains("(?") && !text.contains("[:")
        }),
        "timestamp" => matches!(kind, Type::Timestamp | Type::TimestampTz),
        "instant" => *kind == Type::TimestampTz,
        "span" => *kind == Type::Interval && value.constant().is_some(),
        "elapsed" => *layout == DURATION,
        "json" => kind.is_json(),
        "captured" => matches!(kind, Type::Captured(_)),
        "array" => kind.element().is_some(),
        "document" => kind.is_document(),
        name => Type::written(name).is_some_and(|named| named == *kind),
    }
}

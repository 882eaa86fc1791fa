//! Conversions between types, and between the layouts of one type.

use super::value::canonical_layout;
use super::{Binder, Value, arrays, json, numbers, texts, times};
use crate::SqlState;
use crate::functions::kernel::KernelCall;
use crate::signatures::{Context, can_cast, common_type};
use crate::slots::{self, is_slot};
use crate::types::{Category, Modifier, Type, Written, is_encoded};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, ScalarUDF, TryCast};
use std::sync::Arc;

impl Binder<'_> {
    /// Converts a value. The caller has checked that the cast is allowed in its place.
    pub(super) fn convert(&self, value: Value, to: &Type) -> Result<Value> {
        match (&value.kind, to) {
            (from, _) if from == to => Ok(value),
            (_, Type::Unknown) => Ok(value),
            (Type::Unknown, _) => self.read_unknown(value, to),
            _ if value.is_null() => Value::null(to.clone(), &null_layout(to)),
            (from, _) if from.is_text() && to.is_text() => Ok(Value {
                kind: to.clone(),
                ..value
            }),
            (Type::Array(_), Type::Array(_)) => {
                arrays::map_elements(value, &|element| self.convert(element, to.innermost()))
            }
            (Type::Map(_), Type::Map(_)) => Ok(value.arrow_cast(to.clone(), &to.layout())),
            (Type::Struct(_), Type::Struct(_)) => Ok(Value {
                kind: to.clone(),
                ..value
            }),
            (_, Type::Text) => texts::printed(self, value),
            (_, Type::Json | Type::Jsonb) | (Type::Json | Type::Jsonb, _) => {
                json::convert(self, value, to)
            }
            (Type::Captured(_), _) => self.parse(texts::printed(self, value)?, to),
            (from, _) if from.is_text() => self.parse(value, to),
            _ if matches!(to.category(), Category::Number | Category::Boolean) => {
                numbers::convert(value, to)
            }
            _ => times::convert(self, value, to),
        }
    }

    /// Like [`Self::convert`], and applies the type's modifier as a written cast does.
    pub(super) fn cast(&self, value: Value, to: &Written) -> Result<Value> {
        let Some(modifier) = &to.modifier else {
            return self.convert(value, &to.kind);
        };
        if to.kind.element().is_some() {
            let element = Written {
                kind: to.kind.innermost().clone(),
                modifier: to.modifier.clone(),
            };
            let array = match value.kind {
                Type::Array(_) => value,
                _ => self.convert(value, &to.kind)?,
            };
            return arrays::map_elements(array, &|one| self.cast(one, &element));
        }
        match modifier {
            Modifier::Digits(layout) => {
                let is_read = value.kind.is_text() || value.kind.category() == Category::Number;
                let number = match value.text() {
                    Some(text) if value.kind == Type::Unknown => Value::literal(text, Type::Text),
                    None if value.kind == Type::Unknown && is_slot(&value.expr) => {
                        self.convert(value, &Type::Text)?
                    }
                    _ if is_read => value,
                    _ => self.convert(value, &Type::Numeric)?,
                };
                numbers::with_digits(number, layout)
            }
            Modifier::Precision(digits) => {
                times::with_precision(self.convert(value, &to.kind)?, *digits)
            }
            _ => texts::limited(self.convert(value, &to.kind)?, modifier),
        }
    }

    /// Binds `CAST`. Its result is no copy of a column, even if the type stays.
    pub(super) fn written_cast(&self, value: Value, to: &Written) -> Result<Value> {
        if self.is_earlier() {
            return self.earlier_cast(value, to);
        }
        if !can_cast(&value.kind, &to.kind, Context::Explicit) {
            let (from, to) = (&value.kind, &to.kind);
            let instead = match to {
                Type::Timestamp | Type::TimestampTz if from.category() == Category::Number => {
                    "use to_timestamp(seconds)"
                }
                _ => "SHOW FUNCTIONS lists the casts",
            };
            let reason = format!("there is no cast from {from} to {to}; {instead}");
            return Err(SqlState::CannotCoerce.error(reason).into());
        }
        if value.kind == Type::Jsonb && to.kind == Type::Jsonb {
            // The result of `->` has the spelling of its input until here.
            return json::convert(self, value, &to.kind);
        }
        let converted = self.cast(value, to)?.map(|expr| expr);
        if converted.is_wide() {
            return converted.canonical();
        }
        Ok(converted)
    }

    /// Binds `TRY_CAST`, which gives null where the conversion fails.
    pub(super) fn lenient_cast(&self, mut value: Value, to: &Written) -> Result<Value> {
        if value.kind == Type::Unknown && !value.is_null() {
            value = self.convert(value, &Type::Text)?;
        }
        if to.kind.element().is_some() && !to.kind.innermost().is_text() {
            let of = |kind: Type, modifier| Written { kind, modifier };
            if value.kind.is_text() {
                value = self.lenient_cast(value, &of(Type::Text.array(), None))?;
            }
            if value.kind.element().is_some() {
                let element = of(to.kind.innermost().clone(), to.modifier.clone());
                return arrays::map_elements(value, &|one| self.lenient_cast(one, &element));
            }
        }
        let operand = value.expr.clone();
        let mut converted = self.written_cast(value, to)?;
        let lenient = converted.expr.transform_down(|part| {
            if part == operand {
                return Ok(Transformed::new(part, false, TreeNodeRecursion::Jump));
            }
            if let Some((kernel, args)) = KernelCall::of(&part) {
                let call = ScalarUDF::from(kernel.lenient()).call(args.to_vec());
                return Ok(Transformed::yes(call));
            }
            Ok(Transformed::yes(match part {
                Expr::Cast(cast) => Expr::TryCast(TryCast::new_from_field(cast.expr, cast.field)),
                other => other,
            }))
        });
        converted.expr = lenient?.data;
        Ok(converted)
    }

    /// Converts values to their common type, in one layout. `place` names their construct.
    pub(super) fn unify(&self, values: Vec<Value>, place: &str) -> Result<Vec<Value>> {
        self.check_earlier("common", &values)?;
        let kind = common_type(values.iter().map(|value| &value.kind), place)?;
        let converted = values.into_iter().map(|value| self.convert(value, &kind));
        self.common_layout(converted.collect::<Result<_>>()?)
    }

    /// Gives values of one type the same layout.
    #[expect(clippy::unused_self, reason = "it belongs to `unify`")]
    pub(super) fn common_layout(&self, values: Vec<Value>) -> Result<Vec<Value>> {
        let layout = layout_for(&values);
        let converted = values.into_iter().map(|value| value.in_layout(&layout));
        converted.collect()
    }

    /// Gives a value the type `text` if nothing has given it one.
    pub(super) fn known(&self, value: Value) -> Result<Value> {
        let kind = known_type(&value.kind);
        self.convert(value, &kind)
    }

    /// Returns a parameter in the type that it has got, or else as an unknown value.
    pub(super) fn parameter(&self, name: &str) -> Value {
        if let Some((_, layout)) = slots::parse(name) {
            let field = Arc::new(Field::new("", layout.clone(), false));
            let slot = Placeholder::new_with_field(name.to_owned(), Some(field));
            let kind = match layout {
                DataType::Utf8 => Type::Unknown,
                _ => Type::of_layout(&layout),
            };
            return Value::new(Expr::Placeholder(slot), kind, layout);
        }
        let mut parameters = self.parameters.borrow_mut();
        let known = parameters.entry(name.to_owned()).or_default().as_ref();
        let kind = known.map_or(Type::Unknown, Type::of);
        let field = Field::new("", kind.layout(), true);
        let parameter = Placeholder::new_with_field(name.to_owned(), Some(Arc::new(field)));
        Value::of(Expr::Placeholder(parameter), kind)
    }

    fn read_unknown(&self, value: Value, to: &Type) -> Result<Value> {
        if value.is_null() || value.layout.is_null() {
            return Value::null(to.clone(), &null_layout(to));
        }
        if is_slot(&value.expr) {
            slots::check_target(to)?;
        } else if let Expr::Placeholder(parameter) = &value.expr {
            let kind = match known_type(to) {
                kind if kind.is_text() || kind.is_document() => Type::Text,
                kind => kind,
            };
            let mut parameters = self.parameters.borrow_mut();
            let field = parameters.entry(parameter.id.clone()).or_default();
            field.get_or_insert_with(|| kind.field(&parameter.id, &kind.layout()));
            drop(parameters);
            return self.convert(self.parameter(&parameter.id), to);
        }
        let text = Value::new(value.expr, Type::Text, value.layout);
        let converted = self.convert(text, to)?;
        converted.expr.apply(|part| {
            let folded = KernelCall::of(part).and_then(|(kernel, args)| kernel.fold(args));
            folded.transpose().map(|_| TreeNodeRecursion::Continue)
        })?;
        Ok(converted)
    }

    fn parse(&self, text: Value, to: &Type) -> Result<Value> {
        let text = text.canonical()?;
        match to.category() {
            Category::Number => numbers::parse(text, to),
            Category::Time | Category::Interval => times::parse(self, text, to),
            _ if to.is_document() => {
                let reason = format!("a text cannot be read as a {to}; name its members instead");
                Err(SqlState::DatatypeMismatch.error(reason).into())
            }
            Category::Array => arrays::parse(self, text, to),
            _ => texts::parse(text, to),
        }
    }
}

/// Returns the layout that holds all of some values of one type.
pub(super) fn layout_for(values: &[Value]) -> DataType {
    // A null has no digits, unless a cast has given it some.
    let counts = |value: &&Value| !value.is_null() || value.layout != null_layout(&value.kind);
    let layouts = Vec::from_iter(values.iter().filter(counts).map(|value| &value.layout));
    match values.first() {
        Some(first) if !layouts.is_empty() => merged_layout(&first.kind, &layouts),
        first => first.map_or(DataType::Null, |value| value.layout.clone()),
    }
}

/// Returns the source of a value that is one of several. One in Debezium's encoding stays known.
pub(super) fn shared_source(values: &[Value]) -> Option<FieldRef> {
    let mut sources = values.iter().filter_map(|value| value.source.as_ref());
    let first = sources.clone().next()?;
    let is_alike = |value: &Value| {
        let source = value.source.as_ref();
        value.is_null() || source.is_some_and(|it| it.metadata() == first.metadata())
    };
    let encoded = sources.find(|source| is_encoded(source));
    let shared = encoded.or_else(|| values.iter().all(is_alike).then_some(first));
    shared.cloned()
}

fn known_type(kind: &Type) -> Type {
    match kind {
        Type::Unknown => Type::Text,
        Type::Array(element) => known_type(element).array(),
        other => other.clone(),
    }
}

/// A null must not make a `numeric` free.
fn null_layout(kind: &Type) -> DataType {
    match kind {
        Type::Numeric => DataType::Decimal128(1, 0),
        Type::Array(element) => DataType::new_list(null_layout(element), true),
        other => other.layout(),
    }
}

fn merged_layout(kind: &Type, layouts: &[&DataType]) -> DataType {
    let first = layouts[0];
    let parts = |part: &dyn Fn(&DataType) -> Option<&FieldRef>| {
        Vec::from_iter(layouts.iter().filter_map(|it| Some(part(it)?.data_type())))
    };
    match (kind, first) {
        _ if layouts.iter().all(|layout| *layout == first) => first.clone(),
        _ if kind.is_integer() && layouts.contains(&&DataType::Int64) => DataType::Int64,
        (Type::Numeric, _) if layouts.iter().any(|layout| layout.is_string()) => DataType::Utf8,
        (Type::Numeric, _) => numbers::common_layout(layouts),
        (Type::Array(element), DataType::List(_)) => {
            let items = parts(&|layout| match layout {
                DataType::List(item) | DataType::LargeList(item) => Some(item),
                _ => None,
            });
            DataType::new_list(merged_layout(element, &items), true)
        }
        (Type::Struct(members), _) => {
            let merged = members.iter().enumerate().map(|(at, member)| {
                let layouts = parts(&|layout| match layout {
                    DataType::Struct(members) => members.get(at),
                    _ => None,
                });
                let layout = merged_layout(&Type::of(member), &layouts);
                let member = member.as_ref().clone();
                member.with_data_type(layout).with_nullable(true)
            });
            DataType::Struct(merged.collect())
        }
        _ => canonical_layout(kind, first),
    }
}

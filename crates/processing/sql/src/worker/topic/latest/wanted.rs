//! The keys that the filters of a query can select from `latest(topic)`.

use crate::both::topic::table::TopicTable;
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use datafusion::physical_expr::PhysicalExpr;
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{KEY, TYPED_KEY};
use millstream_schema::primary_key::primary_key;
use std::collections::HashSet;
use std::sync::Arc;

/// A search for keys gives up at this size.
const FOUND_BYTES_MAX: usize = 4 << 20;
/// Estimated memory of a key besides its text.
const KEY_BYTES: usize = 64;

/// Set of keys in the form of [`KeyIdentity`].
#[derive(Debug, Default)]
pub(crate) struct Identities {
    keys: HashSet<String>,
    bytes: usize,
}

impl Identities {
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    pub(crate) fn extend(&mut self, identities: &ArrayRef) {
        for key in identities.as_string::<i32>().iter().flatten() {
            if self.keys.insert(key.to_owned()) {
                self.bytes += key.len() + KEY_BYTES;
            }
        }
    }

    pub(crate) const fn is_too_large(&self) -> bool {
        self.bytes > FOUND_BYTES_MAX
    }
}

/// Returns the columns whose values few keys share: the key, and the primary key of a table.
pub(crate) fn key_columns(table: &TopicTable) -> Vec<String> {
    let mut names = primary_key(&table.topic.name, table.context.schemas.as_ref());
    names.extend([KEY, TYPED_KEY].map(str::to_owned));
    let of_key = table.layout.keys.iter().flat_map(|keys| keys.fields());
    names.extend(of_key.map(|field| field.name.clone()));
    names
}

/// Returns whether a filter only compares one of these columns, or a field of it, with constants.
/// Such a filter cannot fail on a superseded record.
pub(crate) fn selects_keys(filter: &Expr, columns: &[String]) -> bool {
    let column = |operand: &Expr| match operand {
        Expr::ScalarFunction(call) if call.name() == "get_field" => {
            call.args.first()?.try_as_col().cloned()
        }
        other => other.try_as_col().cloned(),
    };
    allowed_values(filter)
        .and_then(|(operand, _)| column(operand))
        .is_some_and(|column| columns.contains(&column.name))
}

/// Returns the keys that a filter on `_key` names.
pub(crate) fn named(filters: &[Expr], identity: &KeyIdentity) -> Option<Identities> {
    let texts = filters.iter().find_map(|filter| {
        let (operand, values) = allowed_values(filter)?;
        operand.try_as_col().filter(|column| column.name == KEY)?;
        let texts = values.into_iter().map(ScalarValue::try_as_str);
        texts.collect::<Option<StringArray>>()
    })?;
    let texts: ArrayRef = Arc::new(texts);
    let mut keys = Identities::default();
    keys.extend(&identity.identities(&texts));
    Some(keys)
}

/// Returns all filters as one condition on rows with the columns `schema`.
pub(crate) fn condition(
    filters: &[Expr],
    state: &dyn Session,
    schema: &SchemaRef,
) -> Option<Arc<dyn PhysicalExpr>> {
    let all = filters.iter().cloned().reduce(Expr::and)?;
    let schema = DFSchema::try_from(schema.clone()).ok()?;
    state.create_physical_expr(all, &schema).ok()
}

/// Returns the operand of `=`, of `IN`, or of several of them with `OR`, and its constants.
fn allowed_values(filter: &Expr) -> Option<(&Expr, Vec<&ScalarValue>)> {
    match filter {
        Expr::InList(list) if !list.negated => {
            let values = list.list.iter().map(Expr::as_literal);
            Some((list.expr.as_ref(), values.collect::<Option<_>>()?))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op == Operator::Eq => {
            match left.as_literal() {
                Some(value) => Some((right.as_ref(), vec![value])),
                None => Some((left.as_ref(), vec![right.as_literal()?])),
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op == Operator::Or => {
            let (operand, mut values) = allowed_values(left)?;
            // A null in a list has this form.
            if right.as_literal().is_some_and(ScalarValue::is_null) {
                return Some((operand, values));
            }
            let (other, more) = allowed_values(right)?;
            values.extend(more);
            (operand == other).then_some((operand, values))
        }
        _ => None,
    }
}

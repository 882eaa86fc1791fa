//! `marked(value, key, mark, ...)` returns `value` in a field with other marks. The marks are
//! arguments, so that they travel with a plan.

use super::kernel::SIGNATURE;
use arrow::array::{ArrayRef, AsArray, ListArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    lit,
};
use millstream_schema::JSON_TEXT;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub(crate) const NAME: &str = "marked";
/// Key of the mark [`JSON_TEXT`] of an array's innermost items. It is empty if they have none.
const ITEMS: &str = "items";

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Marked;

/// Returns a value with the marks of a field.
pub(crate) fn marked(value: Expr, field: &Field) -> Expr {
    let mut marks = BTreeMap::from_iter(field.metadata().clone());
    let mut item = field;
    while let DataType::List(inner) = item.data_type() {
        item = inner;
        let mark = item.metadata().get(JSON_TEXT).cloned();
        marks.insert(ITEMS.to_owned(), mark.unwrap_or_default());
    }
    let marks = marks.into_iter().flat_map(|(key, it)| [lit(key), lit(it)]);
    ScalarUDF::from(Marked).call([value].into_iter().chain(marks).collect())
}

impl ScalarUDFImpl for Marked {
    fn name(&self) -> &'static str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let texts = args.scalar_arguments[1..].iter().flatten();
        let texts = Vec::from_iter(texts.map(ToString::to_string));
        let pairs = texts.as_chunks::<2>().0.iter().cloned();
        let mut marks = HashMap::from_iter(pairs.map(<(_, _)>::from));
        let items = marks.remove(ITEMS).unwrap_or_default();
        let layout = with_item_mark(args.arg_fields[0].data_type(), &items);
        let field = Field::new(NAME, layout, true).with_metadata(marks);
        Ok(Arc::new(field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if args.args[0].data_type() == *args.return_type() {
            return Ok(args.args[0].clone());
        }
        let lists = args.args[0].to_array(args.number_rows)?;
        Ok(in_layout(lists, args.return_type())?.into())
    }
}

fn with_item_mark(layout: &DataType, mark: &str) -> DataType {
    let DataType::List(item) = layout else {
        return layout.clone();
    };
    let mut item = Field::new(item.name(), with_item_mark(item.data_type(), mark), true);
    if !mark.is_empty() && !item.data_type().is_nested() {
        item.set_metadata([(JSON_TEXT.to_owned(), mark.to_owned())].into());
    }
    DataType::List(Arc::new(item))
}

fn in_layout(values: ArrayRef, layout: &DataType) -> Result<ArrayRef> {
    let (Some(lists), DataType::List(item)) = (values.as_list_opt::<i32>(), layout) else {
        return Ok(values);
    };
    let (_, offsets, items, nulls) = lists.clone().into_parts();
    let items = in_layout(items, item.data_type())?;
    Ok(Arc::new(ListArray::try_new(
        item.clone(),
        offsets,
        items,
        nulls,
    )?))
}

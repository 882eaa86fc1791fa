//! The body of a function with `LANGUAGE javascript`, and the script that calls it.
//!
//! The body is stored in the function's signature and has no deployment. So one write creates,
//! replaces or drops the function, and a stream keeps its code by copying the signature.

use crate::worker::user_function::values::{Types, is_json};
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use millstream_upgrade::Meaning;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Source of `__sqlFunction`, which converts arguments and results.
const ADAPTER: &str = include_str!("javascript.js");

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Body {
    pub(crate) text: String,
    /// Set if the result is NULL, without a call, when any argument is NULL.
    pub(crate) is_strict: bool,
    /// Version of meaning of a text in SQL.
    #[serde(default, skip_serializing_if = "Meaning::is_first")]
    pub(crate) meaning: Meaning,
}

impl Body {
    /// Returns the part of the statement that follows the type of the result.
    pub(crate) fn clauses(&self, language: &str) -> String {
        let text = &self.text;
        let strict = if self.is_strict { " STRICT" } else { "" };
        // The end of the text and the closing quote can together contain a quote too.
        let closed = format!("{text}$");
        let mut quote = "$$".to_owned();
        while closed.contains(&quote) {
            quote.insert_str(1, "js");
        }
        format!("LANGUAGE {language}{strict} AS {quote}{text}{quote}")
    }

    /// Returns the module to run. The body starts in its first line, so errors have the body's lines.
    pub(crate) fn script(&self, name: &str, types: &Types) -> String {
        let text = &self.text;
        let names = types.arguments.iter().map(|field| field.name().as_str());
        let names = Vec::from_iter(names).join(", ");
        let arguments = conversions(&types.arguments);
        let returns = match &types.columns {
            Some(columns) => json!({"columns": conversions(columns)}),
            None => conversion(&types.result),
        };
        format!(
            "export const process = __sqlFunction({{ {name:?}({names}) {{{text}\n}} }}[{name:?}], {arguments}, {returns});\n{ADAPTER}//# sourceURL={name}.js\n"
        )
    }

    /// Rewords a syntax error after the body's end, which would quote the adapter.
    pub(crate) fn explain(&self, name: &str, error: &mut millstream_task::Error) {
        if self.is_adapter_frame(&error.message) {
            let last = self.text.lines().count();
            error.message = format!(
                "function {name} cannot start: syntax error: its body ends with an unfinished statement, or an unmatched bracket or quote ({name}.js:{last})"
            );
        }
    }

    /// Returns whether a line of a stack names a place after the body, which the user has not written.
    pub(crate) fn is_adapter_frame(&self, frame: &str) -> bool {
        let place = frame.rsplit_once(".js:").map(|(_, place)| place);
        let line = place.and_then(|place| place.split([':', ')']).next()?.parse::<usize>().ok());
        line.is_some_and(|line| line > self.text.split('\n').count())
    }
}

fn conversions(fields: &Fields) -> Value {
    let named = |field: &FieldRef| json!([field.name(), conversion(field)]);
    fields.iter().map(named).collect()
}

/// Returns the adapter's name of a type, in brackets for an array.
fn conversion(field: &Field) -> Value {
    match field.data_type() {
        DataType::List(item) => json!([conversion(item)]),
        DataType::Utf8 if !is_json(field) => json!("text"),
        DataType::Binary => json!("bytes"),
        DataType::Date32 | DataType::Timestamp(..) => json!("date"),
        DataType::Float32 | DataType::Float64 => json!("float"),
        _ => json!("json"),
    }
}

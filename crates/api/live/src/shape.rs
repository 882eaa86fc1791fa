//! The rows and columns that a page gets, and their handle.

use crate::claims::Grant;
use crate::error::Error;
use crate::filter::Filter;
use crate::request::Request;
use millstream_sql::LiveView;
use millstream_sql_dialect::Type;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;

const HASH_BYTES: usize = 16;

pub(crate) struct Shape {
    pub(crate) view: Arc<LiveView>,
    pub(crate) filter: Arc<Filter>,
    /// Positions among the view's columns, in their order.
    pub(crate) columns: Vec<usize>,
    hash: String,
}

impl Shape {
    pub(crate) fn new(
        view: Arc<LiveView>,
        incarnation: Option<u128>,
        request: &Request,
        grant: &Grant,
    ) -> Result<Self, Error> {
        let key = Vec::from_iter(view.key.iter().map(|one| one.name().as_str()));
        let all = Vec::from_iter(view.columns.fields().iter().map(|one| one.name().as_str()));
        let convert = |at: usize, text: &str| view.key_value(at, text);
        let filter = Filter::new(&key, grant, &request.conditions, convert)?;
        let columns = positions(&all, &key, request.columns.as_deref())?;
        let identity = json!([view.version, filter.texts(), columns]);
        let identity = format!("{identity}{incarnation:?}");
        Ok(Self {
            hash: hex::encode(&Sha256::digest(identity)[..HASH_BYTES]),
            filter: Arc::new(filter),
            columns,
            view,
        })
    }

    /// Returns whether a page with this handle has the rows of this shape.
    pub(crate) fn has_handle(&self, handle: &str) -> bool {
        let parts = handle.split_once('-');
        parts.is_some_and(|(hash, suffix)| {
            hash == self.hash && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric())
        })
    }

    /// Clients never accept a handle again after a 409, so each new one has a random suffix.
    pub(crate) fn new_handle(&self, random: u64) -> String {
        format!("{}-{random:x}", self.hash)
    }

    /// Returns the header `electric-schema`.
    pub(crate) fn schema(&self) -> String {
        let column = |at: &usize| {
            let field = self.view.columns.field(*at);
            let kind = Type::of(field).announced();
            let mut column = json!({"type": kind.catalog_name()});
            if matches!(kind, Type::Array(_)) {
                column["dims"] = 1.into();
            }
            (field.name().clone(), column)
        };
        let columns: Map<String, Value> = self.columns.iter().map(column).collect();
        ascii_json(&Value::Object(columns))
    }
}

fn positions(all: &[&str], key: &[&str], wanted: Option<&[String]>) -> Result<Vec<usize>, Error> {
    let Some(wanted) = wanted else {
        return Ok((0..all.len()).collect());
    };
    let is_wanted = |name: &str| wanted.iter().any(|one| one == name);
    if let Some(unknown) = wanted.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(Error::Invalid(format!(
            "columns has {unknown:?}: expected some of the view's columns {all:?}"
        )));
    }
    if !key.iter().all(|name| is_wanted(name)) {
        return Err(Error::Invalid(format!(
            "columns is {wanted:?}: it must include the view's key {key:?}"
        )));
    }
    Ok((0..all.len()).filter(|at| is_wanted(all[*at])).collect())
}

/// Browsers read a header as Latin-1.
fn ascii_json(value: &Value) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.to_string().encode_utf16().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_must_exist_and_include_the_key() {
        for (wanted, expected) in [("c b b", Some(vec![1, 2])), ("a c", None), ("b d", None)] {
            let names = Vec::from_iter(wanted.split(' ').map(str::to_owned));
            let found = positions(&["a", "b", "c"], &["b"], Some(&names));
            assert_eq!(found.ok(), expected, "{wanted}");
        }
    }

    #[test]
    fn a_header_has_any_name_in_ascii() {
        let value = json!("größe \u{7f}\n🦀");
        let text = ascii_json(&value);
        assert!(text.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }
}

//! Compares the enum values in the log with the catalog, without I/O. The catalog does not show a
//! rename of a value that was added since its last read, but the log has the former label.

use millstream_connector_database::source::{Row, Value, json};
use std::collections::{HashMap, HashSet};

/// The enum in a column's type.
#[derive(Debug, Clone, Copy)]
pub(super) struct Enum {
    pub oid: u32,
    /// Number of array types around it.
    pub arrays: i32,
}

/// An enum's OID and one of its labels.
pub(super) type Label = (u32, Vec<u8>);

/// The name and the labels of each enum, as the last outlines have them.
#[derive(Default)]
pub(super) struct Labels(HashMap<u32, (String, HashSet<Vec<u8>>)>);

impl Labels {
    pub fn insert(&mut self, oid: u32, name: &str, labels: &[String]) {
        let labels = || labels.iter().map(|it| it.as_bytes().to_vec()).collect();
        let entry = self.0.entry(oid);
        entry.or_insert_with(|| (name.to_owned(), labels()));
    }

    /// Returns the name of an enum that a selected table still uses.
    pub fn name(&self, oid: u32) -> Option<&str> {
        self.0.get(&oid).map(|(name, _)| name.as_str())
    }

    /// Returns the labels in these columns of a row that the catalog does not have.
    pub fn unknown(&self, row: &Row, columns: &[(usize, Enum)]) -> Vec<Label> {
        let mut unknown = Vec::new();
        for (column, Enum { oid, arrays }) in columns {
            let Value::Text(text) = row.get(*column) else {
                continue;
            };
            let known = self.0.get(oid);
            visit_items(text, *arrays, &mut |label| {
                if known.is_none_or(|(_, labels)| !labels.contains(label)) {
                    unknown.push((*oid, label.to_vec()));
                }
            });
        }
        unknown
    }
}

/// Visits the texts inside a number of array types, each of any dimensions and bounds.
fn visit_items(text: &[u8], arrays: i32, visit: &mut dyn FnMut(&[u8])) {
    if arrays == 0 {
        return visit(text);
    }
    let is_separator = |byte: &u8| matches!(byte, b'{' | b'}' | b',');
    let mut at = text.iter().position(is_separator).unwrap_or(text.len());
    let mut unquoted = Vec::new();
    while let Some(first) = text.get(at) {
        let rest = &text[at..];
        if is_separator(first) {
            at += 1;
        } else if *first == b'"' {
            at += json::unquote(rest, &mut unquoted).unwrap_or(rest.len());
            visit_items(&unquoted, arrays - 1, visit);
        } else {
            let item = rest.split(is_separator).next().unwrap_or(rest);
            at += item.len();
            if item != b"NULL" {
                visit_items(item, arrays - 1, visit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_found_in_all_forms_of_arrays() {
        for (text, arrays, expected) in [
            ("{a}", 0, "{a}"),
            ("{}", 1, ""),
            (r#"{a,NULL,"NULL","b,\"c"}"#, 1, r#"a|NULL|b,"c"#),
            ("[0:1][1:1]={{a},{b}}", 1, "a|b"),
            (r#"{"{a,\"b c\"}",NULL}"#, 2, "a|b c"),
        ] {
            let mut items = Vec::new();
            visit_items(text.as_bytes(), arrays, &mut |item| {
                items.push(String::from_utf8_lossy(item).into_owned());
            });
            assert_eq!(items.join("|"), expected, "{text}");
        }
    }
}

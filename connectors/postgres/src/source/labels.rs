//! Compares the enum values in the log with the catalog, without I/O. The catalog does not show a
//! rename of a value that was added since its last read, but the log has the former label.

use millstream_connector_database::source::{Row, Value, json};
use std::collections::{HashMap, HashSet};

/// Types with a smaller OID are built in, and contain no enum.
pub(super) const USER_OIDS: u32 = 16_384;

/// An enum's OID and one of its labels, or the OID of a type that the outlines lack and no text.
pub(super) type Label = (u32, Vec<u8>);

/// The users' types by OID, as the last outlines have them.
#[derive(Default)]
pub(super) struct Labels(HashMap<u32, Layout>);

/// The form of a type's text, with the OIDs of the types inside it.
enum Layout {
    /// Name and labels.
    Enum(String, HashSet<Vec<u8>>),
    Domain(u32),
    Array(u32),
    Range(u32),
    Multirange(u32),
    Composite(Vec<u32>),
    Plain,
}

impl Labels {
    pub fn insert(&mut self, oid: u32, name: &str, labels: &[String]) {
        let labels = || labels.iter().map(|it| it.as_bytes().to_vec()).collect();
        let entry = self.0.entry(oid);
        entry.or_insert_with(|| Layout::Enum(name.to_owned(), labels()));
    }

    /// Adds a type other than an enum, by its `pg_type.typtype` and the OIDs inside it.
    pub fn insert_layout(&mut self, oid: u32, kind: &str, inside: &[String]) {
        let inside: Vec<u32> = inside.iter().filter_map(|it| it.parse().ok()).collect();
        let layout = match (kind, inside.first().copied()) {
            _ if inside.iter().all(|oid| *oid < USER_OIDS) => Layout::Plain,
            ("d", Some(base)) => Layout::Domain(base),
            ("b", Some(item)) => Layout::Array(item),
            ("r", Some(bound)) => Layout::Range(bound),
            ("m", Some(bound)) => Layout::Multirange(bound),
            _ => Layout::Composite(inside),
        };
        self.0.insert(oid, layout);
    }

    /// Returns the name of an enum that a selected table still uses.
    pub fn name(&self, oid: u32) -> Option<&str> {
        match self.0.get(&oid)? {
            Layout::Enum(name, _) => Some(name),
            _ => None,
        }
    }

    /// Returns the labels in these columns of a row that the catalog does not have.
    pub fn unknown(&self, row: &Row, columns: &[(usize, u32)]) -> Vec<Label> {
        let mut unknown = Vec::new();
        for (column, oid) in columns {
            if let Value::Text(text) = row.get(*column) {
                self.search(*oid, text, &mut unknown);
            }
        }
        unknown
    }

    fn search(&self, oid: u32, text: &[u8], unknown: &mut Vec<Label>) {
        let Some(layout) = self.0.get(&oid) else {
            return unknown.extend((oid >= USER_OIDS).then_some((oid, Vec::new())));
        };
        let mut search_field = |oid: u32, field: &[u8]| {
            if !field.is_empty() {
                self.search(oid, &unquoted(field), unknown);
            }
        };
        match layout {
            Layout::Enum(_, labels) if !labels.contains(text) => unknown.push((oid, text.to_vec())),
            Layout::Enum(..) | Layout::Plain => {}
            Layout::Domain(base) => self.search(*base, text, unknown),
            Layout::Array(item) => visit_items(text, |text| self.search(*item, text, unknown)),
            Layout::Range(_) if text == b"empty" => {}
            Layout::Range(bound) => fields(text).for_each(|field| search_field(*bound, field)),
            Layout::Multirange(bound) => {
                // The fields are `[lower` and `upper)` in turn.
                for (at, field) in fields(text).enumerate() {
                    let bare = match at % 2 {
                        0 => field.split_first(),
                        _ => field.split_last(),
                    };
                    search_field(*bound, bare.map_or(field, |(_, bare)| bare));
                }
            }
            // A type that had other attributes has a warning of its own.
            Layout::Composite(types) if fields(text).count() != types.len() => {}
            Layout::Composite(types) => {
                (types.iter().zip(fields(text))).for_each(|(oid, field)| search_field(*oid, field));
            }
        }
    }
}

/// Splits the text between two brackets at the commas outside of quotes. An empty field is null.
fn fields(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let inner = text.get(1..text.len().saturating_sub(1));
    inner.unwrap_or_default().split(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == b',' && !is_quoted
    })
}

/// Returns the value of a field. Within its quotes, quotes and backslashes are doubled.
fn unquoted(field: &[u8]) -> Vec<u8> {
    let [b'"', inner @ .., b'"'] = field else {
        return field.to_vec();
    };
    let mut is_escape = false;
    let kept = inner.iter().copied().filter(|byte| {
        is_escape = !is_escape && matches!(byte, b'"' | b'\\');
        !is_escape
    });
    kept.collect()
}

/// Visits the items of an array of any dimensions and bounds.
fn visit_items(text: &[u8], mut visit: impl FnMut(&[u8])) {
    let is_separator = |byte: &u8| matches!(byte, b'{' | b'}' | b',');
    let mut at = text.iter().position(is_separator).unwrap_or(text.len());
    let mut unquoted = Vec::new();
    while let Some(first) = text.get(at) {
        let rest = &text[at..];
        if is_separator(first) {
            at += 1;
        } else if *first == b'"' {
            at += json::unquote(rest, &mut unquoted).unwrap_or(rest.len());
            visit(&unquoted);
        } else {
            let item = rest.split(is_separator).next().unwrap_or(rest);
            at += item.len();
            if item != b"NULL" {
                visit(item);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_found_inside_all_forms_of_types() {
        let mut labels = Labels::default();
        labels.insert(20_000, "mood", &["known".to_owned()]);
        for (oid, kind, inside) in [
            (20_001, "b", "20000"),
            (20_002, "d", "20001"),
            (20_003, "b", "20002"),
            (20_004, "r", "20000"),
            (20_005, "m", "20000"),
            (20_006, "c", "25 20000 20004"),
        ] {
            let inside = Vec::from_iter(inside.split(' ').map(str::to_owned));
            labels.insert_layout(oid, kind, &inside);
        }
        for (oid, text, expected) in [
            (20_000, "{a}", "{a}"),
            (20_001, "{}", ""),
            (20_001, r#"{a,NULL,"NULL","b,\"c"}"#, r#"a|NULL|b,"c"#),
            (20_001, "[0:1][1:1]={{a},{b}}", "a|b"),
            (20_003, r#"{"{a,\"b c\"}",NULL}"#, "a|b c"),
            (20_004, "empty", ""),
            (20_004, r#"(,"a,""\\")"#, r#"a,"\"#),
            (20_005, "{}", ""),
            (20_005, r#"{[known,a),("b c",)}"#, "a|b c"),
            (20_006, r#"("x,y",a,"[known,""b c""]")"#, "a|b c"),
            (20_006, "(x,,)", ""),
            (20_006, "(x,a)", ""),
        ] {
            let mut unknown = Vec::new();
            labels.search(oid, text.as_bytes(), &mut unknown);
            let found = Vec::from_iter(unknown.iter().map(|(_, it)| String::from_utf8_lossy(it)));
            assert_eq!(found.join("|"), expected, "{text}");
        }
    }
}

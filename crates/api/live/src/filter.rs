//! The rows of a shape: those that the grant allows and `where` asks for.

use crate::claims::Grant;
use crate::condition::Condition;
use crate::error::Error;
use millstream_sql::KeyValue;
use std::collections::BTreeMap;

/// Maximum number of ranges that a snapshot reads from the index. With more, it reads wider ones.
const PREFIXES_MAX: usize = 1_000;

/// The [`KeyValue::encoded`] of each allowed text.
type Values = BTreeMap<String, Vec<u8>>;

/// The allowed values of each leading key column. The default allows all rows.
#[derive(Debug, Default)]
pub(crate) struct Filter(Vec<Values>);

impl Filter {
    /// `key` has the names of the key columns, and `convert` is
    /// [`millstream_sql::LiveView::key_value`].
    pub(crate) fn new(
        key: &[&str],
        grant: &Grant,
        conditions: &[Condition],
        convert: impl Fn(usize, &str) -> Option<KeyValue>,
    ) -> Result<Self, Error> {
        let mut columns: BTreeMap<usize, Values> = BTreeMap::new();
        if let Grant::Owners(texts) = grant {
            // The user "007" is not the user 7.
            let exact = |text: &String| convert(0, text).filter(|value| value.text == *text);
            let values = texts.iter().filter_map(exact);
            columns.insert(0, values.map(|one| (one.text, one.encoded)).collect());
        }
        let not_leading = || {
            Error::Invalid(format!(
                "where can name only the first columns of the view's key {key:?}, without a gap; put other conditions into the view"
            ))
        };
        for Condition { column, values } in conditions {
            let at = key.iter().position(|name| name == column);
            let at = at.ok_or_else(not_leading)?;
            let mut wanted = Values::new();
            for text in values {
                let value = convert(at, text).ok_or_else(|| {
                    Error::Invalid(format!(
                        "where can't compare {column:?} with {text:?}: expected a value that the column can have, and a column of texts, UUIDs, booleans, integers, decimals, dates or timestamps"
                    ))
                })?;
                if columns
                    .get(&at)
                    .is_none_or(|it| it.contains_key(&value.text))
                {
                    wanted.insert(value.text, value.encoded);
                }
            }
            columns.insert(at, wanted);
        }
        if !columns.keys().copied().eq(0..columns.len()) {
            return Err(not_leading());
        }
        Ok(Self(columns.into_values().collect()))
    }

    /// `key` has the text of each key column. Null matches nothing.
    pub(crate) fn matches(&self, key: &[Option<String>]) -> bool {
        let mut columns = self.0.iter().zip(key);
        columns.all(|(values, text)| text.as_ref().is_some_and(|it| values.contains_key(it)))
    }

    /// Returns the allowed texts of the first key column, or `None` if all rows match.
    pub(crate) fn owners(&self) -> Option<impl Iterator<Item = &String>> {
        Some(self.0.first()?.keys())
    }

    pub(crate) fn texts(&self) -> Vec<Vec<&String>> {
        self.0.iter().map(|one| one.keys().collect()).collect()
    }

    /// Returns prefixes of the index that cover all matching rows.
    pub(crate) fn prefixes(&self) -> Vec<Vec<u8>> {
        let mut prefixes: Vec<Vec<u8>> = vec![Vec::new()];
        for values in &self.0 {
            if prefixes.len() * values.len() > PREFIXES_MAX {
                break;
            }
            let mut longer = Vec::new();
            for prefix in &prefixes {
                longer.extend(values.values().map(|one| [&prefix[..], &one[..]].concat()));
            }
            prefixes = longer;
        }
        prefixes
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::condition::parse_where;
    use std::collections::HashMap;

    /// Creates a filter for the key `(a, b)` of small numbers.
    pub(crate) fn filter(owners: Option<&[&str]>, condition: &str) -> Result<Filter, Error> {
        let texts = |owners: &[&str]| owners.iter().map(|&it| it.to_owned()).collect();
        let grant = owners.map(texts).map_or(Grant::All, Grant::Owners);
        let conditions = parse_where(condition, &HashMap::new()).unwrap_or_default();
        Filter::new(&["a", "b"], &grant, &conditions, |_, text| {
            let number: u8 = text.parse().ok()?;
            Some(KeyValue {
                text: number.to_string(),
                encoded: vec![number],
            })
        })
    }

    fn prefixes(owners: Option<&[&str]>, condition: &str) -> Option<String> {
        let filter = filter(owners, condition).ok()?;
        Some(format!("{:?}", filter.prefixes()))
    }

    #[test]
    fn conditions_only_narrow_the_grant() {
        let own: Option<&[&str]> = Some(&["1", "2", "007", "x"]);
        for (owners, condition, expected) in [
            (None, "", Some("[[]]")),
            (None, "b = 4 AND a = '007'", Some("[[7, 4]]")),
            (None, "a IN (1, 2) AND a IN (2, 3)", Some("[[2]]")),
            (None, "b = 4", None),
            (None, "c = 4", None),
            (None, "a = 'x'", None),
            (own, "", Some("[[1], [2]]")),
            (own, "a IN (2, 3, 7)", Some("[[2]]")),
            (own, "a = 3", Some("[]")),
            (own, "b = 4", Some("[[1, 4], [2, 4]]")),
            (Some(&[][..]), "", Some("[]")),
        ] {
            let found = prefixes(owners, condition);
            assert_eq!(found.as_deref(), expected, "{owners:?} {condition}");
        }
    }

    #[test]
    fn null_matches_nothing() {
        let key = [None, Some("1".to_owned())];
        assert!(!filter(Some(&["1"]), "").unwrap().matches(&key));
        assert!(Filter::default().matches(&key));
    }
}

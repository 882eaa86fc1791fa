//! The topic option with the indexes of `CREATE INDEX`. Each item of its list has a name, and then
//! each column with `ASC` or `DESC`, separated by spaces. Names are escaped as in a primary key.

use super::primary_key::{escaped, unescaped};
use std::collections::BTreeMap;

/// Topic option with the indexes of a table or materialized view.
pub const SQL_INDEXES: &str = "sql.indexes";

/// An index that a statement has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredIndex {
    /// Its name, with the schema of its table unless that is `public`.
    pub name: String,
    /// Empty for an index of which only the name is kept, such as one on an expression.
    pub columns: Vec<IndexColumn>,
}

/// A column of an index.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IndexColumn {
    /// Name in its table.
    pub name: String,
    /// Set for `DESC`.
    pub is_descending: bool,
}

impl DeclaredIndex {
    /// Returns the indexes in the options of a topic.
    #[must_use]
    pub fn all(options: &BTreeMap<String, String>) -> Vec<Self> {
        let items = options.get(SQL_INDEXES).into_iter();
        let items = items.flat_map(|list| list.split(','));
        items.filter_map(Self::parse).collect()
    }

    /// Returns its name without the schema of its table.
    #[must_use]
    pub fn name_in(&self, table: &str) -> &str {
        let schema = table.split_once('.').map(|(schema, _)| schema);
        let parts = self.name.split_once('.').filter(|it| Some(it.0) == schema);
        parts.map_or(&self.name, |(_, name)| name)
    }

    /// Returns its item in [`SQL_INDEXES`].
    #[must_use]
    pub fn item(&self) -> String {
        let mut words = vec![escaped(&self.name)];
        for column in &self.columns {
            let order = if column.is_descending { "DESC" } else { "ASC" };
            words.extend([escaped(&column.name), order.to_owned()]);
        }
        words.join(" ")
    }

    /// Returns `None` unless the text is as [`Self::item`] writes it.
    #[must_use]
    pub fn parse(item: &str) -> Option<Self> {
        let words = Vec::from_iter(item.split(' '));
        let (name, pairs) = words.split_first()?;
        let column = |[name, order]: &[&str; 2]| IndexColumn {
            name: unescaped(name),
            is_descending: *order == "DESC",
        };
        let index = Self {
            name: unescaped(name),
            columns: pairs.as_chunks().0.iter().map(column).collect(),
        };
        (!name.is_empty() && index.item() == item).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives_and_other_texts_are_no_index() {
        let column = |name: &str, is_descending| IndexColumn {
            name: name.to_owned(),
            is_descending,
        };
        let index = DeclaredIndex {
            name: "shop.by, 100%".to_owned(),
            columns: vec![column("Order Id", false), column("DESC", true)],
        };
        let options = [(SQL_INDEXES.to_owned(), format!("{},bare", index.item()))];
        let all = DeclaredIndex::all(&options.into());
        assert_eq!((&all[0], all[1].columns.len()), (&index, 0));
        for item in ["", "i a", "i a UP", "i  a ASC"] {
            assert_eq!(DeclaredIndex::parse(item), None, "{item}");
        }
    }
}

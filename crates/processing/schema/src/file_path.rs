//! The conventions of Hive and Spark for the paths of a table's files.

use percent_encoding::percent_decode_str;

/// Endings of the names that tools give to incomplete files.
const TEMPORARY: [&str; 6] = ["tmp", "temp", "part", "partial", "inprogress", "_COPYING_"];
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// Returns whether a path below a table's folder is hidden or temporary. `_day=1` is a column.
#[must_use]
pub fn is_hidden_file(path: &str) -> bool {
    let hides = |part: &str| part.starts_with('.') || part.starts_with('_') && !part.contains('=');
    let is_temporary = |(_, ending)| TEMPORARY.contains(&ending);
    path.split('/').any(hides) || path.rsplit_once('.').is_some_and(is_temporary)
}

/// Returns the name and the value of each folder such as `country=DE`. The last one of a name wins.
#[must_use]
pub fn folder_columns(path: &str) -> Vec<(String, Option<String>)> {
    let decoded = |text: &str| {
        let decoded = percent_decode_str(text).decode_utf8();
        decoded.map_or_else(|_| text.to_owned(), String::from)
    };
    let mut columns: Vec<(String, _)> = Vec::new();
    for (name, value) in path.rsplit('/').skip(1).filter_map(|it| it.split_once('=')) {
        let name = decoded(name);
        if !name.is_empty() && columns.iter().all(|known| known.0 != name) {
            columns.insert(0, (name, (value != NULL).then(|| decoded(value))));
        }
    }
    columns
}

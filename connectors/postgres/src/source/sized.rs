//! Queries in which the server leaves out the values that exceed the limit of a row, because the
//! driver holds each row whole.
//!
//! Such a query has one more column. It is NULL, or has a size for each column of a row that is too
//! large, and the columns with a size above 0 are NULL.

use millstream_connector_database::source::{Row, RowLimit, Type, Value};

/// Highest ratio of a value's text to its stored size: that of LZ4, and two digits for each byte.
const EXPANSION_MAX: usize = 512;

/// Returns the query `SELECT columns rest`. Each column is an expression, with its type if it is no
/// part of the key. `rest` must end with LIMIT or OFFSET, so that the sizes are computed once.
pub(super) fn query(columns: &[(String, Option<&Type>)], rest: &str, limit: RowLimit) -> String {
    let can_be_large =
        |kind: &&Type| matches!(kind, Type::Text | Type::Json | Type::Bytes | Type::Array(_));
    let count = columns
        .iter()
        .filter(|it| it.1.filter(can_be_large).is_some())
        .count();
    // The stored size costs nothing, so only the values above this share are converted to text twice.
    let small = limit.0 / EXPANSION_MAX / count.max(1);
    let size = |name: &str, kind: Option<&Type>| {
        let bytes = match kind.filter(can_be_large)? {
            Type::Bytes => format!("2 * octet_length({name})::int8 + 2"),
            _ => format!("octet_length({name}::text)::int8"),
        };
        Some(format!(
            "CASE WHEN pg_column_size({name}) > {small} THEN {bytes} ELSE 0 END"
        ))
    };
    let fits = format!("total <= {}", limit.0);
    let [mut inner, mut outer, mut sizes] = [const { Vec::new() }; 3];
    let mut total = "0".to_owned();
    for (at, (expression, kind)) in columns.iter().enumerate() {
        let name = format!("c{at}");
        inner.push(format!("{expression} AS {name}"));
        total.extend(size(expression, *kind).map(|size| format!(" + {size}")));
        let size = size(&name, *kind);
        outer.push(match &size {
            Some(size) => format!("CASE WHEN {fits} OR {size} = 0 THEN {name} END"),
            None => name,
        });
        sizes.push(size.unwrap_or_else(|| "0".to_owned()));
    }
    let sizes = sizes.join(", ");
    inner.push(format!("{total} AS total"));
    outer.push(format!(
        "CASE WHEN NOT {fits} THEN array_to_string(ARRAY[{sizes}]::int8[], ',') END"
    ));
    format!(
        "SELECT {} FROM (SELECT {} {rest}) sized",
        outer.join(", "),
        inner.join(", ")
    )
}

/// Marks the values that a query has left out. `places` has the index in `row` of each of its columns.
pub(super) fn mark(
    row: &mut Row,
    places: impl Iterator<Item = usize>,
    sizes: &[u8],
    limit: RowLimit,
) {
    for (column, size) in places.zip(String::from_utf8_lossy(sizes).split(',')) {
        if let Ok(bytes @ 1..) = size.parse() {
            row.set(column, Value::TooLarge(bytes, limit));
        }
    }
}

//! The mark `# also: view, stream`, which runs the next query as a materialized view and as a stream.

use crate::column::Column;
use sqllogictest::{QueryExpect, Record, RetryConfig, SortMode, StatementExpect};
use std::time::Duration;

/// Gives a stream a minute to write its rows.
const STREAM_RETRY: RetryConfig = RetryConfig {
    attempts: 1200,
    backoff: Duration::from_millis(50),
};

/// An object that must give the rows of its query, or fail with its error.
#[derive(Clone, Copy, Debug)]
pub enum Also {
    View,
    Stream,
}

impl Also {
    /// Returns the objects that a line of a comment names, given without its `#`.
    pub fn parse(comment: &str) -> &'static [Self] {
        match comment.trim() {
            "also: view" => &[Self::View],
            "also: stream" => &[Self::Stream],
            "also: view, stream" => &[Self::View, Self::Stream],
            _ => &[],
        }
    }

    /// Returns the records that create, check and drop the object. They have the query's location.
    /// `columns` are those of the query's result.
    pub fn records(self, query: &Record<Column>, columns: &[Column]) -> Vec<Record<Column>> {
        let Record::Query {
            loc,
            connection,
            sql,
            expected,
            ..
        } = query
        else {
            unreachable!("`layout` allows the mark only above a query");
        };
        let statement = |sql, expected| Record::Statement {
            loc: loc.clone(),
            conditions: Vec::new(),
            connection: connection.clone(),
            sql,
            expected,
            retry: None,
        };
        let read = |sql, retry| Record::Query {
            loc: loc.clone(),
            conditions: Vec::new(),
            connection: connection.clone(),
            sql,
            expected: in_any_order(expected.clone()),
            retry,
        };
        let (noun, name) = match self {
            Self::View => ("MATERIALIZED VIEW", format!("view_{}", loc.line())),
            Self::Stream => ("STREAM", format!("stream_{}", loc.line())),
        };
        let create = format!("CREATE {noun} {name} AS {sql}");
        if let QueryExpect::Error(error) = expected {
            return vec![statement(create, StatementExpect::Error(error.clone()))];
        }
        let create = statement(create, StatementExpect::Ok);
        let drop = statement(format!("DROP {noun} {name}"), StatementExpect::Ok);
        match self {
            Self::View if !is_long() => {
                vec![create, read(format!("SELECT * FROM {name}"), None), drop]
            }
            Self::View => {
                // A view whose result SQL leaves open may differ, and is then not checked.
                let script = format!(
                    "system ok\nsaid=$(millstream verify view/{name} --load 100 2>&1) || \
                     [[ $said =~ 'which can be right'|'it uses now()'|'s function' ]] || {{ echo \"$said\"; exit 1; }}\n"
                );
                // Only the parser can create this kind of record.
                let verify = sqllogictest::parse(&script).unwrap().remove(0);
                vec![
                    create,
                    read(format!("SELECT * FROM {name}"), None),
                    verify,
                    drop,
                ]
            }
            Self::Stream => {
                // `*` would add the columns that every topic has.
                let names = Vec::from_iter(columns.iter().map(|it| format!("\"{}\"", it.name)));
                let select = format!("SELECT {} FROM {name}", names.join(", "));
                let wait = read(select.clone(), Some(STREAM_RETRY));
                // The topic outlives its stream. The second read finds rows that came after the first.
                vec![create, wait, drop, read(select, None)]
            }
        }
    }
}

/// A check waits for the first commit of its view, which adds minutes to all files.
fn is_long() -> bool {
    std::env::var("MILLSTREAM_SCALE").is_ok_and(|scale| scale != "1")
}

fn in_any_order(mut expected: QueryExpect<Column>) -> QueryExpect<Column> {
    if let QueryExpect::Results {
        sort_mode, results, ..
    } = &mut expected
    {
        *sort_mode = Some(SortMode::RowSort);
        results.sort();
    }
    expected
}

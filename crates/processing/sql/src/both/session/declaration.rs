//! `CREATE` statements as declarations, which are compared with the stored ones and ordered by the
//! names that they use.

use super::words::Words;
use crate::both::calls::statement::Call;
use crate::both::stream::header::Header;
use crate::both::user_function::user_calls;
use crate::{Engine, Error};
use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{TableFactor, Visitor};
use datafusion::sql::sqlparser::tokenizer::Token;
use futures::future::BoxFuture;
use millstream_sql_dialect::walk::walk;
use millstream_sql_dialect::{PARQUET_SUFFIX, identifier, parse_continuous_query, topic_name};
use millstream_task::ErrorPolicy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// The objects that a query names. They need not exist.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct QueryNames {
    /// Topics, tables and views.
    pub tables: BTreeSet<String>,
    /// Functions that are not built in.
    pub functions: BTreeSet<String>,
}

/// The parts of a `CREATE STREAM` or `CREATE MATERIALIZED VIEW` that need no planning.
pub struct StreamOutline {
    pub name: String,
    pub is_view: bool,
    pub query: String,
    /// Set if the statement has the option `topic`.
    pub names_topic: bool,
    /// Topics of its results, late rows and dead letters.
    pub outputs: Vec<String>,
}

impl StreamOutline {
    /// # Errors
    /// The statement is malformed before its query.
    pub fn parse(sql: &str) -> Result<Self, Error> {
        let header = Header::parse(sql)?;
        let name = header.name;
        let names_topic = header.topic.is_some();
        let mut outputs = vec![header.topic.unwrap_or_else(|| name.clone())];
        outputs.extend(header.state.lateness_ms.map(|_| format!("{name}-late")));
        if header.on_error == ErrorPolicy::DeadLetter {
            outputs.push(format!("{name}-dead-letters"));
        }
        Ok(Self {
            name,
            is_view: header.is_view,
            query: header.query,
            names_topic,
            outputs,
        })
    }
}

/// Returns the `CREATE` of a stream, view or function with `OR REPLACE` and without `IF NOT EXISTS`.
/// Other statements stay as they are.
///
/// # Errors
/// The text is too large, or a string in it is not terminated.
pub fn with_or_replace(sql: &str) -> Result<String, Error> {
    let mut words = Words::new(sql)?;
    if words.skip_over("CREATE") {
        words.skip_over("OR REPLACE");
        for noun in ["STREAM", "MATERIALIZED VIEW", "VIEW", "FUNCTION"] {
            if words.skip_over(noun) {
                words.skip_over("IF NOT EXISTS");
                let rest = &sql[words.offset()..];
                return Ok(format!("CREATE OR REPLACE {noun} {rest}"));
            }
        }
    }
    Ok(sql.to_owned())
}

/// Returns whether two texts differ only in white space, comments and the case of unquoted words.
#[must_use]
pub fn has_same_tokens(one: &str, other: &str) -> bool {
    let folded = |token| match token {
        Token::Word(mut word) if word.quote_style.is_none() => {
            word.value.make_ascii_lowercase();
            Token::Word(word)
        }
        token => token,
    };
    match (Words::new(one), Words::new(other)) {
        (Ok(one), Ok(other)) => one.map(folded).eq(other.map(folded)),
        _ => false,
    }
}

impl Engine {
    /// Parses a query without planning it.
    ///
    /// # Errors
    /// The query is malformed.
    pub fn query_names(&self, query: String) -> BoxFuture<'_, Result<QueryNames, Error>> {
        Box::pin(async move {
            if let Some(workers) = self.workers() {
                let call = Call::QueryNames(query);
                return workers.call(self, None, call, None).await?.head();
            }
            let state = self.session(&self.context())?;
            let compute = &self.runtime().compute;
            let names = compute.run(async move { names(&state, &query) });
            names.await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })?
        })
    }
}

fn names(state: &SessionState, query: &str) -> Result<QueryNames, Error> {
    // The query can be a stored one, to which newer limits do not apply.
    let statement = parse_continuous_query(query, millstream_upgrade::Meaning::FIRST)?;
    let mut named = Tables::default();
    if let Statement::Statement(sql) = &statement {
        let ControlFlow::Continue(()) = walk(&**sql, &mut named);
    }
    // These references leave out the tables of WITH, but include table functions.
    let references = state.resolve_table_references(&statement);
    let references = references.map_err(|error| Error::Invalid {
        reason: error.strip_backtrace(),
    })?;
    let tables = named.0.iter().filter(|name| {
        !name.ends_with(PARQUET_SUFFIX) && references.iter().any(|one| one.table() == *name)
    });
    let topic = |name: &String| name.split('$').next().map(str::to_owned);
    Ok(QueryNames {
        tables: tables.filter_map(topic).collect(),
        functions: user_calls(state, &statement),
    })
}

/// Names after `FROM` and `JOIN` outside of the built-in schemas.
#[derive(Default)]
struct Tables(BTreeSet<String>);

impl Visitor for Tables {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table {
            name, args: None, ..
        } = table
        {
            let parts = name.0.iter().filter_map(|part| part.as_ident());
            let path = parts.map(|part| identifier(&part.value, part.quote_style.is_some()));
            self.0.extend(topic_name(&Vec::from_iter(path)));
        }
        ControlFlow::Continue(())
    }
}

//! Lookups that the planner will need for the tables of a query. The node sends their answers with
//! the query, which saves a call for each.

use super::services::Lookup;
use crate::{Right, Session};
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_schema::{key_subject, value_subject};
use millstream_sql_dialect::{identifier, tokens};
use std::collections::BTreeSet;

/// The planning of a longer statement takes more time than its calls.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// Maximum number of tables and plain views of one query.
const TABLES_MAX: usize = 8;

/// Takes every word that names a topic or a plain view for a table.
pub(super) fn expected_lookups(session: &Session, sql: &str) -> Vec<Lookup> {
    let topics = session.engine.topics();
    let mut lookups = Vec::new();
    let mut seen = BTreeSet::new();
    let mut open = names(sql);
    while seen.len() < TABLES_MAX
        && let Some(name) = open.pop_first()
    {
        let query = session.views.query(&name);
        if (query.is_some() || topics.topic(&name).is_some()) && seen.insert(name.clone()) {
            open.extend(query.iter().flat_map(|query| names(query)));
            lookups.extend(of_table(session, name));
        }
    }
    lookups
}

fn names(sql: &str) -> BTreeSet<String> {
    let found = (sql.len() <= TEXT_BYTES_MAX).then(|| tokens(sql).ok());
    let found = found.flatten().unwrap_or_default().into_iter();
    let words = found.filter_map(|one| match one.token {
        Token::Word(word) => Some(identifier(&word.value, word.quote_style.is_some())),
        _ => None,
    });
    words.collect()
}

fn of_table(session: &Session, name: String) -> Vec<Lookup> {
    let mut lookups = vec![
        Lookup::Topic(name.clone()),
        Lookup::SavedView(name.clone()),
        Lookup::ViewSpec(name.clone()),
        Lookup::May(Right::Describe, name.clone()),
    ];
    // A refusal is audited, and the word may be no table.
    if session.access.may(Right::Read, &name) {
        let spec = session.engine.view_spec(&name).and_then(|spec| spec.view);
        let ids = spec.into_iter().flat_map(|view| view.schema_ids);
        lookups.extend(ids.map(|(_, id)| Lookup::SchemaById(id)));
        lookups.extend([key_subject(&name), value_subject(&name)].map(Lookup::LatestSchema));
        lookups.push(Lookup::Require(Right::Read, name));
    }
    lookups
}

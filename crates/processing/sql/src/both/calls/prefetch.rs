//! Lookups that the planner will need for the tables of a query. The node sends their answers with
//! the query, which saves a call for each. A query of the catalog asks for those of many tables in
//! one call, a [`Prefetch`].

use super::message::Message;
use super::protocol::{Lookup, Read};
use crate::both::view::health::OnPartial;
use crate::{InsertTarget, Request, Right, Session, is_sql_table, staging_topic};
use bytes::Bytes;
use futures::FutureExt;
use millstream_schema::{key_subject, value_subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The planning of a longer statement takes more time than its calls.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// Maximum number of tables and plain views of one query.
const TABLES_MAX: usize = 8;
/// The offsets of a table with more partitions are not sent with a query.
const PARTITIONS_MAX: i32 = 8;
/// Maximum size of the answers in one message. The worker asks for the others when it needs them.
const ANSWERS_BYTES_MAX: usize = 32 << 20;

/// A step of a query of the catalog.
#[derive(Serialize, Deserialize)]
pub(crate) enum Prefetch {
    /// Lists all tables, perhaps with the caller's rights.
    Tables { has_rights: bool },
    /// Finds the columns of these topics and views.
    Columns(BTreeSet<String>),
}

impl Prefetch {
    pub(crate) fn lookups(self, session: &Session) -> Vec<Lookup> {
        match self {
            Self::Tables { has_rights } => of_listing(session, has_rights),
            Self::Columns(names) => {
                let tables = tables(session, names, usize::MAX).into_iter();
                tables.flat_map(|name| of_columns(session, name)).collect()
            }
        }
    }
}

/// Returns each lookup and then its answer.
pub(crate) fn answers(session: &Session, lookups: Vec<Lookup>) -> impl Iterator<Item = Bytes> {
    let answered = lookups.into_iter().filter_map(|lookup| {
        let question = Message::new(&lookup).json;
        let answer = lookup.answer(&session.engine, Some(session)).ok()?;
        Some([question, answer.json])
    });
    let mut bytes = 0;
    let fitting = answered.take_while(move |[question, answer]| {
        bytes += question.len() + answer.len();
        bytes <= ANSWERS_BYTES_MAX
    });
    fitting.flatten()
}

/// Returns the answers that go with a query. It takes every word that names a topic or a plain view
/// for a table. `lacks` tells whether the worker needs the answer to a lookup.
pub(crate) fn expected_answers(
    session: &Session,
    request: &Request,
    mut lacks: impl FnMut(&Bytes) -> bool,
) -> Vec<Bytes> {
    let mut lookups = Vec::new();
    let mut readable = Vec::new();
    for name in tables(session, names(&request.sql), TABLES_MAX) {
        // A refusal is audited, and the word may be no table.
        let is_readable = session.access.may(Right::Read, &name);
        lookups.extend(is_readable.then(|| Lookup::Require(Right::Read, name.clone())));
        readable.extend(is_readable.then(|| name.clone()));
        let table = session.engine.topics().topic(&name).filter(is_sql_table);
        lookups.extend(table.map(|table| Lookup::Topic(staging_topic(table.id))));
        lookups.extend(of_table(session, name, is_readable));
    }
    if let Some(InsertTarget { topic, .. }) = &request.target {
        lookups.extend([key_subject(topic), value_subject(topic)].map(Lookup::LatestSchema));
    }
    lookups.retain(|lookup| lacks(&Message::new(lookup).json));
    let mut parts = Vec::from_iter(answers(session, lookups));
    // The health of a view must not be older than its spec.
    parts.extend(offsets(session, &readable));
    parts
}

/// Like [`answers`], for the health of views and the offsets of tables, as far as they are known at
/// once. A name may be that of a column, so nothing waits or asks another node.
fn offsets(session: &Session, names: &[String]) -> Vec<Bytes> {
    let mut parts = Vec::new();
    if names.is_empty() || !session.engine.is_alone() {
        return parts;
    }
    let topics = session.engine.topics();
    let mut named = Vec::from_iter(names.iter().filter_map(|name| topics.topic(name)));
    named.retain(|topic| topic.partitions <= PARTITIONS_MAX);
    let partitions = Vec::from_iter(named.iter().flat_map(|topic| topic.topic_partitions()));
    if let Some(host) = session.engine.host().filter(|_| partitions.len() > 1)
        && let Some(Ok(bounds)) = host.whole_bounds(partitions.clone()).now_or_never()
    {
        let question = Message::new(&Read::WholeBounds(partitions));
        parts.extend([question.json, Message::new(&bounds).json]);
    }
    let mut of_tables = Vec::new();
    for topic in named {
        if session.engine.materialized.running(&topic.name).is_some() {
            let context = session.context();
            if let Some(Ok(health)) = context.view_health(&topic, OnPartial::Wait).now_or_never() {
                parts.extend([Message::new(&topic).json, Message::new(&health).json]);
            }
        } else if is_sql_table(&topic) && topics.topic(&staging_topic(topic.id)).is_none() {
            for partition in topic.topic_partitions() {
                if let Some(Ok(bounds)) = topics.bounds(partition).now_or_never() {
                    let question = Message::new(&Read::Bounds(partition));
                    parts.extend([question.json, Message::new(&bounds).json]);
                    of_tables.push(partition);
                }
            }
        }
    }
    // The search for whole commits needs these after all bounds.
    for partition in of_tables.iter().filter(|_| of_tables.len() > 1) {
        if let Some(Ok(end)) = topics.log_end(*partition).now_or_never() {
            let question = Message::new(&Read::LogEnd(*partition));
            parts.extend([question.json, Message::new(&end).json]);
        }
    }
    parts
}

/// Returns the topics and plain views among some names, and those that the views name.
fn tables(session: &Session, mut open: BTreeSet<String>, count_max: usize) -> BTreeSet<String> {
    let topics = session.engine.topics();
    let mut seen = BTreeSet::new();
    while seen.len() < count_max
        && let Some(name) = open.pop_first()
    {
        let query = session.views.query(&name);
        if (query.is_some() || topics.topic(&name).is_some()) && seen.insert(name) {
            open.extend(query.iter().flat_map(|query| names(query)));
        }
    }
    seen
}

fn of_listing(session: &Session, has_rights: bool) -> Vec<Lookup> {
    let mut lookups = Vec::new();
    for name in session.views.names() {
        lookups.extend(of_table(session, name, false));
    }
    if has_rights {
        for topic in session.engine.topics().topics() {
            let may = |right| Lookup::May(right, topic.name.clone());
            lookups.extend([Right::Read, Right::Write].map(may));
        }
    }
    lookups
}

/// The columns of a topic include those that only earlier versions of its schemas have.
fn of_columns(session: &Session, name: String) -> Vec<Lookup> {
    let subjects = [key_subject(&name), value_subject(&name)];
    let mut lookups = of_table(session, name, true);
    for subject in subjects {
        let versions = session.engine.schemas().version_ids(&subject).into_iter();
        lookups.extend(versions.map(|(at, _)| Lookup::SchemaByVersion(subject.clone(), at)));
        lookups.push(Lookup::SchemaVersions(subject));
    }
    lookups
}

/// Guesses the names in a text. A wrong one costs a needless answer, and a missing one a call.
fn names(sql: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if sql.len() > TEXT_BYTES_MAX {
        return names;
    }
    let mut is_quoted = false;
    let mut path = String::new();
    for character in sql.chars().chain([' ']) {
        match character {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => path.push(character),
            '_' | '.' | 'a'..='z' | 'A'..='Z' | '0'..='9' => {
                path.push(character.to_ascii_lowercase());
            }
            _ if path.is_empty() => {}
            _ => {
                names.extend(path.split_once('.').map(|(_, name)| name.to_owned()));
                names.insert(std::mem::take(&mut path));
            }
        }
    }
    names
}

fn of_table(session: &Session, name: String, has_schemas: bool) -> Vec<Lookup> {
    let mut lookups = vec![
        Lookup::Topic(name.clone()),
        Lookup::SavedView(name.clone()),
        Lookup::ViewSpec(name.clone()),
        Lookup::May(Right::Describe, name.clone()),
    ];
    if has_schemas {
        let stored = session.engine.materialized.stored(&name);
        let views = stored.iter().flat_map(|it| &it.spec.view);
        let ids = views.flat_map(|view| &view.schema_ids);
        lookups.extend(ids.map(|(_, id)| Lookup::SchemaById(*id)));
        lookups.extend([key_subject(&name), value_subject(&name)].map(Lookup::LatestSchema));
    }
    lookups
}

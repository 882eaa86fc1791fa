//! Decides the effect of `CREATE MATERIALIZED VIEW`. A view never shares its topic, because its
//! records are the rows.

use crate::both::stream::header::{Existing, Header};
use crate::both::stream::ownership::in_use;
use crate::{Error, ExistingNames, StreamSpec};
use millstream_schema::SchemaLookup;
use std::collections::BTreeSet;

/// The effect of a `CREATE MATERIALIZED VIEW` statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViewCreation {
    /// `IF NOT EXISTS` leaves the view as it is.
    Exists,
    /// The view is new. Its topic is missing or was never used.
    New,
    /// The plan is the same, so the new generation keeps the state.
    Continue,
    /// The new generation computes the rows again, and writes them to the same topic.
    Recompute,
    /// The records of the old view have another form, so it must be dropped first.
    Recreate,
}

/// Decides about a statement that compiled to `spec`. `all` has the stored streams and views.
///
/// # Errors
/// The name is in use, or the view would read its own results.
pub fn decide(
    spec: &StreamSpec,
    found: &ExistingNames,
    all: &[StreamSpec],
    schemas: &dyn SchemaLookup,
) -> Result<ViewCreation, Error> {
    let name = &spec.name;
    let taken = |reason: String| Err(Error::AlreadyExists { reason });
    let Some(old) = &found.stream else {
        return match found
            .topic
            .as_ref()
            .and_then(|topic| in_use(topic, schemas.latest(&spec.subject()).is_some()))
        {
            Some(reason) => taken(format!(
                "the topic {name:?} already exists and {reason}, and the view would write into it; choose another name, or delete the topic"
            )),
            None => check_acyclic(spec, all).map(|()| ViewCreation::New),
        };
    };
    match Header::parse(&spec.sql)?.existing {
        _ if old.view.is_none() => taken(format!(
            "{name:?} is a stream; choose another name, or DROP STREAM first"
        )),
        Existing::Keep => Ok(ViewCreation::Exists),
        Existing::Refuse => taken(format!(
            "the materialized view {name:?} already exists; write CREATE OR REPLACE MATERIALIZED VIEW to give it this query"
        )),
        Existing::Replace => {
            check_acyclic(spec, all).map(|()| crate::both::view::replace::compare(old, spec))
        }
    }
}

/// Refuses an action such as "be dropped" for a view that other deployments read. `readers` contains
/// names such as `function "enrich"`.
///
/// # Errors
/// There is a reader.
pub fn refuse_if_read(view: &str, action: &str, readers: &[String]) -> Result<(), Error> {
    if readers.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "the materialized view {view:?} can't {action}, because it is read by the {}; drop every reader first, or create a view with another name",
        readers.join(" and the ")
    );
    Err(Error::AlreadyExists { reason })
}

fn check_acyclic(spec: &StreamSpec, all: &[StreamSpec]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let mut open = Vec::from_iter(spec.inputs());
    while let Some(topic) = open.pop() {
        if *topic == spec.output {
            let reason = format!(
                "the view {topic:?} would read its own results through other views or streams"
            );
            return Err(Error::Invalid { reason });
        }
        if seen.insert(topic) {
            open.extend(
                all.iter()
                    .filter(|writer| writer.output == *topic)
                    .flat_map(StreamSpec::inputs),
            );
        }
    }
    Ok(())
}

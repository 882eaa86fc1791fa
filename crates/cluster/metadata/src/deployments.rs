//! Storage of deployments. This module only checks generations, room and references to functions.
//! The content belongs to the kind of deployment.

mod content;

pub use content::Content;

use crate::record::DeploymentRecord;
use crate::{Decision, DeploymentKey, Error, Image, Record, admission, functions, links, owners};
use millstream_upgrade::spec;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Maximum size of a deployment in bytes. Larger content belongs in a topic.
pub const VALUE_LEN_MAX: usize = 1 << 20;

/// Maximum depth of the JSON of a deployment. The parser of the log stops at 128 levels, which
/// include those of the record.
pub const DEPTH_MAX: usize = 100;

/// Kind under which the metadata stores the views of `CREATE VIEW`. They have no tasks.
pub const SAVED_VIEW: &str = "sql-view";

/// Kind under which the metadata stores the signatures of `CREATE FUNCTION`.
pub const SQL_FUNCTION: &str = "sql-function";

/// Returns whether the deployments of a kind run on a node. The others are only stored.
#[must_use]
pub fn has_tasks(kind: &str) -> bool {
    ![SAVED_VIEW, SQL_FUNCTION].contains(&kind) && !kind.starts_with(DOCUMENT_PREFIX)
}

/// Prefix of the kinds that are named settings without tasks, such as connections.
pub const DOCUMENT_PREFIX: &str = "document:";

/// Request to store a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Put(pub DeploymentRecord);

/// Request to delete a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub kind: String,
    pub name: String,
}

/// Stores a deployment. A new deploy must have the stored generation + 1, or 1 if there is none. A
/// change of state (pause, resume, restart) must have the stored generation and the stored `spec`.
/// Both must be based on the stored `pending` and `replay`, each change of which raises `revision`.
///
/// # Errors
/// [`Error::DeploymentConflict`] after a concurrent deploy, [`Error::InvalidRequest`] for an empty
/// kind or name or a value larger than [`VALUE_LEN_MAX`] or deeper than [`DEPTH_MAX`],
/// [`Error::NoRoom`] for a deploy that counts more bytes than are left.
pub fn put(image: &Image, record: DeploymentRecord) -> Result<Decision<()>, Error> {
    let value = record.value.to_value();
    check_limits(&record, &value).map_err(|reason| Error::InvalidRequest { reason })?;
    if record.kind == functions::KIND {
        functions::check_generation(image, &record)?;
    }
    if record.kind == SQL_FUNCTION
        && let Some(function) = value["function"].as_str()
    {
        functions::check_deployed(image, function)
            .map_err(|reason| Error::InvalidRequest { reason })?;
    }
    let stored = image.deployment(&record.kind, &record.name);
    let generation = stored.map_or(0, |stored| stored.generation);
    let is_next = record.generation.checked_sub(1) == Some(generation);
    let previous = stored.map(|stored| stored.value.to_value());
    // The writer may have read the spec before a new feature level has converted it.
    let is_same = previous.as_ref().is_some_and(|previous| {
        record.generation == generation
            && spec::convert(&record.kind, &previous["spec"])
                == spec::convert(&record.kind, &value["spec"])
    });
    if !(is_next || is_same) || !knows_pending(previous.as_ref(), &value) {
        let DeploymentRecord {
            kind,
            name,
            generation: given,
            ..
        } = record;
        return Err(Error::DeploymentConflict {
            kind,
            name,
            stored: generation,
            given,
        });
    }
    if stored.is_some_and(|stored| {
        stored.generation == record.generation && stored.value == record.value
    }) {
        return Ok(Decision::unchanged(()));
    }
    if is_next {
        let before = stored.map_or(0, |stored| stored.value.counted_bytes());
        let added = record.value.counted_bytes().saturating_sub(before);
        let subject = format!("{} {:?}", record.kind, record.name);
        admission::check_deployment(image, &subject, added)?;
    }
    let key = DeploymentKey {
        kind: record.kind.clone(),
        name: record.name.clone(),
    };
    let owner = stored
        .is_none()
        .then(|| owners::assign(image, &key, &record.value));
    let is_restart = previous.is_some_and(|previous| previous["restarts"] != value["restarts"]);
    let mut records = vec![Record::Deployment(record)];
    if is_next || is_restart {
        records.extend(owners::shards::retire(image, &key));
    }
    records.extend(owner.flatten());
    Ok(Decision::new(records, ()))
}

/// Deletes a deployment.
///
/// # Errors
/// [`Error::UnknownDeployment`], or [`Error::InvalidRequest`] for a function that is in use,
/// or [`Error::Linked`] for a link that still copies.
pub fn delete(image: &Image, kind: &str, name: &str) -> Result<Decision<()>, Error> {
    let kind = kind.to_owned();
    let name = name.to_owned();
    if image.deployment(&kind, &name).is_none() {
        return Err(Error::UnknownDeployment { kind, name });
    }
    if kind == functions::KIND {
        functions::check_unused(image, &name)?;
    }
    links::check_deletable(image, &kind, &name)?;
    let mut records = Vec::new();
    if kind == links::KIND {
        records = links::release(image, &name);
    }
    records.push(Record::RemoveDeployment { kind, name });
    Ok(Decision::new(records, ()))
}

/// Returns a deployment in its present form, with the same generation. Returns `None` if it has that
/// form, or if the result would exceed the limits of [`put`].
pub(crate) fn converted(stored: &DeploymentRecord) -> Option<DeploymentRecord> {
    let value = spec::convert_stored(&stored.kind, &stored.value.to_value())?;
    let next = DeploymentRecord {
        value: value.clone().into(),
        ..stored.clone()
    };
    check_limits(&next, &value).is_ok().then_some(next)
}

/// Returns whether the writer of `next` has seen the last command begin or end. Otherwise it could
/// erase an unfinished command, or bring back a finished one.
fn knows_pending(stored: Option<&Value>, next: &Value) -> bool {
    let stored = stored.unwrap_or(&Value::Null);
    let revision = |value: &Value| value["revision"].as_u64().unwrap_or(0);
    let differs = |field: &str| stored[field] != next[field];
    let is_changed = !stored.is_null() && (differs("pending") || differs("replay"));
    revision(next) == revision(stored) + u64::from(is_changed)
}

fn check_limits(record: &DeploymentRecord, value: &Value) -> Result<(), String> {
    let DeploymentRecord { kind, name, .. } = record;
    if kind.is_empty() || name.is_empty() {
        return Err("a deployment must have a kind and a name".into());
    }
    let len = record.value.text().len();
    if len > VALUE_LEN_MAX {
        return Err(format!(
            "{kind} {name:?} has {len} bytes; at most {VALUE_LEN_MAX} are allowed"
        ));
    }
    let levels = depth(value);
    if levels > DEPTH_MAX {
        return Err(format!(
            "{kind} {name:?} has {levels} levels of nested JSON; at most {DEPTH_MAX} are allowed"
        ));
    }
    Ok(())
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

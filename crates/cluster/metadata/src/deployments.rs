//! Storage of deployments. This module only checks generations and references to functions. The
//! content belongs to the kind of deployment.

use crate::record::DeploymentRecord;
use crate::{Decision, DeploymentKey, Error, Image, Record, functions, owners};
use serde::{Deserialize, Serialize};

/// Maximum size of a deployment in bytes. Larger content belongs in a topic.
pub const VALUE_LEN_MAX: usize = 1 << 20;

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
///
/// # Errors
/// [`Error::DeploymentConflict`] after a concurrent deploy, [`Error::InvalidRequest`] for an empty
/// kind or name or a value larger than [`VALUE_LEN_MAX`].
pub fn put(image: &Image, record: DeploymentRecord) -> Result<Decision<()>, Error> {
    if record.kind.is_empty() || record.name.is_empty() {
        return Err(Error::InvalidRequest {
            reason: "a deployment must have a kind and a name".into(),
        });
    }
    let len = record.value.to_string().len();
    if len > VALUE_LEN_MAX {
        let reason = format!(
            "{} {:?} has {len} bytes; at most {VALUE_LEN_MAX} are allowed",
            record.kind, record.name
        );
        return Err(Error::InvalidRequest { reason });
    }
    if record.kind == functions::KIND {
        functions::check_generation(image, &record)?;
    }
    if record.kind == SQL_FUNCTION {
        let function = record.value["function"].as_str().unwrap_or_default();
        functions::check_deployed(image, function)
            .map_err(|reason| Error::InvalidRequest { reason })?;
    }
    let stored = image.deployment(&record.kind, &record.name);
    let generation = stored.map_or(0, |stored| stored.generation);
    let is_next = record.generation.checked_sub(1) == Some(generation);
    let is_same = stored.is_some_and(|stored| {
        record.generation == generation && stored.value["spec"] == record.value["spec"]
    });
    if !is_next && !is_same {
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
    let key = DeploymentKey {
        kind: record.kind.clone(),
        name: record.name.clone(),
    };
    let owner = stored
        .is_none()
        .then(|| owners::assign(image, &key, &record.value));
    let is_restart =
        stored.is_some_and(|stored| stored.value["restarts"] != record.value["restarts"]);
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
/// [`Error::UnknownDeployment`], or [`Error::InvalidRequest`] for a function that is in use.
pub fn delete(image: &Image, kind: &str, name: &str) -> Result<Decision<()>, Error> {
    let kind = kind.to_owned();
    let name = name.to_owned();
    if image.deployment(&kind, &name).is_none() {
        return Err(Error::UnknownDeployment { kind, name });
    }
    if kind == functions::KIND {
        functions::check_unused(image, &name)?;
    }
    Ok(Decision::new(
        vec![Record::RemoveDeployment { kind, name }],
        (),
    ))
}

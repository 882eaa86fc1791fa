//! Modes of the registry, and the import of schemas with the ids and versions of another registry.

use super::{Registered, check_content, deleted, next_version, version_record};
use crate::{Decision, Error, Image, Record, Schema, links};
use serde::{Deserialize, Serialize};

/// Highest id of an import. It leaves room for new schemas.
const ID_MAX: i32 = 2_000_000_000;

/// Mode of a subject or of the registry, under Confluent's names. Stored: never rename.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    /// The registry assigns ids.
    #[default]
    ReadWrite,
    /// No version is registered or deleted.
    ReadOnly,
    /// Each registration brings its id.
    Import,
}

/// Request to set or remove a mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMode {
    /// Subject, or `None` for the global mode.
    pub subject: Option<String>,
    pub mode: Option<Mode>,
    /// Allows [`Mode::Import`] although schemas exist.
    pub force: bool,
}

/// Request to store a version of another registry. Compatibility is not checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub subject: String,
    /// Schema, already validated by the caller.
    pub schema: Schema,
    pub id: i32,
    /// Version, or `None` for the next one.
    pub version: Option<i32>,
    /// Stores the version as soft-deleted.
    pub deleted: bool,
    /// Imports in every mode.
    pub force: bool,
    /// Link that imports the version. The subject is then read-only for others.
    pub link: Option<String>,
}

/// Returns the mode that applies to a subject, or the global one.
#[must_use]
pub fn mode(image: &Image, subject: Option<&str>) -> Mode {
    let own = image.schema_mode(subject);
    own.or_else(|| image.schema_mode(None)).unwrap_or_default()
}

/// Sets or removes a mode.
///
/// # Errors
/// [`Error::SchemaNotPermitted`].
pub fn set_mode(image: &Image, request: &SetMode) -> Result<Decision<()>, Error> {
    let subject = request.subject.as_deref();
    if image.schema_mode(subject) == request.mode {
        return Ok(Decision::unchanged(()));
    }
    let has_schemas = image.subjects().iter().any(|(name, stored)| {
        subject.is_none_or(|subject| subject == &**name) && stored.latest().is_some()
    });
    if request.mode == Some(Mode::Import) && has_schemas && !request.force {
        return Err(not_permitted(
            "schemas exist already, and imported ones may conflict with them; add ?force=true to set the mode IMPORT",
        ));
    }
    let record = Record::SchemaMode {
        subject: request.subject.clone(),
        mode: request.mode,
    };
    Ok(Decision::new(vec![record], ()))
}

/// Stores a version with its id. A repeated import changes nothing.
///
/// # Errors
/// [`Error::SchemaNotPermitted`] in another mode, or if the id or the version has another schema.
pub fn import(image: &Image, request: &Import) -> Result<Decision<Registered>, Error> {
    let Import {
        subject, schema, ..
    } = request;
    let id = request.id;
    if !request.force && mode(image, Some(subject)) != Mode::Import {
        return Err(not_permitted(format!(
            "the schema can't get the id {id}, because the subject {subject:?} is not in the mode IMPORT; register it without an id, or use `millstream schema import`"
        )));
    }
    check_content(image, subject, schema, true)?;
    check_id(image, request)?;
    let stored = image.subject(subject);
    let same = stored.and_then(|stored| stored.live().find(|(_, state)| state.id == id));
    let version = match request.version.or(same.map(|(version, _)| version)) {
        Some(version) => version,
        None => next_version(image, subject)?,
    };
    let registered = Registered { id, version };
    let existing = stored.and_then(|stored| stored.versions.get(&version));
    if let Some(other) = existing.filter(|state| state.id != id) {
        return Err(not_permitted(format!(
            "version {version} of {subject:?} has the id {} here, and can't get the id {id}; delete that version permanently, or import into an empty registry",
            other.id
        )));
    }
    let mut records = match &request.link {
        Some(link) => links::claim_subject(image, link, subject, id)?,
        None => Vec::new(),
    };
    if existing.is_none_or(|state| state.deleted != request.deleted) {
        if request.link.is_none() {
            links::check_subject(image, subject, false)?;
        }
        records.push(version_record(subject, schema, registered));
        records.extend(request.deleted.then(|| deleted(subject, version, false)));
    }
    Ok(Decision::new(records, registered))
}

/// Refuses a change of a subject that is in none of the `allowed` modes.
pub(super) fn check_mode(image: &Image, subject: &str, allowed: &[Mode]) -> Result<(), Error> {
    let mode = mode(image, Some(subject));
    if allowed.contains(&mode) {
        return Ok(());
    }
    Err(not_permitted(format!(
        "the subject {subject:?} is in the mode {}; an administrator can set READWRITE with `millstream schema mode`",
        format!("{mode:?}").to_uppercase()
    )))
}

fn check_id(image: &Image, Import { id, schema, .. }: &Import) -> Result<(), Error> {
    if !(1..=ID_MAX).contains(id) {
        return Err(not_permitted(format!(
            "the id is {id}: expected 1 to {ID_MAX}"
        )));
    }
    if image.schema(*id).is_none_or(|stored| **stored == *schema) {
        return Ok(());
    }
    let owner = image.subjects().iter().find_map(|(name, stored)| {
        let (version, _) = stored.versions.iter().find(|(_, state)| state.id == *id)?;
        Some(format!("version {version} of {name:?}"))
    });
    Err(not_permitted(format!(
        "the id {id} belongs to another schema here, {}, so records with this id would be misread; import into an empty registry, or delete that version permanently if no record uses it",
        owner.unwrap_or_default()
    )))
}

fn not_permitted(reason: impl Into<String>) -> Error {
    Error::SchemaNotPermitted {
        reason: reason.into(),
    }
}

//! Registration and deletion of schemas by the rules of Confluent's schema registry.
//!
//! The caller validates the schema and its compatibility, and names the latest version that it
//! checked against. If another version was registered meanwhile, the registration fails, so no
//! version skips the check.

mod guid;
mod import;

pub use self::import::{Import, Mode, SetMode, import, mode, set_mode};

use self::import::check_mode;
use crate::record::{SchemaRecord, SchemaReference};
use crate::{Decision, Error, Image, Record, Schema, Subject, links};
use serde::{Deserialize, Serialize};

/// Compatibility levels under the registry's names.
pub const COMPATIBILITY_LEVELS: &[&str] = &[
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];
/// Compatibility level if none is set.
pub const COMPATIBILITY_DEFAULT: &str = "BACKWARD";
/// Maximum length of a schema in bytes.
pub const TEXT_LEN_MAX: usize = 1 << 20;

/// Request to register a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    pub subject: String,
    /// Schema, already validated by the caller.
    pub schema: Schema,
    /// Latest version of the subject at the time of the compatibility check. `Some(None)` means
    /// that there was no version, and `None` that compatibility was not checked.
    #[serde(with = "checked_against")]
    pub checked_against: Option<Option<i32>>,
}

/// Stores the inner option in a list, because JSON has only one null.
mod checked_against {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[expect(clippy::ref_option, reason = "the signature belongs to serde")]
    pub(super) fn serialize<S: Serializer>(
        latest: &Option<Option<i32>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        latest.map(|latest| [latest]).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Option<i32>>, D::Error> {
        Ok(Option::<[Option<i32>; 1]>::deserialize(from)?.map(|[latest]| latest))
    }
}

/// Request to delete a version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteVersion {
    pub subject: String,
    /// Version, or `None` for the latest.
    pub version: Option<i32>,
    pub permanent: bool,
}

/// Request to delete all versions of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSubject {
    pub subject: String,
    pub permanent: bool,
}

/// Request to set a compatibility level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCompatibility {
    /// Subject, or `None` for the global level.
    pub subject: Option<String>,
    pub level: String,
}

/// Request to remove a compatibility level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteCompatibility {
    /// Subject, or `None` for the global level.
    pub subject: Option<String>,
}

/// Result of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// Schema id.
    pub id: i32,
    /// Version within the subject.
    pub version: i32,
}

/// Registers a schema. If the subject already has this content, its version is returned. If another
/// subject has it, its id is reused.
///
/// # Errors
/// [`Error::InvalidSchema`], [`Error::SubjectChanged`], or [`Error::UnknownSchemaVersion`] for an
/// unknown reference.
pub fn register(image: &Image, request: &Register) -> Result<Decision<Registered>, Error> {
    check_content(image, &request.subject, &request.schema, false)?;
    let subject = image.subject(&request.subject);
    let known = image.schema_id_of(&request.schema);
    let live = subject.and_then(|subject| {
        subject.live().find(|(_, version)| {
            image
                .schema(version.id)
                .is_some_and(|one| **one == request.schema)
        })
    });
    if let Some((version, state)) = live {
        return Ok(Decision::unchanged(Registered {
            id: state.id,
            version,
        }));
    }
    check_mode(image, &request.subject, &[Mode::ReadWrite])?;
    links::check_subject(image, &request.subject, false)?;
    let latest = subject
        .and_then(|subject| subject.latest())
        .map(|(version, _)| version);
    if request
        .checked_against
        .is_some_and(|checked| checked != latest)
    {
        return Err(Error::SubjectChanged {
            subject: request.subject.clone(),
            latest,
        });
    }
    let next_id = || {
        image
            .last_schema_id()
            .checked_add(1)
            .ok_or(Error::IdsExhausted {
                what: "schema ids".into(),
            })
    };
    let id = known.map_or_else(next_id, Ok)?;
    let version = next_version(image, &request.subject)?;
    let registered = Registered { id, version };
    let record = version_record(&request.subject, &request.schema, registered);
    Ok(Decision::new(vec![record], registered))
}

/// Deletes a version and returns its number. Without `version`, deletes the latest.
///
/// # Errors
/// The subject or version is unknown or referenced, or was not soft-deleted before a permanent
/// deletion.
pub fn delete_version(
    image: &Image,
    subject: &str,
    version: Option<i32>,
    permanent: bool,
) -> Result<Decision<i32>, Error> {
    let stored = find(image, subject)?;
    check_mode(image, subject, &[Mode::ReadWrite, Mode::Import])?;
    links::check_subject(image, subject, true)?;
    let latest = || {
        stored
            .latest()
            .map(|(number, _)| number)
            .ok_or_else(|| Error::UnknownSubject {
                subject: subject.to_owned(),
            })
    };
    let number = version.map_or_else(latest, Ok)?;
    let name = || subject.to_owned();
    let state = stored
        .versions
        .get(&number)
        .ok_or_else(|| Error::UnknownSchemaVersion {
            subject: name(),
            version: number,
        })?;
    match (state.deleted, permanent) {
        (true, false) => {
            return Err(Error::SchemaVersionSoftDeleted {
                subject: name(),
                version: number,
            });
        }
        (false, true) => {
            return Err(Error::SchemaVersionNotSoftDeleted {
                subject: name(),
                version: number,
            });
        }
        (true, true) | (false, false) => {}
    }
    check_unreferenced(image, subject, number)?;
    Ok(Decision::new(
        vec![deleted(subject, number, permanent)],
        number,
    ))
}

/// Deletes all versions of a subject and returns their numbers. A soft deletion skips versions that
/// are already soft-deleted.
///
/// # Errors
/// The subject is unknown, one of its versions is referenced, or not all versions were soft-deleted
/// before a permanent deletion.
pub fn delete_subject(
    image: &Image,
    subject: &str,
    permanent: bool,
) -> Result<Decision<Vec<i32>>, Error> {
    let stored = find(image, subject)?;
    check_mode(image, subject, &[Mode::ReadWrite, Mode::Import])?;
    links::check_subject(image, subject, true)?;
    let name = || subject.to_owned();
    let numbers: Vec<i32> = if permanent {
        if stored.latest().is_some() {
            return Err(Error::SubjectNotSoftDeleted { subject: name() });
        }
        stored.versions.keys().copied().collect()
    } else {
        if stored.latest().is_none() {
            return Err(Error::SubjectSoftDeleted { subject: name() });
        }
        stored.live().map(|(number, _)| number).collect()
    };
    numbers
        .iter()
        .try_for_each(|number| check_unreferenced(image, subject, *number))?;
    let versions = numbers
        .iter()
        .map(|number| deleted(subject, *number, permanent));
    let own_level = image.subject_compatibility(subject).filter(|_| permanent);
    let level = own_level.map(|_| Record::SchemaCompatibility {
        subject: Some(name()),
        level: None,
    });
    Ok(Decision::new(versions.chain(level).collect(), numbers))
}

/// Sets the compatibility level of a subject, or the global level.
///
/// # Errors
/// [`Error::InvalidCompatibility`].
pub fn set_compatibility(
    image: &Image,
    subject: Option<&str>,
    level: &str,
) -> Result<Decision<()>, Error> {
    if !COMPATIBILITY_LEVELS.contains(&level) {
        let expected = COMPATIBILITY_LEVELS.join(", ");
        return Err(Error::InvalidCompatibility {
            level: level.to_owned(),
            expected,
        });
    }
    let stored = subject.map_or(image.compatibility(), |subject| {
        image.subject_compatibility(subject)
    });
    if stored == Some(level) {
        return Ok(Decision::unchanged(()));
    }
    Ok(Decision::new(vec![compatibility(subject, Some(level))], ()))
}

/// Removes the compatibility level of a subject, or the global level. Returns the removed level.
///
/// # Errors
/// [`Error::NoSubjectCompatibility`].
pub fn delete_compatibility(
    image: &Image,
    subject: Option<&str>,
) -> Result<Decision<Option<String>>, Error> {
    let stored = subject.map_or(image.compatibility(), |subject| {
        image.subject_compatibility(subject)
    });
    match (stored, subject) {
        (Some(level), _) => Ok(Decision::new(
            vec![compatibility(subject, None)],
            Some(level.to_owned()),
        )),
        (None, Some(subject)) => Err(Error::NoSubjectCompatibility {
            subject: subject.to_owned(),
        }),
        (None, None) => Ok(Decision::unchanged(None)),
    }
}

fn compatibility(subject: Option<&str>, level: Option<&str>) -> Record {
    Record::SchemaCompatibility {
        subject: subject.map(str::to_owned),
        level: level.map(str::to_owned),
    }
}

/// Returns the number of a subject's next version. Soft-deleted versions keep their numbers.
fn next_version(image: &Image, subject: &str) -> Result<i32, Error> {
    let newest = image
        .subject(subject)
        .and_then(|subject| subject.versions.keys().next_back().copied())
        .unwrap_or(0);
    newest.checked_add(1).ok_or(Error::IdsExhausted {
        what: "schema versions".into(),
    })
}

fn version_record(subject: &str, schema: &Schema, registered: Registered) -> Record {
    Record::Schema(SchemaRecord {
        subject: subject.to_owned(),
        version: registered.version,
        id: registered.id,
        schema_type: schema.schema_type,
        text: schema.text.clone(),
        references: schema.references.clone(),
    })
}

fn deleted(subject: &str, version: i32, permanent: bool) -> Record {
    Record::SchemaDeleted {
        subject: subject.to_owned(),
        version,
        permanent,
    }
}

fn find<'a>(image: &'a Image, subject: &str) -> Result<&'a Subject, Error> {
    image
        .subject(subject)
        .map(|shared| &**shared)
        .ok_or_else(|| Error::UnknownSubject {
            subject: subject.to_owned(),
        })
}

/// Checks a new version. An imported one may reference soft-deleted versions.
fn check_content(
    image: &Image,
    subject: &str,
    schema: &Schema,
    is_import: bool,
) -> Result<(), Error> {
    let refuse = |reason: String| {
        Err(Error::InvalidSchema {
            subject: subject.to_owned(),
            reason,
        })
    };
    if subject.is_empty() {
        return refuse("the subject's name is empty".into());
    }
    if schema.text.len() > TEXT_LEN_MAX {
        return refuse(format!(
            "it has {} bytes; at most {TEXT_LEN_MAX} are allowed",
            schema.text.len()
        ));
    }
    for SchemaReference {
        subject, version, ..
    } in &schema.references
    {
        let live = image
            .subject(subject)
            .and_then(|stored| stored.versions.get(version))
            .is_some_and(|state| is_import || !state.deleted);
        if !live {
            return Err(Error::UnknownSchemaVersion {
                subject: subject.clone(),
                version: *version,
            });
        }
    }
    Ok(())
}

fn check_unreferenced(image: &Image, subject: &str, version: i32) -> Result<(), Error> {
    let refers = |id: i32| {
        let references = image
            .schema(id)
            .map(|schema| schema.references.as_slice())
            .unwrap_or_default();
        references
            .iter()
            .any(|reference| reference.subject == subject && reference.version == version)
    };
    let referrer = image.subjects().iter().find_map(|(name, stored)| {
        let number = stored.live().find(|(_, state)| refers(state.id))?.0;
        Some(format!("version {number} of {name:?}"))
    });
    match referrer {
        Some(by) => Err(Error::SchemaReferenced {
            subject: subject.to_owned(),
            version,
            by,
        }),
        None => Ok(()),
    }
}

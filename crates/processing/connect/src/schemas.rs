//! Port to the schema registry, for sources that know the types of their records.

use async_trait::async_trait;
use millstream_schema::{Compatibility, Level, MemorySchemas, Schema, SchemaLookup, SchemaType};
use millstream_task::OperatorError;
use millstream_types::ErrorKind;

/// Port to the schema registry, through which a source registers the schemas of its records.
#[async_trait]
pub trait SchemaRegistry: SchemaLookup {
    /// Makes a schema the latest version of `subject`, and returns its id.
    ///
    /// # Errors
    /// `Invalid` if the schema is malformed or violates the subject's compatibility level.
    async fn register(
        &self,
        subject: &str,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<i32, OperatorError>;
}

/// A subject of the registry as it is now.
pub struct Subject<'a> {
    /// Name of the subject.
    pub name: &'a str,
    /// Compatibility level that applies to it.
    pub level: Level,
    /// Number of the latest version that is not deleted.
    pub latest: Option<i32>,
}

/// Change of a subject that [`SchemaRegistry::register`] must make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Registration {
    /// None: the schema has this id.
    Keep(i32),
    /// The schema becomes a new version.
    Add,
    /// The schema is this earlier version, which is deleted and added again. Otherwise SQL, which
    /// reads the latest version, would miss a column that was dropped and added again.
    Move(i32),
}

impl Subject<'_> {
    /// Decides how to register a schema.
    ///
    /// # Errors
    /// See [`SchemaRegistry::register`].
    pub fn registration(
        &self,
        lookup: &dyn SchemaLookup,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<Registration, OperatorError> {
        let Self { name, level, .. } = self;
        let schema = Schema::parse(schema_type, text, &[], lookup)
            .map_err(|error| malformed(name, &error))?;
        let compatibility = Compatibility::check_in(*level, &schema, name, lookup);
        match schema.versions_in(name, lookup).next_back() {
            // A source that repeats changes after a crash may need a schema that it has outgrown.
            Some((version, id))
                if Some(version) == self.latest || !compatibility.is_compatible() =>
            {
                Ok(Registration::Keep(id))
            }
            Some((version, _)) => Ok(Registration::Move(version)),
            None if compatibility.is_compatible() => Ok(Registration::Add),
            None => {
                let message = format!(
                    "the schema registry refuses the new schema of subject {name:?}, whose compatibility is {level}: {}. To accept it, although readers may then fail on older records, run `millstream schema delete {name}`",
                    compatibility.conflicts.join("; ")
                );
                Err(OperatorError::new(ErrorKind::Invalid, message))
            }
        }
    }
}

#[async_trait]
impl SchemaRegistry for MemorySchemas {
    async fn register(
        &self,
        name: &str,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<i32, OperatorError> {
        let subject = Subject {
            name,
            level: Level::default(),
            latest: self.latest(name).map(|latest| latest.version),
        };
        match subject.registration(self, schema_type, text)? {
            Registration::Keep(id) => return Ok(id),
            Registration::Move(version) => self.delete_version(name, version),
            Registration::Add => {}
        }
        let registered = Self::register(self, name, schema_type, text, &[]);
        Ok(registered.map_err(|error| malformed(name, &error))?.id)
    }
}

fn malformed(subject: &str, error: &millstream_schema::Error) -> OperatorError {
    let message = format!("the schema for subject {subject:?} is not valid: {error}");
    OperatorError::new(ErrorKind::Invalid, message)
}

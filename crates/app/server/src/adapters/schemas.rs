//! The schema registry, stored in the metadata log. Tables read it, and the HTTP API and
//! sources change it.

use async_trait::async_trait;
use millstream_connect::{OperatorError, Registration, SchemaRegistry, Subject};
use millstream_metadata::schemas::{
    COMPATIBILITY_DEFAULT, DeleteCompatibility, DeleteSubject, DeleteVersion, Import, Register,
    Registered as RegisteredVersion, SetCompatibility, SetMode,
};
use millstream_metadata::{
    Command, Error as MetadataError, Image, Schema as StoredSchema, SchemaReference,
    SchemaType as StoredType,
};
use millstream_operations::{Schemas, SchemasError};
use millstream_quorum::{Error as QuorumError, Handle as Quorum};
use millstream_schema::{
    Error as SchemaError, LatestIds, Level, Reference, Registered, Registry, Schema, SchemaLookup,
    SchemaType, key_subject, value_subject,
};
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Number of new fingerprints after which those of deleted schemas are forgotten.
const PRUNE_INTERVAL: usize = 1024;

/// Schema registry of the cluster.
#[derive(Clone)]
pub struct QuorumSchemas(pub Quorum);

fn registered(image: &Image, subject: &str, version: i32, id: i32) -> Option<Registered> {
    let content = image.schema(id)?;
    let references = content.references.iter();
    Some(Registered {
        id,
        version,
        subject: subject.to_owned(),
        schema_type: match content.schema_type {
            StoredType::Avro => SchemaType::Avro,
            StoredType::Json => SchemaType::Json,
            StoredType::Protobuf => SchemaType::Protobuf,
        },
        text: content.text.clone(),
        references: references
            .map(|one| Reference {
                name: one.name.clone(),
                subject: one.subject.clone(),
                version: one.version,
            })
            .collect(),
    })
}

#[async_trait]
impl SchemaLookup for QuorumSchemas {
    async fn changed(&self, topic: &str, known: LatestIds) {
        let subjects = [key_subject(topic), value_subject(topic)];
        let mut images = self.0.watch();
        let changed = images.wait_for(|image| {
            let id = |name: &String| Some(image.subject(name)?.latest()?.1.id);
            subjects.each_ref().map(id) != known
        });
        if changed.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn latest(&self, subject: &str) -> Option<Registered> {
        self.now().latest(subject)
    }

    fn id_of_guid(&self, guid: millstream_schema::Guid) -> Option<i32> {
        self.now().id_of_guid(guid)
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        self.now().by_id(id)
    }

    fn fingerprint(&self, id: i32) -> Option<Arc<str>> {
        self.now().fingerprint(id)
    }

    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)> {
        self.now().version_ids(subject)
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        self.now().by_version(subject, version)
    }

    fn topic_options(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        self.now().topic_options(topic)
    }
}

/// The schemas of one image.
pub struct ImageSchemas(pub Arc<Image>);

impl SchemaLookup for ImageSchemas {
    fn latest(&self, subject: &str) -> Option<Registered> {
        let image = &self.0;
        let (version, state) = image.subject(subject)?.latest()?;
        registered(image, subject, version, state.id)
    }

    fn id_of_guid(&self, guid: millstream_schema::Guid) -> Option<i32> {
        self.0.schema_id_of_guid(guid)
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        let image = &self.0;
        image.schema(id)?;
        let find = |(name, stored): (&Arc<str>, &Arc<millstream_metadata::Subject>)| {
            let version = stored
                .versions
                .iter()
                .find(|(_, state)| state.id == id)
                .map(|(version, _)| *version)?;
            registered(image, name, version, id)
        };
        image.subjects().iter().find_map(find)
    }

    fn fingerprint(&self, id: i32) -> Option<Arc<str>> {
        /// Fingerprints by the address of their schema, because an import can give an id to another
        /// one. The weak pointer keeps the address from being used again.
        type Known = BTreeMap<usize, (Weak<StoredSchema>, Arc<str>)>;
        static KNOWN: Mutex<Known> = Mutex::new(BTreeMap::new());
        let stored = self.0.schema(id)?;
        let address = Arc::as_ptr(stored).addr();
        if let Some((_, fingerprint)) = KNOWN.lock().get(&address) {
            return Some(fingerprint.clone());
        }
        let schema = Schema::of(&registered(&self.0, "", 0, id)?, self).ok()?;
        let fingerprint = Arc::<str>::from(schema.fingerprint());
        let mut known = KNOWN.lock();
        if known.len().is_multiple_of(PRUNE_INTERVAL) {
            known.retain(|_, (schema, _)| schema.strong_count() > 0);
        }
        known.insert(address, (Arc::downgrade(stored), fingerprint.clone()));
        Some(fingerprint)
    }

    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)> {
        let image = &self.0;
        let live = image
            .subject(subject)
            .into_iter()
            .flat_map(|stored| stored.live());
        live.map(|(version, state)| (version, state.id)).collect()
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        let image = &self.0;
        let id = image.subject(subject)?.versions.get(&version)?.id;
        registered(image, subject, version, id)
    }

    fn topic_options(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        let topic = self.0.topic_named(topic);
        Some(topic.map(|it| it.overrides.clone()).unwrap_or_default())
    }
}

impl QuorumSchemas {
    fn now(&self) -> ImageSchemas {
        ImageSchemas(self.0.image())
    }

    async fn ask<C: Command>(&self, command: C) -> Result<C::Answer, SchemasError> {
        self.0.ask(command).await.map_err(|error| match error {
            QuorumError::Refused(error) => SchemasError::Metadata(error),
            other => SchemasError::Other(Error::new(other.kind(), other.to_string())),
        })
    }
}

#[async_trait]
impl SchemaRegistry for QuorumSchemas {
    async fn register(
        &self,
        name: &str,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<i32, OperatorError> {
        let now = self.now();
        let subject = subject(&now.0, name);
        let failed = |error| registration_error(name, error);
        match subject.registration(&now, schema_type, text)? {
            Registration::Keep(id) => return Ok(id),
            Registration::Move(version) => {
                let deleted = self.delete_version(name, Some(version), false).await;
                deleted.map_err(failed)?;
            }
            Registration::Add => {}
        }
        let schema = stored(schema_type, text, &[]);
        let request = Register {
            subject: name.to_owned(),
            schema,
            checked_against: Some(subject.latest),
        };
        Ok(self.ask(request).await.map_err(failed)?.id)
    }
}

#[async_trait]
impl Registry for QuorumSchemas {
    fn level(&self, subject: &str) -> Level {
        level(&self.0.image(), subject)
    }

    fn subjects(&self) -> Vec<String> {
        let image = self.0.image();
        Vec::from_iter(image.subjects().keys().map(ToString::to_string))
    }

    async fn catch_up(&self) -> Result<(), SchemaError> {
        self.0
            .catch_up()
            .await
            .map_err(|reason| SchemaError::Registry {
                kind: ErrorKind::Unavailable,
                message: format!("the schema registry is not available: {reason}"),
            })
    }

    async fn append(
        &self,
        subject: &str,
        schema: &Schema,
        references: &[Reference],
        latest: Option<i32>,
    ) -> Result<i32, SchemaError> {
        let request = Register {
            subject: subject.to_owned(),
            schema: stored(schema.schema_type(), schema.text(), references),
            checked_against: Some(latest),
        };
        let registered = self.ask(request).await.map_err(|error| {
            let error = registration_error(subject, error);
            SchemaError::Registry {
                kind: error.kind,
                message: error.message,
            }
        })?;
        Ok(registered.id)
    }
}

fn stored(schema_type: SchemaType, text: &str, references: &[Reference]) -> StoredSchema {
    StoredSchema {
        schema_type: match schema_type {
            SchemaType::Avro => StoredType::Avro,
            SchemaType::Json => StoredType::Json,
            SchemaType::Protobuf => StoredType::Protobuf,
        },
        text: text.to_owned(),
        references: Vec::from_iter(references.iter().map(|one| SchemaReference {
            name: one.name.clone(),
            subject: one.subject.clone(),
            version: one.version,
        })),
    }
}

fn level(image: &Image, subject: &str) -> Level {
    let level = image
        .subject_compatibility(subject)
        .or_else(|| image.compatibility())
        .unwrap_or(COMPATIBILITY_DEFAULT);
    level.parse().unwrap_or_default()
}

fn subject<'a>(image: &Image, name: &'a str) -> Subject<'a> {
    let latest = image.subject(name).and_then(|stored| stored.latest());
    Subject {
        name,
        level: level(image, name),
        latest: latest.map(|(version, _)| version),
    }
}

fn registration_error(subject: &str, error: SchemasError) -> OperatorError {
    let (kind, reason) = match error {
        // The next attempt checks the schema against the new version.
        SchemasError::Metadata(error @ MetadataError::SubjectChanged { .. }) => {
            (ErrorKind::Unavailable, error.to_string())
        }
        SchemasError::Metadata(error) => (error.kind(), error.to_string()),
        SchemasError::Other(error) => (error.kind, error.message),
    };
    let message = format!("could not register a schema for subject {subject:?}: {reason}");
    OperatorError::new(kind, message)
}

#[async_trait]
impl Schemas for QuorumSchemas {
    fn image(&self) -> Arc<Image> {
        self.0.image()
    }

    async fn register(&self, request: Register) -> Result<RegisteredVersion, SchemasError> {
        self.ask(request).await
    }

    async fn import(&self, request: Import) -> Result<RegisteredVersion, SchemasError> {
        self.ask(request).await
    }

    async fn set_mode(&self, request: SetMode) -> Result<(), SchemasError> {
        self.ask(request).await
    }

    async fn delete_version(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<i32, SchemasError> {
        self.ask(DeleteVersion {
            subject: subject.to_owned(),
            version,
            permanent,
        })
        .await
    }

    async fn delete_subject(
        &self,
        subject: &str,
        permanent: bool,
    ) -> Result<Vec<i32>, SchemasError> {
        self.ask(DeleteSubject {
            subject: subject.to_owned(),
            permanent,
        })
        .await
    }

    async fn set_compatibility(
        &self,
        subject: Option<&str>,
        level: &str,
    ) -> Result<(), SchemasError> {
        self.ask(SetCompatibility {
            subject: subject.map(str::to_owned),
            level: level.to_owned(),
        })
        .await
    }

    async fn delete_compatibility(
        &self,
        subject: Option<&str>,
    ) -> Result<Option<String>, SchemasError> {
        self.ask(DeleteCompatibility {
            subject: subject.map(str::to_owned),
        })
        .await
    }
}

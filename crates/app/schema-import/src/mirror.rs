//! Keeps the registry of this cluster equal to that of a link's source.
//!
//! A producer registers a schema before it uses its id. The link likewise imports the schemas of a
//! batch before it appends the batch, so no reader has to wait for one.

use crate::source::{Source, Version, VersionKey};
use millstream_metadata::schemas::Import;
use millstream_metadata::{Schema as StoredSchema, SchemaReference, SchemaType as StoredType};
use millstream_operations::{Schemas, SchemasError};
use millstream_record::{Batch, Limits};
use millstream_runtime::Runtime;
use millstream_schema::{Schema, SchemaLookup, SchemaType, wire};
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Unknown ids of one append that the source is asked for. Binary data can look like any id.
const LOOKUPS_MAX: usize = 8;
/// Size of [`Ids::absent`] at which it starts again.
const ABSENT_MAX: usize = 10_000;

/// The copy of a registry.
pub struct Mirror {
    link: String,
    source: Source,
    schemas: Arc<dyn Schemas>,
    lookup: Arc<dyn SchemaLookup>,
    /// Versions that need not be read again. The lock is held during a round.
    imported: tokio::sync::Mutex<BTreeSet<VersionKey>>,
    ids: Mutex<Ids>,
}

/// Result of a round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Number of subjects in the source.
    pub subjects: usize,
    /// One sentence for each version or level that was not imported.
    pub refusals: Vec<String>,
}

#[derive(Default)]
struct Ids {
    /// Ids of the source for which an import has been tried.
    seen: BTreeSet<i32>,
    /// Ids that belong to other schemas here, with the refusal.
    conflicts: BTreeMap<i32, String>,
    /// Ids in the records of a topic that the source lacked since the last round.
    absent: BTreeSet<(String, i32)>,
}

impl Mirror {
    #[must_use]
    pub fn new(
        link: &str,
        source: Source,
        schemas: Arc<dyn Schemas>,
        lookup: Arc<dyn SchemaLookup>,
    ) -> Self {
        Self {
            link: link.to_owned(),
            source,
            schemas,
            lookup,
            imported: tokio::sync::Mutex::default(),
            ids: Mutex::default(),
        }
    }

    /// Imports the versions that are new or deleted in the source, and its compatibility levels.
    ///
    /// # Errors
    /// One of the two registries is unavailable.
    pub async fn round(&self) -> Result<Report, Error> {
        let (subjects, mut refusals) = self.import_versions().await?;
        for (subject, level) in self.source.levels(&subjects).await? {
            let subject = subject.as_deref();
            let image = self.schemas.image();
            let own = subject.map_or(image.compatibility(), |one| {
                image.subject_compatibility(one)
            });
            if own != Some(level.as_str()) {
                let set = self.schemas.set_compatibility(subject, &level).await;
                refusals.extend(refusal(set)?);
            }
        }
        Ok(Report {
            subjects: subjects.len(),
            refusals,
        })
    }

    /// Imports the schemas that the keys and values of `batches` name. It decompresses them.
    ///
    /// # Errors
    /// A registry is unavailable, or an id belongs to another schema here. The batches must not be
    /// appended then.
    pub async fn prepare(
        &self,
        topic: &str,
        batches: &[Batch],
        runtime: &Runtime,
    ) -> Result<(), Error> {
        let batches = batches.to_vec();
        let used = runtime
            .compute
            .run(async move { schema_ids(&batches) })
            .await;
        let used = used.map_err(|lost| Error::new(ErrorKind::Unavailable, lost.to_string()))?;
        let unknown = self.ids.lock().unknown(topic, &used);
        for id in unknown {
            if self.has_seen(id) {
                continue;
            }
            if self.source.has_id(id).await? {
                self.import_id(id).await?;
            } else {
                self.ids.lock().note_absent(topic, id);
            }
        }
        let ids = self.ids.lock();
        match used.iter().find_map(|id| ids.conflicts.get(id)) {
            Some(reason) => Err(Error::new(ErrorKind::Conflict, reason.clone())),
            None => Ok(()),
        }
    }

    fn has_seen(&self, id: i32) -> bool {
        self.ids.lock().seen.contains(&id)
    }

    async fn import_id(&self, id: i32) -> Result<(), Error> {
        self.import_versions().await?;
        if !self.has_seen(id) {
            // The source has deleted a version permanently, and given its number to this schema.
            self.imported.lock().await.clear();
            self.import_versions().await?;
            self.ids.lock().seen.insert(id);
        }
        Ok(())
    }

    /// Returns the subjects of the source, and the refusals.
    async fn import_versions(&self) -> Result<(Vec<String>, Vec<String>), Error> {
        let mut imported = self.imported.lock().await;
        self.ids.lock().absent.clear();
        let subjects = self.source.subjects().await?;
        let versions = self.source.versions_except(&subjects, &imported).await?;
        let mut refusals = Vec::new();
        for version in versions {
            let (refused, is_conflict) = self.import(&version).await?;
            let Version {
                subject,
                version,
                id,
                deleted,
                ..
            } = version;
            let mut ids = self.ids.lock();
            ids.seen.insert(id);
            ids.conflicts.remove(&id);
            if let Some(reason) = refused {
                let reason = format!("version {version} of {subject:?} was not imported: {reason}");
                ids.conflicts
                    .extend(is_conflict.then(|| (id, reason.clone())));
                refusals.push(reason);
            } else {
                imported.remove(&(subject.clone(), version, !deleted));
                imported.insert((subject, version, deleted));
            }
        }
        Ok((subjects, refusals))
    }

    /// Returns the reason of a refusal, and whether the id belongs to another schema here.
    async fn import(&self, version: &Version) -> Result<(Option<String>, bool), Error> {
        let known = self.schemas.image().schema(version.id).cloned();
        let schema = match self.parse(version) {
            Ok(schema) => schema,
            Err(reason) => return Ok((Some(reason), known.is_some())),
        };
        let own = self.lookup.by_id(version.id);
        let own = own.and_then(|own| Schema::of(&own, &*self.lookup).ok());
        let is_same = own.is_some_and(|own| own.fingerprint() == schema.fingerprint());
        let request = Import {
            subject: version.subject.clone(),
            schema: match &known {
                Some(known) if is_same => StoredSchema::clone(known),
                _ => stored(&schema, version),
            },
            id: version.id,
            version: Some(version.version),
            deleted: version.deleted,
            force: true,
            link: Some(self.link.clone()),
        };
        let refused = refusal(self.schemas.import(request).await)?;
        Ok((refused, known.is_some() && !is_same))
    }

    fn parse(&self, version: &Version) -> Result<Schema, String> {
        let rules = version.content.get("ruleSet").and_then(Value::as_object);
        let mut lists = rules.into_iter().flat_map(|set| set.values());
        if lists.any(|rules| rules.as_array().is_some_and(|rules| !rules.is_empty())) {
            return Err(
                "the registry does not store rules (ruleSet), so clients would not apply them"
                    .to_owned(),
            );
        }
        let field = |name: &str| version.content.get(name).and_then(Value::as_str);
        let references = version.references.as_deref().unwrap_or_default();
        let text = field("schema").unwrap_or_default();
        let kind = field("schemaType").unwrap_or("AVRO").parse::<SchemaType>();
        kind.and_then(|kind| Schema::parse(kind, text, references, &*self.lookup))
            .map_err(|error| error.to_string())
    }
}

impl Ids {
    /// Returns the ids to ask for. A new id is most likely close to the last one.
    fn unknown(&self, topic: &str, used: &BTreeSet<i32>) -> Vec<i32> {
        let mut unknown: Vec<i32> = used.difference(&self.seen).copied().collect();
        unknown.retain(|id| !self.absent.contains(&(topic.to_owned(), *id)));
        let last = self.seen.last().copied().unwrap_or(0);
        unknown.sort_by_key(|id| id.abs_diff(last));
        unknown.truncate(LOOKUPS_MAX);
        unknown
    }

    fn note_absent(&mut self, topic: &str, id: i32) {
        if self.absent.len() >= ABSENT_MAX {
            self.absent.clear();
        }
        self.absent.insert((topic.to_owned(), id));
    }
}

fn schema_ids(batches: &[Batch]) -> BTreeSet<i32> {
    let mut ids = BTreeSet::new();
    for batch in batches {
        // Readers report records that can't be parsed.
        let _ = batch.for_each_record(&Limits::default(), |record| {
            let parts = [record.key, record.value].into_iter().flatten();
            ids.extend(parts.filter_map(|part| wire::split(part).id.filter(|id| *id > 0)));
        });
    }
    ids
}

/// Separates the reason of a refusal from an error after which the round must be repeated.
fn refusal<T>(outcome: Result<T, SchemasError>) -> Result<Option<String>, Error> {
    match outcome {
        Ok(_) => Ok(None),
        Err(SchemasError::Metadata(error)) => Ok(Some(error.to_string())),
        Err(SchemasError::Other(error)) => Err(error),
    }
}

fn stored(schema: &Schema, version: &Version) -> StoredSchema {
    let references = version.references.iter().flatten();
    StoredSchema {
        schema_type: match schema.schema_type() {
            SchemaType::Avro => StoredType::Avro,
            SchemaType::Json => StoredType::Json,
            SchemaType::Protobuf => StoredType::Protobuf,
        },
        text: schema.text().to_owned(),
        references: Vec::from_iter(references.map(|one| SchemaReference {
            name: one.name.clone(),
            subject: one.subject.clone(),
            version: one.version,
        })),
    }
}

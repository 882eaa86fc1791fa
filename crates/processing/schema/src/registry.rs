//! Port to the registry for deployments that register the schemas of their outputs.

use crate::{
    Compatibility, Error, Level, MemorySchemas, Reference, Schema, SchemaLookup, value_subject,
};
use async_trait::async_trait;
use std::collections::BTreeSet;

/// The registry, with the right to add versions.
#[async_trait]
pub trait Registry: SchemaLookup {
    /// Returns the compatibility level that applies to a subject.
    fn level(&self, subject: &str) -> Level;

    /// Waits until this node knows all schemas that are registered.
    async fn catch_up(&self) -> Result<(), Error>;

    /// Adds a version without a check, if the latest one is still `latest`. Returns its id.
    async fn append(
        &self,
        subject: &str,
        schema: &Schema,
        references: &[Reference],
        latest: Option<i32>,
    ) -> Result<i32, Error>;
}

impl dyn Registry {
    /// Returns the id of a schema in a subject, or `None` if the schema could be added to it.
    ///
    /// # Errors
    /// `Incompatible`.
    pub fn find_or_check(&self, subject: &str, schema: &Schema) -> Result<Option<i32>, Error> {
        let fingerprint = schema.fingerprint();
        let mut before = Vec::new();
        for (version, id) in self.version_ids(subject).into_iter().rev() {
            let registered = self.by_version(subject, version);
            match registered.and_then(|registered| Schema::of(&registered, self).ok()) {
                Some(same) if same.fingerprint() == fingerprint => return Ok(Some(id)),
                other => before.extend(other),
            }
        }
        before.reverse();
        let level = self.level(subject);
        let compatibility = Compatibility::check(level, schema, &before);
        if compatibility.is_compatible() {
            return Ok(None);
        }
        Err(Error::Incompatible {
            subject: subject.to_owned(),
            level,
            conflicts: compatibility.conflicts.join("; "),
        })
    }

    /// Returns the id of a schema in a subject, and adds it first if necessary.
    ///
    /// # Errors
    /// `Incompatible`, or an error of the registry.
    pub async fn ensure(
        &self,
        subject: &str,
        schema: &Schema,
        references: &[Reference],
    ) -> Result<i32, Error> {
        let latest = self.latest(subject).map(|latest| latest.version);
        match self.find_or_check(subject, schema)? {
            Some(id) => Ok(id),
            None => self.append(subject, schema, references, latest).await,
        }
    }

    /// Checks the first version that [`Self::copy_versions`] would add, which the others follow.
    ///
    /// # Errors
    /// `Incompatible`.
    pub fn check_copy(&self, topic: &str, to: &str) -> Result<(), Error> {
        let from = value_subject(topic);
        for (version, _) in self.version_ids(&from) {
            if let Some(registered) = self.by_version(&from, version)
                && self
                    .find_or_check(to, &Schema::of(&registered, self)?)?
                    .is_none()
            {
                break;
            }
        }
        Ok(())
    }

    /// Adds each version of a topic's value schema to the subject `to`, unless `copied` has its id.
    ///
    /// # Errors
    /// The errors of `ensure`.
    pub async fn copy_versions(
        &self,
        topic: &str,
        to: &str,
        copied: &mut BTreeSet<i32>,
    ) -> Result<(), Error> {
        let from = value_subject(topic);
        for (version, id) in self.version_ids(&from) {
            if !copied.contains(&id)
                && let Some(registered) = self.by_version(&from, version)
            {
                let schema = Schema::of(&registered, self)?;
                self.ensure(to, &schema, &registered.references).await?;
                copied.insert(id);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Registry for MemorySchemas {
    fn level(&self, _subject: &str) -> Level {
        Level::default()
    }

    async fn catch_up(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn append(
        &self,
        subject: &str,
        schema: &Schema,
        references: &[Reference],
        _latest: Option<i32>,
    ) -> Result<i32, Error> {
        let registered = self.register(subject, schema.schema_type(), schema.text(), references)?;
        Ok(registered.id)
    }
}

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

    /// Returns the names of all subjects. A registry outside of a cluster keeps the default.
    fn subjects(&self) -> Vec<String> {
        Vec::new()
    }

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
        if let Some((_, id)) = schema.versions_in(subject, self).next_back() {
            return Ok(Some(id));
        }
        let level = self.level(subject);
        let compatibility = Compatibility::check_in(level, schema, subject, self);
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
                && (self.extended_version(&registered, to).is_some()
                    || self
                        .find_or_check(to, &Schema::of(&registered, self)?)?
                        .is_none())
            {
                break;
            }
        }
        Ok(())
    }

    /// Returns the latest version of `to` if `next` has followed it in its own subject, at the same
    /// level, and only adds columns. A stream does so with an open schema, which the check refuses.
    fn extended_version(&self, next: &crate::Registered, to: &str) -> Option<i32> {
        let latest = self.latest(to)?;
        let mut versions = self.version_ids(&next.subject).into_iter();
        let follows = versions.any(|(version, id)| id == latest.id && version < next.version);
        let [old, new] = [&latest.text, &next.text].map(|text| crate::keyword::view_types(text));
        let adds = old.len() < new.len() && old.keys().all(|name| new.contains_key(name));
        let is_json = next.schema_type == crate::SchemaType::Json;
        (follows && adds && is_json && self.level(to) == self.level(&next.subject))
            .then_some(latest.version)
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
                let references = &registered.references;
                match self.extended_version(&registered, to) {
                    None => self.ensure(to, &schema, references).await?,
                    latest => self.append(to, &schema, references, latest).await?,
                };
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

//! Notes: small values about the inputs of a deployment that must survive a restart of its tasks.
//! They are tombstone watches, *lasting warnings*, which stay until a user acts, and *facts*, which
//! an operator stores to compare them later. Notes share the internal topic of the positions of
//! sources. Deleting the deployment deletes them, and so does a reset, except for facts that are
//! marked as lasting.
//!
//! ```text
//! "<topic>/<partition>/tombstones"   "<topic>/<partition>/warnings"   "<topic>/fact/<name>"
//! ```

use crate::context::Context;
use crate::input::tombstones::TombstoneWatch;
use crate::source::positions::Positions;
use crate::status::NOTICES_MAX;
use crate::{CommittedOffset, DeploymentKey, Error, Report, TopicView};
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{ErrorKind, TopicPartition};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

const PROPOSAL: &str = "/fact/proposed ";

/// Name of a note.
#[derive(Clone, Copy)]
pub(crate) enum Note<'a> {
    Tombstones(TopicPartition),
    Warnings(TopicPartition),
    Fact(&'a str),
    /// The value that a fact gets if a user accepts it, in an array so that it can be null.
    Proposal(&'a str),
}

impl Note<'_> {
    pub fn name(self, topic: &str) -> String {
        match self {
            Self::Tombstones(partition) => format!("{topic}/{partition}/tombstones"),
            Self::Warnings(partition) => format!("{topic}/{partition}/warnings"),
            Self::Fact(name) => format!("{topic}/fact/{name}"),
            Self::Proposal(name) => format!("{topic}{PROPOSAL}{name}"),
        }
    }

    pub fn is_fact(name: &str) -> bool {
        name.split('/').nth(1) == Some("fact")
    }

    pub fn outlasts_reset(name: &str) -> bool {
        let fact = name.split_once("/fact/");
        fact.is_some_and(|(_, fact)| fact.starts_with(Report::LASTING))
    }

    pub fn is_warnings(name: &str) -> bool {
        !Self::is_fact(name) && name.ends_with("/warnings")
    }

    pub fn topic(name: &str) -> &str {
        name.split('/').next().unwrap_or_default()
    }
}

/// The notes of one deployment.
#[derive(Clone)]
pub(crate) struct Notes {
    context: Arc<Context>,
    positions: Arc<Positions>,
    /// A key that no source has, because the names of deployments have no colon.
    owner: DeploymentKey,
}

impl Notes {
    pub fn new(context: &Arc<Context>, positions: &Arc<Positions>, key: &DeploymentKey) -> Self {
        Self {
            context: context.clone(),
            positions: positions.clone(),
            owner: DeploymentKey {
                kind: key.kind,
                name: format!("notes:{}:{}", key.kind.as_str(), key.name),
            },
        }
    }

    /// Returns the notes that all deployments of this kind share. No command deletes them.
    pub fn shared(&self) -> Self {
        let mut shared = self.clone();
        shared.owner.name = "notes:shared".to_owned();
        shared
    }

    pub fn checks(&self) -> &crate::Checks {
        &self.context.checks
    }

    pub async fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        if !self.exist() {
            return Ok(None);
        }
        let stored = self.positions.load(&self.owner, name).await;
        let stored = stored.map_err(unavailable)?;
        Ok(stored.and_then(|value| serde_json::from_value(value).ok()))
    }

    pub async fn store(&self, name: &str, value: impl Serialize) -> Result<(), Error> {
        let value = serde_json::json!(value);
        let now = self.context.runtime.clock.now();
        let stored = self.positions.store(&self.owner, name, Some(&value), now);
        stored.await.map_err(unavailable)
    }

    pub async fn add_warning(&self, name: &str, message: &str) -> Result<(), Error> {
        let mut stored: Vec<String> = self.load(name).await?.unwrap_or_default();
        if stored.iter().any(|known| known == message) || stored.len() >= NOTICES_MAX {
            return Ok(());
        }
        stored.push(message.to_owned());
        self.store(name, stored).await
    }

    /// Gives the facts their proposed values. The deployment must be stopped.
    pub async fn accept_proposals(&self) -> Result<(), Error> {
        let is_proposal = |name: &str| name.contains(PROPOSAL);
        for name in self.names(is_proposal).await? {
            if let Some([value]) = self.load::<[serde_json::Value; 1]>(&name).await? {
                self.store(&name.replacen(PROPOSAL, "/fact/", 1), value)
                    .await?;
            }
        }
        self.forget(is_proposal).await
    }

    /// Returns the names that `is_chosen` accepts. The deployment must be stopped.
    pub async fn names(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<String>, Error> {
        if !self.exist() {
            return Ok(Vec::new());
        }
        let all = self.positions.fence(&self.owner).await?;
        Ok(all.into_keys().filter(|name| is_chosen(name)).collect())
    }

    /// Deletes the notes whose names `is_chosen` accepts. The deployment must be stopped.
    pub async fn forget(&self, is_chosen: impl Fn(&str) -> bool) -> Result<(), Error> {
        for name in &self.names(is_chosen).await? {
            let now = self.context.runtime.clock.now();
            self.positions.store(&self.owner, name, None, now).await?;
        }
        Ok(())
    }

    /// Stores new tombstone watches for the offsets of a reset, which accepts all earlier
    /// compaction. A task without a watch doubts every gap.
    pub async fn watch_from(
        &self,
        inputs: &[TopicView],
        offsets: &[CommittedOffset],
    ) -> Result<(), Error> {
        let topics = &self.context.topics;
        for start in offsets {
            let partition = start.partition;
            if let Some(input) = inputs.iter().find(|input| input.id == partition.topic)
                && let Some(compaction) = topics.compaction(partition).await?
                && start.offset > topics.bounds(partition).await?.log_start
            {
                let now = self.context.runtime.clock.now();
                let watch = TombstoneWatch::new(now, compaction.cleaned_to);
                let name = Note::Tombstones(partition).name(&input.name);
                self.store(&name, watch).await?;
            }
        }
        Ok(())
    }

    fn exist(&self) -> bool {
        self.context.topics.topic(SOURCE_POSITIONS_TOPIC).is_some()
    }
}

fn unavailable(error: Error) -> Error {
    let message = format!("the notes in {SOURCE_POSITIONS_TOPIC} are unavailable: {error}");
    Error::new(ErrorKind::Unavailable, message)
}

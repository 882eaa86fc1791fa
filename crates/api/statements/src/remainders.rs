//! A *remainder* is the work of a statement that follows its change of the metadata, and that
//! belongs to no single deployment. That change stores it, and the statement removes it at its end.
//! If the statement does not get there, its node does the work, or the controller while that node
//! is fenced.

use crate::Statements;
use crate::catalog::CatalogChange;
use crate::replacement::Replacement;
use millstream_access::Access;
use millstream_metadata::deployments::{Delete, Put};
use millstream_metadata::{DeploymentRecord, Image};
use millstream_quorum::Handle as Quorum;
use millstream_task::{Error, between_steps};
use millstream_types::{BrokerId, ErrorKind, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const KIND: &str = "document:remainder";
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
pub(crate) enum Work {
    /// Drops the table of a `CREATE TABLE AS` unless its rows were committed.
    NewTable { id: TopicId, owns_schema: bool },
    /// Deletes the records before these offsets. If the transaction `has_rows`, that happens only
    /// if it has committed.
    Truncation {
        ends: Vec<(TopicPartition, Offset)>,
        has_rows: bool,
    },
    /// Computes the readers of a replaced view again, unless they have left these generations.
    Readers(Vec<(String, u32)>),
    /// Drops and creates the tables of a transaction, if that has committed.
    Replacement(Replacement),
    /// Copies the staged rows into this table.
    Fill(TopicId),
}

#[derive(Serialize, Deserialize)]
struct Stored {
    node: BrokerId,
    /// Name of the statement's table or view.
    object: String,
    work: Work,
}

pub(crate) struct Remainders {
    pub(crate) quorum: Quorum,
    /// Ids of those whose statements still run on this node.
    running: Mutex<BTreeSet<String>>,
}

/// A remainder while its statement runs.
pub(crate) struct Remainder {
    all: Arc<Remainders>,
    id: String,
    object: String,
}

impl Remainders {
    pub(crate) fn new(quorum: Quorum) -> Arc<Self> {
        let running = Mutex::default();
        Arc::new(Self { quorum, running })
    }

    /// Adds a remainder with a unique id to a change.
    pub(crate) fn add(
        self: &Arc<Self>,
        change: &mut CatalogChange,
        id: String,
        object: &str,
        work: Work,
    ) -> Remainder {
        let object = object.to_owned();
        let node = self.quorum.node_id();
        let stored = Stored { node, object, work };
        change.push(Put(DeploymentRecord {
            kind: KIND.to_owned(),
            name: id.clone(),
            generation: 1,
            value: serde_json::json!(stored).into(),
        }));
        self.running.lock().insert(id.clone());
        Remainder {
            all: self.clone(),
            id,
            object: stored.object,
        }
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.quorum.image().deployment(KIND, id).is_some()
    }

    /// Returns a remainder if this node must do its work.
    fn abandoned(&self, id: &str) -> Option<Stored> {
        // A statement removes its remainder first, so the image must be read second.
        let is_running = self.running.lock().contains(id);
        let image = self.quorum.image();
        let stored = Stored::deserialize(&*image.deployment(KIND, id)?.value).ok()?;
        let here = self.quorum.node_id();
        let is_heir = !image.is_alive(stored.node) && self.quorum.controller() == Some(here);
        (!is_running && (stored.node == here || is_heir)).then_some(stored)
    }

    pub(crate) fn removal(&self, id: &str) -> CatalogChange {
        let mut change = CatalogChange::new(&self.quorum);
        change.push(Delete {
            kind: KIND.to_owned(),
            name: id.to_owned(),
        });
        change
    }
}

impl Remainder {
    /// Removes it after the statement has done the work.
    pub(crate) async fn end(self) -> Result<(), Error> {
        between_steps(&self.object)?;
        self.all
            .removal(&self.id)
            .commit()
            .await
            .map_err(|mut error| {
                error.message = format!(
                    "the statement was interrupted, so check whether it has changed {:?}: {error}",
                    self.object
                );
                error
            })
    }
}

impl Drop for Remainder {
    fn drop(&mut self) {
        self.all.running.lock().remove(&self.id);
    }
}

impl Statements {
    /// Finishes interrupted statements for as long as the node runs.
    pub async fn finish_interrupted(self: Arc<Self>, access: Arc<Access>) {
        let remainders = &self.streams.remainders;
        let mut images = remainders.quorum.watch();
        while images
            .wait_for(|image| !ids(image).is_empty())
            .await
            .is_ok()
        {
            for id in ids(&remainders.quorum.image()) {
                if let Some(stored) = remainders.abandoned(&id)
                    && let Err(error) = self.finish(&access, &id, &stored).await
                {
                    tracing::debug!(stored.object, %error, "an interrupted statement is not finished yet");
                }
            }
            self.streams.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn finish(&self, access: &Arc<Access>, id: &str, stored: &Stored) -> Result<(), Error> {
        let Stored { node, object, work } = stored;
        between_steps(object)?;
        let mut change = self.streams.remainders.removal(id);
        match work {
            Work::NewTable { id, owns_schema } => {
                self.commits.abort_of(*node).await?;
                if self.is_empty_table(object, *id).await? {
                    change.delete_topic(*id);
                    if *owns_schema {
                        change.delete_schemas(object);
                    }
                }
            }
            Work::Truncation { ends, has_rows } => {
                let witness = has_rows.then_some(id);
                match self
                    .commits
                    .resume_truncation(*node, object, ends, witness)
                    .await
                {
                    Err(error) if error.kind == ErrorKind::Invalid => {
                        tracing::error!(object, %error, "an interrupted TRUNCATE has left old rows");
                    }
                    result => result?,
                }
            }
            Work::Readers(readers) => self.resume_readers(access, object, readers).await?,
            Work::Replacement(plan) => return self.replacer().resume(*node, id, plan).await,
            Work::Fill(table) => return self.replacer().fill(*node, id, (object, *table)).await,
        }
        change.commit().await
    }
}

fn ids(image: &Image) -> Vec<String> {
    let keys = image.deployments().keys().filter(|key| key.kind == KIND);
    keys.map(|key| key.name.clone()).collect()
}

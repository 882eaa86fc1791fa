//! The state machine applies committed records to the image and publishes it.

use crate::Error;
use crate::log::hard_state::HardState;
use crate::log::snapshot_file;
use crate::raft_types::{
    LogId, Outcome, Payload, ReplicaId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use millstream_metadata::{Image, Record};
use millstream_runtime::{Publish, Runtime};
use millstream_types::ControllerEpoch;
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Position up to which the log is applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Term of the last applied entry.
    pub term: u64,
    /// Number of proposals applied in that term. All proposals of a term come from one controller,
    /// so its n-th proposal is the n-th one counted here.
    pub proposals: u64,
    /// Index of that entry.
    pub index: Option<u64>,
}

/// Publishes applied records: first the image, then the progress.
#[derive(Clone)]
pub(crate) struct Published {
    pub image: watch::Sender<Arc<Image>>,
    pub progress: watch::Sender<Progress>,
}

/// Newest snapshot, shared with the builder of the next one.
type Newest = Arc<Mutex<Option<(SnapshotMeta, Bytes)>>>;

pub(crate) struct StateMachine {
    runtime: Runtime,
    dir: PathBuf,
    image: Image,
    applied: Option<LogId>,
    membership: StoredMembership,
    progress: Progress,
    published: Published,
    newest: Newest,
    /// Holds the format of the data folder.
    hard_state: Option<Arc<HardState>>,
    /// Highest feature level that the format is known to cover.
    stored_level: i16,
}

impl StateMachine {
    /// Starts from the newest snapshot in `dir`, or else from the published image, which has only
    /// this node's options.
    pub(crate) async fn open(
        runtime: &Runtime,
        dir: &Path,
        published: Published,
    ) -> Result<Self, Error> {
        let image = Image::clone(&published.image.borrow());
        let mut machine = Self {
            runtime: runtime.clone(),
            dir: dir.to_owned(),
            image,
            applied: None,
            membership: StoredMembership::default(),
            progress: Progress::default(),
            published,
            newest: Arc::default(),
            hard_state: None,
            stored_level: 0,
        };
        if let Some((meta, image, file)) = snapshot_file::load(&*runtime.disk, dir).await? {
            machine.adopt(meta, image, file)?;
        }
        Ok(machine)
    }

    /// Makes the format in `hard_state` follow the feature level, from now on.
    pub(crate) async fn keep_format_in(&mut self, hard_state: Arc<HardState>) -> io::Result<()> {
        self.hard_state = Some(hard_state);
        self.store_level(self.image.feature_level()).await
    }

    /// Closes the folder to releases without `level`. This precedes the publication of the level,
    /// after which the node writes forms that such a release would misread or delete.
    async fn store_level(&mut self, level: i16) -> io::Result<()> {
        if level > self.stored_level
            && let Some(hard_state) = &self.hard_state
        {
            hard_state.raise_format(level).await?;
            self.stored_level = level;
        }
        Ok(())
    }

    pub(crate) const fn image(&self) -> &Image {
        &self.image
    }

    pub(crate) fn voters(&self) -> Vec<ReplicaId> {
        self.membership.membership().voter_ids().collect()
    }

    /// Continues from a snapshot. The image keeps the options of this node.
    fn adopt(
        &mut self,
        meta: SnapshotMeta,
        image: Image,
        file: Bytes,
    ) -> Result<(), millstream_metadata::Error> {
        self.image = image.on_node(self.image.node(), self.image.static_configs().clone())?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let last = meta.last_log_id;
        self.progress = Progress {
            term: last.map_or(0, |id| id.leader_id.term),
            proposals: 0,
            index: last.map(|id| id.index),
        };
        *self.newest.lock() = Some((meta, file));
        self.publish();
        Ok(())
    }

    fn publish(&self) {
        self.published.image.publish(Arc::new(self.image.clone()));
        self.published.progress.publish(self.progress);
    }

    /// Applies one entry. After an error the state is unchanged.
    fn apply_entry(
        &mut self,
        id: LogId,
        payload: &Payload,
    ) -> Result<Outcome, millstream_metadata::Error> {
        let term = id.leader_id.term;
        let mut next = self.image.clone();
        let mut progress = self.progress;
        if progress.term != term {
            progress = Progress {
                term,
                proposals: 0,
                index: None,
            };
            next.replay(&Record::Controller {
                epoch: controller_epoch(term),
            })?;
        }
        progress.index = Some(id.index);
        let mut outcome = Outcome::Applied;
        match payload {
            Payload::Blank => {}
            Payload::Membership(members) => {
                self.membership = StoredMembership::new(Some(id), members.clone())
            }
            Payload::Normal(proposal) => {
                progress.proposals += 1;
                if proposal.term == term {
                    next.replay_all(proposal.records.iter())?;
                } else {
                    outcome = Outcome::Stale;
                }
            }
        }
        (self.image, self.progress, self.applied) = (next, progress, Some(id));
        Ok(outcome)
    }
}

/// The controller epoch is the Raft term. It would take centuries to exceed Kafka's 31 bits.
pub(crate) fn controller_epoch(term: u64) -> ControllerEpoch {
    ControllerEpoch(i32::try_from(term).unwrap_or(i32::MAX))
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let outcome = self
                .apply_entry(entry.log_id, &entry.payload)
                .map_err(|error| {
                    let message = format!(
                        "entry {} of the metadata log can't be applied: {error}",
                        entry.log_id
                    );
                    io::Error::new(io::ErrorKind::InvalidData, message)
                })?;
            answers.extend(responder.map(|responder| (responder, outcome)));
        }
        self.store_level(self.image.feature_level()).await?;
        // Publish before the response, so that callers can read their own decisions.
        self.publish();
        for (responder, outcome) in answers {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            runtime: self.runtime.clone(),
            dir: self.dir.clone(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            image: self.image.clone(),
            newest: self.newest.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let (stored_meta, image) =
            snapshot_file::from_bytes(Path::new("the snapshot that the leader sent"), &snapshot)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        if stored_meta != *meta {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the content of a snapshot does not match its announced meta",
            ));
        }
        self.store_level(image.feature_level()).await?;
        snapshot_file::store(&*self.runtime.disk, &self.dir, meta, snapshot.clone()).await?;
        self.adopt(meta.clone(), image, snapshot)
            .map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let newest = self.newest.lock().clone();
        Ok(newest.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Builds a snapshot of the image at the time of its creation, while the state machine continues.
pub(crate) struct SnapshotBuilder {
    runtime: Runtime,
    dir: PathBuf,
    meta: SnapshotMeta,
    image: Image,
    newest: Newest,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = self.meta.clone();
        let image = self.image.clone();
        let encoded = self
            .runtime
            .compute
            .run(async move { snapshot_file::to_bytes(&meta, &image) })
            .await;
        let file = encoded.map_err(io::Error::other)??;
        snapshot_file::store(&*self.runtime.disk, &self.dir, &self.meta, file.clone()).await?;
        let mut newest = self.newest.lock();
        let is_newer = newest
            .as_ref()
            .is_none_or(|(meta, _)| meta.last_log_id <= self.meta.last_log_id);
        if is_newer {
            *newest = Some((self.meta.clone(), file.clone()));
        }
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: file,
        })
    }
}

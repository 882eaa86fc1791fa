//! Deletes the objects of deleted topics, also after a restart.
//!
//! Every node lists the topics that may have objects in a file, and removes an entry after the
//! objects. Every node deletes them, because each may have a folder of its own as the store.
//! The objects of a topic in the backup stay until its last checkpoint expires.
//! Its Iceberg table stays for a delay. The marks in the store lead every node to such tables, also
//! a node that is newer than the deletion.

use crate::turns::Turns;
use crate::{Error, FailedDeletions, description};
use millstream_metadata::{Image, TopicFilter};
use millstream_partition::Partitions;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_tier::Tier;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The cluster id, and then a line with the id and the name of each topic.
const FILE: &str = "millstream.cold-topics";
/// Longest wait for the store outside of the periodic rounds.
const MARK_TIMEOUT: Duration = Duration::from_secs(3);
/// Rounds between two checks of the tables of deleted topics.
const ROUNDS_PER_EXPIRY: u32 = 12;

/// Pending deletions of this node. Clones share them.
#[derive(Clone)]
pub struct Deletions {
    pub failed: FailedDeletions,
    tier: Tier,
    quorum: Quorum,
    runtime: Runtime,
    path: PathBuf,
    state: Arc<Mutex<State>>,
    /// Topics with an append table.
    tables: Arc<Mutex<TopicFilter>>,
}

#[derive(Default)]
struct State {
    topics: BTreeMap<TopicId, Arc<str>>,
    /// Image whose topics were added last.
    known: Arc<Image>,
    /// Set if the file differs from `topics`.
    is_changed: bool,
    /// Topics that this process has marked as deleted in the store.
    marked: BTreeSet<TopicId>,
    /// Marked topics that have no table, once the marks were read.
    without_table: Option<BTreeSet<TopicId>>,
}

impl Deletions {
    /// Reads the list in the data folder. The list of another cluster is ignored.
    pub async fn load(runtime: &Runtime, tier: &Tier, quorum: &Quorum, data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let read = millstream_runtime::waiting_for_files(&runtime.clock, runtime.disk.read(&path));
        let content = read.await.unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let mut state = State::default();
        let lines = text.strip_prefix(&quorum.cluster_id().to_string());
        for line in lines.unwrap_or_default().lines() {
            if let Some((id, name)) = line.split_once(' ')
                && let Ok(id) = id.parse()
            {
                state.topics.insert(id, name.into());
            }
        }
        Self {
            failed: FailedDeletions::default(),
            tier: tier.clone(),
            quorum: quorum.clone(),
            runtime: runtime.clone(),
            path,
            state: Arc::new(Mutex::new(state)),
            tables: Arc::new(Mutex::new(TopicFilter::new(|topic| {
                topic.config.lake_enable && !topic.config.compact
            }))),
        }
    }

    /// Updates the file, and tries briefly to mark deleted topics and describe new ones in the store.
    pub async fn flush(&self) {
        let deleted = self.update().await;
        tokio::select! {
            biased;
            // The next round repeats a failed attempt, and reports its error.
            _ = futures::future::join(self.mark(deleted), self.describe_tables()) => {}
            () = self.runtime.clock.sleep(MARK_TIMEOUT) => {}
        }
    }

    pub(crate) fn follow_image(self) -> impl Future<Output = ()> + Send {
        let mut images = self.quorum.watch();
        async move {
            while images.changed().await.is_ok() {
                self.flush().await;
            }
        }
    }

    pub(crate) async fn run_rounds(
        self,
        partitions: Partitions,
        turns: Arc<Turns>,
        interval: Duration,
    ) {
        let mut round = 0;
        while !self.quorum.image().is_rehearsal() {
            self.delete_all(&partitions, &turns).await;
            let mut tables = self.describe_tables().await;
            if round == 0 {
                tables = tables.and(self.expire_tables().await);
            }
            if let Err(error) = tables {
                tracing::warn!(%error, "could not store the options of a table, or check those of deleted topics; retrying");
            }
            round = (round + 1) % ROUNDS_PER_EXPIRY;
            self.runtime.clock.sleep(interval).await;
        }
    }

    /// Deletes the objects of the deleted topics whose uploads have ended.
    async fn delete_all(&self, partitions: &Partitions, turns: &Turns) {
        let marking = self.mark(self.update().await).await;
        let topics = self.state.lock().await.topics.clone();
        for (id, name) in topics {
            let is_marked = self.state.lock().await.marked.contains(&id);
            let is_open = || partitions.all().iter().any(|log| log.id().topic == id);
            if self.quorum.image().topic(id).is_some() {
                self.failed.clear((id, None));
            } else if is_marked && !is_open() && !turns.has_topic(id) {
                match self.delete(&name, id).await {
                    Ok(_) => self.forget(id).await,
                    Err(error) => self.failed.record((id, None), &name, &error),
                }
            } else if !is_marked && let Err(error) = &marking {
                self.failed.record((id, None), &name, error);
            }
        }
    }

    /// Stores the options of the topics with an append table, which a restore can adopt.
    async fn describe_tables(&self) -> Result<(), Error> {
        let image = self.quorum.image();
        if self.quorum.controller() == Some(self.quorum.node_id()) && self.owns_bucket() {
            let topics = self.tables.lock().await.apply(&image);
            for topic in topics {
                self.tier.describe(&description(&topic)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the tables whose delay has ended. Without such tables only the first call sends
    /// requests.
    async fn expire_tables(&self) -> Result<(), Error> {
        let known = self.state.lock().await.without_table.clone();
        let is_deleted = |id| self.quorum.image().topic(id).is_none();
        let waits = self.tier.kept_tables().iter().any(|one| is_deleted(one.id));
        if !self.owns_bucket() || (known.is_some() && !waits) {
            return Ok(());
        }
        let mut without_table = known.unwrap_or_default();
        let is_kept = |id| self.tier.kept_tables().iter().any(|one| one.id == id);
        for id in self.tier.deleted_topics().await?.into_keys() {
            if !is_deleted(id) || (without_table.contains(&id) && !is_kept(id)) {
                continue;
            }
            let name = self.tier.marked_name(id).await?;
            let stays = self.tier.keeps_table(&name, id).await?;
            if !is_kept(id) {
                without_table.insert(id);
            } else if !stays && self.quorum.catch_up().await.is_ok() && is_deleted(id) {
                self.delete(&name, id).await?;
            }
        }
        self.state.lock().await.without_table = Some(without_table);
        Ok(())
    }

    fn owns_bucket(&self) -> bool {
        let image = self.quorum.image();
        !image.is_rehearsal() && image.bucket_standing().problem().is_none()
    }

    async fn delete(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        Ok(if self.quorum.image().has_backup() {
            self.tier.delete_unless_saved(name, id).await?
        } else {
            self.tier.delete_topic(name, id).await?
        })
    }

    /// Adds new topics to the file. Returns those that are neither in the image nor marked.
    async fn update(&self) -> Vec<TopicId> {
        let image = self.quorum.image();
        if image.is_rehearsal() {
            self.tier.begin_rehearsal();
            return Vec::new();
        }
        let mut state = self.state.lock().await;
        // A restore can bring a deleted topic back.
        state.marked.retain(|id| image.topic(*id).is_none());
        let saves_all = |image: &Image| image.has_backup() && !image.waits_for_restore();
        let has_backup = saves_all(&image);
        let mut known = std::mem::replace(&mut state.known, image.clone());
        if has_backup && !saves_all(&known) {
            known = Arc::default();
        }
        let changes = image.changed_topics(&known);
        for topic in changes.iter().filter_map(|change| change.after) {
            if has_backup || topic.config.remote_storage_enable || topic.config.lake_enable {
                let is_new = state.topics.insert(topic.id, topic.name.clone()).is_none();
                state.is_changed |= is_new;
            }
        }
        if state.is_changed {
            let mut text = format!("{}\n", self.quorum.cluster_id());
            text.extend(
                state
                    .topics
                    .iter()
                    .map(|(id, name)| format!("{id} {name}\n")),
            );
            match self
                .runtime
                .disk
                .write_atomic(&self.path, text.into())
                .await
            {
                Ok(()) => state.is_changed = false,
                Err(error) => {
                    tracing::warn!(file = %self.path.display(), %error, "could not store the list of topics in the object store; retrying")
                }
            }
        }
        let mut deleted: Vec<TopicId> = state.topics.keys().copied().collect();
        deleted.retain(|id| image.topic(*id).is_none() && !state.marked.contains(id));
        deleted
    }

    async fn mark(&self, mut deleted: Vec<TopicId>) -> Result<(), Error> {
        // The image of a starting node can be older than the file.
        if deleted.is_empty() || self.quorum.catch_up().await.is_err() {
            return Ok(());
        }
        let is_foreign = self.tier.is_owner().await? == Some(false);
        deleted.retain(|id| self.quorum.image().topic(*id).is_none());
        for id in deleted {
            if is_foreign {
                tracing::warn!(topic = %id, "the objects of a deleted topic stay, because the bucket has the backup of another cluster");
                self.forget(id).await;
            } else {
                let name = self.state.lock().await.topics.get(&id).cloned();
                let Some(name) = name else { continue };
                self.tier.mark_deleted(&name, id).await?;
                self.state.lock().await.marked.insert(id);
            }
        }
        Ok(())
    }

    async fn forget(&self, id: TopicId) {
        self.failed.clear((id, None));
        let mut state = self.state.lock().await;
        state.topics.remove(&id);
        state.marked.remove(&id);
        // A restore may have brought the topic back during its deletion.
        state.known = Arc::default();
        state.is_changed = true;
    }
}

//! Keeps the indexes of `CREATE INDEX` current on this node. Each has a task, its *keeper*, which
//! applies new records until the index is dropped, and then deletes its files.

use super::cache::{IndexId, Indexes};
use crate::both::catalog::{Catalog, PUBLIC};
use crate::both::index::selection::{Keys, Selection};
use crate::both::index::{IndexedTable, KEY_PURPOSE, purpose_of};
use crate::both::key_lookup::plan::indexed;
use crate::both::query::Context;
use crate::{Engine, Error, Meaning};
use datafusion::catalog::CatalogProvider;
use futures::FutureExt;
use futures::future::select_all;
use millstream_runtime::{Deadline, idle, next_change};
use millstream_task::{Bounds, TopicView};
use millstream_types::{DeclaredIndex, ErrorKind};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// Pause after an update, so that a busy table is read in batches. A query applies the rest itself.
const UPDATE_PAUSE: Duration = Duration::from_millis(250);
/// Pause after a failure. It doubles while there is no room, because each attempt can fill the disk.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Pause between two searches for new indexes among all topics.
const LISTING_PAUSE: Duration = Duration::from_millis(250);

/// A declared index for which this node has no room.
#[derive(Debug, Clone)]
pub struct IndexProblem {
    pub table: String,
    pub index: String,
    pub reason: String,
}

impl Engine {
    /// Starts to keep the declared indexes of all tables, until the node stops.
    pub fn keep_indexes(self: &Arc<Self>) {
        let keepers = self.clone().start_keepers();
        self.indexes().spawn("find declared indexes", keepers);
    }

    #[must_use]
    pub fn index_problems(&self) -> Vec<IndexProblem> {
        let kept = self.indexes().kept.lock();
        kept.values().flatten().cloned().collect()
    }

    /// Returns the reason why queries could not use an index, if there is one. It checks no right.
    ///
    /// # Errors
    /// The table lacks one of the columns.
    pub async fn index_obstacle(
        &self,
        table: &str,
        index: &DeclaredIndex,
    ) -> Result<Option<String>, Error> {
        let Some(key) = self.context().indexed(table).await? else {
            return Ok(Some(format!("{table:?} has no primary key")));
        };
        let schema = &key.layout.schema;
        let mut names = index.columns.iter().map(|it| &it.name);
        if let Some(missing) = names.find(|name| schema.index_of(name).is_err()) {
            return Err(Error::UnknownColumn {
                column: missing.clone(),
                place: format!(" in {table:?}"),
                hint: "DESCRIBE lists its columns".to_owned(),
            });
        }
        Ok(match index.columns.first() {
            _ if key.declared(index).is_some() => None,
            Some(first) => Some(format!(
                "an index cannot sort by the column {:?}",
                first.name
            )),
            None => Some("only a btree or hash index that begins with a column is used".to_owned()),
        })
    }

    /// Returns when this node's copy of an index has all present rows.
    ///
    /// # Errors
    /// The table cannot be read, or the index fits nowhere.
    pub async fn build_index(&self, table: &str, index: &DeclaredIndex) -> Result<(), Error> {
        self.update_index(table, index).await.map(drop)
    }

    fn indexes(&self) -> &Arc<Indexes> {
        &self.materialized.indexes
    }

    /// Returns the offsets that the index has reached, or none if queries cannot use it.
    async fn update_index(&self, table: &str, index: &DeclaredIndex) -> Result<Vec<Bounds>, Error> {
        let context = self.context();
        let key = context.indexed(table).await?;
        let Some(declared) = key.and_then(|key| key.declared(index)) else {
            return Ok(Vec::new());
        };
        let no_rows = Selection {
            keys: Keys::Ranges(Vec::new()),
            ..Selection::default()
        };
        let request = declared.request(&context, no_rows).await?;
        let bounds = request.bounds.clone();
        self.indexes().update(request).await.map(|()| bounds)
    }

    async fn start_keepers(self: Arc<Self>) {
        let indexes = self.indexes();
        let clock = indexes.runtime.clock.as_ref();
        let mut changes = indexes.topics.watch_topics();
        // An index can have been dropped while the node was down.
        self.remove_dropped_files().await;
        loop {
            changes.mark_unchanged();
            for topic in indexes.topics.topics() {
                for index in DeclaredIndex::all(&topic.configs) {
                    let id = (topic.id, purpose_of(&index));
                    let mut kept = indexes.kept.lock();
                    if !index.columns.is_empty() && !kept.contains_key(&id) {
                        kept.insert(id.clone(), None);
                        indexes.spawn("keep an index", self.clone().keep(topic.name.clone(), id));
                    }
                }
            }
            clock.sleep(LISTING_PAUSE).await;
            idle(clock, Deadline::NONE, next_change(&mut changes)).await;
        }
    }

    async fn keep(self: Arc<Self>, table: String, id: IndexId) {
        let indexes = self.indexes();
        loop {
            let mut pause = FAILURE_PAUSE;
            while let Some((topic, index)) = self.declaration(&table, &id) {
                let error = match self.update_index(&table, &index).await {
                    Ok(bounds) => {
                        pause = FAILURE_PAUSE;
                        indexes.kept.lock().insert(id.clone(), None);
                        self.await_change(&topic, &bounds).await;
                        continue;
                    }
                    Err(error) => error,
                };
                if error.kind() == ErrorKind::Exhausted || indexes.disk().await.is_none() {
                    let problem = IndexProblem {
                        table: table.clone(),
                        index: index.name,
                        reason: error.to_string(),
                    };
                    indexes.kept.lock().insert(id.clone(), Some(problem));
                    pause = (pause * 2).min(FAILURE_PAUSE_MAX);
                }
                tokio::select! {
                    () = indexes.runtime.clock.sleep(pause) => {}
                    () = indexes.topics.changed(&table, Some(&topic)) => {}
                }
            }
            indexes.close(&id).await;
            self.remove_dropped_files().await;
            // It can have been created again meanwhile.
            let mut kept = indexes.kept.lock();
            if self.declaration(&table, &id).is_none() {
                kept.remove(&id);
                return;
            }
        }
    }

    fn declaration(&self, table: &str, id: &IndexId) -> Option<(TopicView, DeclaredIndex)> {
        let topic = self.topics().topic(table).filter(|it| it.id == id.0)?;
        let mut all = DeclaredIndex::all(&topic.configs).into_iter();
        let index = all.find(|it| purpose_of(it) == id.1)?;
        Some((topic, index))
    }

    /// Waits for new records or options.
    async fn await_change(&self, topic: &TopicView, bounds: &[Bounds]) {
        let Indexes {
            topics, runtime, ..
        } = self.indexes().as_ref();
        let mut events = vec![topics.changed(&topic.name, Some(topic))];
        for (partition, bounds) in topic.topic_partitions().zip(bounds) {
            let readable = topics.readable(partition, bounds.high_watermark);
            events.push(readable.map(drop).boxed());
        }
        runtime.clock.sleep(UPDATE_PAUSE).await;
        idle(runtime.clock.as_ref(), Deadline::NONE, select_all(events)).await;
    }

    async fn remove_dropped_files(&self) {
        let Some(copies) = self.indexes().copies.get() else {
            return;
        };
        let mut known = HashSet::new();
        let mut declared = HashSet::new();
        for topic in self.topics().topics() {
            known.insert(topic.id);
            let all = DeclaredIndex::all(&topic.configs).into_iter();
            declared.extend(all.map(|index| (topic.id, purpose_of(&index))));
        }
        let is_dropped = |topic, purpose: &str| {
            purpose.starts_with(KEY_PURPOSE)
                && purpose != KEY_PURPOSE
                && known.contains(&topic)
                && !declared.contains(&(topic, purpose.to_owned()))
        };
        copies.remove_where(is_dropped).await;
    }
}

impl Context {
    /// Returns the index on the key of a table or view, if it can have one.
    pub(crate) async fn indexed(
        self: &Arc<Self>,
        table: &str,
    ) -> Result<Option<IndexedTable>, Error> {
        let catalog = Catalog(self.clone(), Meaning::CURRENT);
        let Some(tables) = catalog.schema(PUBLIC) else {
            return Ok(None);
        };
        let provider = tables.table(table).await;
        let provider = provider.map_err(|error| self.explain(error))?;
        Ok(provider.and_then(|provider| indexed(provider.as_ref())))
    }
}

//! The ports of a worker's engine, as calls to the node. A worker cannot write to the log.

use crate::both::calls::catalog_version::KnownCatalog;
use crate::both::calls::columns::decode_columns;
use crate::both::calls::link::Link;
use crate::both::calls::message::Message;
use crate::both::calls::prefetch::Prefetch;
use crate::both::calls::protocol::{Lookup, Read};
use crate::both::index::request::{Page, Pages, Request};
use crate::both::view::health::{Health, OnPartial};
use crate::{
    Access, Error, LoadFrontend, Right, SavedViews, SqlFunction, SqlFunctions, StreamSpec,
    SystemTable, SystemTables, Uncommitted,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use millstream_record::Columns;
use millstream_runtime::Claimant;
use millstream_schema::{Registered, SchemaLookup};
use millstream_task::{
    Bounds, CommittedOffset, Compaction, Error as TaskError, Fetched, Producer, TopicView, Topics,
};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Maximum number of answers that one query keeps.
const CACHED_MAX: usize = 100_000;

/// The node, as a worker sees it. A lookup fails only after the node has given up the statement,
/// so the ports without errors then find nothing.
pub(crate) struct Proxy {
    pub(crate) link: Link,
    pub(crate) load_frontend: LoadFrontend,
    /// Answers by lookup during a query. Continuous statements must see changes, and have `None`.
    cache: Mutex<Option<HashMap<Bytes, Message>>>,
    /// That of the last query, with a flag that is set while it may be used.
    catalog: Mutex<(Arc<KnownCatalog>, bool)>,
    /// Time of the node at the start of the running query.
    pub(crate) query_time_ms: Mutex<Option<i64>>,
    /// Set once the running query has asked the node for offsets.
    has_asked: AtomicBool,
    /// `Some` during a [short run](super::kept::short_run), whose thread serves the link and so cannot
    /// block on it. The flag is set once a lookup has failed for that reason.
    pub(crate) has_missed: Mutex<Option<bool>>,
}

impl Proxy {
    pub(crate) fn new(link: Link, load_frontend: LoadFrontend) -> Self {
        Self {
            link,
            load_frontend,
            cache: Mutex::default(),
            catalog: Mutex::default(),
            query_time_ms: Mutex::default(),
            has_asked: AtomicBool::new(false),
            has_missed: Mutex::default(),
        }
    }

    /// Forgets all answers, and sets whether new ones are kept.
    pub(crate) fn set_caching(&self, is_caching: bool) {
        *self.cache.lock() = is_caching.then(HashMap::new);
        self.catalog.lock().1 = false;
    }

    /// Like [`Self::set_caching`], and keeps all that is known of this version of the catalog.
    pub(crate) fn begin_query(&self, version: Option<u64>) {
        self.set_caching(true);
        self.has_asked.store(false, Ordering::Relaxed);
        let (known, is_current) = &mut *self.catalog.lock();
        *is_current = version.is_some();
        if let Some(version) = version.filter(|it| *it != known.version) {
            *known = Arc::new(KnownCatalog::new(version));
        }
    }

    pub(crate) fn known_catalog(&self) -> Option<Arc<KnownCatalog>> {
        let (known, is_current) = &*self.catalog.lock();
        is_current.then(|| known.clone())
    }

    pub(crate) fn view_spec(&self, name: &str) -> Option<StreamSpec> {
        self.lookup(&Lookup::ViewSpec(name.to_owned())).ok()?
    }

    pub(crate) fn stream_spec(&self, name: &str) -> Option<StreamSpec> {
        self.lookup(&Lookup::StreamSpec(name.to_owned())).ok()?
    }

    pub(crate) fn column_times(&self, topic: &str) -> Option<millstream_dataflow::ColumnTimes> {
        self.lookup(&Lookup::ColumnTimes(topic.to_owned())).ok()?
    }

    /// Keeps answers that came with a query, each after its lookup.
    pub(crate) fn preload(&self, parts: Vec<Bytes>) {
        let known = self.known_catalog();
        if let Some(cache) = self.cache.lock().as_mut() {
            for [lookup, json] in parts.as_chunks::<2>().0.iter().cloned() {
                let answer = Message {
                    json,
                    parts: Vec::new(),
                };
                known.iter().for_each(|it| it.remember(&lookup, &answer));
                cache.entry(lookup).or_insert(answer);
            }
        }
    }

    /// Gets the answers to many lookups in one call. After a failure, each lookup makes its own.
    pub(crate) async fn prefetch(&self, step: &Prefetch) {
        if let Ok(answers) = self.link.call("prefetch", Message::new(step)).await {
            self.preload(answers.parts);
        }
    }

    /// Returns whether a view has got another topic than the one that this query has found.
    pub(crate) async fn has_outdated_view(&self) -> bool {
        let found = |(lookup, answer): (&Bytes, &Message)| {
            let Lookup::Topic(name) = serde_json::from_slice(lookup).ok()? else {
                return None;
            };
            let topic: Option<TopicView> = answer.head().ok()?;
            Some((name, topic.map(|topic| topic.id)))
        };
        let topics = Vec::from_iter(self.cache.lock().iter().flatten().filter_map(found));
        let answer = self
            .link
            .call("outdated views", Message::new(&topics))
            .await;
        answer.and_then(|answer| answer.head()).unwrap_or(false)
    }

    pub(crate) async fn view_health(
        &self,
        topic: &TopicView,
        on_partial: OnPartial,
    ) -> Result<Health, Error> {
        if let Some(health) = self.take_preloaded(topic) {
            return Ok(health);
        }
        let request = Message::new(&(topic, on_partial));
        self.link.call("view health", request).await?.head()
    }

    pub(crate) async fn step_health(&self, table: &str) -> Result<Vec<String>, Error> {
        let request = Message::new(&table);
        self.link.call("step health", request).await?.head()
    }

    pub(crate) async fn index_rows(&self, request: &Request) -> Result<Option<Pages>, Error> {
        let channel = self.link.open("index rows", Message::new(request));
        let pages = stream::try_unfold(Some(channel), |channel| async move {
            let Some(channel) = channel else {
                return Ok(None);
            };
            let message = channel.next().await?;
            let Some(mut page) = message.head::<Option<Page>>()? else {
                return Ok(None);
            };
            page.records = decode_columns(message.into_part()?)?;
            let channel = (!page.is_last).then_some(channel);
            Ok::<_, Error>(Some((page, channel)))
        });
        let mut rest = pages.boxed();
        let first = rest.next().await.transpose()?;
        Ok(first.map(|first| Pages { first, rest }))
    }

    pub(crate) async fn whole_bounds(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, Bounds)>, TaskError> {
        self.ask(Read::WholeBounds(partitions)).await
    }

    pub(crate) async fn source_error(
        &self,
        topic: millstream_types::TopicId,
    ) -> Result<Option<String>, TaskError> {
        self.ask(Read::SourceError(topic)).await
    }

    pub(crate) fn lookup<T: DeserializeOwned>(&self, lookup: &Lookup) -> Result<T, Error> {
        let request = Message::new(lookup);
        if let Some(answer) = self
            .cache
            .lock()
            .as_ref()
            .and_then(|cache| cache.get(&request.json))
        {
            return answer.head();
        }
        let known = self.known_catalog();
        let answer = match known.as_ref().and_then(|it| it.answer(&request.json)) {
            Some(answer) => answer,
            None => {
                if let Some(has_missed) = self.has_missed.lock().as_mut() {
                    *has_missed = true;
                    return Err(Error::Stopping);
                }
                let answer = wait(self.link.call("lookup", request.clone()))?;
                known
                    .iter()
                    .for_each(|it| it.remember(&request.json, &answer));
                answer
            }
        };
        self.remember(lookup, answer.clone());
        answer.head()
    }

    /// Keeps the first answer, because [`Self::has_outdated_view`] needs the one that the planner got.
    fn remember(&self, lookup: &Lookup, answer: Message) {
        if let Some(cache) = self
            .cache
            .lock()
            .as_mut()
            .filter(|cache| cache.len() < CACHED_MAX)
        {
            cache.entry(Message::new(lookup).json).or_insert(answer);
        }
    }

    /// Returns an answer that came with the query only once, because a second call waits for a change.
    fn take_preloaded<T: DeserializeOwned>(&self, question: &impl Serialize) -> Option<T> {
        let question = Message::new(question).json;
        let answer = self.cache.lock().as_mut()?.remove(&question)?;
        answer.head().ok()
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, read: Read) -> Result<T, TaskError> {
        // An end that came with the query can be older than the answer to a call.
        let is_outdated = matches!(read, Read::LogEnd(_)) && self.has_asked.load(Ordering::Relaxed);
        if !is_outdated && let Some(answer) = self.take_preloaded(&read) {
            return Ok(answer);
        }
        self.has_asked.store(true, Ordering::Relaxed);
        self.link.call("read", Message::new(&read)).await?.head()?
    }
}

/// Blocks a compute thread on a call, which the main thread completes.
pub(crate) fn wait<T>(call: impl Future<Output = T>) -> T {
    // The surrounding task cannot yield, so tokio's budget must not apply.
    futures::executor::block_on(tokio::task::unconstrained(call))
}

fn refused<T>() -> Result<T, TaskError> {
    Err(TaskError::new(
        ErrorKind::Unauthorized,
        "an SQL worker can only read topics",
    ))
}

#[async_trait]
impl Topics for Proxy {
    fn topic(&self, name: &str) -> Option<TopicView> {
        self.lookup(&Lookup::Topic(name.to_owned())).ok()?
    }

    fn topics(&self) -> Vec<TopicView> {
        let topics: Vec<TopicView> = self.lookup(&Lookup::Topics).unwrap_or_default();
        // The node lists only visible topics. This saves two calls for each.
        for topic in &topics {
            self.remember(&Lookup::Topic(topic.name.clone()), Message::new(topic));
            self.remember(
                &Lookup::May(Right::Describe, topic.name.clone()),
                Message::new(&true),
            );
        }
        topics
    }

    async fn changed(&self, name: &str, known: Option<&TopicView>) {
        let changed = Read::Changed(name.to_owned(), known.cloned());
        if self.ask::<()>(changed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn retention_ms(&self, topic: &TopicView) -> Option<i64> {
        self.lookup(&Lookup::Retention(topic.clone())).ok()?
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, TaskError> {
        self.ask(Read::Bounds(partition)).await
    }

    async fn log_end(&self, partition: TopicPartition) -> Result<Offset, TaskError> {
        self.ask(Read::LogEnd(partition)).await
    }

    async fn compaction(&self, partition: TopicPartition) -> Result<Option<Compaction>, TaskError> {
        self.ask(Read::Compaction(partition)).await
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, TaskError> {
        let request = Message::new(&Read::Batches(partition, from, max_bytes));
        let answer = self.link.call("read", request).await?;
        Ok(Fetched {
            bounds: answer.head::<Result<Bounds, TaskError>>()??,
            batches: answer.parts,
        })
    }

    async fn readable(&self, partition: TopicPartition, from: Offset) -> Result<(), TaskError> {
        self.ask(Read::Readable(partition, from)).await
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<Offset>, TaskError> {
        self.ask(Read::OffsetForTime(partition, time)).await
    }

    async fn offsets_after(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Vec<Range<Offset>>, TaskError> {
        self.ask(Read::OffsetsAfter(partition, time)).await
    }

    async fn create(
        &self,
        _: &str,
        _: i32,
        _: &BTreeMap<String, String>,
    ) -> Result<TopicView, TaskError> {
        refused()
    }

    async fn append(&self, _: TopicPartition, _: &Columns) -> Result<Offset, TaskError> {
        refused()
    }

    async fn commit(&self, _: &str, _: &[CommittedOffset]) -> Result<(), TaskError> {
        refused()
    }

    async fn producer(&self, _: &str, _: Duration) -> Result<Arc<dyn Producer>, TaskError> {
        refused()
    }

    async fn abort(&self, _: &str) -> Result<(), TaskError> {
        refused()
    }

    async fn committed(
        &self,
        _: &str,
        _: &[TopicPartition],
    ) -> Result<Vec<Option<Offset>>, TaskError> {
        refused()
    }

    async fn delete_group(&self, _: &str) -> Result<(), TaskError> {
        refused()
    }
}

impl SchemaLookup for Proxy {
    fn latest(&self, subject: &str) -> Option<Registered> {
        self.lookup(&Lookup::LatestSchema(subject.to_owned()))
            .ok()?
    }

    fn id_of_guid(&self, guid: millstream_schema::Guid) -> Option<i32> {
        self.lookup(&Lookup::SchemaIdOfGuid(guid)).ok()?
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        self.lookup(&Lookup::SchemaById(id)).ok()?
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        self.lookup(&Lookup::SchemaByVersion(subject.to_owned(), version))
            .ok()?
    }

    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)> {
        self.lookup(&Lookup::SchemaVersions(subject.to_owned()))
            .unwrap_or_default()
    }

    fn topic_options(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        Some(self.topic(topic).map(|it| it.configs).unwrap_or_default())
    }
}

#[async_trait]
impl SystemTables for Proxy {
    async fn rows(&self, table: SystemTable) -> Result<Vec<Map<String, Value>>, TaskError> {
        self.ask(Read::System(table)).await
    }
}

#[async_trait]
impl Uncommitted for Proxy {
    async fn records(&self, partition: TopicPartition, skipped: usize) -> Result<Columns, Error> {
        let request = Message::new(&(partition, skipped));
        decode_columns(self.link.call("uncommitted", request).await?.into_part()?)
    }

    async fn pin(
        &self,
        present: Vec<(TopicPartition, Bounds)>,
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        self.link.call("pin", Message::new(&present)).await?.head()
    }
}

impl SavedViews for Proxy {
    fn names(&self) -> Vec<String> {
        self.lookup(&Lookup::SavedViews).unwrap_or_default()
    }

    fn get(&self, name: &str) -> Option<(String, millstream_upgrade::Meaning)> {
        self.lookup(&Lookup::SavedView(name.to_owned())).ok()?
    }
}

impl SqlFunctions for Proxy {
    fn get(&self, name: &str) -> Option<SqlFunction> {
        self.lookup(&Lookup::Function(name.to_owned())).ok()?
    }
}

impl Access for Proxy {
    fn may(&self, right: Right, topic: &str) -> bool {
        self.lookup(&Lookup::May(right, topic.to_owned()))
            .unwrap_or(false)
    }

    fn require(&self, right: Right, topic: &str) -> Result<(), Error> {
        self.lookup(&Lookup::Require(right, topic.to_owned()))
    }

    /// The node counts the shares of users.
    fn claimant(&self) -> Option<Claimant> {
        None
    }

    /// The node sends only visible rows.
    fn visible(&self, _: SystemTable, row: Map<String, Value>) -> Option<Map<String, Value>> {
        Some(row)
    }
}

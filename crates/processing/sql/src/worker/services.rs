//! The node's answers to the calls of a worker. None of them evaluates an SQL expression.

use super::message::malformed;
use super::{Channel, Message, encode_columns, guest};
use crate::view::index::next_records;
use crate::{Engine, Error, Right, Session, SystemTable};
use millstream_runtime::Tasks;
use millstream_task::{Error as TaskError, TopicView};
use millstream_types::{Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A call that the node answers from memory.
#[derive(Serialize, Deserialize)]
pub(super) enum Lookup {
    Topic(String),
    Topics,
    Retention(TopicView),
    LatestSchema(String),
    SchemaById(i32),
    SchemaByVersion(String, i32),
    SchemaVersions(String),
    SavedView(String),
    SavedViews,
    ViewSpec(String),
    Function(String),
    Component(String),
    May(Right, String),
    Require(Right, String),
}

/// A call that can wait. Its answer is a `Result` with the error of the port.
#[derive(Serialize, Deserialize)]
pub(super) enum Read {
    Bounds(TopicPartition),
    WholeBounds(Vec<TopicPartition>),
    LogEnd(TopicPartition),
    Compaction(TopicPartition),
    Batches(TopicPartition, Offset, usize),
    Readable(TopicPartition, Offset),
    OffsetForTime(TopicPartition, TimestampMs),
    OffsetsAfter(TopicPartition, TimestampMs),
    System(SystemTable),
}

/// Services for one lease of a worker.
pub(super) struct Services {
    pub(super) engine: Arc<Engine>,
    /// The caller; `None` for the node itself.
    pub(super) session: Option<Session>,
    pub(super) tasks: Tasks,
}

impl Services {
    pub(super) fn accept(self: Arc<Self>, name: String, request: Message, channel: Channel) {
        self.tasks
            .clone()
            .spawn_until_stopped("call of an SQL worker", async move {
                channel
                    .serve(Box::pin(self.handle(&name, request, &channel)))
                    .await;
            });
    }

    async fn handle(&self, name: &str, request: Message, channel: &Channel) -> Result<(), Error> {
        match name {
            "lookup" => channel.send(self.lookup(request.head()?)?).await,
            "read" => channel.send(self.read(request.head()?).await).await,
            "view health" => {
                let view: String = request.head()?;
                self.engine
                    .context()
                    .materialized
                    .check_current(&view)
                    .await?;
                channel.send(Message::default()).await
            }
            "view rows" => self.view_rows(request, channel).await,
            "guest" => guest::serve(&self.engine, request, channel).await,
            "placement" => {
                crate::distributed::serve_placement(&self.engine, request, channel).await
            }
            "tunnel" => crate::distributed::serve_tunnel(&self.engine, request, channel).await,
            _ => Err(malformed(name)),
        }
    }

    fn lookup(&self, lookup: Lookup) -> Result<Message, Error> {
        let engine = &self.engine;
        let schemas = engine.schemas();
        let views = self.session.as_ref().map(|session| &session.views);
        let access = self.session.as_ref().map(|session| &session.access);
        Ok(match lookup {
            Lookup::Topic(name) => Message::new(&engine.topics().topic(&name)),
            Lookup::Topics => {
                let mut topics = engine.topics().topics();
                topics
                    .retain(|topic| access.is_none_or(|one| one.may(Right::Describe, &topic.name)));
                Message::new(&topics)
            }
            Lookup::Retention(topic) => Message::new(&engine.topics().retention_ms(&topic)),
            Lookup::LatestSchema(subject) => Message::new(&schemas.latest(&subject)),
            Lookup::SchemaById(id) => Message::new(&schemas.by_id(id)),
            Lookup::SchemaByVersion(subject, version) => {
                Message::new(&schemas.by_version(&subject, version))
            }
            Lookup::SchemaVersions(subject) => Message::new(&schemas.version_ids(&subject)),
            Lookup::SavedView(name) => Message::new(&views.and_then(|views| views.query(&name))),
            Lookup::SavedViews => {
                Message::new(&views.map(|views| views.names()).unwrap_or_default())
            }
            Lookup::ViewSpec(name) => Message::new(&engine.context().materialized.spec(&name)),
            Lookup::Function(name) => Message::new(&engine.function_ports()?.signatures.get(&name)),
            Lookup::Component(name) => {
                Message::new(&engine.function_ports()?.runner.component(&name)?)
            }
            Lookup::May(right, name) => {
                Message::new(&access.is_none_or(|one| one.may(right, &name)))
            }
            Lookup::Require(right, name) => {
                access.map_or(Ok(()), |one| one.require(right, &name))?;
                Message::new(&())
            }
        })
    }

    async fn read(&self, read: Read) -> Message {
        let topics = self.engine.topics();
        match read {
            Read::Bounds(partition) => Message::new(&topics.bounds(partition).await),
            Read::WholeBounds(partitions) => Message::new(&match self.engine.host() {
                Some(host) => host.whole_bounds(partitions).await,
                None => Ok(Vec::new()),
            }),
            Read::LogEnd(partition) => Message::new(&topics.log_end(partition).await),
            Read::Compaction(partition) => Message::new(&topics.compaction(partition).await),
            Read::Batches(partition, from, bytes_max) => {
                match topics.read(partition, from, bytes_max).await {
                    Ok(fetched) => {
                        Message::new(&Ok::<_, TaskError>(fetched.bounds)).with(fetched.batches)
                    }
                    Err(error) => Message::new(&Err::<(), _>(error)),
                }
            }
            Read::Readable(partition, from) => {
                Message::new(&topics.readable(partition, from).await)
            }
            Read::OffsetForTime(partition, time) => {
                Message::new(&topics.offset_for_time(partition, time).await)
            }
            Read::OffsetsAfter(partition, time) => {
                Message::new(&topics.offsets_after(partition, time).await)
            }
            Read::System(table) => {
                let context = self
                    .session
                    .as_ref()
                    .map_or_else(|| self.engine.context(), Session::context);
                Message::new(&context.system.rows(table).await)
            }
        }
    }

    /// Sends the size of a snapshot of a view's index, and then its rows in batches.
    async fn view_rows(&self, request: Message, channel: &Channel) -> Result<(), Error> {
        let (topic, limit): (TopicView, usize) = request.head()?;
        let prefix = request.part(0)?;
        let context = self.engine.context();
        let counters = context.counters.clone();
        let read = async move {
            context
                .materialized
                .read(&context, &topic, &prefix, limit)
                .await
        };
        let snapshot = self
            .engine
            .runtime()
            .compute
            .run(read)
            .await
            .map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })??;
        let head = (
            snapshot.entries.len(),
            snapshot.next,
            counters.stats().bytes_read,
        );
        channel.send(Message::new(&head)).await?;
        let mut entries = snapshot.entries.into_iter();
        while let Some(records) = next_records(&mut entries) {
            channel
                .send(Message::default().with([encode_columns(&records)]))
                .await?;
        }
        Ok(())
    }
}

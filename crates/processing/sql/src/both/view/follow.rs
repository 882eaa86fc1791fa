//! Follows a filter and projection of one view or topic: its current rows, then every committed
//! change, as JSON lines.
//!
//! ```text
//! {"op":"upsert","key":{"user":"ada"},"row":{"user":"ada","total":7}}
//! {"op":"delete","key":{"user":"ada"}}
//! {"op":"insert","row":{"user":"ada","amount":3}}          rows without a key
//! {"warning":"the materialized view \"v\" is out of date, ..."}
//! ```

use super::encoding::encoding_error;
use super::health::OnPartial;
use super::table::ViewTable;
use crate::both::index::selection::Selection;
use crate::both::log::decode;
use crate::both::query::Context;
use crate::worker::stream::compile::Program;
use crate::{Engine, Error};
use bytes::Bytes;
use futures::future::select_all;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use millstream_record::{BinaryColumn, Columns};
use millstream_runtime::{Deadline, Runtime, Slot, idle};
use millstream_schema::rows::RowBuilder;
use millstream_schema::{Decoder, Encoder, SchemaType};
use millstream_sql_dialect::unsupported;
use millstream_task::{Output, TopicView, Topics};
use millstream_types::{ErrorKind, Offset, TopicId, TopicPartition};
use serde_json::json;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

/// Time without records after which a follower checks its view, and begins to watch its topic.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// Longest pause between two checks of a view. No event tells other nodes that its task has failed.
const HEALTH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Estimated memory of a delivered key, besides its bytes.
const KEY_BYTES: usize = 80;

/// A compiled query to follow. It reads only as fast as its client.
pub struct Follower {
    pub(crate) topic: String,
    /// Lines of each read. An empty chunk shows that the query does not hang.
    pub(crate) chunks: BoxStream<'static, Result<Bytes, Error>>,
}

/// Reads the records and evaluates the query.
struct Reader {
    context: Arc<Context>,
    topics: Arc<dyn Topics>,
    topic_id: Option<TopicId>,
    runtime: Runtime,
    program: Program,
    row_builder: RowBuilder,
    /// `None` if rows have no key.
    delivered: Option<Delivered>,
    /// Rows of the first snapshot, until all are delivered.
    current: Option<BoxStream<'static, Result<Columns, Error>>>,
    /// Next offset of each partition. The partition that was read last is at the back.
    positions: VecDeque<(TopicPartition, Offset)>,
    /// Set if a line with the position follows the changes.
    reports_position: bool,
    /// Warnings of the last check of the view.
    warnings: Vec<String>,
    /// Number of waits since the last records.
    empty_reads: u32,
    _slot: Slot,
}

/// Keys of the rows that the client currently has.
struct Delivered {
    /// `None` after they have outgrown their memory.
    keys: Option<HashSet<Vec<u8>>>,
    /// Memory left for further keys.
    free_bytes: usize,
}

impl Delivered {
    fn insert(&mut self, key: &[u8]) {
        if self
            .keys
            .as_mut()
            .is_some_and(|keys| keys.insert(key.to_vec()))
        {
            match self.free_bytes.checked_sub(key.len() + KEY_BYTES) {
                Some(free_bytes) => self.free_bytes = free_bytes,
                None => self.keys = None,
            }
        }
    }

    /// Returns whether the client may have had the row.
    fn remove(&mut self, key: &[u8]) -> bool {
        let Some(keys) = &mut self.keys else {
            return true;
        };
        let is_known = keys.remove(key);
        if is_known {
            self.free_bytes += key.len() + KEY_BYTES;
        }
        is_known
    }
}

impl Context {
    pub(crate) fn follower_slot(&self) -> Result<Slot, Error> {
        let claimant = self.log.claimant();
        self.materialized
            .followers
            .take(claimant.as_ref())
            .map_err(|refusal| Error::Service {
                kind: ErrorKind::Throttled,
                message: format!("{refusal}; consume the topic instead"),
            })
    }
}

impl Engine {
    /// Compiles a query to follow. Nothing is read until [`Follower::lines`] is polled.
    pub(crate) async fn follow_in(
        &self,
        context: Arc<Context>,
        query: &str,
        position: Option<&str>,
    ) -> Result<Follower, Error> {
        let slot = context.follower_slot()?;
        let program =
            self.compile_in(context.clone(), query)
                .await
                .map_err(|error| match error {
                    Error::Unsupported { .. } => unsupported(
                        "following more than SELECT columns FROM name WHERE condition",
                        "create a materialized view of the query, and follow that",
                    ),
                    other => other,
                })?;
        let key = context
            .materialized
            .spec(&program.input)
            .and_then(|spec| spec.view?.key_schema);
        let mut reader = Reader {
            topic_id: context.log.topic(&program.input).map(|topic| topic.id),
            row_builder: RowBuilder::new(&program.layout, &program.projection, self.schemas())
                .with_null_misfits(&[]),
            topics: self.topics(),
            runtime: self.runtime().clone(),
            delivered: key.map(|_| Delivered {
                keys: Some(HashSet::new()),
                free_bytes: context.limits.memory_bytes_max / 16,
            }),
            current: None,
            positions: VecDeque::new(),
            context,
            program,
            reports_position: false,
            warnings: Vec::new(),
            empty_reads: 0,
            _slot: slot,
        };
        if let Some(position) = position {
            reader.resume(position)?;
        }
        Ok(Follower {
            topic: reader.topic().to_owned(),
            chunks: reader.chunks().boxed(),
        })
    }
}

impl Follower {
    /// Returns the topic that the query reads.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns chunks of whole lines. The stream ends only with an error.
    pub fn lines(self) -> impl Stream<Item = Result<Bytes, Error>> + Send {
        self.chunks
            .try_filter(|chunk| std::future::ready(!chunk.is_empty()))
    }
}

impl Reader {
    fn topic(&self) -> &str {
        &self.program.input
    }

    /// Continues at a position that an earlier follower has reported, or at the start if it is
    /// empty, and reports positions too. A view with a key always begins with all its rows.
    ///
    /// # Errors
    /// The position is malformed, or its topic was deleted.
    fn resume(&mut self, position: &str) -> Result<(), Error> {
        self.reports_position = true;
        if position.is_empty() {
            return Ok(());
        }
        let (id, offsets): (TopicId, Vec<Offset>) =
            serde_json::from_str(position).map_err(|_| Error::Invalid {
                reason: format!(
                    "position is {position:?}: expected one that this query has returned, or \"\""
                ),
            })?;
        self.topic_id = Some(id);
        let topic = self.current_topic()?;
        if self.delivered.is_none() {
            self.positions = topic.topic_partitions().zip(offsets).collect();
        }
        Ok(())
    }

    fn chunks(self) -> impl Stream<Item = Result<Bytes, Error>> + Send {
        stream::try_unfold(self, |mut follower| async move {
            let compute = follower.runtime.compute.clone();
            let shutdown = follower.runtime.tasks.shutdown();
            let next = compute.run(async move {
                follower
                    .next_lines()
                    .await
                    .map(|lines| Some((lines, follower)))
            });
            tokio::select! {
                biased;
                () = shutdown.requested() => Err(Error::Stopping),
                next = next => next.map_err(|error| Error::Aborted { reason: error.to_string() })?,
            }
        })
    }

    async fn next_lines(&mut self) -> Result<Bytes, Error> {
        let topic = self.add_partitions().await?;
        let (partition, records) = match &mut self.current {
            Some(current) => (0, current.try_next().await?.unwrap_or_default()),
            // The partitions of a deleted topic report only that they are closed.
            None => self
                .read(&topic)
                .await
                .map_err(|error| self.current_topic().err().unwrap_or(error))?,
        };
        if records.is_empty() {
            self.current = None;
        }
        let warnings = if records.is_empty() {
            self.warning_lines().await?
        } else {
            String::new()
        };
        let outcome = self.program.run(&mut self.row_builder, &records, partition);
        let mut outcome = outcome.map_err(|error| Error::Invalid {
            reason: error.message,
        })?;
        let mut lines = self.render(&records, &outcome.outputs.pop().unwrap_or_default())?;
        lines.extend(warnings.bytes());
        for (field, count) in self.row_builder.take_misfits() {
            let warning = millstream_schema::misfit_warning(self.topic(), &field, count);
            lines.extend(format!("{}\n", json!({"warning": warning})).bytes());
        }
        if self.reports_position && self.current.is_none() {
            lines.extend(self.position_line().bytes());
        }
        Ok(lines.into())
    }

    /// Checks a view, and returns a line for each warning that the last check did not have.
    async fn warning_lines(&mut self) -> Result<String, Error> {
        if self.context.materialized.spec(self.topic()).is_none() {
            return Ok(String::new());
        }
        let topic = self.current_topic()?;
        let health = self.context.view_health(&topic, OnPartial::Wait).await?;
        let known = std::mem::replace(&mut self.warnings, health.warnings);
        let new = self.warnings.iter().filter(|one| !known.contains(one));
        Ok(new
            .map(|one| json!({"warning": one}).to_string() + "\n")
            .collect())
    }

    fn position_line(&self) -> String {
        let offsets: BTreeMap<_, _> = self.positions.iter().copied().collect();
        let position = json!([self.topic_id, Vec::from_iter(offsets.values())]);
        format!("{}\n", json!({"position": position.to_string()}))
    }

    fn deleted(&self) -> Error {
        Error::Service {
            kind: ErrorKind::NotFound,
            message: format!("{:?} was deleted", self.topic()),
        }
    }

    fn current_topic(&self) -> Result<TopicView, Error> {
        self.topics
            .topic(self.topic())
            .filter(|topic| Some(topic.id) == self.topic_id)
            .ok_or_else(|| self.deleted())
    }

    /// Starts a view with its snapshot, and any other partition at its first record.
    async fn add_partitions(&mut self) -> Result<TopicView, Error> {
        let topic = self.current_topic()?;
        if self.positions.is_empty() && self.delivered.is_some() {
            let spec = self
                .context
                .materialized
                .spec(self.topic())
                .ok_or_else(|| self.deleted())?;
            let view = ViewTable::new(self.context.clone(), topic.clone(), spec)?;
            let table = view.indexed().ok_or_else(|| self.deleted())?;
            let pages = table.records(&self.context, Selection::default()).await?;
            let pages = pages.ok_or_else(|| self.deleted())?;
            self.positions = topic
                .topic_partitions()
                .zip(pages.first.ends.clone())
                .collect();
            self.current = Some(pages.all().map_ok(|page| page.records).boxed());
        }
        self.positions.extend(
            topic
                .topic_partitions()
                .skip(self.positions.len())
                .map(|one| (one, Offset::ZERO)),
        );
        Ok(topic)
    }

    /// Returns the next records of any partition with its index, or no records if `topic` has
    /// changed or a check of its view is due.
    async fn read(&mut self, topic: &TopicView) -> Result<(i32, Columns), Error> {
        let clock = &*self.runtime.clock;
        let is_quiet = self.empty_reads > 0;
        let mut deadline = Deadline::NONE;
        if !is_quiet || self.context.materialized.spec(self.topic()).is_some() {
            let pause = QUIET_TIME.saturating_mul(self.empty_reads.max(1));
            deadline = Deadline::at_elapsed(clock.elapsed() + pause.min(HEALTH_PAUSE_MAX));
        }
        self.empty_reads = self.empty_reads.saturating_add(1);
        let waits: Vec<_> = self
            .positions
            .iter()
            .map(|(one, next)| self.topics.readable(*one, *next))
            .collect();
        let at = tokio::select! {
            biased;
            (readable, at, _) = select_all(waits) => readable.map(|()| at)?,
            // In a worker this is a call, which a busy follower saves.
            () = self.topics.changed(&topic.name, Some(topic)), if is_quiet => {
                return Ok((0, Columns::default()));
            }
            _ = idle(clock, deadline, pending::<()>()) => return Ok((0, Columns::default())),
        };
        self.empty_reads = 0;
        let (partition, from) = self.positions[at];
        let fetched = self
            .topics
            .read(partition, from, self.context.limits.read_bytes_max)
            .await?;
        if self.delivered.is_some() && fetched.gaps_end(from).is_some() {
            let message = format!(
                "changes of {:?} were compacted before this client read them; follow it again",
                self.topic()
            );
            return Err(Error::Service {
                kind: ErrorKind::Unavailable,
                message,
            });
        }
        let (records, next) = decode(fetched, from)?;
        self.positions.remove(at);
        self.positions.push_back((partition, next));
        Ok((partition.partition.0, records))
    }

    /// Returns the JSON lines for `records`; `selected` lists those that passed the filter. A row
    /// that no longer passes becomes a delete.
    fn render(&mut self, records: &Columns, selected: &Output) -> Result<Vec<u8>, Error> {
        let keys = if self.delivered.is_some() {
            self.json_keys(&records.keys)?
        } else {
            BinaryColumn::new()
        };
        let mut rows = selected
            .inputs
            .iter()
            .zip(selected.records.values.iter())
            .peekable();
        let mut lines = Vec::new();
        let mut line =
            |parts: &[&[u8]]| parts.iter().for_each(|part| lines.extend_from_slice(part));
        for at in 0..records.len() {
            let row = rows
                .next_if(|(input, _)| **input as usize == at)
                .and_then(|(_, row)| row);
            let Some(delivered) = &mut self.delivered else {
                row.into_iter()
                    .for_each(|row| line(&[br#"{"op":"insert","row":"#, row, b"}\n"]));
                continue;
            };
            let Some(key) = keys.get(at) else { continue };
            if let Some(row) = row {
                delivered.insert(key);
                line(&[br#"{"op":"upsert","key":"#, key, br#","row":"#, row, b"}\n"]);
            } else if self.current.is_none() && delivered.remove(key) {
                line(&[br#"{"op":"delete","key":"#, key, b"}\n"]);
            }
        }
        Ok(lines)
    }

    fn json_keys(&self, keys: &BinaryColumn) -> Result<BinaryColumn, Error> {
        let avro = self
            .program
            .layout
            .keys
            .clone()
            .filter(|table| table.schema_type() == SchemaType::Avro);
        let Some(table) = avro else {
            return Ok(keys.clone());
        };
        let fields = Vec::from_iter(
            0..if table.is_record() {
                table.fields().len()
            } else {
                0
            },
        );
        let decoded = Decoder::new(table, &fields, self.context.schemas.clone())
            .decode(keys)
            .map_err(encoding_error)?;
        match decoded.bad.first() {
            Some(bad) => Err(Error::Schema {
                topic: self.topic().to_owned(),
                reason: bad.reason.clone(),
            }),
            None => {
                let mut texts = BinaryColumn::new();
                let encoded = Encoder::for_results().encode(&decoded.batch, &mut texts);
                encoded.map(|()| texts).map_err(encoding_error)
            }
        }
    }
}

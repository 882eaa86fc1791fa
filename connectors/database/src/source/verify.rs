//! Compares captured tables with their topics, for `millstream verify`.
//!
//! The check runs beside the reader, and asks it for one chunk after the other. A key is *quiet* if
//! its last record was in the topic before its chunk was read, and only quiet keys are judged. The
//! keys of each chunk then leave the local copy of the topic. Those that remain at the end, and have
//! been quiet since the start, are extra.

mod records;

use super::layout::Layout;
use super::{Chunk, Format, Row, Table, TableName};
use millstream_connect::OperatorError;
use millstream_task::{Check, CheckPart, Difference, RowDifference};
use millstream_types::ErrorKind;
use records::{Lookup, Records, Verdict};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Size of a chunk while the size of the table's rows is unknown.
const FIRST_CHUNK_ROWS: usize = 16;
/// Longest time for which a check waits for a snapshot or a lock.
const WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The answer to a request. After an error of the kind `Throttled`, the request is repeated.
pub(super) type Reply<T> = oneshot::Sender<Result<T, OperatorError>>;

/// A request of a check to the reader.
pub(super) enum Request {
    Tables(Reply<Vec<Listed>>),
    Chunk(ChunkOrder, Reply<CheckedChunk>),
    /// The reader commits, and writes nothing until it gets the keys that need a tombstone. So the
    /// check can make sure that none of them has just been inserted.
    Delete(TableName, Reply<oneshot::Sender<HashSet<Vec<u8>>>>),
}

/// A selected table.
pub(super) struct Listed {
    pub name: TableName,
    pub topic: String,
    /// Reason why it cannot be checked.
    pub obstacle: Option<String>,
}

#[derive(Clone)]
pub(super) struct ChunkOrder {
    pub table: TableName,
    /// The table at the first chunk. Its columns and key must stay the same.
    pub first: Option<Arc<Table>>,
    /// See [`ChunkRequest::after`](super::ChunkRequest::after).
    pub after: Option<Value>,
    pub rows_max: usize,
    /// Keys whose rows the reader writes, unless the log does that before the marker.
    pub repairs: HashSet<Vec<u8>>,
}

pub(super) struct CheckedChunk {
    pub table: Arc<Table>,
    pub chunk: Chunk,
    /// Time that the database took.
    pub busy: Duration,
}

/// Checks the tables of a source, one after the other.
pub(super) async fn verify(check: &Check, format: Format) -> Result<(), OperatorError> {
    let tables = Reader::find(check).await?.ask(Request::Tables).await?;
    if tables.is_empty() {
        check.not_checked("it has no tables");
    }
    let part = |table: &Listed| check.part(&table.name.to_string(), &table.topic);
    let parts = Vec::from_iter(tables.iter().map(part));
    for (table, part) in tables.into_iter().zip(parts) {
        if let Some(reason) = table.obstacle {
            part.not_checked(reason);
            continue;
        }
        let mut comparison = TableCheck {
            reader: Reader::find(check).await?,
            records: Records::open(check, &table.topic, format).await?,
            order: ChunkOrder {
                table: table.name,
                first: None,
                after: None,
                rows_max: FIRST_CHUNK_ROWS,
                repairs: HashSet::new(),
            },
            part: &part,
            check,
        };
        let compared = comparison.run().await;
        comparison.records.remove().await;
        match compared {
            Ok(()) => part.finish(),
            Err(error) if error.kind.is_retriable() => return Err(error),
            Err(error) => part.not_checked(error.message),
        }
    }
    Ok(())
}

/// The way to one session of the source's reader.
struct Reader<'a> {
    check: &'a Check,
    requests: mpsc::Sender<Request>,
}

impl<'a> Reader<'a> {
    async fn find(check: &'a Check) -> Result<Self, OperatorError> {
        let offer = check.offer(|it: &mpsc::Sender<Request>| !it.is_closed());
        let requests = mpsc::Sender::clone(&*offer.await?);
        Ok(Self { check, requests })
    }

    async fn ask<T>(&self, request: impl Fn(Reply<T>) -> Request) -> Result<T, OperatorError> {
        let clock = &self.check.runtime().clock;
        let deadline = clock.elapsed() + WAIT_MAX;
        loop {
            let (reply, answer) = oneshot::channel();
            drop(self.requests.send(request(reply)).await);
            let message = "the source has lost its connection to the database";
            let lost = |_| OperatorError::new(ErrorKind::Unavailable, message);
            match answer.await.map_err(lost)? {
                Err(error) if error.kind == ErrorKind::Throttled => {
                    if clock.elapsed() > deadline {
                        return Err(OperatorError::new(ErrorKind::Invalid, error.message));
                    }
                    clock.sleep(RETRY_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }
}

/// The check of one table.
struct TableCheck<'a> {
    check: &'a Check,
    part: &'a CheckPart,
    reader: Reader<'a>,
    records: Records<'a>,
    order: ChunkOrder,
}

/// The keys of a chunk without a final verdict, each with the difference that is being repaired.
type Undecided = BTreeMap<Vec<u8>, Option<RowDifference>>;

impl TableCheck<'_> {
    async fn run(&mut self) -> Result<(), OperatorError> {
        self.records.build().await?;
        loop {
            self.order.after = self.compare_chunk().await?;
            if self.order.after.is_none() {
                break;
            }
        }
        for partition in 0..self.records.partitions() {
            let mut from = Some(Vec::new());
            while let Some(first) = from {
                let extra;
                (extra, from) = self.records.extra_from(partition, first).await?;
                self.report_extra(extra).await?;
            }
        }
        Ok(())
    }

    /// Judges the rows of the next chunk, and returns its last key.
    async fn compare_chunk(&mut self) -> Result<Option<Value>, OperatorError> {
        // A repeated chunk is longer, so that inserts do not push its last keys out.
        self.order.rows_max -= self.order.rows_max / 10;
        let (rows, last_key) = self.look().await?;
        let mut undecided = Undecided::new();
        for row in &rows {
            self.judge(row, None, &mut undecided);
        }
        let mut tries = 0;
        while !self.order.repairs.is_empty() || !undecided.is_empty() && tries < Check::TRIES {
            tries += 1;
            for row in self.look().await?.0 {
                if let Some(known) = undecided.remove(&row.key) {
                    self.judge(&row, known, &mut undecided);
                }
            }
        }
        for known in undecided.into_values() {
            match known {
                Some(difference) => self.part.differs(difference),
                None => self.part.changing(1),
            }
        }
        self.records.forget(&rows).await?;
        Ok(last_key)
    }

    /// Reads the current chunk, and compares its rows with the topic.
    async fn look(&mut self) -> Result<(Vec<Lookup>, Option<Value>), OperatorError> {
        let before = self.records.ends().await?;
        let request = |reply| Request::Chunk(self.order.clone(), reply);
        let CheckedChunk { table, chunk, busy } = self.reader.ask(request).await?;
        self.order.repairs.clear();
        let bytes: usize = chunk.rows.iter().map(Row::bytes).sum();
        let fitting = (Check::CHUNK_BYTES / 2 * chunk.rows.len()).checked_div(bytes);
        self.order.rows_max = fitting
            .unwrap_or(FIRST_CHUNK_ROWS)
            .clamp(1, Check::CHUNK_ROWS);
        let layout = Layout::new(table.clone(), self.records.format, false);
        self.order.first.get_or_insert(table);
        let rows = Vec::from_iter(chunk.rows.iter().map(|row| Lookup::of(&layout, row)));
        self.records.catch_up().await?;
        let rows = self.records.compare(rows, &before).await?;
        let rest = self.check.rest_after(busy);
        self.check.runtime().clock.sleep(rest).await;
        Ok((rows, chunk.last_key))
    }

    /// Reports a row, or adds it to `undecided`. `known` is its difference from an earlier look.
    fn judge(&mut self, row: &Lookup, known: Option<RowDifference>, undecided: &mut Undecided) {
        // A newer record is from the repair or from the log, and so has replaced the wrong one.
        let was_repaired = known.is_some();
        let repaired = known.map(|known| RowDifference {
            repaired: true,
            ..known
        });
        let (kind, columns) = match &row.verdict {
            _ if row.text.is_none() => return self.part.refused(1),
            _ if !row.is_quiet => return drop(undecided.insert(row.key.clone(), repaired)),
            Verdict::Absent => (Difference::Missing, Vec::new()),
            Verdict::Differs(columns) => (Difference::Changed, columns.clone()),
            Verdict::Equal | Verdict::Incomplete => {
                return match repaired {
                    Some(difference) => self.part.differs(difference),
                    None if row.verdict == Verdict::Equal => self.part.equal(1),
                    None => {
                        self.part.advise("rows whose last record has Debezium's placeholder for a large value count as changing; REPLICA IDENTITY FULL avoids these");
                        self.part.changing(1);
                    }
                };
            }
        };
        let difference = RowDifference {
            columns,
            ..RowDifference::new(kind, shown(&row.key))
        };
        if self.check.repairs() && !was_repaired {
            self.order.repairs.insert(row.key.clone());
            undecided.insert(row.key.clone(), Some(difference));
        } else {
            self.part.differs(difference);
        }
    }

    async fn report_extra(&mut self, extra: Vec<Vec<u8>>) -> Result<(), OperatorError> {
        let mut remaining = HashSet::from_iter(extra.iter().cloned());
        // The second round commits the tombstones of the first, and looks at their keys again.
        for is_first in [true, false] {
            if !self.check.repairs() || remaining.is_empty() {
                break;
            }
            self.records.catch_up().await?;
            let request = |reply| Request::Delete(self.order.table.clone(), reply);
            let tombstones = self.reader.ask(request).await?;
            self.records.catch_up().await?;
            let rows = self.records.still_extra(remaining).await?;
            remaining = rows.into_iter().map(|row| row.key).collect();
            if is_first {
                drop(tombstones.send(remaining.clone()));
            }
        }
        for key in extra {
            self.part.differs(RowDifference {
                repaired: !remaining.contains(&key),
                ..RowDifference::new(Difference::Extra, shown(&key))
            });
        }
        Ok(())
    }
}

fn shown(key: &[u8]) -> Value {
    serde_json::from_slice(key).unwrap_or_else(|_| String::from_utf8_lossy(key).into())
}

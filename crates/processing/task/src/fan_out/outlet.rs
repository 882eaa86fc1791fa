//! Group commit for the cursors that write to one topic: the first waiting cursor writes the
//! outputs, dead letters and offsets of all in one transaction. Operators run before that, so a
//! slow one holds no transaction open.

use super::cursor::Cursor;
use super::lanes::Lanes;
use super::store;
use crate::commit::transaction::Transaction;
use crate::context::{Context, Halt};
use crate::output::writer::Write;
use crate::{Error, Failure, Outcome};
use millstream_record::Columns;
use millstream_runtime::MemorySize;
use millstream_types::{ErrorKind, Offset};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OnceCell, Semaphore, SemaphorePermit, oneshot};

/// Size of the input records that the cursors of an outlet process at the same time.
const BYTES_MAX: usize = 64 << 20;
/// Maximum number of times that the transaction timeout doubles.
const DOUBLINGS_MAX: u32 = 5;

/// Results of a cursor, which waits for their commit.
struct Submission {
    cursor: Arc<Cursor>,
    input: Columns,
    outcome: Outcome,
    written: u64,
    reply: oneshot::Sender<Result<(), Error>>,
}

pub(super) struct Outlet {
    /// Transactional id.
    id: String,
    topic: String,
    recovered: OnceCell<()>,
    memory: Semaphore,
    /// All permits of `memory`.
    bytes_max: usize,
    waiting: Mutex<Vec<Submission>>,
    /// Ends the wait for the commit interval.
    pub hurry: Notify,
    committer: tokio::sync::Mutex<Committer>,
}

#[derive(Default)]
struct Committer {
    /// The idle producer, with the deployment whose owner epoch it carries.
    producer: Option<(Arc<Transaction>, Arc<Lanes>)>,
    next_commit: Duration,
    doublings: u32,
}

impl Outlet {
    pub fn new(id: String, topic: String, size: MemorySize) -> Self {
        let bytes_max = size.scale(BYTES_MAX);
        Self {
            id,
            topic,
            recovered: OnceCell::new(),
            memory: Semaphore::new(bytes_max),
            bytes_max,
            waiting: Mutex::default(),
            hurry: Notify::new(),
            committer: tokio::sync::Mutex::default(),
        }
    }

    /// Aborts the transaction that a crash of this node has left open.
    pub async fn recover(&self, context: &Context) -> Result<(), Error> {
        let abort = || context.topics.abort(&self.id);
        self.recovered.get_or_try_init(abort).await.copied()
    }

    /// Waits until a cursor may copy records of this size.
    pub async fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes.min(self.bytes_max)).ok()?;
        self.memory.acquire_many(bytes).await.ok()
    }

    /// Commits the results of records with the offset after the last one. After an error the
    /// outcome is unknown, and the cursor must load its offset.
    pub async fn commit(
        &self,
        cursor: &Arc<Cursor>,
        input: Columns,
        outcome: Outcome,
    ) -> Result<(), Error> {
        let (reply, mut replied) = oneshot::channel();
        self.waiting.lock().push(Submission {
            cursor: cursor.clone(),
            input,
            outcome,
            written: 0,
            reply,
        });
        let mut committer = tokio::select! {
            biased;
            reply = &mut replied => return reply.unwrap_or_else(|_| Err(interrupted())),
            committer = self.committer.lock() => committer,
        };
        Box::pin(self.commit_waiting(&mut committer, &cursor.lane.lanes)).await;
        drop(committer);
        replied.await.unwrap_or_else(|_| Err(interrupted()))
    }

    async fn commit_waiting(&self, committer: &mut Committer, lanes: &Arc<Lanes>) {
        let context = &lanes.context;
        let clock = &context.runtime.clock;
        tokio::select! {
            biased;
            () = self.hurry.notified() => {}
            () = clock.sleep(committer.next_commit.saturating_sub(clock.elapsed())) => {}
        }
        let mut all = std::mem::take(&mut *self.waiting.lock());
        all.retain(Submission::is_wanted);
        if all.is_empty() {
            return;
        }
        let began = clock.elapsed();
        committer.next_commit = began + context.config.commit_interval;
        let timeout = context.config.transaction_timeout * (1u32 << committer.doublings);
        // After an error or a cancellation, the next commit takes the id over again.
        let idle = committer.producer.take().filter(|(_, of)| of.is_owned());
        let mut ends = BTreeMap::new();
        let committed = async {
            let (transaction, of) = match idle {
                Some(idle) => idle,
                None => {
                    let new = Transaction::take_over(
                        context.clone(),
                        self.id.clone(),
                        timeout,
                        Arc::default(),
                    );
                    (Arc::new(new.await?), lanes.clone())
                }
            };
            self.write(context, &transaction, &mut all).await?;
            transaction.commit_offsets(&[]).await?;
            ends = transaction.take_ends();
            committer.producer = Some((transaction, of));
            Ok::<(), Error>(())
        }
        .await;
        if committed.is_err() {
            if clock.elapsed().saturating_sub(began) >= timeout {
                // A slow follower can make every transaction take longer than its timeout.
                committer.doublings = DOUBLINGS_MAX.min(committer.doublings + 1);
            }
            // Only this node uses the id. If the abort fails, the transaction times out.
            let _ = lanes.shared.context.topics.abort(&self.id).await;
        }
        let target = context.topics.topic(&self.topic).map(|topic| topic.id);
        ends.retain(|partition, _| Some(partition.topic) == target);
        for one in all {
            if committed.is_ok() && one.written > 0 {
                let handle = one.cursor.handle(None);
                handle.progress.hidden.lock().push(&ends, one.written);
                handle.report().delivered(one.written);
            }
            let _ = one.reply.send(committed.clone());
        }
    }

    async fn write(
        &self,
        context: &Context,
        transaction: &Arc<Transaction>,
        all: &mut [Submission],
    ) -> Result<(), Error> {
        let mut by_input: BTreeMap<_, Vec<&mut Submission>> = BTreeMap::new();
        for one in all.iter_mut() {
            by_input.entry(one.cursor.partition).or_default().push(one);
        }
        for mut group in by_input.into_values() {
            self.write_outputs(transaction, &mut group)
                .await
                .map_err(cause)?;
        }
        let mut changes = Vec::with_capacity(all.len());
        for one in all.iter_mut() {
            let failures = std::mem::take(&mut one.outcome.failures);
            let written = one
                .cursor
                .write_dead_letters(Some(transaction), &one.input, failures);
            written.await.map_err(cause)?;
            let last = one.input.offsets.last();
            changes.extend(last.map(|last| one.cursor.done(Offset(last + 1))));
        }
        // The offsets come last, so that they hide those of other outlets only during the commit.
        let partition = store::partition(context).await?;
        for records in store::records(context, &changes) {
            transaction.append(partition, &records).await?;
        }
        // From here on, the successor of a cursor waits for this transaction when it loads.
        if all.iter().all(Submission::is_wanted) {
            Ok(())
        } else {
            Err(interrupted())
        }
    }

    /// Writes the outputs for one input partition together, in the order of the input.
    async fn write_outputs(
        &self,
        transaction: &Arc<Transaction>,
        group: &mut [&mut Submission],
    ) -> Result<(), Halt> {
        let mut order = Vec::new();
        for (number, one) in group.iter_mut().enumerate() {
            let Some(output) = one.outcome.outputs.first() else {
                continue;
            };
            one.written = output.inputs.len() as u64;
            for (at, input) in output.inputs.iter().enumerate() {
                order.push((one.input.offsets[*input as usize], number, at));
            }
        }
        order.sort_unstable();
        let mut records = Columns::default();
        for (_, number, at) in &order {
            records.push_from(&group[*number].outcome.outputs[0].records, *at);
        }
        let handle = group[0].cursor.handle(Some(transaction));
        let now = handle.job.context.runtime.clock.now();
        let write = Write {
            topic: &self.topic,
            records: &records,
            keyless_partition: &|_| handle.input.partition.partition.0,
            timestamp: &|_| now.0,
        };
        for (refused, reason) in handle.writer().write(&write).await? {
            let (_, number, at) = order[refused as usize];
            let one = &mut *group[number];
            one.written -= 1;
            one.outcome.failures.push(Failure {
                input: one.outcome.outputs[0].inputs[at],
                message: crate::output::handle::rejected(&self.topic, &reason),
            });
        }
        Ok(())
    }
}

impl Submission {
    /// Returns false once another run may have taken over the cursor.
    fn is_wanted(&self) -> bool {
        !self.reply.is_closed() && self.cursor.lane.lanes.is_owned()
    }
}

fn cause(halt: Halt) -> Error {
    match halt {
        Halt::Stopped => interrupted(),
        Halt::Aborted(error) | Halt::Failed(error) => error,
    }
}

fn interrupted() -> Error {
    let message = "a commit was interrupted; its records are processed again";
    Error::new(ErrorKind::Unavailable, message)
}

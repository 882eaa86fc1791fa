//! Log storage for the Raft library: entries in memory for reads, and a writer task that stores
//! them.
//!
//! Memory holds all entries that are not purged. The snapshot policy limits their number.

use crate::Error;
use crate::error::DiskContext;
use crate::log::frame::FORMAT;
use crate::log::hard_state::{HardState, StoredState};
use crate::log::recovery::{Recovered, Segment, recover};
use crate::log::writer::{Command, QUEUE_LEN, Writer, create_segment};
use crate::raft_types::{Entry, LogId, ReplicaId, TypeConfig, Vote};
use millstream_metadata::Record;
use millstream_runtime::{Runtime, Tasks};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Limit of the records in one AppendEntries request, to bound its size.
const REPLICATED_RECORDS_MAX: usize = 20_000;

/// Log in memory, shared by the store, its readers and its writer. Never locked across I/O.
pub(crate) type SharedLog = Arc<Mutex<Log>>;

/// Log in memory.
#[derive(Default)]
pub(crate) struct Log {
    pub entries: BTreeMap<u64, Entry>,
    pub purged: Option<LogId>,
    pub committed: Option<LogId>,
    pub vote: Option<Vote>,
}

pub(crate) struct LogStore {
    log: SharedLog,
    hard_state: Arc<HardState>,
    commands: mpsc::Sender<Command>,
    /// Set if the last process closed the log.
    pub was_closed: bool,
}

impl LogStore {
    /// Reads the log in `dir` and starts its writer as one of `tasks`.
    pub(crate) async fn open(
        runtime: &Runtime,
        tasks: &Tasks,
        dir: &Path,
        segment_bytes_max: u64,
    ) -> Result<Self, Error> {
        let disk = runtime.disk.clone();
        let hard_state = Arc::new(HardState::open(disk.clone(), dir).await?);
        let stored = hard_state.get().await;
        let Recovered {
            entries,
            committed,
            mut segments,
            format,
            active,
        } = recover(&*disk, dir, &stored).await?;
        // Precedes a new file, which would contradict the stored clean end.
        let opened = hard_state.update(StoredState::note_open).await;
        opened.disk_context("write", dir)?;
        // The records in a file of an older format are converted at each start, so it gets no new ones.
        let active = if let Some(active) = active.filter(|_| format == FORMAT) {
            active
        } else {
            let number = segments.last().map_or(0, |last| last.number) + 1;
            segments.push(Segment {
                number,
                last_index: None,
            });
            create_segment(&*disk, dir, number).await?
        };
        let log = Arc::new(Mutex::new(Log {
            entries,
            purged: stored.purged,
            committed,
            vote: stored.vote,
        }));
        let (commands, queue) = mpsc::channel(QUEUE_LEN);
        let writer = Writer {
            disk,
            dir: dir.to_owned(),
            hard_state: hard_state.clone(),
            segments: segments.into(),
            active,
            segment_bytes_max,
            failed: None,
        };
        tasks.spawn("metadata-log", writer.run(queue));
        Ok(Self {
            log,
            hard_state,
            commands,
            was_closed: stored.clean_end.is_some(),
        })
    }

    /// Term of the last vote, or 0 before the first one.
    pub(crate) fn voted_term(&self) -> u64 {
        self.reader().voted_term()
    }

    /// The state file, for values that are not the Raft library's.
    pub(crate) fn hard_state(&self) -> Arc<HardState> {
        self.hard_state.clone()
    }

    /// Last stored entry, or the last purged one.
    pub(crate) fn last_index(&self) -> Option<u64> {
        let log = self.log.lock();
        log.entries
            .keys()
            .next_back()
            .copied()
            .or(log.purged.map(|id| id.index))
    }

    /// Reader of the stored entries.
    pub(crate) fn reader(&self) -> LogReader {
        LogReader(self.log.clone())
    }

    /// Command queue of the writer, to close it after the Raft library has stopped.
    pub(crate) fn commands(&self) -> mpsc::Sender<Command> {
        self.commands.clone()
    }

    async fn ask(
        &self,
        command: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Command,
    ) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.commands
            .send(command(done))
            .await
            .map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }
}

fn stopped() -> io::Error {
    io::Error::new(
        io::ErrorKind::BrokenPipe,
        "the metadata log's writer has stopped",
    )
}

/// Reader of the log in memory.
#[derive(Clone)]
pub(crate) struct LogReader(SharedLog);

impl LogReader {
    /// Term of the last vote, or 0 before the first one.
    pub(crate) fn voted_term(&self) -> u64 {
        self.0.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// Voters of the last membership entry, or `None` if the log has no such entry.
    pub(crate) fn last_voters(&self) -> Option<Vec<ReplicaId>> {
        self.0
            .lock()
            .entries
            .values()
            .rev()
            .find_map(|entry| match &entry.payload {
                EntryPayload::Membership(members) => Some(members.voter_ids().collect()),
                EntryPayload::Blank | EntryPayload::Normal(_) => None,
            })
    }

    /// Returns whether this log has a committed entry with the index of `id` and another term.
    pub(crate) fn contradicts(&self, id: &LogId) -> bool {
        let log = self.0.lock();
        let own = log
            .entries
            .get(&id.index)
            .map(|entry| &entry.log_id)
            .or(log.purged.as_ref().filter(|own| own.index == id.index));
        log.committed
            .is_some_and(|committed| id.index <= committed.index)
            && own.is_some_and(|own| own != id)
    }

    /// Calls `visit` with every stored record, in the order of the log.
    pub(crate) fn each_record(&self, mut visit: impl FnMut(&Record)) {
        for entry in self.0.lock().entries.values() {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.records.iter().for_each(&mut visit);
            }
        }
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self
            .0
            .lock()
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let log = self.0.lock();
        let mut room = REPLICATED_RECORDS_MAX;
        let mut entries: Vec<Entry> = Vec::new();
        for entry in log.entries.range(start..end).map(|(_, entry)| entry) {
            let records = if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.records.len()
            } else {
                1
            };
            // The first entry is sent regardless of its size. Otherwise a large entry would block
            // replication.
            if !entries.is_empty() && records > room {
                break;
            }
            room = room.saturating_sub(records);
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.log.lock();
        let last = log.entries.values().next_back().map(|entry| entry.log_id);
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: last.or(log.purged),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.log.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.hard_state
            .update(|stored| stored.vote = Some(vote))
            .await?;
        self.log.lock().vote = Some(vote);
        Ok(())
    }

    // The commit index is stored with the next entries. It only shortens a restart, so it does not
    // justify its own sync.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let committed = {
            let mut log = self.log.lock();
            log.entries.extend(
                entries
                    .iter()
                    .map(|entry| (entry.log_id.index, entry.clone())),
            );
            log.committed
        };
        self.commands
            .send(Command::Append {
                entries,
                committed,
                done: callback,
            })
            .await
            .map_err(|_| stopped())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let kept = last_log_id.map(|id| id.index);
        self.log
            .lock()
            .entries
            .retain(|index, _| Some(*index) <= kept);
        self.ask(|done| Command::Truncate { kept, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.ask(|done| Command::Purge { upto, done }).await?;
        let mut log = self.log.lock();
        log.purged = log.purged.max(Some(upto));
        log.entries = log.entries.split_off(&(upto.index + 1));
        Ok(())
    }
}

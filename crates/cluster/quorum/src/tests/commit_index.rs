//! The log stores a commit index with its entries. A member must start again with whatever was
//! stored.

use super::run_process;
use crate::log::store::LogStore;
use crate::log::writer::Command;
use crate::raft_types::{Entry, Payload, log_id};
use millstream_runtime::{SimDisk, Tasks};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::oneshot;

const DIR: &str = "/metadata";

fn log_len(disk: &SimDisk) -> u64 {
    disk.files()
        .into_iter()
        .filter(|(path, _)| path.extension().is_some_and(|end| end == "log"))
        .map(|(_, len)| len)
        .sum()
}

/// Other members can commit entries that this one has not written yet.
#[test]
fn a_member_killed_between_two_writes_starts_again() {
    let disk = Arc::new(SimDisk::slow());
    run_process(1, &disk, async |runtime| {
        runtime
            .disk
            .create_dir_durable(Path::new(DIR))
            .await
            .unwrap();
        let mut log = LogStore::open(&runtime, &Tasks::new(), Path::new(DIR), 1 << 20)
            .await
            .unwrap();
        let begin = log_len(&disk);
        let entry = |index| Entry::new(log_id(1, index), Payload::Blank);
        log.append([entry(0)], IOFlushed::noop()).await.unwrap();
        // Any other command ends the write of the entries before it.
        let (done, _purged) = oneshot::channel();
        log.commands()
            .send(Command::Truncate {
                kept: Some(0),
                done,
            })
            .await
            .unwrap();
        log.append([entry(1)], IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(log_id(1, 1))).await.unwrap();
        while log_len(&disk) == begin {
            tokio::task::yield_now().await;
        }
    });
    run_process(2, &disk, async |runtime| {
        let mut log = LogStore::open(&runtime, &Tasks::new(), Path::new(DIR), 1 << 20)
            .await
            .unwrap();
        assert_eq!(
            log.get_log_state().await.unwrap().last_log_id,
            Some(log_id(1, 0))
        );
    });
}

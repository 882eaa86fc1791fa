//! Start of a node on a data folder that is a copy: a restored backup, or a folder that was moved
//! to another disk.
//!
//! Raft relies on members that never forget a vote or an acknowledged entry, and a copy may show a
//! past state. The Raft library therefore does not start on a copy, and the node neither votes nor
//! serves, until one of these happens:
//!
//! - A controller has a majority without this node. The node returns as a new member, which is safe
//!   whatever it has forgotten.
//! - An operator accepts the copy as the newest state of its node ([`accept_copy`]).
//! - Nothing suggests that the node ever had other nodes in its cluster, and none of them calls.
//!
//! `log/hard_state.rs` detects copied files. `restore/member_check.rs` detects an old folder by
//! what the other members remember.

use crate::error::DiskContext;
use crate::lifecycle::identity;
use crate::lifecycle::service::FOLDER;
use crate::log::hard_state::{self, CopyState, HardState, StoredState};
use crate::log::store::LogStore;
use crate::restore::member_check::{MemberCheck, StartState};
use crate::rpc::wire;
use crate::{Config, Error};
use bytes::Bytes;
use millstream_peer::Api;
use millstream_runtime::{Disk, Runtime};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// File in the quorum's folder by which an operator accepts a copy. The next start removes it.
const ACCEPTED: &str = "copy-accepted";
/// Time that the copy of a single node waits for the call of a member. Controllers and candidates
/// call more often.
const CALL_WAIT: Duration = Duration::from_secs(3);
/// Time that a single node with cluster settings listens for members. Its folder may be a snapshot
/// from before they joined.
const SNAPSHOT_WAIT: Duration = Duration::from_millis(1_500);
/// Pause between two rounds of questions to the other members.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval between log messages while the node waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Calls that arrive before the Raft library runs. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct EarlyCalls {
    has_member_called: Arc<AtomicBool>,
}

impl EarlyCalls {
    /// Notes a call if its sender regards this node as a member.
    pub fn note(&self, api: Api) {
        if wire::is_member_call(api) {
            self.has_member_called.store(true, Ordering::Release);
        }
    }

    fn has_member_called(&self) -> bool {
        self.has_member_called.load(Ordering::Acquire)
    }
}

/// Declares that a copied data folder has the newest state of its node. A node that waits on the
/// folder continues.
///
/// # Errors
/// The folder has no metadata, or can't be written.
pub async fn accept_copy(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    check_has_metadata(disk, data_dir).await?;
    let accepted = data_dir.join(FOLDER).join(ACCEPTED);
    disk.write_atomic(&accepted, Bytes::from_static(b"accepted\n"))
        .await
        .disk_context("write", &accepted)
}

/// Declares that the data folder of a stopped node is a restored disk snapshot, which does not look
/// like a copy.
///
/// # Errors
/// The folder has no metadata, is in use, or can't be written.
pub async fn mark_restored(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<(), Error> {
    check_has_metadata(&*disk, data_dir).await?;
    let _lock = identity::lock(&*disk, data_dir).await?;
    mark_as_copy(disk, data_dir).await
}

pub(super) async fn check_has_metadata(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    let state = data_dir.join(FOLDER).join(hard_state::FILE);
    if disk.exists(&state).await.disk_context("look for", &state)? {
        return identity::check_format(disk, data_dir).await;
    }
    let source = std::io::Error::other("it does not exist; name the first data folder of a node");
    Err(Error::Disk {
        action: "look for",
        path: state,
        source,
    })
}

/// Makes the next start treat the data folder as a copy.
///
/// # Errors
/// The state file can't be read or written.
pub async fn mark_as_copy(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<(), Error> {
    let dir = data_dir.join(FOLDER);
    let path = data_dir.join(FOLDER).join(hard_state::FILE);
    if !disk.exists(&path).await.disk_context("look for", &path)? {
        return Ok(());
    }
    let state = HardState::open(disk, &dir).await?;
    state
        .update(|stored| stored.copied = stored.copied.or(Some(CopyState::Unconfirmed)))
        .await
        .disk_context("write", &path)
}

/// Returns whether the next start will treat the data folder as a copy. That start reports a state
/// file that can't be read.
pub async fn is_copy(disk: Arc<dyn Disk>, data_dir: &Path) -> bool {
    match HardState::open(disk, &data_dir.join(FOLDER)).await {
        Ok(state) => state.get().await.copied.is_some(),
        Err(_) => false,
    }
}

/// Role in which a node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartRole {
    /// The node keeps its vote and its place among the in-sync replicas.
    SameMember,
    /// The node needs a new directory id. It has no vote, and none of its replicas is in sync.
    NewMember,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Start(StartRole),
    /// The logs may have records that the cluster does not have.
    Diverged,
    Wait(&'static str),
    /// The folder does not look like a copy, but may be a disk snapshot from before other nodes
    /// joined.
    Listen,
}

/// Knowledge of a starting node about its data folder.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    copied: Option<CopyState>,
    is_accepted: bool,
    /// Set if the folder knows no other broker.
    is_alone: bool,
    /// Set if no node has ever joined, according to the folder.
    was_always_alone: bool,
    /// Set if the folder, or the one that it was copied from, has served as a copy.
    has_served_as_copy: bool,
    /// Set if the settings prepare the node for other nodes.
    expects_members: bool,
    waited: Duration,
    answers: MemberCheck,
}

impl Evidence {
    fn verdict(&self) -> Verdict {
        let MemberCheck {
            is_outdated,
            has_controller,
            is_last_in_sync,
            is_only_voter,
        } = self.answers;
        if self.is_alone && has_controller {
            // Only a copy that was never started is certain to be a part of the cluster's history.
            let is_untouched = self.copied.is_some() && !self.has_served_as_copy;
            return if is_untouched {
                Verdict::Start(StartRole::NewMember)
            } else {
                Verdict::Diverged
            };
        }
        if is_outdated && has_controller {
            return Verdict::Start(StartRole::NewMember);
        }
        if self.is_accepted || self.copied.is_none() && !is_outdated {
            let listens = !self.is_accepted
                && self.was_always_alone
                && self.expects_members
                && self.waited < SNAPSHOT_WAIT;
            return if listens {
                Verdict::Listen
            } else {
                Verdict::Start(StartRole::SameMember)
            };
        }
        match (has_controller, is_last_in_sync) {
            (true, false) => Verdict::Start(StartRole::NewMember),
            (true, true) => {
                Verdict::Wait("this node is the last in-sync replica of some partitions")
            }
            _ if is_only_voter => Verdict::Wait(
                "it is the only voter, so no other node can take over. It can continue only without the records and changes that are newer than the copy",
            ),
            _ if !self.is_alone => {
                Verdict::Wait("no majority of the other voters answers; start them")
            }
            _ if self.copied == Some(CopyState::Outdated) && self.has_served_as_copy => {
                Verdict::Wait(
                    "other nodes have joined its cluster since the copy was made; when they have a controller, start this node with an empty data folder and --join",
                )
            }
            _ if self.copied == Some(CopyState::Outdated) => Verdict::Wait(
                "other nodes have joined its cluster since the copy was made; start this node with --join HOST:PORT of one of them, while they run",
            ),
            _ if self.expects_members => Verdict::Wait(
                "other nodes may have joined its cluster since the copy was made; if so, start this node with --join HOST:PORT of one of them, while they run",
            ),
            _ if self.waited < CALL_WAIT => {
                Verdict::Wait("the node waits a few seconds for calls of other nodes")
            }
            _ => Verdict::Start(StartRole::SameMember),
        }
    }
}

/// Check of the data folder before the Raft library starts.
#[derive(Clone, Copy)]
pub(crate) struct FolderCheck<'a> {
    pub runtime: &'a Runtime,
    pub config: &'a Config,
    pub log: &'a LogStore,
}

impl FolderCheck<'_> {
    /// Waits until the role of the member is clear. The caller must call [`FolderCheck::finish`]
    /// after it has stored the role.
    pub(crate) async fn wait(&self, start_state: &StartState) -> Result<StartRole, Error> {
        let clock = &*self.runtime.clock;
        let begun = clock.elapsed();
        let mut reported: Option<(Duration, &str)> = None;
        loop {
            let evidence = self.evidence(start_state, clock.elapsed() - begun).await?;
            let reason = match evidence.verdict() {
                Verdict::Start(role) => {
                    return self.store_start(&evidence, role).await.map(|()| role);
                }
                Verdict::Diverged => {
                    self.store(|stored| stored.diverged = true).await?;
                    self.finish().await?;
                    return Err(self.old_copy());
                }
                Verdict::Wait(reason) => reason,
                Verdict::Listen => {
                    clock.sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            if evidence.answers.is_outdated {
                self.store(StoredState::note_outdated).await?;
            }
            if reported.is_none_or(|(at, last_reason)| {
                last_reason != reason || clock.elapsed() - at >= REPORT_INTERVAL
            }) {
                let folder = self.config.data_dir.display();
                tracing::warn!(
                    "the data folder {folder} is a copy that may be old, so the node neither votes nor serves yet: {reason}. If the folder was only moved, is the backup of a single node, or all nodes were restored, run `millstream cluster accept-copy {folder}`"
                );
                reported = Some((clock.elapsed(), reason));
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Forgets that the folder is a copy, and that an operator has accepted it.
    pub(crate) async fn finish(&self) -> Result<(), Error> {
        self.store(|stored| stored.copied = None).await?;
        if self.is_accepted().await? {
            let disk = &*self.runtime.disk;
            let dir = self.config.data_dir.join(FOLDER);
            disk.remove_file(&dir.join(ACCEPTED))
                .await
                .disk_context("remove", &dir.join(ACCEPTED))?;
            disk.sync_dir(&dir).await.disk_context("sync", &dir)?;
        }
        Ok(())
    }

    async fn evidence(
        &self,
        start_state: &StartState,
        waited: Duration,
    ) -> Result<Evidence, Error> {
        let answers = start_state.check_with_members(&*self.config.peers).await;
        if start_state.is_alone && self.config.early_calls.has_member_called() {
            let is_old =
                start_state.was_always_alone || self.log.hard_state().get().await.copied.is_some();
            if is_old {
                self.store(StoredState::note_outdated).await?;
            }
        }
        let stored = self.log.hard_state().get().await;
        let is_accepted = self.is_accepted().await?;
        if stored.diverged && !is_accepted {
            return Err(self.old_copy());
        }
        Ok(Evidence {
            // A folder without entries has nothing to forget.
            copied: stored.copied.filter(|_| self.log.last_index().is_some()),
            is_accepted,
            is_alone: start_state.is_alone,
            was_always_alone: start_state.was_always_alone,
            has_served_as_copy: stored.has_served_as_copy || stored.diverged,
            expects_members: self.config.expects_members(),
            waited,
            answers,
        })
    }

    /// Stores and logs the consequences of a start.
    async fn store_start(&self, evidence: &Evidence, role: StartRole) -> Result<(), Error> {
        let folder = self.config.data_dir.display();
        if role == StartRole::NewMember {
            tracing::warn!(%folder, "the data folder is a copy that may be old; the node returns as a new member and copies the missing data");
            return self.store(|stored| stored.has_served_as_copy = false).await;
        }
        let has_diverged = self.log.hard_state().get().await.diverged;
        if evidence.copied.is_none() && !evidence.answers.is_outdated && !has_diverged {
            return Ok(());
        }
        tracing::warn!(%folder, accepted = evidence.is_accepted, "the data folder is a copy; the node starts on it");
        let is_old = evidence.answers.is_outdated || evidence.copied == Some(CopyState::Outdated);
        self.store(|stored| {
            (stored.has_served_as_copy, stored.diverged) = (true, false);
            stored.lost_writes |= is_old;
            // A copy can lack records that were synced.
            stored.synced_topics.clear();
        })
        .await
    }

    async fn is_accepted(&self) -> Result<bool, Error> {
        let path = self.config.data_dir.join(FOLDER).join(ACCEPTED);
        self.runtime
            .disk
            .exists(&path)
            .await
            .disk_context("look for", &path)
    }

    async fn store(&self, change: impl FnOnce(&mut StoredState)) -> Result<(), Error> {
        self.log
            .hard_state()
            .update(change)
            .await
            .disk_context("write", &self.config.data_dir)
    }

    fn old_copy(&self) -> Error {
        Error::OldCopy {
            path: self.config.data_dir.clone(),
            node: self.config.node_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY: Evidence = Evidence {
        copied: Some(CopyState::Unconfirmed),
        is_accepted: false,
        is_alone: false,
        was_always_alone: false,
        has_served_as_copy: false,
        expects_members: false,
        waited: CALL_WAIT,
        answers: MemberCheck {
            is_outdated: false,
            has_controller: true,
            is_last_in_sync: true,
            is_only_voter: false,
        },
    };

    #[test]
    fn the_last_in_sync_replica_leaves_the_isr_only_if_it_is_old() {
        assert!(matches!(COPY.verdict(), Verdict::Wait(_)));
        assert_eq!(
            Evidence {
                is_accepted: true,
                ..COPY
            }
            .verdict(),
            Verdict::Start(StartRole::SameMember)
        );
        let old = Evidence {
            answers: MemberCheck {
                is_outdated: true,
                ..COPY.answers
            },
            ..COPY
        };
        assert_eq!(old.verdict(), Verdict::Start(StartRole::NewMember));
        assert_eq!(
            Evidence {
                is_accepted: true,
                ..old
            }
            .verdict(),
            Verdict::Start(StartRole::NewMember)
        );
    }

    #[test]
    fn an_old_snapshot_keeps_its_id_while_no_controller_can_replace_it() {
        let answers = MemberCheck {
            is_outdated: true,
            ..MemberCheck::default()
        };
        assert!(matches!(
            Evidence {
                copied: None,
                answers,
                ..COPY
            }
            .verdict(),
            Verdict::Wait(_)
        ));
    }
}

//! Keeps the only voter from serving on a disk that may be a snapshot from before more voters joined.
//!
//! The only voter needs no majority, so `unconfirmed_disk.rs` does not stop it. On a snapshot it would acknowledge records that
//! its cluster never gets. If nothing confirms its disk, it therefore waits for an answer of the second node, or for an operator.
//! A node that knows no second one also continues if all nodes of its `--join` list are new.

use crate::error::DiskContext;
use crate::hard_state::Stored;
use crate::unconfirmed_disk::DiskWait;
use crate::{Error, Handle};
use millstream_types::BrokerId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);

impl Handle {
    /// Waits until this node may act as the only voter beside `learners`.
    ///
    /// # Errors
    /// [`Error::Outdated`] if the data folder is old.
    pub(crate) async fn check_only_voter(&self, learners: &BTreeSet<BrokerId>) -> Result<(), Error> {
        let (shared, path) = (self.shared(), &self.shared().config.data_dir);
        let (config, witnesses) = (&shared.config, &shared.witnesses);
        let is_doubtful = if learners.is_empty() { witnesses.may_predate_members } else { !witnesses.confirm(config) };
        let is_old = async || witnesses.is_restored || is_doubtful && self.finds_folder_old(learners).await;
        if shared.past.is_accepted || !is_old().await {
            return Ok(());
        }
        shared.hard.update(Stored::note_outdated).await.while_at("write", path)?;
        Err(Error::Outdated { path: path.clone() })
    }

    /// Waits until a member or an operator shows whether the data folder is old.
    async fn finds_folder_old(&self, learners: &BTreeSet<BrokerId>) -> bool {
        let (shared, mut wait) = (self.shared(), DiskWait::new(self.shared()));
        loop {
            let round = shared.past.ask_again(self).await;
            let is_called = shared.past.was_always_alone && shared.config.early_calls.has_member_called();
            if is_called || round.has_forgotten || round.newest_of_all > shared.log.last_position() {
                return true;
            }
            let has_learner_answered = learners.iter().any(|node| round.log_ends.contains_key(node));
            let is_first_growth = learners.is_empty() && shared.past.are_seeds_new(&shared.config).await;
            if has_learner_answered || is_first_growth || wait.is_confirmed().await {
                return false;
            }
            wait.allow_confirmation().await;
            wait.report(learners);
            shared.runtime.clock.sleep(PAUSE).await;
        }
    }
}

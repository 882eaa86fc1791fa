//! Token that confirms a member's disk after a reboot, while the third voter is absent.
//!
//! A reboot erases the machine's witness. A member that stops cleanly therefore stores a random token on its disk, and leaves it
//! in the memory of the only other running voter, its keeper. The keeper confirms the token to one process only.
//! A snapshot of the stopped member has the token too, but the next start has used it.
//!
//! That start must not bypass the keeper. The machine's witness therefore counts only after the keeper has seen the claim,
//! or after its process has ended.

use crate::network::cluster_address;
use crate::{Handle, wire};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time that the keeper has to answer.
const LIMIT: Duration = Duration::from_secs(1);

/// Token on the disk of a stopped member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deposit {
    /// Address of the keeper's cluster listener.
    keeper: String,
    token: u64,
}

/// Call to a keeper.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct TokenCall {
    node: BrokerId,
    token: u64,
    /// Random id of the process that claims the token. `None` deposits it.
    claimant: Option<u64>,
}

/// Tokens of stopped members, in the memory of their keeper.
#[derive(Debug, Default)]
pub(crate) struct Tokens(BTreeMap<BrokerId, TokenCall>);

impl Tokens {
    /// Keeps a token, or returns whether a claim is that of the first process with the kept token.
    pub(crate) fn answer(&mut self, call: TokenCall) -> bool {
        let Some(claimant) = call.claimant else {
            self.0.insert(call.node, call);
            return true;
        };
        let kept = self.0.get_mut(&call.node).filter(|kept| kept.token == call.token);
        kept.is_some_and(|kept| *kept.claimant.get_or_insert(claimant) == claimant)
    }
}

impl Handle {
    /// Prepares a clean stop of one of three voters while another one is fenced, so that the node can return after a reboot.
    /// Does nothing in other cases, and after a failure the next start may only have to wait longer.
    pub async fn deposit_token(&self) {
        let (shared, image, voters) = (self.shared(), self.image(), self.state().voters);
        let running: Vec<_> =
            voters.iter().filter(|voter| **voter != self.node_id() && image.is_alive(**voter)).collect();
        let is_needed = voters.len() == 3 && voters.contains(&self.node_id()) && self.reaches_majority();
        let ([keeper], true) = (&running[..], is_needed) else { return };
        let Some(keeper) = image.broker(**keeper).and_then(|broker| cluster_address(broker)) else { return };
        let deposit = Deposit { keeper, token: shared.runtime.random.next_u64() };
        // The disk comes first: a token that only the keeper knows of would not hold back the machine's witness.
        let is_stored = shared.hard.update(|stored| stored.deposit = Some(deposit.clone())).await.is_ok();
        if !is_stored || self.call_keeper(&deposit, None).await.is_none() {
            tracing::warn!(
                "could not leave a token with the other running voter; after a reboot this node waits for all voters"
            );
        }
    }

    /// Claims the token of the last stop. Returns whether the disk is confirmed now.
    pub(crate) async fn claim_token(&self, claimant: u64) -> bool {
        let shared = self.shared();
        let Some(deposit) = shared.hard.get().await.deposit else { return false };
        let is_current = shared.witnesses.is_current();
        match self.call_keeper(&deposit, Some(claimant)).await {
            // A snapshot from during the stop lacks the last writes.
            Some(is_first) => is_current || is_first && shared.past.was_closed && !shared.witnesses.is_restored,
            None => is_current && shared.config.peers.is_dead(&deposit.keeper).await,
        }
    }

    async fn call_keeper(&self, deposit: &Deposit, claimant: Option<u64>) -> Option<bool> {
        let call = wire::to_json(&TokenCall { node: self.node_id(), token: deposit.token, claimant }).ok()?;
        let answer = self.shared().config.peers.call(&deposit.keeper, wire::TOKEN, call, LIMIT).await.ok()?;
        wire::from_json(&answer).ok()
    }
}

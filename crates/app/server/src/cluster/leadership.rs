//! Runs the balancer's moves of leaders: continuously for balance, and at once before a stop.

use crate::Settings;
use millstream_metadata::Command;
use millstream_metadata::balancer::{self, LeaderMove, MoveLeaders};
use millstream_metadata::brokers::Drain;
use millstream_partition::Partitions;
use millstream_quorum::{Error as QuorumError, Handle as Quorum};
use millstream_runtime::{Deadline, Runtime};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause before each round of the balancer. It limits the rate of moves.
const BALANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Limit of the partitions that a node gives up in one round of the balancer.
const BALANCE_MOVES_MAX: usize = 200;
/// Longest time for which a move for balance holds appends until the followers have caught up.
const BALANCE_CATCH_UP: Duration = Duration::from_millis(500);
/// Limit of the partitions that a stopping node gives up together.
const DRAIN_MOVES_MAX: usize = 2_000;
/// The same as [`BALANCE_CATCH_UP`] on a stopping node.
const DRAIN_CATCH_UP: Duration = Duration::from_secs(5);
/// Time after which a stopping node begins no more moves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a decision of a controller that has a majority. A move that is decided after
/// appends have resumed loses those with `acks=1`.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before another attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The partitions that this node leads.
pub struct Leadership {
    pub quorum: Quorum,
    pub partitions: Partitions,
}

impl Leadership {
    /// Starts the balancer. Without `auto.leader.rebalance.enable` it only serves reassignments.
    pub fn start_balancer(self, runtime: &Runtime, settings: &Settings) {
        let balance = self.balance(settings.cluster.balances_leaders);
        runtime
            .tasks
            .spawn_until_stopped("leader balancer", balance);
    }

    /// Gives partitions back to their preferred replicas.
    async fn balance(self, balances_leaders: bool) {
        let own = self.quorum.node_id();
        let mut images = self.quorum.watch();
        if images.wait_for(|image| image.is_spread()).await.is_err() {
            return;
        }
        let mut changes = self.quorum.changes();
        let mut has_moves = true;
        loop {
            if !std::mem::take(&mut has_moves) {
                changes.wait(Deadline::NONE).await;
            }
            sleep(BALANCE_INTERVAL).await;
            let image = self.quorum.image();
            let is_stopping = image
                .broker(own)
                .is_none_or(|own| own.fenced || own.draining);
            if is_stopping || !self.quorum.reaches_majority() {
                continue;
            }
            let balances_leaders = balances_leaders && !balancer::is_paused(&image);
            let mut moves = balancer::leader_moves(&image, own);
            moves.retain(|planned| {
                balances_leaders
                    || image
                        .partition(planned.partition)
                        .is_some_and(|state| state.awaits_handover())
            });
            has_moves = !moves.is_empty();
            moves.retain(|planned| self.successor_keeps_up(planned));
            moves.truncate(BALANCE_MOVES_MAX);
            self.hand_over(moves, BALANCE_CATCH_UP).await;
        }
    }

    /// Tells the controller that this node takes no more leaders and deployments.
    pub async fn begin_drain(&self) {
        let Some(epoch) = self.quorum.broker_epoch() else {
            return;
        };
        if self.quorum.image().is_spread() && self.has_others() {
            let broker = self.quorum.node_id();
            self.ask(Drain { broker, epoch }).await;
        }
    }

    /// Gives all partitions to other nodes, and then leaves the in-sync replicas.
    pub async fn resign(&self) {
        let own = self.quorum.node_id();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.has_others() && !self.quorum.image().takes_work(own) {
            let mut moves = balancer::leader_moves(&self.quorum.image(), own);
            if moves.is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                tracing::warn!(
                    partitions = moves.len(),
                    "followers did not catch up before the stop; records with acks=1 may be lost"
                );
                break;
            }
            moves.truncate(DRAIN_MOVES_MAX);
            self.hand_over(moves, DRAIN_CATCH_UP).await;
            sleep(RETRY_PAUSE).await;
        }
        if !self.has_others() {
            return;
        }
        if let Err(error) = self.decision(self.quorum.heartbeat(true)).await {
            tracing::warn!(%error, "the node stops without leaving the in-sync replicas first");
        }
    }

    /// Returns whether other nodes run, and the controller can give them work.
    fn has_others(&self) -> bool {
        let own = self.quorum.node_id();
        let image = self.quorum.image();
        let is_alone = image
            .brokers()
            .all(|broker| broker.id == own || broker.fenced);
        !is_alone && image.broker(own).is_some() && self.quorum.check_majority().is_ok()
    }

    /// Returns whether the move would hold appends only briefly.
    fn successor_keeps_up(&self, planned: &LeaderMove) -> bool {
        self.partitions
            .get(planned.partition)
            .is_ok_and(|partition| {
                partition.followers().iter().any(|follower| {
                    follower.broker == planned.successor
                        && follower.lag.is_some_and(|lag| lag <= BALANCE_CATCH_UP)
                })
            })
    }

    async fn hand_over(&self, moves: Vec<LeaderMove>, catch_up: Duration) {
        let elect = |ready: Vec<LeaderMove>| {
            tracing::info!(partitions = ready.len(), "moving leaders to other nodes");
            self.ask(MoveLeaders(ready))
        };
        self.partitions.hand_over(moves, catch_up, elect).await;
    }

    /// Repeats an idempotent command until its outcome is known.
    async fn ask<C: Command<Answer = ()>>(&self, command: C) {
        let known = async {
            while let Err(error) = self.quorum.ask(command.clone()).await {
                if !matches!(error, QuorumError::Unknown | QuorumError::NoMajority { .. }) {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
            Ok(())
        };
        if let Err(error) = self.decision(known).await {
            tracing::warn!(%error, "the controller did not confirm that other nodes take over");
        }
    }

    /// Waits for a slow controller, but not for a majority that is gone.
    async fn decision<T>(
        &self,
        answer: impl Future<Output = Result<T, QuorumError>>,
    ) -> Result<T, String> {
        let majority_lost = async {
            while self.quorum.check_majority().is_ok() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer.map_err(|error| error.to_string()),
            () = majority_lost => Err("less than a majority of the voters answers".to_owned()),
            () = sleep(CONTROLLER_TIMEOUT) => Err(format!("no answer within {CONTROLLER_TIMEOUT:?}")),
        }
    }
}

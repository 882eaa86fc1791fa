//! Commands to the controller from any node.
//!
//! ```text
//! ask(command) --this node is the controller--> decide --------------------------------------------> answer
//!              --another one is--> FORWARD --> decide there --> answer, log index --applied here--> answer
//! ```

use crate::lifecycle::heartbeat::BrokerHeartbeat;
use crate::rpc::network::{address_of, cluster_address};
use crate::rpc::wire;
use crate::{Error, Handle};
use bytes::Bytes;
use millstream_metadata::{Answer, Command, Error as Refusal, Request};
use millstream_peer::Api;
use millstream_types::BrokerId;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Pause before the next attempt to reach a controller.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time after which a node that knows no controller sends its command through another member.
const RELAY_AFTER: Duration = Duration::from_millis(500);
/// Time for which a former controller can still answer.
const DEPOSED_WAIT: Duration = Duration::from_secs(3);

/// A command from another node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Forwarded {
    pub request: Request,
    /// Set if a member has passed the command on. It is passed on once only, so that it can't
    /// travel in a circle.
    pub relayed: bool,
    /// The sender, if it was a member before its start.
    pub member: Option<BrokerId>,
}

/// Answer to [`Forwarded`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The decision is committed at or before this log index.
    Decided {
        answer: Answer,
        index: u64,
    },
    Refused(Refusal),
    /// No controller was reached, so no decision was made.
    NoController,
    /// The decision may have been made or not.
    Unknown,
    /// The disk of the controller is full.
    Full(String),
    /// The controller reaches less than a majority of these voters.
    NoMajority {
        waited: Duration,
        voters: String,
    },
}

/// The controller as known to this node.
#[derive(PartialEq, Eq)]
pub(crate) enum ControllerLocation {
    Here,
    At(String),
}

impl Handle {
    /// Asks the controller for a decision, wherever it is. Returns after this node has applied the
    /// result.
    ///
    /// If the controller changes, the command is repeated for up to [`crate::Config::leader_wait`],
    /// but only if it is certain that no decision was made.
    ///
    /// # Errors
    /// [`Error::Refused`]; [`Error::NoLeader`] if no decision was made; [`Error::Unknown`] if it
    /// may have been made; [`Error::Stopped`].
    pub async fn ask<C: Command>(&self, command: C) -> Result<C::Answer, Error> {
        self.ask_within(command, self.shared().config.leader_wait)
            .await
    }

    pub(crate) async fn ask_within<C: Command>(
        &self,
        command: C,
        limit: Duration,
    ) -> Result<C::Answer, Error> {
        let clock = &*self.shared().runtime.clock;
        let begun = clock.elapsed();
        for attempt in 0.. {
            let left = limit.saturating_sub(clock.elapsed() - begun);
            let location = tokio::select! {
                biased;
                location = self.locate_controller(attempt) => location?,
                () = clock.sleep(left) => return Err(Error::NoLeader { waited: limit }),
            };
            let outcome = match location {
                ControllerLocation::Here => {
                    self.wait_for_fencing_before_registration().await;
                    self.decide(|image| command.decide(image)).await
                }
                ControllerLocation::At(address) => {
                    self.forward(&address, command.clone(), limit).await
                }
            };
            match outcome {
                // A leader without a majority also gives this answer.
                Err(Error::NotLeader { .. } | Error::Superseded)
                    if clock.elapsed() - begun < limit =>
                {
                    clock.sleep(RETRY_DELAY).await;
                }
                Err(Error::NotLeader { .. } | Error::Superseded) => break,
                outcome => return outcome,
            }
        }
        Err(Error::NoLeader { waited: limit })
    }

    /// Waits until a controller is known. If none is known or earlier attempts failed, returns
    /// another member, which passes the command on.
    async fn locate_controller(&self, attempt: usize) -> Result<ControllerLocation, Error> {
        let shared = self.shared();
        // `as_leader` reads these metrics. The Raft library updates `server_metrics` earlier, so
        // waiting on `server_metrics` could miss the election.
        let mut leaders = shared.raft.metrics();
        let is_member = leaders
            .borrow_watched()
            .membership_config
            .membership()
            .nodes()
            .next()
            .is_some();
        let relay_after = if is_member || attempt > 0 {
            RELAY_AFTER
        } else {
            Duration::ZERO
        };
        // The metrics change at every tick of the library, which must not restart this timer.
        let mut waited = shared.runtime.clock.sleep(relay_after);
        let suspect = self
            .known_controller()
            .filter(|location| attempt % 4 == 3 && *location != ControllerLocation::Here);
        loop {
            self.health()?;
            if let Some(location) = self
                .known_controller()
                .filter(|location| Some(location) != suspect.as_ref())
            {
                return Ok(location);
            }
            tokio::select! {
                biased;
                () = &mut waited => {}
                changed = leaders.changed() => {
                    changed.map_err(|_| self.stopped())?;
                    continue;
                }
            }
            let mut others = self.other_addresses();
            if !others.is_empty() {
                let drawn = usize::try_from(shared.runtime.random.next_u64() % others.len() as u64);
                return Ok(ControllerLocation::At(
                    others.swap_remove(drawn.unwrap_or(0)),
                ));
            }
            if let Some(location) = self.known_controller() {
                return Ok(location);
            }
            waited = shared.runtime.clock.sleep(RETRY_DELAY);
        }
    }

    pub(crate) fn known_controller(&self) -> Option<ControllerLocation> {
        let other = match self.shared().raft.as_leader() {
            // A former controller seems to lead at its start. If it was removed, no successor ever
            // calls it.
            Ok(own) => {
                return (own.leader_id().term > self.shared().start_state.term())
                    .then_some(ControllerLocation::Here);
            }
            Err(other) => other,
        };
        // A restored data folder may name this node as the leader, under its former directory id.
        let leader = other.leader_id.filter(|id| id.node != self.node_id())?;
        address_of(
            &self.image(),
            leader,
            &other.leader_node.unwrap_or_default(),
        )
        .map(ControllerLocation::At)
    }

    /// Addresses of all members that this node has heard of.
    pub(crate) fn other_addresses(&self) -> Vec<String> {
        let image = self.image();
        let brokers = image.brokers().filter(|broker| broker.id != self.node_id());
        let mut addresses: Vec<String> = brokers
            .filter_map(|broker| cluster_address(broker))
            .collect();
        for seed in &self.shared().config.seeds {
            if !addresses.contains(seed) {
                addresses.push(seed.clone());
            }
        }
        addresses
    }

    async fn forward<C: Command>(
        &self,
        address: &str,
        command: C,
        limit: Duration,
    ) -> Result<C::Answer, Error> {
        let member = self
            .shared()
            .start_state
            .was_registered()
            .then(|| self.node_id());
        let forwarded = Forwarded {
            request: command.into_request(),
            relayed: false,
            member,
        };
        match self.call_controller(address, &forwarded, limit).await {
            Reply::Decided { answer, index } => {
                self.wait_applied(index, limit).await?;
                C::from_answer(answer).ok_or(Error::Unknown)
            }
            Reply::Refused(refused) => Err(refused.into()),
            Reply::NoController => Err(Error::Superseded),
            Reply::Unknown => Err(Error::Unknown),
            Reply::Full(reason) => Err(Error::ControllerFull { reason }),
            Reply::NoMajority { waited, voters } => Err(Error::NoMajority { waited, voters }),
        }
    }

    async fn call_controller(
        &self,
        address: &str,
        forwarded: &Forwarded,
        limit: Duration,
    ) -> Reply {
        let Ok(body) = wire::to_json(forwarded) else {
            return Reply::NoController;
        };
        let peers = &self.shared().config.peers;
        let answer = tokio::select! {
            biased;
            answer = peers.call(address, Api::Forward, body, limit) => answer,
            Some(()) = self.until_deposed(address) => return Reply::Unknown,
        };
        match answer {
            Ok(answer) => read_reply(&answer),
            Err(error) => {
                tracing::debug!(address, %error, command = forwarded.request.name(), "the controller did not answer");
                if error.is_unsent() {
                    Reply::NoController
                } else {
                    Reply::Unknown
                }
            }
        }
    }

    /// Waits until the controller at `address` has a successor, and has had time to answer. A frozen
    /// one keeps its connections open. Returns `None` for another member, or if this node stops.
    async fn until_deposed(&self, address: &str) -> Option<()> {
        let mut leaders = self.shared().raft.metrics();
        let called = ControllerLocation::At(address.to_owned());
        self.known_controller().filter(|known| *known == called)?;
        while self.known_controller().is_none_or(|known| known == called) {
            leaders.changed().await.ok()?;
        }
        self.shared().runtime.clock.sleep(DEPOSED_WAIT).await;
        Some(())
    }

    /// Index of the last log entry that this node has applied.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.shared().published.progress.borrow().index.unwrap_or(0)
    }

    /// Waits until this node has applied the log up to `index`.
    ///
    /// # Errors
    /// [`Error::Unknown`] after `limit`; [`Error::Stopped`].
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> Result<(), Error> {
        let mut progress = self.shared().published.progress.subscribe();
        tokio::select! {
            biased;
            applied = progress.wait_for(|progress| progress.index >= Some(index)) => {
                applied.map(|_| ()).map_err(|_| self.stopped())
            }
            () = self.shared().runtime.clock.sleep(limit) => Err(Error::Unknown),
        }
    }

    /// Answers a command from another node: decides, or passes the command on to the controller.
    pub(crate) async fn answer(&self, mut forwarded: Forwarded) -> Reply {
        // An old copy would register the member as a new node, and then overwrite its log.
        if let Some(member) = forwarded.member
            && self.check_caller(member).await.is_err()
        {
            return Reply::NoController;
        }
        // A broker that can't call the controller would be fenced again after one session.
        if forwarded.relayed
            && matches!(&forwarded.request, Request::Heartbeat(beat) if !beat.want_fence)
        {
            return Reply::NoController;
        }
        match self.known_controller() {
            Some(ControllerLocation::Here) => self.decide_forwarded(forwarded.request).await,
            Some(ControllerLocation::At(address)) if !forwarded.relayed => {
                forwarded.relayed = true;
                self.call_controller(&address, &forwarded, self.shared().config.leader_wait)
                    .await
            }
            _ => Reply::NoController,
        }
    }

    async fn decide_forwarded(&self, mut request: Request) -> Reply {
        // A failure before this point means that nothing was decided. If the node stops after this
        // point, the outcome is unknown.
        if self.wait_for_leader_term().await.is_err() {
            return Reply::NoController;
        }
        // The joining node asks again when the first node has formed the cluster.
        if matches!(request, Request::Join(_)) && self.image().brokers().next().is_none() {
            return Reply::NoController;
        }
        // Otherwise the expired session would fence a returning broker again before its next
        // regular heartbeat.
        if let Request::Heartbeat(beat) = &request
            && self
                .note_heartbeat(BrokerHeartbeat {
                    broker: beat.broker,
                    epoch: beat.epoch,
                    is_withdrawn: false,
                })
                .is_err()
        {
            return Reply::NoController;
        }
        if let Request::Register(register) = &mut request {
            register.predecessor_alive = self.is_predecessor_alive(register);
            if self.defers_registration(register) {
                return Reply::NoController;
            }
        }
        match self.decide(|image| request.decide(image)).await {
            Ok(answer) => {
                let index = self.shared().published.progress.borrow().index;
                Reply::Decided {
                    answer,
                    index: index.unwrap_or_default(),
                }
            }
            Err(Error::Refused(refused)) => Reply::Refused(refused),
            Err(Error::NotLeader { .. } | Error::NoLeader { .. } | Error::Superseded) => {
                Reply::NoController
            }
            Err(error @ Error::DiskFull { .. }) => Reply::Full(error.to_string()),
            Err(Error::NoMajority { waited, voters }) => Reply::NoMajority { waited, voters },
            Err(_) => Reply::Unknown,
        }
    }
}

fn read_reply(answer: &Bytes) -> Reply {
    wire::from_json(answer).unwrap_or_else(|error| {
        tracing::warn!(error, "the controller's answer can't be read");
        Reply::Unknown
    })
}

//! A transactional producer with `transaction.version=2`: initializes, writes, ends transactions,
//! and handles errors like Kafka's client.

use crate::simulation::world::{Message, PARTITIONS, Tag};
use millstream_testing::Rng;
use millstream_txn::{Error, Identity, Outcome};

/// Maximum number of records in a transaction.
const RECORDS_MAX: u64 = 5;

/// Current step of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientStep {
    Nothing,
    Init(Option<Identity>),
    Produce(usize),
    End(Outcome),
}

#[derive(Debug)]
pub struct Client {
    pub number: usize,
    /// Transactional id, which several clients may share.
    pub id: usize,
    pub identity: Identity,
    pub tag: Tag,
    pub step: ClientStep,
    /// Number of the current request. Responses to earlier requests are ignored.
    pub call: u64,
    /// Set after the request was sent. It is retried from time to time.
    pub is_sent: bool,
    sequences: [i32; PARTITIONS],
    left: u64,
    acked: u64,
}

/// Outcome of the transaction as the client learned it from a response.
pub enum ObservedOutcome {
    Nothing,
    Acked,
    Ended(Outcome),
    Fenced,
}

impl Client {
    pub fn new(number: usize, id: usize) -> Self {
        Self {
            number,
            id,
            identity: Identity::NONE,
            tag: Tag(0),
            step: ClientStep::Init(None),
            call: 0,
            is_sent: false,
            sequences: [0; PARTITIONS],
            left: 0,
            acked: 0,
        }
    }

    /// Chooses the next step, unless the client is waiting for a response.
    pub fn choose(&mut self, rng: &mut Rng, next_call: u64) {
        if self.step == ClientStep::Nothing {
            self.call = next_call;
            self.step = match self.left {
                0 if self.acked > 0 && rng.below(10) < 7 => ClientStep::End(Outcome::Commit),
                0 => ClientStep::End(Outcome::Abort),
                _ if rng.below(50) == 0 => ClientStep::Init(Some(self.identity)),
                _ => ClientStep::Produce(rng.index(PARTITIONS)),
            };
            self.left = self.left.saturating_sub(1);
        }
    }

    /// Current request, for the first attempt and for retries.
    pub fn request(&self) -> Message {
        let Self {
            number: client,
            call,
            tag,
            identity,
            ..
        } = *self;
        match self.step {
            ClientStep::Nothing => unreachable!("it has chosen"),
            ClientStep::Init(expected) => Message::Init {
                client,
                call,
                expected,
            },
            ClientStep::Produce(partition) => Message::Produce {
                client,
                call,
                tag,
                identity,
                sequence: self.sequences[partition],
                partition,
            },
            ClientStep::End(outcome) => Message::End {
                client,
                call,
                tag,
                identity,
                outcome,
            },
        }
    }

    fn begin(&mut self, identity: Identity, tag: Tag, rng: &mut Rng) {
        if identity != self.identity {
            self.sequences = [0; PARTITIONS];
        }
        (self.identity, self.tag, self.left, self.acked) =
            (identity, tag, rng.below(RECORDS_MAX) + 1, 0);
        self.step = ClientStep::Nothing;
    }

    /// Handles the response to the current request.
    pub fn answered(
        &mut self,
        answer: Result<Identity, Error>,
        tag: Tag,
        next_call: u64,
        rng: &mut Rng,
    ) -> ObservedOutcome {
        self.is_sent = false;
        match (self.step, answer) {
            (
                _,
                Err(Error::ConcurrentTransactions { .. } | Error::CoordinatorNotAvailable { .. }),
            ) => ObservedOutcome::Nothing,
            (ClientStep::Init(_), Ok(identity)) => {
                self.begin(identity, tag, rng);
                ObservedOutcome::Nothing
            }
            (ClientStep::Produce(partition), Ok(_)) => {
                self.sequences[partition] += 1;
                self.acked += 1;
                self.step = ClientStep::Nothing;
                ObservedOutcome::Acked
            }
            (ClientStep::End(outcome), Ok(identity)) => {
                self.begin(identity, tag, rng);
                ObservedOutcome::Ended(outcome)
            }
            // An abortable error: the transaction is lost, but the producer can continue.
            (
                ClientStep::Produce(_),
                Err(Error::NotInTransaction { .. } | Error::OutOfOrderSequence { .. }),
            ) => {
                (self.step, self.call) = (ClientStep::End(Outcome::Abort), next_call);
                ObservedOutcome::Nothing
            }
            // Another client has taken over the id. A new instance takes it back.
            (_, Err(_)) => {
                (self.step, self.call) = (ClientStep::Init(None), next_call);
                ObservedOutcome::Fenced
            }
            (ClientStep::Nothing, Ok(_)) => ObservedOutcome::Nothing,
        }
    }
}

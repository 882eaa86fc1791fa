//! The controller makes one decision after another, against a speculative image that includes
//! decisions that are not committed yet.
//!
//! Decisions enter the log in the order in which they were made, because each is queued before the
//! next begins. The speculative image lives for one term. A new term starts from the committed
//! image.
//!
//! The Raft library rejects proposals while the leader hears no majority, and accepts later ones in
//! the same term. A proposal is therefore passed on only after the library has accepted the one
//! before it. A rejection takes the speculative image back to the last accepted proposal, and voids
//! the queued decisions, which may depend on the rejected one.

use crate::raft_types::{Outcome, Proposal, TypeConfig};
use crate::{Error, Handle};
use millstream_metadata::{Decision, Error as Refusal, Image};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the queue between decisions and the log. Further callers wait.
pub(crate) const QUEUE_LEN: usize = 1024;

/// Receiver for the outcome of a proposal.
pub(crate) type Reply = OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>;

/// A decision on its way to the log.
pub(crate) struct QueuedDecision {
    /// [`Controller::generation`] at the decision.
    generation: u64,
    /// Number of proposals in the term before this decision.
    proposed: u64,
    /// Records of the decision, and the speculative image before them.
    change: Option<(Proposal, Image)>,
    /// Dropped if the decision is void.
    accepted: oneshot::Sender<Wait>,
}

/// State between decisions. The lock is held for one decision and never across I/O.
#[derive(Default)]
pub(crate) struct Controller {
    speculative: Option<Speculative>,
    /// Increases whenever the speculative image loses decisions.
    generation: u64,
}

struct Speculative {
    term: u64,
    image: Image,
    /// Number of proposals in this term.
    proposed: u64,
}

/// Condition that must hold before a decision may be answered.
pub(crate) enum Wait {
    /// The records of the decision are applied.
    Applied(Reply),
    /// This number of proposals in the term is applied. For a decision without records, which may
    /// depend on earlier proposals.
    Proposals(u64),
    /// The library has already answered the proposal.
    Answered(ClientWriteResult<TypeConfig>),
}

impl Controller {
    /// Makes a decision as the controller of `term`. `committed` must include everything before the
    /// start of that term. The receiver fails if the decision does not enter the log.
    pub(crate) fn decide<T>(
        &mut self,
        term: u64,
        committed: &Arc<Image>,
        decide: impl FnOnce(&Image) -> Result<Decision<T>, Refusal>,
        queue: mpsc::Permit<'_, QueuedDecision>,
    ) -> Result<(T, oneshot::Receiver<Wait>), Error> {
        let speculative = match &mut self.speculative {
            Some(speculative) if speculative.term == term => speculative,
            Some(speculative) if speculative.term > term => return Err(Error::Superseded),
            outdated => {
                self.generation += 1;
                outdated.insert(Speculative {
                    term,
                    image: (**committed).clone(),
                    proposed: 0,
                })
            }
        };
        let Decision { records, answer } = decide(&speculative.image)?;
        let proposed = speculative.proposed;
        let mut change = None;
        if !records.is_empty() {
            let mut next = speculative.image.clone();
            next.replay_all(&records)?;
            let before = std::mem::replace(&mut speculative.image, next);
            speculative.proposed += 1;
            change = Some((
                Proposal {
                    term,
                    records: Arc::new(records),
                },
                before,
            ));
        }
        let (accepted, wait) = oneshot::channel();
        queue.send(QueuedDecision {
            generation: self.generation,
            proposed,
            change,
            accepted,
        });
        Ok((answer, wait))
    }

    /// Returns to the state before a rejected decision of `generation`.
    fn rewind(&mut self, generation: u64, before: Speculative) {
        if generation == self.generation {
            self.speculative = Some(before);
            self.generation += 1;
        }
    }
}

/// Passes proposals to the Raft library in the order of their decisions. It does not wait for their
/// commit.
pub(crate) async fn propose(quorum: Handle, mut queue: mpsc::Receiver<QueuedDecision>) {
    let shared = quorum.shared();
    while let Some(QueuedDecision {
        generation,
        proposed,
        change,
        accepted,
    }) = queue.recv().await
    {
        if generation != shared.controller.lock().generation {
            continue;
        }
        let Some((proposal, image)) = change else {
            // The caller may be gone.
            let _ = accepted.send(Wait::Proposals(proposed));
            continue;
        };
        let term = proposal.term;
        let (responder, mut reply) = ProgressResponder::complete_only();
        let handled = async {
            shared
                .raft
                .write(proposal)
                .with_leader(term)
                .responder(responder)
                .await?;
            // The library handles its messages in order, so a rejection has arrived after this one.
            shared.raft.with_raft_state(|_| ()).await
        };
        if let Err(error) = handled.await {
            tracing::warn!(%error, "the metadata log accepts no more proposals");
            return queue.close();
        }
        let wait = match reply.try_recv() {
            Ok(answer) => {
                if answer.is_err() {
                    shared.controller.lock().rewind(
                        generation,
                        Speculative {
                            term,
                            image,
                            proposed,
                        },
                    );
                }
                Wait::Answered(answer)
            }
            Err(oneshot::error::TryRecvError::Empty) => Wait::Applied(reply),
            Err(oneshot::error::TryRecvError::Closed) => return queue.close(),
        };
        let _ = accepted.send(wait);
    }
}

/// Returns whether the records were applied to the image.
pub(crate) const fn is_applied(outcome: Outcome) -> bool {
    match outcome {
        Outcome::Applied => true,
        Outcome::Stale => false,
    }
}

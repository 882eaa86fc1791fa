//! Calls from other members.

use crate::Handle;
use crate::lifecycle::heartbeat::BrokerHeartbeat;
use crate::raft_types::{Snapshot, TypeConfig, Vote};
use crate::rpc::forward::Forwarded;
use crate::rpc::wire::{self, SnapshotPart, decode_append, decode_part, from_json, to_json};
use bytes::{Bytes, BytesMut};
use millstream_peer::Api;
use openraft::raft::{SnapshotResponse, VoteRequest};
use serde::Serialize;

/// Receiving side of [`crate::Peers`].
#[derive(Clone)]
pub struct Inbound(pub(crate) Handle);

/// A snapshot of which some parts have arrived.
pub(crate) struct IncomingSnapshot {
    /// Next part that is expected.
    next: SnapshotPart,
    content: BytesMut,
}

impl Inbound {
    /// Answers a call that another member made with [`crate::Peers::call`].
    ///
    /// # Errors
    /// Returns a message for the log of the caller if this member has stopped, or can't read the
    /// request.
    pub async fn handle(&self, api: Api, body: Bytes) -> Result<Bytes, String> {
        let raft = &self.0.shared().raft;
        if wire::is_member_call(api) {
            self.check_participates()?;
        }
        let body = if api.is_raft() {
            self.for_this_member(api, &body).await?
        } else {
            body
        };
        match api {
            Api::RaftAppend => {
                let request = decode_append(&body)?;
                self.check(request.vote).await?;
                self.0
                    .check_history(&request)
                    .await
                    .map_err(|error| error.to_string())?;
                let appended = raft.append_entries(request).await;
                answer(appended.map(wire::AppendResponse::new))
            }
            Api::Vote => answer(raft.vote(self.vote_request(&body).await?).await),
            Api::PreVote => answer(raft.pre_vote(self.vote_request(&body).await?).await),
            Api::TransferLeader => answer(raft.handle_transfer_leader(from_json(&body)?).await),
            Api::Snapshot => self.snapshot_part(&body).await,
            Api::Forward => {
                let forwarded: Forwarded = from_json(&body)?;
                answer(Ok::<_, String>(self.0.answer(forwarded).await))
            }
            Api::Heartbeat => {
                let beat: BrokerHeartbeat = from_json(&body)?;
                answer(self.0.note_heartbeat(beat))
            }
            Api::MemberCheck => answer(Ok::<_, String>(
                self.0.answer_member_check(from_json(&body)?).await,
            )),
            Api::DescribeQuorum => answer(Ok::<_, String>(self.0.describe_locally())),
            Api::Probe => answer(Ok::<_, String>(self.0.answer_probe(from_json(&body)?))),
            Api::ReadIndex => answer(self.0.read_index().await),
            _ => Err(format!("{api:?} is not a call of the quorum")),
        }
    }

    fn check_participates(&self) -> Result<(), String> {
        let shared = self.0.shared();
        if *shared.forked.borrow() {
            return Err(
                "it has committed changes that the cluster has lost; its log says what to do"
                    .to_owned(),
            );
        }
        shared
            .lock
            .lock()
            .as_ref()
            .map(drop)
            .ok_or_else(|| "its quorum has stopped".to_owned())
    }

    /// Returns the content of a call of the Raft library, unless the call is for another member.
    async fn for_this_member(&self, api: Api, body: &Bytes) -> Result<Bytes, String> {
        let content = wire::for_member(self.0.replica_id(), body);
        // The node may have got another directory id after this folder was copied. The caller still
        // reveals the copy.
        if content.is_err()
            && let Some(vote) = wire::caller_vote(api, body)
        {
            self.check(vote).await?;
        }
        content
    }

    async fn check(&self, vote: Vote) -> Result<(), String> {
        self.0
            .check_caller(vote.leader_id.voted_for.node)
            .await
            .map_err(|error| error.to_string())
    }

    async fn vote_request(&self, body: &Bytes) -> Result<VoteRequest<TypeConfig>, String> {
        let request: VoteRequest<TypeConfig> = from_json(body)?;
        self.check(request.vote).await?;
        Ok(request)
    }

    /// Keeps a part of a snapshot, and installs the snapshot when it is complete.
    async fn snapshot_part(&self, body: &Bytes) -> Result<Bytes, String> {
        let (part, content) = decode_part(body)?;
        self.check(part.vote).await?;
        let Some(snapshot) = self.collect(&part, &content)? else {
            return answer(Ok::<_, String>(None::<SnapshotResponse<TypeConfig>>));
        };
        let snapshot = Snapshot {
            meta: part.meta,
            snapshot,
        };
        answer(
            self.0
                .shared()
                .raft
                .install_full_snapshot(part.vote, snapshot)
                .await
                .map(Some),
        )
    }

    /// Returns the snapshot if this is its last part.
    fn collect(&self, part: &SnapshotPart, content: &[u8]) -> Result<Option<Bytes>, String> {
        let mut slot = self.0.shared().incoming.lock();
        if part.position == 0 {
            *slot = Some(IncomingSnapshot {
                next: part.clone(),
                content: BytesMut::new(),
            });
        }
        let incoming = slot.as_mut().filter(|incoming| incoming.next == *part);
        let incoming = incoming.ok_or(
            "this part of a snapshot does not follow the last one; send it from the start",
        )?;
        incoming.content.extend_from_slice(content);
        incoming.next.position += content.len();
        if incoming.next.position < part.len {
            return Ok(None);
        }
        Ok(slot.take().map(|incoming| incoming.content.freeze()))
    }
}

fn answer<T: Serialize>(result: Result<T, impl ToString>) -> Result<Bytes, String> {
    to_json(&result.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

//! Encodings of the calls between members.
//!
//! Requests and answers are JSON, except for bulk data:
//!
//! ```text
//! append     length u32 | JSON of vote and previous log id | entries and commit index as `entry_codec` writes them
//! snapshot   length u32 | JSON of `SnapshotPart` | bytes of the snapshot file
//! ```
//!
//! Calls of the Raft library begin with the id of the member that they are for: node i32, directory
//! u128. A node that returned with another data folder must not answer for its predecessor, whose
//! votes and entries it does not have.

use crate::log::entry_codec::{Body, decode, encode_entries, encode_entry};
use crate::log::frame::Reader;
use crate::raft_types::{LogId, ReplicaId, SnapshotMeta, TypeConfig, Vote};
use bytes::{BufMut, Bytes, BytesMut};
use millstream_peer::Api;
use millstream_types::{BrokerId, DirectoryId};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use uuid::Uuid;

/// Returns whether the sender of this call regards the receiver as a member of its quorum.
pub(crate) const fn is_member_call(api: Api) -> bool {
    api.is_raft() || matches!(api, Api::MemberCheck)
}

/// Size of the member id at the start of a call.
const MEMBER_BYTES: usize = 20;
/// Size of the parts in which a snapshot is sent.
pub(crate) const PART_BYTES: usize = 1 << 20;

pub(crate) fn to_json<T: Serialize>(value: &T) -> io::Result<Bytes> {
    Ok(serde_json::to_vec(value)?.into())
}

pub(crate) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| {
        format!("can't read a message of another node: {error}; the nodes may have different versions of Millstream")
    })
}

/// Addresses the call of a Raft library to a member.
pub(crate) fn to_member(member: ReplicaId, body: &[u8]) -> Bytes {
    let mut addressed = BytesMut::with_capacity(MEMBER_BYTES + body.len());
    addressed.put_i32(member.node.0);
    addressed.put_u128(member.directory.0.as_u128());
    addressed.put_slice(body);
    addressed.freeze()
}

/// Returns the content of a call that is addressed to `own`.
pub(crate) fn for_member(own: ReplicaId, body: &Bytes) -> Result<Bytes, String> {
    let mut reader = Reader(body);
    let parsed = (|| Some((reader.array()?, reader.array()?)))();
    let (node, directory) = parsed.ok_or("a message of another node is shorter than its fields")?;
    let directory = DirectoryId(Uuid::from_u128(u128::from_be_bytes(directory)));
    let member = ReplicaId {
        node: BrokerId(i32::from_be_bytes(node)),
        directory,
    };
    if member != own {
        return Err(format!(
            "the call is for member {member}, but this is member {own}"
        ));
    }
    Ok(body.slice_ref(reader.0))
}

/// Returns the vote of the leader or candidate that has sent a call, whichever member the call is
/// for.
pub(crate) fn caller_vote(api: Api, body: &Bytes) -> Option<Vote> {
    let content = body.slice_ref(body.get(MEMBER_BYTES..)?);
    match api {
        Api::RaftAppend => decode_append(&content).ok().map(|request| request.vote),
        Api::Vote | Api::PreVote => from_json::<VoteRequest<TypeConfig>>(&content)
            .ok()
            .map(|request| request.vote),
        _ => None,
    }
}

/// Position of a part in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub position: usize,
    /// Length of the whole snapshot.
    pub len: usize,
}

pub(crate) fn encode_part(part: &SnapshotPart, content: &[u8]) -> io::Result<Bytes> {
    with_head(part, content)
}

/// Decodes a part and its content.
pub(crate) fn decode_part(body: &Bytes) -> Result<(SnapshotPart, Bytes), String> {
    split(body)
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<TypeConfig>) -> io::Result<Bytes> {
    let entries = request
        .entries
        .iter()
        .map(encode_entry)
        .collect::<io::Result<Vec<_>>>()?;
    with_head(
        &(request.vote, request.prev_log_id),
        &encode_entries(request.leader_commit, &entries)?,
    )
}

pub(crate) fn decode_append(body: &Bytes) -> Result<AppendEntriesRequest<TypeConfig>, String> {
    let ((vote, prev_log_id), content): ((Vote, Option<LogId>), Bytes) = split(body)?;
    match decode(&content).map_err(|error| error.to_string())? {
        Body::Entries { committed, entries } => Ok(AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit: committed,
        }),
        Body::Truncate { .. } => Err("a request to append contains a truncation".to_owned()),
    }
}

/// Response to an append. The JSON of the Raft library's own type changes between its versions,
/// which would break a rolling upgrade to a patch release.
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The member has all entries of the request.
    Success,
    /// The member lacks the entry before those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    pub fn new(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    pub fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, &'static str> {
        Ok(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: request
                    .prev_log_id
                    .ok_or("the member reports a conflict before the first entry")?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

fn with_head(head: &impl Serialize, content: &[u8]) -> io::Result<Bytes> {
    let head = serde_json::to_vec(head)?;
    let mut body = BytesMut::with_capacity(4 + head.len() + content.len());
    body.put_u32(u32::try_from(head.len()).map_err(io::Error::other)?);
    body.put_slice(&head);
    body.put_slice(content);
    Ok(body.freeze())
}

fn split<T: DeserializeOwned>(body: &Bytes) -> Result<(T, Bytes), String> {
    let mut reader = Reader(body);
    let head = reader
        .u32()
        .and_then(|len| reader.take(usize::try_from(len).ok()?));
    let head = head.ok_or("a message of another node is shorter than its fields")?;
    Ok((from_json(head)?, body.slice_ref(reader.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::{Entry, Payload, Proposal, log_id};
    use millstream_metadata::Record;
    use millstream_types::ControllerEpoch;
    use openraft::entry::RaftEntry;
    use proptest::prelude::*;
    use std::sync::Arc;

    fn append() -> AppendEntriesRequest<TypeConfig> {
        let records = Arc::new(vec![Record::Controller {
            epoch: ControllerEpoch(3),
        }]);
        AppendEntriesRequest {
            vote: Vote::new_committed(3, ReplicaId::from(2)),
            prev_log_id: Some(log_id(2, 8)),
            entries: vec![
                Entry::new(log_id(3, 9), Payload::Blank),
                Entry::new(
                    log_id(3, 10),
                    Payload::Normal(Proposal { term: 3, records }),
                ),
            ],
            leader_commit: Some(log_id(2, 7)),
        }
    }

    #[test]
    fn appends_round_trip() {
        let request = append();
        let decoded = decode_append(&encode_append(&request).unwrap()).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
        let heartbeat = AppendEntriesRequest {
            entries: Vec::new(),
            leader_commit: None,
            ..request
        };
        let decoded = decode_append(&encode_append(&heartbeat).unwrap()).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{heartbeat:?}"));
    }

    #[test]
    fn responses_to_appends_are_golden() {
        let member = ReplicaId::from(2);
        let vote =
            format!(r#"{{"leader_id":{{"term":4,"voted_for":"{member}"}},"committed":true}}"#);
        let conflict = AppendError::Conflict {
            log_id: log_id(2, 8),
            hint: None,
        };
        let outvoted = AppendError::HigherVote(Vote::new_committed(4, member));
        for (json, result) in [
            (r#""Success""#, Ok(Some(log_id(3, 10)))),
            (r#""Conflict""#, Err(conflict)),
            (&format!(r#"{{"HigherVote":{vote}}}"#), Err(outvoted)),
        ] {
            let response: AppendResponse = from_json(json.as_bytes()).unwrap();
            assert_eq!(response.into_result(&append()).unwrap(), result);
            assert_eq!(to_json(&AppendResponse::new(result)).unwrap(), json);
        }
    }

    #[test]
    fn parts_round_trip() {
        let vote = Vote::new_committed(3, ReplicaId::from(2));
        let part = SnapshotPart {
            vote,
            meta: SnapshotMeta::default(),
            position: 7,
            len: 12,
        };
        let (decoded, content) = decode_part(&encode_part(&part, b"bytes").unwrap()).unwrap();
        assert_eq!((decoded, &content[..]), (part, &b"bytes"[..]));
    }

    #[test]
    fn a_member_accepts_only_its_own_calls() {
        let call = to_member(ReplicaId::from(3), b"vote");
        assert_eq!(for_member(ReplicaId::from(3), &call).unwrap(), "vote");
        let replaced = ReplicaId {
            directory: ReplicaId::from(4).directory,
            ..ReplicaId::from(3)
        };
        assert!(
            for_member(replaced, &call)
                .unwrap_err()
                .contains("this is member 3@")
        );
        assert!(for_member(replaced, &call.slice(..19)).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_are_refused(body in prop::collection::vec(any::<u8>(), 0..100)) {
            let body = Bytes::from(body);
            prop_assert!(decode_append(&body).is_err());
            prop_assert!(decode_part(&body).is_err());
        }

        #[test]
        fn a_cut_append_is_refused(at: prop::sample::Index) {
            let whole = encode_append(&append()).unwrap();
            prop_assert!(decode_append(&whole.slice(..at.index(whole.len()))).is_err());
        }
    }
}

//! Identity of this node, as its client and its listener present it to other nodes.

use crate::{Secret, Token};
use millstream_types::{BrokerId, ClusterId};
use parking_lot::RwLock;
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// Node id and credentials of this node. Clones refer to the same identity.
#[derive(Clone, Debug)]
pub struct Identity(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Random id of this process, by which a node notices that it has connected to itself.
    instance: Uuid,
    state: RwLock<State>,
    /// Cluster of the first member that has connected to this node.
    first_caller: OnceLock<ClusterId>,
}

#[derive(Debug, Clone)]
struct State {
    node: BrokerId,
    token: Option<Token>,
}

impl Identity {
    /// Creates the identity of a member.
    #[must_use]
    pub fn member(node: BrokerId, token: Token) -> Self {
        Self::new(State {
            node,
            token: Some(token),
        })
    }

    /// Creates the identity of a node that will join. Without a token it can join over loopback
    /// only.
    #[must_use]
    pub fn joining(token: Option<Token>) -> Self {
        Self::new(State {
            node: BrokerId::NONE,
            token,
        })
    }

    fn new(state: State) -> Self {
        Self(Arc::new(Inner {
            instance: Uuid::new_v4(),
            state: RwLock::new(state),
            first_caller: OnceLock::new(),
        }))
    }

    /// Sets the node id that the cluster has assigned.
    pub fn joined(&self, node: BrokerId) {
        self.0.state.write().node = node;
    }

    /// Makes a node that was about to join the first member of a new cluster.
    pub fn formed(&self, node: BrokerId, token: Token) {
        *self.0.state.write() = State {
            node,
            token: Some(token),
        };
    }

    /// Returns the node id, or [`BrokerId::NONE`] before this node has joined.
    #[must_use]
    pub fn node(&self) -> BrokerId {
        self.0.state.read().node
    }

    /// Returns the cluster's credentials. A node that joins over loopback learns them with its
    /// first connection.
    #[must_use]
    pub fn token(&self) -> Option<Token> {
        self.0.state.read().token.clone()
    }

    /// Returns the cluster of the first member that has connected to this node. The caller may
    /// belong to another cluster, so this is its unverified claim.
    #[must_use]
    pub fn first_caller(&self) -> Option<ClusterId> {
        self.0.first_caller.get().copied()
    }

    pub(crate) fn note_caller(&self, node: BrokerId, cluster: ClusterId) {
        if node != BrokerId::NONE {
            self.0.first_caller.get_or_init(|| cluster);
        }
    }

    pub(crate) fn set_token(&self, cluster: ClusterId, secret: Secret) {
        self.0
            .state
            .write()
            .token
            .get_or_insert(Token { cluster, secret });
    }

    pub(crate) fn instance(&self) -> Uuid {
        self.0.instance
    }
}

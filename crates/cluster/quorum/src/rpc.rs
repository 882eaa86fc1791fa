//! Calls between members: Raft's own, commands to the controller, and reads of its state.

pub(crate) mod description;
pub(crate) mod forward;
pub(crate) mod inbound;
pub(crate) mod network;
pub(crate) mod read_index;
pub(crate) mod remote_peers;
pub(crate) mod wire;

//! Storage of the quorum: the Raft log, its state file, snapshots, and the state machine that
//! applies the log.

pub(crate) mod entry_codec;
pub(crate) mod frame;
pub(crate) mod hard_state;
pub(crate) mod recovery;
pub(crate) mod retrying_disk;
pub(crate) mod snapshot_file;
pub(crate) mod state_machine;
pub(crate) mod store;
pub(crate) mod writer;

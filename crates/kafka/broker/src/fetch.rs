//! Parts of Fetch: the session, one read pass over its partitions, and the response.

pub(crate) mod append_gate;
pub(crate) mod cold_reads;
pub(crate) mod followers;
pub(crate) mod pass;
mod rack;
pub(crate) mod response;
pub(crate) mod session;

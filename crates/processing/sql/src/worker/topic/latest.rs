//! The passes of `latest(topic)`.

pub(crate) mod newest;
pub(crate) mod wanted;

//! The node's side of [`crate::both::files`]: it opens and reads the objects.

pub(crate) mod bucket;
pub(crate) mod open;

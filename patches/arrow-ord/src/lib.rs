//! Re-exports `arrow-ord` 59 for `iceberg`, which asks for 58. Delete it when their versions match.

pub use current::*;

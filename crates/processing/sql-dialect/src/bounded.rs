//! Wrappers that make functions cancellable and limit the size of their results.
//!
//! The analyzer rule [`BoundFunctions`] wraps every function of a plan. A call that could return a
//! large result is split into calls for fewer rows.

mod centroids;
mod concat;
mod function;
mod joins;
mod moving;
mod rule;
mod size;
mod window;

pub(crate) use centroids::check_centroids;
pub(crate) use function::bounded;
pub use function::unbounded;
pub(crate) use joins::cancellable_joins;
pub(crate) use rule::BoundFunctions;
pub use rule::constant_bytes_max;
pub use size::array_bytes;

//! Keeps the size of a plan in proportion to its text, from [`Meaning::SHARED_PLANS`] on.
//!
//! DataFusion's plans are trees, so a part that is named twice is copied, and nested copies
//! multiply. A few copies are useful, because the optimizer fits each to its reader. A part that
//! would be copied more often is *shared*: an expression becomes one call ([`expression`]), and a
//! query becomes a table ([`rows`]). Neither shows its inside to the optimizer.

pub(crate) mod expression;
pub(crate) mod filters;
pub(crate) mod named;
mod parts;
pub(crate) mod queries;
pub(crate) mod rows;
pub(crate) mod volatile;

use crate::Semantics;
use datafusion::common::config::ConfigOptions;
use millstream_upgrade::Meaning;

pub(crate) fn is_on(options: &ConfigOptions) -> bool {
    Semantics::meaning_of(options) >= Meaning::SHARED_PLANS
}

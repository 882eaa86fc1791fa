//! Event patterns in EventBridge's grammar, compiled to one automaton.
//!
//! ```text
//! {"source": ["shop", {"prefix": "shop."}],          any of these values, and
//!  "detail": {"total": [{"numeric": [">", 100]}],    this field of the nested object, and
//!             "coupon": [{"exists": false}]}}        no such field
//! ```
//! A value matches if any test of its field accepts it; an array matches if any element does. A
//! [`Pattern`] is one rule. A [`Matcher`] looks up many rules together by field and value, so that
//! its cost depends on the event and on the matching rules, but not on the number of rules.
//!
//! Event Ruler, the matcher of EventBridge, defines the semantics: `e2e/tests/event_ruler.rs`
//! compares both on random patterns and events, and `docs/reference/event-patterns.md` lists the
//! differences. Numbers are equal by value: `1`, `1.0` and `1e0` are the same. This crate does no
//! I/O.

mod array_consistency;
mod budget;
mod error;
mod explain;
mod json;
mod matcher;
mod number;
mod path_tree;
mod pattern;
mod test;
mod text;
mod wildcard;

pub use error::Error;
pub use explain::explain;
pub use json::{Event, distinct};
pub use matcher::Matcher;
pub use pattern::{ALTERNATIVES_MAX, DEPTH_MAX, EVENT_BYTES_MAX, PATTERN_BYTES_MAX, Pattern};

//! Live rows: web pages read materialized views, and get their changes by long polling. The protocol
//! is that of ElectricSQL, so its published clients work.
//!
//! A *shape* is the rows and columns of a view that one page asks for and may see. Its *handle* is a
//! hash of all that decides them. A *position* is the offset of the next change in the view's topic.
//! The page sends both with each request, so any node can answer, and none remembers a page.
//!
//! 1. A request without a position gets a *snapshot* of the shape from the view's index.
//! 2. A request with one gets the changes since then. It finds recent ones in the view's *tail*,
//!    which follows the topic for all pages of this node, and older ones in the log.
//! 3. If there are none, the request waits as a *poll*, and the tail wakes it for its first change.
//! 4. A page whose handle or position is no longer valid gets 409, and starts again at step 1.
//!
//! Every answer ends at a commit of the view.

mod body;
mod budget;
mod change;
mod claims;
mod condition;
mod error;
mod filter;
mod http;
mod log;
mod polls;
mod quota;
mod recent;
mod request;
mod service;
mod shape;
mod tail;
mod tails;

pub use http::router;
pub use quota::{CONNECTION_BYTES, Connection, connections_max};
pub use service::Config;

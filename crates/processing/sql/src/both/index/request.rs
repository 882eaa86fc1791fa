//! A request to the index of a table, and the pages of its answer.

use super::selection::Selection;
use crate::node::index::entries::Shape;
use crate::{Error, Tail};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use millstream_record::Columns;
use millstream_task::{Bounds, TopicView};
use millstream_types::{Offset, TopicId};
use serde::{Deserialize, Serialize};

/// The rows that a query needs of a table.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) topic: TopicView,
    pub(crate) shape: Shape,
    /// See [`super::IndexedTable::purpose`].
    pub(crate) purpose: String,
    /// The option `state_bytes` of a view.
    pub(crate) state_bytes: usize,
    /// The offsets of the statement in each partition.
    pub(crate) bounds: Vec<Bounds>,
    pub(crate) tails: Vec<Tail>,
    pub(crate) selection: Selection,
}

impl Request {
    /// Returns the identity of its index in a node.
    pub(crate) fn index(&self) -> (TopicId, String) {
        (self.topic.id, self.purpose.clone())
    }

    /// Returns whether the index has other key columns than its table.
    pub(crate) fn is_declared(&self) -> bool {
        self.purpose != super::KEY_PURPOSE
    }
}

/// The next records of a read.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    #[serde(skip)]
    pub(crate) records: Columns,
    /// The partition of each record.
    pub(crate) partitions: Vec<i32>,
    pub(crate) is_last: bool,
    /// Offset of the next change in each partition.
    pub(crate) ends: Vec<Offset>,
    /// Number of keys in the table whose last record does not fit the schema.
    pub(crate) bad_keys: u64,
    /// The partitions with such keys, each with an offset after which it has no such record.
    pub(crate) last_bad: Vec<(i32, i64)>,
    /// Bytes that the update of the index has read from the log.
    pub(crate) bytes_read: usize,
}

/// All records of a read. A lookup needs only the first page.
pub(crate) struct Pages {
    pub(crate) first: Page,
    pub(crate) rest: BoxStream<'static, Result<Page, Error>>,
}

impl Pages {
    pub(crate) fn all(self) -> impl Stream<Item = Result<Page, Error>> + Send {
        stream::iter([Ok(self.first)]).chain(self.rest)
    }
}

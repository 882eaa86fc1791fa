//! Events for the tasks that follow the image and this node's *standing*: who the controller is, and
//! whether the node reaches a majority.

use crate::Handle;
use millstream_metadata::Image;
use millstream_runtime::{Clock, Deadline, Publish, idle, next_change};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use tokio::sync::watch;

/// A subscription to the image and the standing. Create it before reading them.
pub struct Changes {
    clock: Arc<dyn Clock>,
    images: watch::Receiver<Arc<Image>>,
    standing: watch::Receiver<u64>,
}

impl Changes {
    /// Waits for a change since the last wait, or for `deadline`. Returns whether there was a change.
    pub async fn wait(&mut self, deadline: Deadline) -> bool {
        let changed = async {
            tokio::select! {
                biased;
                () = next_change(&mut self.images) => {}
                () = next_change(&mut self.standing) => {}
            }
        };
        idle(&*self.clock, deadline, changed).await.is_some()
    }
}

impl Handle {
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes {
            clock: self.shared().runtime.clock.clone(),
            images: self.watch(),
            standing: self.watch_standing(),
        }
    }

    /// Watches a counter that increases after a change of [`Self::controller`],
    /// [`Self::reaches_majority`] or [`Self::check_majority`]. The loss of a majority takes up to a
    /// second to show.
    #[must_use]
    pub fn watch_standing(&self) -> watch::Receiver<u64> {
        self.shared().standing.subscribe()
    }

    pub(crate) fn announce_standing(&self) {
        self.shared().standing.publish_with(|count| *count += 1);
    }
}

pub(crate) async fn announce_controllers(quorum: Handle) {
    // The server metrics change less often, but they change before `controller` does.
    let mut metrics = quorum.shared().raft.metrics();
    let mut known = None;
    loop {
        let current = {
            let metrics = metrics.borrow_watched();
            Some((metrics.current_term, metrics.current_leader))
        };
        if std::mem::replace(&mut known, current) != current {
            quorum.announce_standing();
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

//! Ownership of the prefix. The cluster that wrote the newest checkpoint owns it, and the store
//! refuses the writes and deletions of all other clusters.

use crate::error::Error;
use crate::tier::Tier;
use crate::{Checkpoint, StoreError, layout, manifest};
use async_trait::async_trait;
use millstream_runtime::Clock;
use millstream_store::{CountingStore, Guard};
use millstream_types::BucketOwner;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use serde::Deserialize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Time for which one check permits writes.
const LEASE: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// Set within [`taking_over`].
    static TAKEOVER: ();
}

pub(crate) struct Ownership {
    clock: Arc<dyn Clock>,
    owner: OnceLock<BucketOwner>,
    /// End of the lease, by the clock's `elapsed`.
    permitted_until: Mutex<Duration>,
    /// Held by the write that renews the lease.
    renewal: tokio::sync::Mutex<()>,
    /// Newest checkpoint at the last check that found this cluster to be the owner.
    own: Mutex<Option<ObjectMeta>>,
}

impl Ownership {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            owner: OnceLock::new(),
            permitted_until: Mutex::default(),
            renewal: tokio::sync::Mutex::default(),
            own: Mutex::default(),
        }
    }
}

/// Runs writes without the check. It is for the conditional writes of checkpoints and of restores.
pub(crate) async fn taking_over<T>(writes: impl Future<Output = T>) -> T {
    TAKEOVER.scope((), writes).await
}

impl Tier {
    /// Sets the id of this cluster, once. A node calls it before its first write.
    pub fn set_owner(&self, owner: BucketOwner) {
        self.0.ownership.owner.get_or_init(|| owner);
    }

    /// Id of this cluster in its checkpoints.
    #[must_use]
    pub fn owner(&self) -> BucketOwner {
        let owner = self.0.ownership.owner.get();
        owner.copied().unwrap_or(BucketOwner::ZERO)
    }

    /// Returns whether this cluster has written the checkpoint.
    #[must_use]
    pub fn owns(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.owner == self.owner()
    }

    /// Returns whether this cluster owns the prefix, or `None` if it has no checkpoint.
    ///
    /// # Errors
    /// Those of [`Tier::newest_checkpoint`].
    pub async fn is_owner(&self) -> Result<Option<bool>, Error> {
        self.0.ownership.is_owner(&self.0.store).await
    }
}

#[async_trait]
impl Guard for Ownership {
    /// Refuses to change `object` if another cluster owns the prefix.
    async fn permit(&self, store: &CountingStore, object: &Path) -> Result<(), StoreError> {
        let has_lease = || self.clock.elapsed() < *self.permitted_until.lock();
        if self.owner.get().is_none() || TAKEOVER.try_with(|_| ()).is_ok() || has_lease() {
            return Ok(());
        }
        let renewal = self.renewal.try_lock();
        if renewal.is_err() {
            // If that renewal fails, the writes check in parallel, and not one timeout after another.
            drop(self.renewal.lock().await);
            if has_lease() {
                return Ok(());
            }
        }
        let refusal = match self.is_owner(store).await {
            Ok(None | Some(true)) => return Ok(()),
            Ok(Some(false)) => Error::Foreign {
                object: object.to_string(),
                store: store.store.name().to_owned(),
            },
            Err(Error::Store(error)) => return Err(error),
            Err(error) => error,
        };
        Err(StoreError::Refused {
            kind: refusal.kind(),
            message: refusal.to_string(),
        })
    }
}

impl Ownership {
    async fn is_owner(&self, store: &CountingStore) -> Result<Option<bool>, Error> {
        let begun = self.clock.elapsed();
        let mut objects = store
            .list(&layout::checkpoints(store.store.prefix()))
            .await?;
        objects.retain(|object| layout::number_of(&object.location).is_some());
        objects.sort_by_key(|object| layout::number_of(&object.location));
        let newest = objects.last().cloned();
        let is_known = *self.own.lock() == newest;
        let is_own = match newest {
            None => None,
            Some(_) if is_known => Some(true),
            Some(_) => Some(Self::author(store, &objects).await?.as_ref() == self.owner.get()),
        };
        let is_foreign = is_own == Some(false);
        *self.own.lock() = newest.filter(|_| !is_foreign);
        // Before the owner is set, a check only describes the bucket.
        *self.permitted_until.lock() = if is_foreign || self.owner.get().is_none() {
            Duration::ZERO
        } else {
            begun + LEASE
        };
        Ok(is_own)
    }

    /// Returns the author of the last of these checkpoints that is not damaged.
    async fn author(
        store: &CountingStore,
        checkpoints: &[ObjectMeta],
    ) -> Result<Option<BucketOwner>, Error> {
        #[derive(Deserialize)]
        struct Header {
            owner: BucketOwner,
        }
        let mut outcome = Ok(None);
        for object in checkpoints.iter().rev() {
            let content = store.get(&object.location).await?;
            let name = object.location.as_ref();
            match manifest::decode_up_to::<Header>(Checkpoint::FORMAT_MAX, name, &content) {
                Err(error @ Error::Corrupt { .. }) => outcome = Err(error),
                header => return header.map(|header| Some(header.owner)),
            }
        }
        outcome
    }
}

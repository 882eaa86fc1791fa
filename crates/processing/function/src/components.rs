//! Component store: components by hash, in chunks of an internal topic, so that every node that
//! replicates the topic has them.

mod memory;
mod topic;
mod upkeep;

pub use memory::MemoryComponents;
pub use topic::TopicComponents;
pub use upkeep::{compile_ahead, delete_unused};

use crate::Error;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_wasm::ComponentHash;

/// Port to the stored components.
#[async_trait]
pub trait ComponentStore: Send + Sync + 'static {
    /// Stores a component. Does nothing if it is already stored.
    async fn put(&self, component: Bytes) -> Result<ComponentHash, Error>;

    /// Returns the component with that hash after verifying it. Fails with `NotFound` if there is
    /// none and with `Corrupt` if it is damaged.
    async fn get(&self, hash: ComponentHash) -> Result<Bytes, Error>;
}

//! Includes the server's adapters, so that these tests run tasks over the same code. The server
//! crate is in a higher layer, so this crate cannot depend on it.

#[path = "../../../../app/server/src/adapters/cluster_view.rs"]
pub mod cluster_view;
#[path = "../../../../app/server/src/adapters/deployments.rs"]
pub mod deployments;
#[path = "../../../../app/server/src/adapters/producer.rs"]
pub mod producer;
#[path = "../../../../app/server/src/adapters/topics.rs"]
#[expect(dead_code, reason = "what only the server uses")]
pub mod topics;

/// Items that the adapters import from each other.
pub mod controller {
    use millstream_runtime::Runtime;
    use millstream_types::TopicId;
    use uuid::Builder;

    pub fn new_topic_id(runtime: &Runtime) -> TopicId {
        TopicId(Builder::from_random_bytes(runtime.random.next_u128().to_be_bytes()).into_uuid())
    }
}

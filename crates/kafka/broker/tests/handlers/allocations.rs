//! Limits on the memory cost of a produce request, so that no change exceeds them unnoticed.

use crate::node::{Node, batch, connection, produce};
use bytes::Bytes;
use futures::FutureExt;
use millstream_net::{Answer, Frame, Handler};
use millstream_protocol::encode_request;

/// Maximum size of a request's future in bytes. Each request allocates, fills and frees it.
const FUTURE_BYTES_MAX: usize = 3_072;
/// Maximum number of allocations for a request with one batch, including those of the simulated
/// disk.
const ALLOCATIONS_MAX: u64 = 18;

fn frame(records: Bytes) -> Frame {
    let bytes = encode_request(
        &produce("t", 0, Some(records), -1),
        9,
        42,
        Some(&"test".into()),
    )
    .unwrap();
    Frame {
        bytes: bytes.slice(4..),
        more: false,
    }
}

/// Returns the number of allocations until the response is ready, which takes a single poll.
fn allocations(node: &Node, records: Bytes) -> u64 {
    let context = connection(1, false);
    let frame = frame(records);
    let counted = allocation_counter::measure(|| {
        let answer = node.service.handle(&context, frame).now_or_never();
        assert!(matches!(answer, Some(Answer::Reply(_))), "{answer:?}");
    });
    counted.count_total
}

#[tokio::test(start_paused = true)]
async fn produce_future_is_small() {
    let node = Node::start().await;
    let context = connection(1, false);
    let answer = node.service.handle(&context, frame(batch(&["a"])));
    let bytes = size_of_val(&*answer);
    assert!(bytes <= FUTURE_BYTES_MAX, "{bytes} bytes");
}

#[tokio::test(start_paused = true)]
async fn allocations_do_not_grow_with_records() {
    let node = Node::start().await;
    node.topic("t", 1, &[("flush.ms", "60000")]).await;
    node.produce("t", batch(&["first"])).await;
    let few = allocations(&node, batch(&["a"]));
    let many = allocations(&node, batch(&["a"; 500]));
    assert!(few <= ALLOCATIONS_MAX, "{few} allocations");
    // The file's memory and the index may grow in the meantime.
    assert!(
        many <= few + 2,
        "{few} allocations for one record, {many} for 500"
    );
}

//! Fuzzes requests: a frame must be decoded or refused, and a decoded request must survive a round
//! trip.

use bytes::Bytes;
use millstream_protocol::{ApiKey, Request, decode, is_plain_produce, may_wait};

/// Runs the target with `frame` as input.
pub fn run(frame: &[u8]) {
    let is_plain = is_plain_produce(frame);
    let _ = may_wait(frame);
    let Ok(request) = decode(Bytes::copy_from_slice(frame)) else {
        return;
    };
    if is_plain {
        assert_eq!(
            request.body.api(),
            ApiKey::Produce,
            "only Produce is a plain produce"
        );
    }
    if has_a_large_tag(frame) {
        return;
    }
    // A value that this version cannot represent cannot be encoded.
    let Some(bytes) = encoded(&request) else {
        return;
    };
    let again = decode(bytes.slice(4..));
    assert!(again.is_ok(), "{again:?}, after {request:?}");
    // The encoded bytes are compared because NaN is not equal to itself.
    assert_eq!(
        again.ok().and_then(|again| encoded(&again)),
        Some(bytes),
        "it says something else: {request:?}"
    );
}

fn encoded(request: &Request) -> Option<Bytes> {
    request
        .body
        .encode(
            request.version,
            request.correlation_id,
            request.client_id.as_ref(),
        )
        .ok()
}

/// Returns whether the frame may contain an unknown tagged field with a tag beyond 31 bits. The
/// codec stores and counts such a field, but does not encode it.
fn has_a_large_tag(frame: &[u8]) -> bool {
    frame
        .windows(5)
        .any(|varint| varint[..4].iter().all(|byte| *byte >= 0x80) && varint[4] >= 8)
}

/// Returns a frame of every API and version, encoded by Kafka's own classes, and one that once
/// revealed a bug.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let golden = include_str!("../../../crates/kafka/protocol/tests/golden/requests.txt").lines();
    let broke = include_bytes!("../kept/requests-a-tag-beyond-31-bits").to_vec();
    golden
        .filter_map(|line| bytes_of(line.rsplit(' ').next()?))
        .chain([broke])
        .collect()
}

fn bytes_of(hex: &str) -> Option<Vec<u8>> {
    let pairs = hex
        .as_bytes()
        .chunks(2)
        .map(|pair| std::str::from_utf8(pair).ok());
    pairs
        .map(|pair| u8::from_str_radix(pair?, 16).ok())
        .collect()
}

//! Invalid frames: random bytes, truncated frames, negative and huge sizes, impossible counts, and
//! half-open connections.

use crate::bad_input::harness::{Body, Connection, TIMEOUT, api, request, resident_bytes};
use millstream_e2e::{Bystander, Node, eventually};
use millstream_testing::Rng;

/// Maximum memory growth of the node during a test, far less than the announced sizes.
const GROWTH_BYTES_MAX: u64 = 128 << 20;

/// Waits for a log line of the node that contains all `parts`.
fn wait_for_log(node: &Node, parts: &[&str]) {
    eventually(&format!("the node logs {parts:?}"), TIMEOUT, || {
        node.log()
            .lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
            .then_some(())
    });
}

/// Checks that a regular client is still served.
fn assert_serves(node: &Node) {
    let mut versions = Connection::open(node).ask(api::API_VERSIONS, 0, &Body::default());
    assert_eq!(versions.i16(), 0);
}

#[test]
fn malformed_frames_close_their_connection_with_a_reason() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let cases = malformed_frames();
    for (bytes, words) in cases {
        let mut connection = Connection::open(&node);
        connection.raw(&bytes);
        assert!(connection.closed().is_empty(), "{words:?}");
        wait_for_log(&node, words);
        bystander.wait_for_progress();
    }
    // ApiVersions gets a response in any version, because clients send it first.
    let mut connection = Connection::open(&node);
    assert_eq!(
        connection
            .ask(api::API_VERSIONS, 99, &Body::default())
            .i16(),
        35,
        "UNSUPPORTED_VERSION"
    );
    assert_eq!(
        connection.ask(api::API_VERSIONS, 0, &Body::default()).i16(),
        0,
        "the connection goes on"
    );
    bystander.assert_unaffected(&node);
}

/// Malformed frames with the expected parts of the log line.
fn malformed_frames() -> Vec<(Vec<u8>, &'static [&'static str])> {
    let topic_cut_short = request(
        api::METADATA,
        4,
        &Body::default().i32(1).i16(10).raw(b"few"),
    );
    let of_size = |size: i32| Body::default().i32(size).0;
    let framed = |frame: &[u8]| Body::default().bytes(frame).0;
    vec![
        (
            b"GET / HTTP/1.1\r\nHost: kafka\r\n\r\n".to_vec(),
            &[
                "invalid request size 1195725856",
                "0 to 104857600",
                "Is the peer a Kafka client?",
            ],
        ),
        (
            of_size(-1),
            &[
                "invalid request size -1",
                "0 to 104857600",
                "socket.request.max.bytes",
            ],
        ),
        (of_size(i32::MIN), &["invalid request size -2147483648"]),
        (of_size(i32::MAX), &["invalid request size 2147483647"]),
        (of_size(104_857_601), &["invalid request size 104857601"]),
        (framed(&[]), &["a request of 0 bytes", "8 bytes"]),
        (
            framed(&[0, 3, 0, 4]),
            &["a request of 4 bytes is shorter than its fixed header of 8 bytes"],
        ),
        (
            framed(&topic_cut_short),
            &[
                "MetadataRequest v4, field Topics[0]",
                "needs 10 bytes, 3 remain",
            ],
        ),
        (
            framed(&request(999, 0, &Body::default())),
            &[
                "API key 999 is not supported",
                "ApiVersions lists the supported ones",
            ],
        ),
        (
            framed(&request(api::METADATA, 99, &Body::default())),
            &["Metadata v99 is not supported", "ApiVersions"],
        ),
        (
            framed(&request(api::PRODUCE, 2, &Body::default())),
            &["Produce v2 is not supported"],
        ),
    ]
}

#[test]
fn random_bytes_are_refused() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let before = resident_bytes(&node);
    let mut rng = Rng(0x6261_6421);
    for round in 0..400_u32 {
        let mut connection = Connection::open(&node);
        let count = (rng.next_u64() % 4_000) as usize;
        let mut bytes = rng.bytes(count);
        match round % 4 {
            0 => connection.raw(&bytes),
            1 => connection.frame(&bytes),
            // A valid header followed by an invalid body, for every API.
            2 => connection.frame(&request(
                (round / 4 % 75) as i16,
                (rng.next_u64() % 10) as i16,
                &Body(bytes),
            )),
            _ => {
                bytes.truncate(100);
                let pieces = request(api::FETCH, 11, &Body(bytes));
                pieces.chunks(7).for_each(|piece| connection.raw(piece));
            }
        }
        connection.end_writing();
        // The connection must end, with or without a response.
        let _ = connection.closed();
    }
    bystander.wait_for_progress();
    assert_serves(&node);
    let grown = resident_bytes(&node).saturating_sub(before);
    assert!(
        grown < GROWTH_BYTES_MAX,
        "the node holds {grown} bytes more"
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn hostile_counts_reserve_nothing() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let before = resident_bytes(&node);
    let mut cases = hostile_counts();
    cases.extend(hostile_compact_counts());
    for (api, version, body, words) in &cases {
        for _ in 0..50 {
            let mut connection = Connection::open(&node);
            connection.frame(&request(*api, *version, body));
            assert!(connection.closed().is_empty(), "{words:?}");
        }
        wait_for_log(&node, words);
        bystander.wait_for_progress();
    }
    let grown = resident_bytes(&node).saturating_sub(before);
    assert!(
        grown < GROWTH_BYTES_MAX,
        "the node holds {grown} bytes more"
    );
    bystander.assert_unaffected(&node);
}

/// API, version and body of requests with hostile counts, and the expected parts of the log line.
fn hostile_counts() -> Vec<(i16, i16, Body, &'static [&'static str])> {
    let produce = || Body::default().i16(-1).i16(-1).i32(1_000);
    vec![
        (
            api::METADATA,
            4,
            Body::default().i32(i32::MAX),
            &["field Topics", "2147483647 elements"],
        ),
        (
            api::METADATA,
            4,
            Body::default().i32(i32::MIN),
            &["field Topics", "-2147483648"],
        ),
        (
            api::PRODUCE,
            8,
            produce().i32(i32::MAX),
            &["field TopicData", "2147483647 elements"],
        ),
        (
            api::PRODUCE,
            8,
            produce().i32(1).text("t").i32(i32::MAX),
            &["field TopicData[0].PartitionData"],
        ),
        (
            api::PRODUCE,
            8,
            produce().i32(1).text("t").i32(1).i32(0).i32(i32::MAX),
            &["TopicData[0].PartitionData[0].Records", "2147483647 bytes"],
        ),
        (
            api::OFFSET_COMMIT,
            7,
            Body::default()
                .text("g")
                .i32(1)
                .text("m")
                .i16(-1)
                .i32(1)
                .text("t")
                .i32(1 << 30),
            &["field Topics[0].Partitions", "1073741824 elements"],
        ),
        (
            api::CREATE_TOPICS,
            4,
            Body::default()
                .i32(1)
                .text("t")
                .i32(1)
                .i16(1)
                .i32(1)
                .i32(0)
                .i32(i32::MAX),
            &["field Topics[0].Assignments[0].BrokerIds"],
        ),
        (
            api::JOIN_GROUP,
            5,
            Body::default()
                .text("g")
                .i32(10_000)
                .i32(10_000)
                .text("")
                .i16(-1)
                .text("consumer")
                .i32(i32::MAX),
            &["field Protocols"],
        ),
    ]
}

/// In flexible versions, empty tagged fields end the header, and counts are varints.
fn hostile_compact_counts() -> Vec<(i16, i16, Body, &'static [&'static str])> {
    let varint = [0xff, 0xff, 0xff, 0xff, 0x0f];
    vec![
        (
            api::METADATA,
            12,
            Body::default().raw(&[0]).raw(&varint),
            &["field Topics", "4294967294 elements"],
        ),
        (
            api::METADATA,
            12,
            Body::default().raw(&[0, 1, 0, 0]).raw(&varint),
            &["MetadataRequest v12"],
        ),
    ]
}

#[test]
fn half_open_connections_are_cheap_and_get_closed() {
    let node = Node::start(&["connections.max.idle.ms=4000"]);
    let mut bystander = Bystander::start(&node);
    let before = resident_bytes(&node);
    let beginnings: [&[u8]; 4] = [
        // Nothing, half a length, only a length of 100 MiB, half a header.
        b"",
        &[0, 0],
        &[0x06, 0x40, 0, 0],
        &[0, 0, 0, 40, 0, 3, 0, 4, 0, 0],
    ];
    let mut silent: Vec<Connection> = Vec::new();
    for beginning in beginnings.iter().cycle().take(400) {
        let mut connection = Connection::open(&node);
        connection.raw(beginning);
        silent.push(connection);
    }
    assert_serves(&node);
    bystander.wait_for_progress();
    let grown = resident_bytes(&node).saturating_sub(before);
    assert!(
        grown < GROWTH_BYTES_MAX,
        "400 silent connections that announce 10 GiB take {grown} bytes"
    );
    for connection in &mut silent {
        assert!(
            connection.closed().is_empty(),
            "after connections.max.idle.ms it is closed without a word"
        );
    }
    // The client disconnects in the middle of a frame or of a response.
    let whole = request(api::METADATA, 4, &Body::default().i32(-1).i8(0));
    for cut in 1..whole.len() {
        let mut connection = Connection::open(&node);
        connection.raw(&Body::default().bytes(&whole).0[..cut + 4]);
    }
    for _ in 0..50 {
        Connection::open(&node).frame(&whole);
    }
    assert_serves(&node);
    bystander.assert_unaffected(&node);
}

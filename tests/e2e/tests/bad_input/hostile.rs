//! Sends frames with valid headers and extreme values, a part of them malformed in one place, over
//! many parallel connections. Each must get a response, or its connection must be closed.
//! Afterwards the node must serve the same APIs with about the same memory, and a client in the
//! background must not be affected.

use crate::bad_input::harness::{TIMEOUT, api, resident_bytes};
use crate::bad_input::shapes::Shapes;
use millstream_e2e::{Bystander, Node, eventually};
use millstream_testing::Rng;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

const FRAMES: u64 = 12_000;
const THREADS: u64 = 4;
/// APIs that must be among those tested: for records, authentication and share groups.
const REQUIRED_APIS: [i16; 7] = [api::PRODUCE, 17, 36, 76, 78, 79, 90];
/// Maximum number of frames that a connection sends before it reads.
const BURST_MAX: u64 = 12;
/// Maximum memory growth after the first tenth of the frames, which fills the pools and creates the
/// named resources.
const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// Results of the sent frames.
#[derive(Debug, Default, Clone, Copy)]
struct FrameResults {
    sent: u64,
    whole: u64,
    answered: u64,
    /// Number of malformed frames with a response: a wrong count may still form a valid request.
    wrong_answered: u64,
    closed: u64,
    silent: u64,
}

impl std::ops::AddAssign for FrameResults {
    fn add_assign(&mut self, other: Self) {
        self.sent += other.sent;
        self.whole += other.whole;
        self.answered += other.answered;
        self.wrong_answered += other.wrong_answered;
        self.closed += other.closed;
        self.silent += other.silent;
    }
}

/// Returns the advertised APIs with their versions.
fn served(address: &str) -> Vec<(i16, i16)> {
    let mut stream = connect(address);
    stream
        .write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 255, 255])
        .unwrap();
    let answer = read_frame(&mut stream).unwrap().expect("an answer");
    let number = |at: usize| i16::from_be_bytes([answer[at], answer[at + 1]]);
    // The list follows the correlation id, the error code and the count.
    let apis = (10..answer.len() - 5)
        .step_by(6)
        .map(|at| (number(at), number(at + 2), number(at + 4)));
    apis.flat_map(|(key, first, last)| (first..=last).map(move |version| (key, version)))
        .collect()
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Reads the next frame, or returns `None` if the node has closed the connection.
fn read_frame(stream: &mut TcpStream) -> std::io::Result<Option<Vec<u8>>> {
    let mut len = [0; 4];
    let gone = |error: &std::io::Error| {
        matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
        )
    };
    match stream.read_exact(&mut len) {
        Err(error) if gone(&error) => return Ok(None),
        read => read?,
    }
    let mut frame = vec![0; u32::from_be_bytes(len) as usize];
    match stream.read_exact(&mut frame) {
        Err(error) if gone(&error) => Ok(None),
        read => read.map(|()| Some(frame)),
    }
}

/// Sends several frames over a new connection and reads the responses.
fn burst(address: &str, shapes: &Shapes, apis: &[(i16, i16)], rng: &mut Rng) -> FrameResults {
    let mut met = FrameResults::default();
    let mut bytes = Vec::new();
    let mut awaited = BTreeMap::new();
    for correlation in 0..(1 + rng.next_u64() % BURST_MAX) as i32 {
        let of = apis[(rng.next_u64() % apis.len() as u64) as usize];
        // A malformed frame ends its connection, so it must be the last of its burst.
        let wrong = rng.next_u64().is_multiple_of(4);
        let Some(made) = shapes.make(of, correlation, wrong, rng) else {
            continue;
        };
        bytes.extend((made.frame.len() as u32).to_be_bytes());
        bytes.extend(&made.frame);
        met.sent += 1;
        met.whole += u64::from(made.is_well_formed);
        if made.is_silent {
            met.silent += 1;
        } else {
            drop(awaited.insert(correlation, (of, made)));
        }
        if wrong {
            break;
        }
    }
    let mut stream = connect(address);
    // The node may have closed the connection before all frames are sent.
    let _ = stream.write_all(&bytes);
    while !awaited.is_empty() {
        match read_frame(&mut stream) {
            Ok(Some(answer)) => {
                let correlation = i32::from_be_bytes(answer[..4].try_into().unwrap());
                let (_, made) = awaited
                    .remove(&correlation)
                    .expect("one response for each request");
                met.answered += 1;
                met.wrong_answered += u64::from(!made.is_well_formed);
            }
            Ok(None) => break,
            Err(error) => {
                let (of, made) = awaited.values().next().unwrap();
                let hex: String = made
                    .frame
                    .iter()
                    .map(|byte| format!("{byte:02x}"))
                    .collect();
                panic!("{of:?} was neither answered nor was its connection closed: {error}\n{hex}");
            }
        }
    }
    met.closed += awaited.len() as u64;
    met
}

/// Sends at least `count` frames from several threads.
fn send(address: &str, count: u64, seed: u64) -> FrameResults {
    let shapes = Shapes::read();
    let apis = served(address);
    let lacks = REQUIRED_APIS
        .iter()
        .find(|api| !apis.iter().any(|(key, _)| key == *api));
    assert_eq!(lacks, None, "it is not advertised, so not sent");
    let without_shape = apis
        .iter()
        .find(|of| shapes.make(**of, 0, false, &mut Rng(seed)).is_none());
    assert_eq!(without_shape, None, "it has no shape, and is not sent");
    let parts = std::thread::scope(|scope| {
        let send = |thread: u64| {
            let shapes = &shapes;
            let apis = &apis;
            move || {
                let mut rng = Rng(seed.wrapping_mul(THREADS).wrapping_add(thread) << 32);
                let mut met = FrameResults::default();
                while met.sent < count / THREADS {
                    met += burst(address, shapes, apis, &mut rng);
                }
                met
            }
        };
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| scope.spawn(send(thread)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect::<Vec<_>>()
    });
    let mut met = FrameResults::default();
    parts.into_iter().for_each(|part| met += part);
    met
}

#[test]
fn hostile_frames_do_not_harm_the_node() {
    let count = FRAMES * millstream_testing::scale();
    let seed = millstream_testing::seed(1);
    let node = Node::start(&[]);
    let advertised = served(&node.kafka);
    let mut bystander = Bystander::start(&node);
    let mut met = send(&node.kafka, count / 10, seed);
    let before = resident_bytes(&node);
    met += send(&node.kafka, count - count / 10, seed + 1);
    bystander.wait_for_progress();
    // Group sessions expire and pools release their memory.
    let grown = || resident_bytes(&node).saturating_sub(before);
    eventually(
        &format!("the node gives memory back: {} bytes more", grown()),
        2 * TIMEOUT,
        || (grown() < GROWTH_BYTES_MAX).then_some(()),
    );
    eprintln!("{} versions of APIs", advertised.len());
    eprintln!(
        "{met:?}; resident: {before} bytes after the first tenth, {} after all",
        resident_bytes(&node)
    );
    // At least half of the frames must be valid and get a response.
    assert!(
        met.whole * 2 >= met.sent && met.answered * 2 >= met.sent,
        "{met:?}"
    );
    assert!(met.closed * 20 >= met.sent, "few were refused: {met:?}");
    assert_eq!(
        served(&node.kafka),
        advertised,
        "the node is there, as it was"
    );
    bystander.assert_unaffected(&node);
}

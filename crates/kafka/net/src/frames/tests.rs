//! Tests frames of every size and split, sent by fast, slow, busy and silent peers.

use super::*;
use crate::Budget;
use futures::FutureExt;
use millstream_telemetry::{Metrics, catalogue};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

impl Source for tokio::io::DuplexStream {}

const NO_IDLE_LIMIT: Timeouts = Timeouts {
    idle: None,
    frame: Duration::from_secs(30),
};

fn memory_of(budget: usize) -> Arc<Memory> {
    let waits = Metrics::new().counter(&catalogue::NETWORK_BUDGET_WAITS, &["TEST"]);
    Arc::new(Memory::new(Budget::new(budget), waits))
}

fn memory() -> Arc<Memory> {
    memory_of(1 << 30)
}

fn framed(content: &[u8]) -> Vec<u8> {
    let mut bytes = i32::try_from(content.len())
        .expect("short")
        .to_be_bytes()
        .to_vec();
    bytes.extend_from_slice(content);
    bytes
}

/// Sends `bytes` in pieces of `piece` bytes and returns the frames read.
async fn frames(bytes: Vec<u8>, piece: usize, max: usize) -> (Vec<Bytes>, Error) {
    let (mut near, mut far) = tokio::io::duplex(4_096);
    let write = async move {
        for piece in bytes.chunks(piece) {
            far.write_all(piece).await.expect("written");
        }
    };
    let read = async {
        let mut reader = FrameReader::new(max, NO_IDLE_LIMIT, memory());
        let mut frames = Vec::new();
        loop {
            match reader.next(&mut near).await {
                Ok(frame) => frames.push(frame),
                Err(error) => return (frames, error),
            }
        }
    };
    tokio::join!(write, read).1
}

#[tokio::test]
async fn frames_are_reassembled_from_any_split() {
    let contents: Vec<Vec<u8>> = [
        0,
        1,
        5,
        100,
        5_000,
        SHARED_BYTES,
        SHARED_BYTES + 1,
        40_000,
        3 << 20,
        7,
        0,
        9_000,
    ]
    .iter()
    .enumerate()
    .map(|(seed, len)| (0..*len).map(|at| (at * 31 + seed) as u8).collect())
    .collect();
    let bytes: Vec<u8> = contents
        .iter()
        .flat_map(|content| framed(content))
        .collect();
    for piece in [3, 1_000, 65_536] {
        let (read, end) = frames(bytes.clone(), piece, 4 << 20).await;
        assert!(read == contents, "pieces of {piece}");
        assert!(matches!(end, Error::PeerClosed));
    }
}

#[tokio::test]
async fn invalid_frame_length_is_an_error() {
    for len in [-1, i32::MIN, 1_001, i32::MAX] {
        let (_, error) = frames(len.to_be_bytes().to_vec(), 4, 1_000).await;
        assert!(
            matches!(error, Error::FrameLength { len: told, max: 1_000 } if told == len),
            "{error}"
        );
    }
    let (_, error) = frames(vec![0x16, 3, 1, 2], 4, 1_000).await;
    assert!(matches!(error, Error::TlsToPlaintext), "{error}");
    assert_eq!(frames(framed(&[7; 1_000]), 1_004, 1_000).await.0.len(), 1);
}

#[tokio::test]
async fn an_idle_peer_is_disconnected() {
    let (mut near, mut far) = tokio::io::duplex(64);
    far.write_all(&[0, 0]).await.expect("written");
    let mut reader = FrameReader::new(
        1_000,
        Timeouts {
            idle: Some(Duration::from_millis(20)),
            ..NO_IDLE_LIMIT
        },
        memory(),
    );
    let error = reader.next(&mut near).await.expect_err("half a length");
    assert!(matches!(error, Error::Idle { idle_ms: 20 }), "{error}");
}

#[tokio::test]
async fn one_shared_buffer_serves_many_small_frames() {
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    let mut reader = FrameReader::new(1_000, NO_IDLE_LIMIT, memory());
    let mut addresses = Vec::new();
    for _ in 0..10_000 {
        far.write_all(&framed(&[1; 100])).await.expect("written");
        addresses.push(reader.next(&mut near).await.expect("a frame").as_ptr() as usize);
    }
    let first = addresses.iter().min().expect("some");
    let last = addresses.iter().max().expect("some");
    assert!(
        last - first < SHARED_BYTES,
        "all frames lie within one buffer, which is taken back when it is full"
    );
}

#[tokio::test]
async fn buffered_frame_needs_no_read() {
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    let mut bytes: Vec<u8> = [&[1; 10][..], &[2; 20], &[3; 30]]
        .iter()
        .flat_map(|content| framed(content))
        .collect();
    bytes.extend_from_slice(&[0, 0, 0, 40, 4]);
    far.write_all(&bytes).await.expect("written");
    let mut reader = FrameReader::new(1_000, NO_IDLE_LIMIT, memory());
    assert!(
        reader.next_buffered(|_| true).is_none(),
        "nothing has been read yet"
    );
    assert_eq!(reader.next(&mut near).await.expect("a frame"), [1; 10][..]);
    assert_eq!(
        reader.next_buffered(|_| true).expect("the second"),
        [2; 20][..]
    );
    assert!(
        reader.next_buffered(|frame| frame != [3; 30]).is_none(),
        "it is not wanted, and stays"
    );
    assert_eq!(
        reader.next_buffered(|_| true).expect("the third"),
        [3; 30][..]
    );
    assert!(
        reader.next_buffered(|_| true).is_none(),
        "the fourth has not come whole"
    );
    far.write_all(&[4; 39]).await.expect("written");
    assert_eq!(
        reader.next(&mut near).await.expect("the fourth"),
        [4; 40][..]
    );
}

#[tokio::test]
async fn large_buffer_is_reused() {
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    let memory = memory();
    let mut reader = FrameReader::new(1 << 20, NO_IDLE_LIMIT, memory.clone());
    let mut addresses = Vec::new();
    for len in [100_000, 90_000, 110_000] {
        far.write_all(&framed(&vec![7; len]))
            .await
            .expect("written");
        let frame = reader.next(&mut near).await.expect("a frame");
        assert_eq!(frame.len(), len);
        addresses.push(frame.as_ptr());
        memory.recycle(frame);
    }
    assert!(
        addresses.iter().all(|address| *address == addresses[0]),
        "{addresses:?}"
    );
    far.write_all(&framed(&[8; 50_000])).await.expect("written");
    let held = reader.next(&mut near).await.expect("a frame");
    memory.recycle(held.clone());
    assert_ne!(
        memory.take_large(1).as_ptr(),
        addresses[0],
        "a part of it is still held"
    );
    assert!(held.iter().all(|byte| *byte == 8));
}

#[tokio::test]
async fn an_idle_reader_has_no_buffer() {
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    let mut reader = FrameReader::new(1_000, NO_IDLE_LIMIT, memory());
    for _ in 0..3 {
        assert!(reader.next(&mut near).now_or_never().is_none());
        assert_eq!(reader.shared.capacity(), 0);
        far.write_all(&framed(&[7; 100])).await.expect("written");
        let frame = reader.next(&mut near).await.expect("a frame");
        assert!(reader.next(&mut near).now_or_never().is_none());
        assert_ne!(
            reader.shared.capacity(),
            0,
            "the frame is held, and with it its buffer"
        );
        assert_eq!(frame, [7; 100][..]);
    }
    far.write_all(&[0]).await.expect("written");
    assert!(reader.next(&mut near).now_or_never().is_none());
    reader.release_buffer();
    assert_eq!(reader.shared[..], [0], "what came stays");
}

#[tokio::test]
async fn large_frame_is_charged_until_the_next_read() {
    let (mut near, mut far) = tokio::io::duplex(8 << 20);
    let memory = memory_of(5 << 20);
    let mut reader = FrameReader::new(100 << 20, NO_IDLE_LIMIT, memory.clone());
    far.write_all(&(50_i32 << 20).to_be_bytes())
        .await
        .expect("written");
    {
        let mut next = std::pin::pin!(reader.next(&mut near));
        far.write_all(&[3; LARGE_BYTES_RECEIVED_MIN - 1])
            .await
            .expect("written");
        assert!(next.as_mut().now_or_never().is_none());
        assert_eq!(memory.budget.used(), 0, "it may not go on");
        far.write_all(&[3; 1]).await.expect("written");
        assert!(next.as_mut().now_or_never().is_none());
        assert_eq!(memory.budget.used(), 1 << 20, "not what it announced");
        far.write_all(&[3; 3 << 20]).await.expect("written");
        assert!(next.as_mut().now_or_never().is_none());
        assert_eq!(memory.budget.used() >> 20, 4, "it doubled twice");
    }
    drop(reader);
    assert_eq!(memory.budget.used(), 0);
    let (mut near, mut far) = tokio::io::duplex(8 << 20);
    let mut reader = FrameReader::new(100 << 20, NO_IDLE_LIMIT, memory.clone());
    far.write_all(&framed(&vec![3; 100_000]))
        .await
        .expect("written");
    let frame = reader.next(&mut near).await.expect("a frame");
    assert_eq!(memory.budget.used(), 100_000);
    assert!(reader.next(&mut near).now_or_never().is_none());
    assert_eq!((memory.budget.used(), frame.len()), (0, 100_000));
}

#[tokio::test]
async fn scarce_budget_is_charged_by_received_bytes() {
    let memory = memory_of(2 << 20);
    let mut silent = Vec::new();
    for at in 0..20 {
        let (mut near, mut far) = tokio::io::duplex(1 << 20);
        let mut reader = FrameReader::new(100 << 20, NO_IDLE_LIMIT, memory.clone());
        far.write_all(&(50_i32 << 20).to_be_bytes())
            .await
            .expect("written");
        far.write_all(&[3; SHARED_BYTES]).await.expect("written");
        let mut waits = Box::pin(async move { reader.next(&mut near).await });
        assert!(waits.as_mut().now_or_never().is_none());
        assert_eq!(
            memory.budget.used(),
            (1 << 20) + (at << 15),
            "{at}: only the first has a mebibyte"
        );
        silent.push((waits, far));
    }
    // Another frame grows step by step at the same time.
    let (mut near, mut far) = tokio::io::duplex(1 << 20);
    let mut reader = FrameReader::new(100 << 20, NO_IDLE_LIMIT, memory.clone());
    far.write_all(&framed(&[4; 300_000]))
        .await
        .expect("written");
    assert_eq!(
        reader
            .next(&mut near)
            .now_or_never()
            .expect("there is room")
            .expect("a frame"),
        [4; 300_000][..]
    );
    // A frame that stalls too long releases its memory.
    drop(silent.split_off(1));
    assert_eq!(memory.budget.used(), (1 << 20) + 300_000);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_frame_times_out_and_frees_its_memory() {
    for sent in [3, 4, 10, 4 + SHARED_BYTES, 4 + (1 << 20)] {
        let (mut near, mut far) = tokio::io::duplex(8 << 20);
        let memory = memory_of(5 << 20);
        let waits = Timeouts {
            idle: Some(Duration::from_secs(600)),
            ..NO_IDLE_LIMIT
        };
        let mut reader = FrameReader::new(100 << 20, waits, memory.clone());
        far.write_all(&framed(&vec![3; 2 << 20])[..sent])
            .await
            .expect("written");
        let started = tokio::time::Instant::now();
        let error = reader.next(&mut near).await.expect_err("it is not whole");
        assert!(matches!(error, Error::SlowFrame { .. }), "{sent}: {error}");
        assert_eq!(
            (started.elapsed().as_secs(), memory.budget.used()),
            (30, 0),
            "{sent}"
        );
    }
}

#[tokio::test]
async fn small_frame_bypasses_waiting_large_frames() {
    let memory = memory_of(100_000);
    let mut streams = [(); 3].map(|()| tokio::io::duplex(1 << 20));
    let mut readers = [(); 3].map(|()| FrameReader::new(1 << 20, NO_IDLE_LIMIT, memory.clone()));
    for (at, len) in [100_000, 100_000, SHARED_BYTES].into_iter().enumerate() {
        streams[at]
            .1
            .write_all(&framed(&vec![1; len]))
            .await
            .expect("written");
    }
    let [first, second, third] = &mut readers;
    let [of_first, of_second, of_third] = &mut streams;
    assert_eq!(
        first.next(&mut of_first.0).await.expect("a frame").len(),
        100_000
    );
    let mut waiting = std::pin::pin!(second.next(&mut of_second.0));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(
        third.next(&mut of_third.0).await.expect("a frame").len(),
        SHARED_BYTES
    );
    assert!(
        first.next(&mut of_first.0).now_or_never().is_none(),
        "it has been answered"
    );
    assert_eq!(waiting.await.expect("a frame").len(), 100_000);
}

/// Returns a socket and a reader that has measured busy traffic with frames of `len` bytes.
async fn busy(len: usize, memory: &Arc<Memory>) -> (TcpStream, TcpStream, FrameReader) {
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("port 0 is free");
    let far = TcpStream::connect(listener.local_addr().expect("bound"))
        .await
        .expect("it listens");
    let (near, _) = listener.accept().await.expect("it has connected");
    let mut reader = FrameReader::new(1 << 20, NO_IDLE_LIMIT, memory.clone());
    make_busy(&mut reader, len);
    (near, far, reader)
}

fn make_busy(reader: &mut FrameReader, len: usize) {
    (0..200).for_each(|_| reader.coalescer.record_frame(LENGTH_BYTES + len));
    assert!(reader.coalescer.low_water() > 3 * len, "so fast is busy");
}

#[tokio::test]
async fn coalescing_wait_is_bounded() {
    let (mut near, mut far, mut reader) = busy(196, &memory()).await;
    far.write_all(&framed(&[1; 196]).repeat(5))
        .await
        .expect("written");
    assert_eq!(reader.next(&mut near).await.expect("a frame"), [1; 196][..]);
    if millstream_os::IS_PORTABLE {
        return assert_eq!(reader.coalescer.low_water(), 1, "coalescing is off");
    }
    assert_eq!(reader.low_water, 700);
    while reader.next_buffered(|_| true).is_some() {}
    // The read may return a byte more than the low-water mark, or fewer bytes.
    far.write_all(&framed(&[2; 196])).await.expect("written");
    while reader.next(&mut near).await.expect("a frame") != [2; 196][..] {}
    assert_eq!(
        reader.low_water, 700,
        "it was late, and read without being told of"
    );
    make_busy(&mut reader, 196);
    far.write_all(&framed(&[3; 196])[..7])
        .await
        .expect("written");
    let rest = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        far.write_all(&framed(&[3; 196])[7..])
            .await
            .expect("written");
    };
    assert_eq!(
        tokio::join!(reader.next(&mut near), rest)
            .0
            .expect("a frame"),
        [3; 196][..]
    );
    make_busy(&mut reader, 196);
    drop(far);
    assert!(matches!(
        reader.next(&mut near).await,
        Err(Error::PeerClosed)
    ));
}

#[tokio::test]
async fn batch_buffer_is_charged_while_busy() {
    for (budget, paid) in [
        (100 << 20, BATCH_BUFFER_BYTES as u64),
        (BATCH_BUFFER_BYTES - 1, 0),
    ] {
        let memory = memory_of(budget);
        let (mut near, mut far, mut reader) = busy(90_000, &memory).await;
        let contents: Vec<Vec<u8>> = (0..40)
            .map(|at| vec![at; 80_000 + 900 * usize::from(at)])
            .collect();
        let bytes: Vec<u8> = contents
            .iter()
            .flat_map(|content| framed(content))
            .collect();
        let write = async { far.write_all(&bytes).await.expect("written") };
        let read = async {
            let mut frames = vec![reader.next(&mut near).await.expect("a frame").to_vec()];
            let used = memory.budget.used();
            while frames.len() < contents.len() {
                let here = reader.next_buffered(|_| true);
                let next = match here {
                    Some(frame) => frame,
                    None => reader.next(&mut near).await.expect("a frame"),
                };
                frames.push(next.to_vec());
            }
            (used, frames)
        };
        let ((used, frames), ()) = tokio::join!(read, write);
        assert!(frames == contents);
        assert!(used == paid || paid == 0, "{used}");
        let silence = tokio::time::timeout(3 * PAUSE_MAX, reader.next(&mut near)).await;
        assert!(silence.is_err(), "nothing came");
        assert_eq!(
            memory.budget.used(),
            0,
            "one that has stopped holds nothing"
        );
        far.write_all(&framed(&[5; 10])).await.expect("written");
        assert_eq!(reader.next(&mut near).await.expect("a frame"), [5; 10][..]);
        assert!(
            reader.shared.capacity() <= SHARED_BYTES,
            "it has a small one again"
        );
    }
}

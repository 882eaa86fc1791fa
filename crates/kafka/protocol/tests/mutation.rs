//! Mutates valid frames: no frame panics the decoder or makes it allocate more than a multiple of
//! the frame size.
//!
//! The test is deterministic: the seed is fixed, and a failure prints the frame.

use crate::frames::golden;
use bytes::Bytes;
use millstream_protocol::shape::UNKNOWN_TAGS_MAX;
use millstream_protocol::{ApiKey, decode};
use millstream_testing::Rng;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Maximum memory for decoding, in bytes per byte of the frame. An empty string in an array is the
/// worst case with 32 bytes.
const FACTOR: usize = 64;
/// Additional fixed memory, for a few unknown tagged fields and error messages.
const OVERHEAD_BYTES: usize = 64 << 10;
const FRAMES: u64 = 200_000;
const SEED: u64 = 0x6d69_6c6c;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(
    unsafe_code,
    reason = "an allocator that counts is the only way to see what a decoder takes"
)]
// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.with(|taken| taken.set(taken.get() + layout.size()));
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATED.with(|taken| taken.set(taken.get() + size));
        // SAFETY: the caller upholds the contract of `realloc`.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Encoded numbers that are known to break decoders.
const HOSTILE: &[&[u8]] = &[
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0x80, 0, 0, 0],
    &[0x7f, 0xff],
    &[0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    &[0x80, 0x80, 0x40],
    &[0],
    &[1],
    &[0xff],
];

fn mutate(frame: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = frame.to_vec();
    for _ in 0..=rng.index(3) {
        let at = rng.index(bytes.len());
        match rng.index(6) {
            0 => bytes[at..]
                .iter_mut()
                .take(1)
                .for_each(|byte| *byte ^= 1 << rng.index(8)),
            1 => bytes.truncate(at),
            2 => {
                let hostile = HOSTILE[rng.index(HOSTILE.len())];
                let end = bytes.len().min(at + hostile.len());
                bytes.splice(at..end, hostile.iter().copied());
            }
            3 => {
                let end = at + rng.index(bytes.len() - at);
                let piece = bytes[at..end].to_vec();
                bytes.splice(at..at, piece);
            }
            4 => {
                let zeros = vec![rng.index(3) as u8; rng.index(2_000)];
                bytes.splice(at..at, zeros);
            }
            _ => {
                let end = bytes.len().min(at + rng.index(8));
                bytes.drain(at..end);
            }
        }
        if bytes.is_empty() {
            break;
        }
    }
    // The header usually stays intact, so that the decoder reaches the body.
    if rng.index(8) != 0 && bytes.len() >= 8 {
        bytes[..8].copy_from_slice(&frame[..8]);
    }
    bytes
}

#[test]
fn no_mutated_frame_panics_or_takes_much_memory() {
    let seeds: Vec<Bytes> = golden().map(|(_, _, frame)| frame).collect();
    // The first frame initializes the shape table, whose memory must not count.
    let _ = decode(seeds[0].clone());
    let mut rng = Rng(SEED);
    let mut taken_in = 0u64;
    let mut refused = 0u64;
    for number in 0..FRAMES {
        let frame = Bytes::from(mutate(&seeds[rng.index(seeds.len())], &mut rng));
        let before = ALLOCATED.get();
        let outcome = std::panic::catch_unwind(|| decode(frame.clone()).is_ok());
        let taken = ALLOCATED.get() - before;
        let hex = || {
            frame
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        match outcome {
            Ok(true) => taken_in += 1,
            Ok(false) => refused += 1,
            Err(_) => panic!("frame {number} panics: {}", hex()),
        }
        assert!(
            taken <= FACTOR * frame.len() + OVERHEAD_BYTES,
            "frame {number} takes {taken} bytes: {}",
            hex()
        );
    }
    // Both accepted and refused frames must occur, otherwise the mutations test nothing.
    assert!(
        taken_in > FRAMES / 50 && refused > FRAMES / 4,
        "{taken_in} taken in, {refused} refused"
    );
}

fn allocated_by(frame: Bytes) -> usize {
    let before = ALLOCATED.get();
    assert!(decode(frame).is_ok(), "the frame is costly but valid");
    ALLOCATED.get() - before
}

/// Returns a frame with an array of `count` copies of `element`, followed by `tail`.
fn costly_frame(api: ApiKey, version: i16, element: &[u8], count: usize, tail: &[u8]) -> Bytes {
    let mut frame = [
        &(api as i16).to_be_bytes()[..],
        &version.to_be_bytes(),
        &[0, 0, 0, 1, 0xff, 0xff, 0],
    ]
    .concat();
    let mut announced = count + 1;
    while announced >= 0x80 {
        frame.push((announced & 0x7f) as u8 | 0x80);
        announced >>= 7;
    }
    frame.push(announced as u8);
    frame.extend(element.iter().copied().cycle().take(element.len() * count));
    frame.extend_from_slice(tail);
    frame.into()
}

#[test]
fn worst_case_frames_allocate_a_small_multiple_of_their_size() {
    let _ = decode(Bytes::new());
    let count = 100_000;
    let frames = [
        costly_frame(ApiKey::Metadata, 9, &[1, 0], count, &[0, 0, 0, 0]),
        costly_frame(ApiKey::DeleteTopics, 4, &[1], count, &[0, 0, 0, 0, 0]),
        costly_frame(ApiKey::DescribeGroups, 5, &[1], count, &[0, 0]),
    ];
    for frame in frames {
        let len = frame.len();
        let taken = allocated_by(frame);
        assert!(taken <= FACTOR * len, "{taken} for {len}");
        assert!(
            taken > 8 * len,
            "{taken} for {len}: too cheap to exercise the memory limit"
        );
    }
}

#[test]
fn unknown_tagged_fields_use_bounded_memory() {
    let _ = decode(Bytes::new());
    let frame = costly_frame(
        ApiKey::Metadata,
        9,
        &[1, 1, 5, 0],
        UNKNOWN_TAGS_MAX,
        &[0, 0, 0, 0],
    );
    let len = frame.len();
    let taken = allocated_by(frame);
    assert!(
        taken <= FACTOR * len + 512 * UNKNOWN_TAGS_MAX,
        "{taken} for {len}"
    );
}

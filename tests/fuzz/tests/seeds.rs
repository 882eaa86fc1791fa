//! Runs every fuzz target briefly, with its seeds and random mutations of them.
use bytes::Bytes;
use millstream_fuzz::{TARGETS, Target, blobs, codecs, requests};
use millstream_group::subscription::{Subscription, read_assignment};
use millstream_protocol::telemetry::points;
use millstream_protocol::{SERVED, decode, supported};
use millstream_record::{Codec, Error};
use millstream_runtime::{Random, SeededRandom};
use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time per target.
const DURATION: Duration = Duration::from_millis(300);
/// Minimum number of mutated inputs, regardless of the time.
const MUTATED_MIN: u64 = 50;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn run_target(target: &Target, bytes: &[u8]) {
    if catch_unwind(|| (target.run)(bytes)).is_err() {
        panic!("{}: {}", target.name, hex(bytes));
    }
}

fn mutated(seeds: &[Vec<u8>], random: &SeededRandom) -> Vec<u8> {
    let below = |bound: usize| usize::try_from(random.below(bound.max(1) as u64)).unwrap();
    let mut bytes = seeds[below(seeds.len())].clone();
    for _ in 0..=below(4) {
        let at = below(bytes.len() + 1);
        let end = bytes.len().min(at + below(8));
        match below(5) {
            0 => bytes[at..end]
                .iter_mut()
                .for_each(|byte| *byte = u8::try_from(random.below(256)).unwrap()),
            1 => bytes.truncate(at),
            2 => drop(bytes.splice(
                at..end,
                [[0xff; 4], [0x7f, 0xff, 0xff, 0xff], [0; 4]][below(3)],
            )),
            3 => drop(bytes.drain(at..end)),
            _ => {
                let other = &seeds[below(seeds.len())];
                bytes.splice(at.., other[below(other.len())..].iter().copied());
            }
        }
    }
    bytes
}

#[test]
fn fuzz_targets_pass_on_seeds_and_their_mutations() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{} has no seeds", target.name);
        seeds.iter().for_each(|seed| run_target(target, seed));
        let random = SeededRandom::new(1);
        let begun = Instant::now();
        let mut tried = 0_u64;
        while tried < MUTATED_MIN || begun.elapsed() < DURATION {
            run_target(target, &mutated(&seeds, &random));
            tried += 1;
        }
        println!("{}: {} seeds, {tried} near them", target.name, seeds.len());
    }
}

#[test]
fn every_version_of_every_request_is_among_the_seeds() {
    // Some seeds have versions that are not served.
    let decoded = requests::seeds()
        .into_iter()
        .filter_map(|seed| decode(seed.into()).ok());
    let covered: BTreeSet<(i16, i16)> = decoded
        .map(|request| (request.api as i16, request.version))
        .collect();
    let all = SERVED.iter().flat_map(|api| {
        supported(*api)
            .unwrap()
            .map(|version| (*api as i16, version))
    });
    assert_eq!(covered, all.collect());
}

#[test]
fn codec_seeds_cover_both_sides_of_the_limit() {
    let seeds: Vec<Bytes> = codecs::seeds().into_iter().map(Bytes::from).collect();
    for codec in Codec::ALL.into_iter().filter(|codec| *codec != Codec::None) {
        let outcomes: Vec<_> = seeds
            .iter()
            .map(|seed| codec.decompress(seed, codecs::LIMIT))
            .collect();
        assert!(
            outcomes.iter().filter(|outcome| outcome.is_ok()).count() >= 3,
            "{codec:?}"
        );
        assert!(
            outcomes
                .iter()
                .any(|outcome| matches!(outcome, Err(Error::DecompressedTooLarge { .. }))),
            "{codec:?}"
        );
    }
}

#[test]
fn blob_seeds_are_valid() {
    let seeds = blobs::seeds();
    let versions = seeds.iter().filter_map(|seed| {
        Subscription::read(seed)
            .ok()
            .filter(|read| read.topics.len() == 2)
    });
    assert_eq!(
        versions.map(|read| read.version).collect::<Vec<_>>(),
        [0, 1, 2, 3]
    );
    assert!(seeds.iter().any(|seed| {
        read_assignment(seed).is_ok_and(|(partitions, _)| partitions["orders"].len() == 2)
    }));
    let names = seeds
        .iter()
        .filter_map(|seed| points(seed).ok())
        .flatten()
        .map(|point| point.name);
    let attributed = "name{key=1.5,key=9,key=true,key=v}";
    assert_eq!(
        names.collect::<Vec<_>>(),
        [attributed, "name", attributed, "name"]
    );
}

#[test]
fn every_target_has_a_libfuzzer_program() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("libfuzzer/fuzz_targets");
    let programs: BTreeSet<String> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| {
            entry
                .unwrap()
                .path()
                .file_stem()
                .unwrap()
                .to_str()
                .unwrap()
                .to_owned()
        })
        .collect();
    assert_eq!(
        programs,
        TARGETS
            .iter()
            .map(|target| target.name.to_owned())
            .collect()
    );
}

//! Damages log folders with random inputs from a seed: a short run of the fuzz target `folder`.
use millstream_fuzz::folder::{FolderOutcome, exercise};
use millstream_runtime::{Random, SeededRandom};
use std::collections::BTreeMap;

const SEEDS: u64 = 1_500;

#[test]
fn damaged_folder_never_panics() {
    assert_eq!(
        exercise(&[]),
        FolderOutcome::Whole,
        "the folder without damage"
    );
    let seeds = millstream_testing::seeds(SEEDS);
    let mut found: BTreeMap<String, u64> = BTreeMap::new();
    for seed in seeds.iter() {
        let random = SeededRandom::new(seed);
        let len = random.below(300);
        let bytes: Vec<u8> = (0..len)
            .map(|_| u8::try_from(random.below(256)).unwrap())
            .collect();
        let outcome = exercise(&bytes);
        *found.entry(format!("{outcome:?}")).or_default() += 1;
    }
    println!("{found:?}");
    let Some(seeds) = seeds.count() else { return };
    // All three results must occur, otherwise the damage tests nothing.
    assert!(
        found.len() == 3 && found.values().all(|count| count * 100 >= seeds),
        "{found:?}"
    );
}

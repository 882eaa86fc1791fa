//! Damages log folders with random inputs from a seed: a short run of the fuzz target `folder`.
use millstream_fuzz::folder::{FolderOutcome, exercise};
use millstream_runtime::{Random, SeededRandom};
use std::collections::BTreeMap;

/// `MODEL_SEEDS` overrides this number.
const SEEDS: u64 = 1_500;

#[test]
fn damaged_folder_never_panics() {
    assert_eq!(
        exercise(&[]),
        FolderOutcome::Whole,
        "the folder without damage"
    );
    let seeds = std::env::var("MODEL_SEEDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(SEEDS);
    let mut found: BTreeMap<String, u64> = BTreeMap::new();
    for seed in 0..seeds {
        let random = SeededRandom::new(seed);
        let len = random.below(300);
        let bytes: Vec<u8> = (0..len)
            .map(|_| u8::try_from(random.below(256)).unwrap())
            .collect();
        let outcome = std::panic::catch_unwind(|| exercise(&bytes));
        let outcome = outcome.unwrap_or_else(|_| panic!("seed {seed}"));
        *found.entry(format!("{outcome:?}")).or_default() += 1;
    }
    println!("{found:?}");
    // All three results must occur, otherwise the damage tests nothing.
    assert!(
        found.len() == 3 && found.values().all(|count| count * 100 >= seeds),
        "{found:?}"
    );
}

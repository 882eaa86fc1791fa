//! One suite for the files and the fake, and the faults of files.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use millstream_local_copy::{
    Cursor, Error, Limits, LocalCopy, Position, exists, prefix_end, remove,
};
use millstream_testing::{Rng, seed};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Small enough for many runs and three levels.
const LIMITS: Limits = Limits {
    cache_bytes: 64 << 10,
    buffer_bytes: 16 << 10,
};
const GROUP_CHANGES: usize = 50;
static SEED: LazyLock<u64> = LazyLock::new(|| seed(1));

fn at(group: u64) -> Position {
    Position {
        text: group.to_string(),
        is_urgent: false,
    }
}

fn group_of(copy: &LocalCopy) -> u64 {
    copy.position().map_or(0, |text| text.parse().unwrap())
}

fn rows(cursor: Cursor) -> Result<Rows, Error> {
    cursor
        .map(|entry| entry.map(|(key, value)| (key.to_vec(), value.to_vec())))
        .collect()
}

fn all(model: &Model) -> Rows {
    model.clone().into_iter().collect()
}

/// Returns hot, empty and ordinary keys, and keys around the length at which they are cut.
fn key(rng: &mut Rng) -> Vec<u8> {
    let tail = |rng: &mut Rng, len: u64| -> Vec<u8> {
        let bytes = (0..rng.below(len)).map(|_| [0, 1, 255]);
        let bytes: Vec<_> = bytes.collect();
        bytes.iter().map(|choices| choices[rng.index(3)]).collect()
    };
    match rng.below(20) {
        0 => [vec![rng.below(2) as u8 * 255; 510], tail(rng, 6)].concat(),
        1..5 => tail(rng, 3),
        _ => rng.below(30_000).to_le_bytes()[..3].to_vec(),
    }
}

/// Returns the changes that lead to a position.
fn changes(group: u64) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let mut rng = Rng(*SEED << 32 | group);
    let change = |_| {
        let len = rng.index(60);
        let value = (rng.below(4) > 0).then(|| rng.bytes(len));
        (key(&mut rng), value)
    };
    (0..GROUP_CHANGES).map(change).collect()
}

fn apply(copy: &mut LocalCopy, group: u64) {
    for (key, value) in changes(group) {
        copy.put(&key, value.as_deref());
    }
    copy.advance(at(group)).unwrap();
}

fn apply_to_model(model: &mut Model, group: u64) {
    for (key, value) in changes(group) {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
}

fn compare_reads(copy: &LocalCopy, model: &Model, rng: &mut Rng) {
    for _ in 0..10 {
        let key = key(rng);
        let found = copy.get(&key).unwrap().map(|value| value.to_vec());
        assert_eq!(found.as_ref(), model.get(&key), "{key:?}");
    }
    let from = key(rng);
    let to = match rng.below(3) {
        0 => None,
        1 => prefix_end(&from),
        _ => Some(key(rng)),
    };
    let expected = match &to {
        Some(to) => model.range(from.clone()..to.max(&from).clone()),
        None => model.range(from.clone()..),
    };
    let expected = expected.map(|(key, value)| (key.clone(), value.clone()));
    let first = |cursor: Cursor| -> Rows {
        let entries = cursor.take(30).map(Result::unwrap);
        entries.map(|(k, v)| (k.to_vec(), v.to_vec())).collect()
    };
    let ascending: Rows = expected.clone().take(30).collect();
    assert_eq!(first(copy.range(&from, to.as_deref())), ascending);
    let descending: Rows = expected.rev().take(30).collect();
    assert_eq!(first(copy.range_back(&from, to.as_deref())), descending);
}

fn on_both(test: impl Fn(LocalCopy)) {
    test(LocalCopy::in_memory(LIMITS));
    let folder = tempfile::tempdir().unwrap();
    test(LocalCopy::create(folder.path(), LIMITS).unwrap());
}

#[test]
fn reads_equal_a_map_and_a_cursor_is_a_snapshot() {
    on_both(|mut copy| {
        let mut model = Model::new();
        let mut rng = Rng(*SEED);
        let mut early = None;
        for group in 1..=300 {
            apply(&mut copy, group);
            apply_to_model(&mut model, group);
            compare_reads(&copy, &model, &mut rng);
            if group == 50 {
                early = Some((copy.prefix(&[]), all(&model)));
            }
        }
        assert_eq!(rows(copy.prefix(&[])).unwrap(), all(&model));
        let (cursor, expected) = early.unwrap();
        assert_eq!(rows(cursor).unwrap(), expected);
        assert!(copy.memory_bytes() < 200 << 10, "{}", copy.memory_bytes());
        assert!(copy.disk_bytes() > 100 << 10, "{}", copy.disk_bytes());
    });
}

#[test]
fn reads_equal_a_map_during_and_after_loads() {
    on_both(|mut copy| {
        let mut model = Model::new();
        let mut rng = Rng(*SEED);
        // The first load begins with an empty copy, and the second does not.
        for group in 0..240 {
            let is_load = group / 60 % 2 == 0;
            copy.set_load(is_load.then_some(32 << 10)).unwrap();
            apply(&mut copy, group + 1);
            apply_to_model(&mut model, group + 1);
            compare_reads(&copy, &model, &mut rng);
        }
        assert_eq!(rows(copy.prefix(&[])).unwrap(), all(&model));
    });
}

#[test]
fn a_copy_that_is_dropped_in_a_load_has_the_entries_of_its_position() {
    for groups in [25, 40, 61] {
        let folder = tempfile::tempdir().unwrap();
        let mut copy = LocalCopy::create(folder.path(), LIMITS).unwrap();
        copy.set_load(Some(32 << 10)).unwrap();
        (1..=groups).for_each(|group| apply(&mut copy, group));
        drop(copy);
        let copy = LocalCopy::open(folder.path(), LIMITS).unwrap();
        let mut model = Model::new();
        assert!(group_of(&copy) > groups / 2);
        (1..=group_of(&copy)).for_each(|group| apply_to_model(&mut model, group));
        assert_eq!(rows(copy.prefix(&[])).unwrap(), all(&model));
    }
}

#[test]
fn long_keys_with_one_start_are_sorted_in_parts() {
    on_both(|mut copy| {
        let key = |index: u8| [vec![7; 600], vec![index], vec![index; 70_000]].concat();
        for index in 0..20 {
            copy.put(&key(index), Some(&vec![index; 1 << 20]));
        }
        copy.advance(at(1)).unwrap();
        let indexes = |cursor: Cursor| -> Vec<u8> {
            let entries = cursor.map(Result::unwrap);
            let checked = entries.inspect(|(found, value)| assert!(**found == key(value[0])));
            checked.map(|(key, _)| key[600]).collect()
        };
        assert_eq!(indexes(copy.prefix(&[7])), Vec::from_iter(0..20));
        let back = copy.range_back(&key(1), Some(&key(19)));
        assert_eq!(indexes(back), Vec::from_iter((1..19).rev()));
        assert_eq!(copy.get(&key(3)).unwrap().unwrap().len(), 1 << 20);
    });
}

#[test]
fn a_copy_is_locked_until_its_last_cursor_ends() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("copy");
    let error = |folder| LocalCopy::open(folder, LIMITS).err().unwrap();
    assert!(error(&folder).is_damage);
    let cursor = LocalCopy::create(&folder, LIMITS).unwrap().prefix(&[]);
    assert!(error(&folder).is_locked);
    assert!(remove(&folder).unwrap_err().is_locked);
    drop(cursor);
    remove(&folder).unwrap();
    assert!(!folder.exists());
}

#[test]
fn entries_beyond_the_position_are_not_written() {
    let folder = tempfile::tempdir().unwrap();
    let mut copy = LocalCopy::create(folder.path(), LIMITS).unwrap();
    let urgent = Position {
        is_urgent: true,
        ..at(1)
    };
    copy.advance(urgent).unwrap();
    copy.put(b"key", Some(b"value"));
    copy.sync().unwrap();
    drop(copy);
    let copy = LocalCopy::open(folder.path(), LIMITS).unwrap();
    assert_eq!((group_of(&copy), copy.get(b"key").unwrap()), (1, None));
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = folder.read_dir().unwrap().map(|one| one.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

#[test]
fn damage_is_reported_or_harmless() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let mut copy = LocalCopy::create(folder, LIMITS).unwrap();
    let mut model = Model::new();
    for group in 1..=3 {
        apply(&mut copy, group);
        apply_to_model(&mut model, group);
        copy.sync().unwrap();
    }
    drop(copy);
    drop(LocalCopy::open(folder, LIMITS).unwrap());
    let read = |path: PathBuf| (std::fs::read(&path).unwrap(), path);
    let mut originals: Vec<_> = files(folder).into_iter().map(read).collect();
    originals.retain(|(bytes, _)| !bytes.is_empty());
    let mut rng = Rng(*SEED);
    let mut reported = 0;
    for round in 0..300 {
        let (mut bytes, path) = originals[round % originals.len()].clone();
        // The end of a table has its index and its table of contents.
        let span = bytes.len().min([300, usize::MAX][rng.index(2)]);
        let at = bytes.len() - 1 - rng.index(span);
        bytes[at] ^= 1 << rng.below(8);
        match rng.below(10) {
            0 => std::fs::remove_file(&path).unwrap(),
            1 => std::fs::write(&path, &bytes[..at]).unwrap(),
            _ => std::fs::write(&path, &bytes).unwrap(),
        }
        let opened = LocalCopy::open(folder, LIMITS);
        match opened.and_then(|copy| Ok((group_of(&copy), rows(copy.prefix(&[]))?))) {
            Ok(found) => assert!(found == (3, all(&model)), "{path:?} at {at}"),
            Err(error) => {
                assert!(error.is_damage && !exists(folder), "{path:?}: {error}");
                reported += 1;
            }
        }
        for (bytes, path) in &originals {
            std::fs::write(path, bytes).unwrap();
        }
    }
    assert!(reported > 200, "{reported}");
}

/// The process that [`compare_after_kills`] kills. It prints each position that it has reached.
#[test]
#[ignore = "other tests run it"]
fn writer() {
    let Some(folder) = std::env::var_os("COPY_FOLDER") else {
        return;
    };
    let mut copy = LocalCopy::open(Path::new(&folder), LIMITS).unwrap();
    for group in group_of(&copy) + 1..u64::MAX {
        apply(&mut copy, group);
        println!("\nat {group}");
    }
}

fn compare_after_kills(changes: usize, groups_per_kill: u64) {
    let folder = tempfile::tempdir().unwrap();
    drop(LocalCopy::create(folder.path(), LIMITS).unwrap());
    let mut rng = Rng(*SEED);
    let mut model = Model::new();
    let mut reached = 0;
    while (reached as usize) < changes / GROUP_CHANGES {
        let mut writer = Command::new(std::env::current_exe().unwrap())
            .args(["writer", "--exact", "--ignored", "--nocapture"])
            .env("COPY_FOLDER", folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let goal = reached + 1 + rng.below(2 * groups_per_kill);
        let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == format!("at {goal}")));
        writer.kill().unwrap();
        writer.wait().unwrap();
        let copy = LocalCopy::open(folder.path(), LIMITS).unwrap();
        let group = group_of(&copy);
        assert!(group >= reached && group + 20 > goal, "{group} of {goal}");
        (reached + 1..=group).for_each(|group| apply_to_model(&mut model, group));
        reached = group;
        assert!(rows(copy.prefix(&[])).unwrap() == all(&model), "{group}");
        (0..20).for_each(|_| compare_reads(&copy, &model, &mut rng));
    }
}

#[test]
fn a_killed_copy_equals_a_map_at_its_position() {
    compare_after_kills(15_000, 50);
}

#[test]
#[ignore = "takes a minute"]
fn a_million_changes_with_kills_equal_a_map() {
    compare_after_kills(1_000_000, 200);
}

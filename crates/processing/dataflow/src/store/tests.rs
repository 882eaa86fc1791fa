//! The store against a model, in memory and on disk; and its view of its own state, for tests.

use super::disk::FLOORS_MAX;
use super::undo::visit_pane;
use super::{Direction, NEVER, PANE_BYTES, Slot, Store};
use millstream_local_copy::{Limits, LocalCopy, Position};
use millstream_runtime::{Random, SeededRandom};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

impl Store {
    /// Asserts that the panes in memory and the copy each equal the changelog.
    pub fn assert_equals(&self, changelog: &Entries) {
        let mut loaded = Entries::new();
        let mut expiring_bytes = 0;
        for (table, of_table) in self.tables.iter().enumerate() {
            let expiring = of_table.expiring.iter().map(|(at, pane)| (*at, pane));
            for (expiry, pane) in expiring.chain([(NEVER, &of_table.permanent)]) {
                visit_pane((table, expiry), pane, &mut |address, value| {
                    loaded.insert(address.to_vec(), value.to_vec());
                });
                expiring_bytes += usize::from(expiry != NEVER) * (PANE_BYTES + pane.bytes());
            }
        }
        let mut expected = changelog.clone();
        expected.retain(|address, _| !self.is_on_disk(Slot::parse(address).unwrap().0));
        assert!(loaded == expected, "the memory differs from the changelog");
        let counted = self.tables.iter().map(|table| table.expiring_bytes);
        assert_eq!(counted.sum::<usize>(), expiring_bytes);
        if let Some(copy) = self.copy() {
            let entries = copy.prefix(&[]).map(Result::unwrap);
            let copied =
                Entries::from_iter(entries.map(|(at, value)| (at.to_vec(), value.to_vec())));
            assert!(copied == *changelog, "the copy differs from the changelog");
        }
    }

    /// Memory of the entries, which does not depend on the order of the changes.
    pub fn entry_bytes(&self) -> usize {
        let panes = self
            .tables
            .iter()
            .flat_map(|table| table.expiring.values().chain([&table.permanent]));
        panes.map(|pane| pane.bucket_bytes).sum()
    }

    pub fn take_copy(&mut self) -> Option<LocalCopy> {
        self.disk.take().map(|disk| disk.copy)
    }
}

fn on_disk(copy: LocalCopy, bytes_max: usize) -> Store {
    let mut store = Store::new(4).unwrap();
    store.open(copy, bytes_max).unwrap();
    store
}

fn empty_copy() -> LocalCopy {
    LocalCopy::in_memory(Limits {
        buffer_bytes: 2_000,
        ..Limits::default()
    })
}

fn commit(store: &mut Store, changelog: &mut Entries) {
    store.take_changed(&mut |address, value| match value {
        Some(value) => drop(changelog.insert(address.to_vec(), value.to_vec())),
        None => drop(changelog.remove(address)),
    });
    store.commit();
    let position = Position {
        text: String::new(),
        is_urgent: false,
    };
    if let Some(copy) = store.copy_mut() {
        copy.advance(position).unwrap();
    }
}

/// Returns one of a few strings, of which some are prefixes of others.
fn word(random: &SeededRandom) -> Vec<u8> {
    let letters = (0..random.below(3)).map(|_| [0, 1, 255][random.below(3) as usize]);
    letters.collect()
}

fn assert_random_range(store: &Store, slot: Slot<'_>, model: &Entries, random: &SeededRandom) {
    let low = word(random);
    let high = [low.clone(), word(random), vec![1]].concat();
    let [from, to] = [&low, &high].map(|item| match random.below(4) {
        0 => Included(item.as_slice()),
        1 => Excluded(item.as_slice()),
        _ => Unbounded,
    });
    let bucket = slot.address(&[]);
    let mut expected = Vec::from_iter(model.iter().filter_map(|(address, value)| {
        let item = address.strip_prefix(bucket.as_slice())?;
        RangeBounds::<[u8]>::contains(&(from, to), item).then(|| (item.to_vec(), value.clone()))
    }));
    let direction = [Direction::Forward, Direction::Back][random.below(2) as usize];
    if direction == Direction::Back {
        expected.reverse();
    }
    let entries = store.range(slot, (from, to), direction).unwrap();
    let entries = entries.map(Result::unwrap);
    let found = Vec::from_iter(entries.map(|(item, value)| (item.to_vec(), value.to_vec())));
    assert_eq!(found, expected);
}

/// Expires panes in parts, each of which must consist of whole buckets.
fn assert_expires(store: &mut Store, model: &mut Entries, random: &SeededRandom) {
    let watermark_ms = random.below(3) as i64 - 1;
    let listed = store.expiries(2, i64::MIN..=watermark_ms).unwrap();
    let mut expected = BTreeMap::<_, Vec<_>>::new();
    model.retain(|address, value| {
        let (slot, item) = Slot::parse(address).unwrap();
        if slot.expiry <= watermark_ms {
            assert!(listed.contains(&slot.expiry));
            let bucket = expected.entry(slot.address(&[])).or_default();
            bucket.push((item.to_vec(), value.clone()));
        }
        slot.expiry > watermark_ms
    });
    let mut found = Vec::new();
    loop {
        let expired = store
            .expire(2, watermark_ms, random.below(400) as usize)
            .unwrap();
        for bucket in expired.panes.iter().flat_map(|pane| pane.buckets()) {
            found.push(Vec::from_iter(
                bucket
                    .iter()
                    .map(|(item, value)| (item.to_vec(), value.to_vec())),
            ));
        }
        if expired.rest.is_none() {
            break;
        }
    }
    let mut expected = Vec::from_iter(expected.into_values());
    expected.sort();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn store_equals_a_map() {
    for seed in millstream_testing::seeds(20).iter() {
        println!("{}", millstream_testing::replay_hint(seed));
        let random = SeededRandom::new(seed);
        let mut store = match seed % 2 {
            0 => Store::new(4).unwrap(),
            _ => on_disk(empty_copy(), 0),
        };
        let mut changelog = Entries::new();
        let mut model = Entries::new();
        let mut saved = (0, Entries::new());
        for _ in 0..1_500 {
            let key = [&b""[..], b"\xff"][random.below(2) as usize];
            let expiry = [-1, 0, 1, NEVER, NEVER][random.below(5) as usize];
            let slot = Slot {
                table: 2,
                expiry,
                key,
            };
            let item = word(&random);
            match random.below(40) {
                0..12 => {
                    let value = word(&random);
                    store.set(slot, &item, Some(&value));
                    model.insert(slot.address(&item), value);
                }
                12..24 => {
                    store.set(slot, &item, None);
                    model.remove(&slot.address(&item));
                }
                24 => saved = (store.savepoint(), model.clone()),
                25 => {
                    store.roll_back(saved.0);
                    model.clone_from(&saved.1);
                }
                end @ 26..30 => {
                    if end == 26 {
                        store.take_changed(&mut |_, _| {});
                        store.abort();
                        model.clone_from(&changelog);
                    } else {
                        commit(&mut store, &mut changelog);
                    }
                    assert_eq!(changelog, model);
                    store.assert_equals(&changelog);
                    saved = (0, model.clone());
                }
                30 => assert_expires(&mut store, &mut model, &random),
                _ => assert_random_range(&store, slot, &model, &random),
            }
            let value = store.get(slot, &item).unwrap().map(|value| value.to_vec());
            assert_eq!(value.as_ref(), model.get(&slot.address(&item)));
        }
    }
}

#[test]
fn a_start_loads_the_smallest_tables() {
    let fill = |store: &mut Store, slot: Slot<'_>, count: u32| {
        (0..count).for_each(|item| store.set(slot, &item.to_be_bytes(), Some(&[7; 1000])));
    };
    let loaded = |store: &Store| [2, 3].map(|table| !store.tables[table].is_on_disk());
    let mut changelog = Entries::new();
    let mut store = on_disk(empty_copy(), usize::MAX);
    fill(&mut store, Slot::permanent(2, b"large"), 400);
    fill(&mut store, Slot::permanent(3, b"small"), 200);
    for expiry in [-5, 5] {
        let window = Slot::permanent(2, b"window");
        fill(&mut store, Slot { expiry, ..window }, 50);
    }
    commit(&mut store, &mut changelog);
    for (bytes_max, expected) in [
        (800_000, [true, true]),
        (600_000, [false, true]),
        (200_000, [false, false]),
    ] {
        store = on_disk(store.take_copy().unwrap(), bytes_max);
        assert_eq!(loaded(&store), expected, "{bytes_max}");
        store.assert_equals(&changelog);
    }
    // The recorded size of a pane on disk does not follow its growth.
    fill(&mut store, Slot::permanent(3, b"more"), 500);
    commit(&mut store, &mut changelog);
    store = on_disk(store.take_copy().unwrap(), 600_000);
    assert_eq!(loaded(&store), [true, false]);
    assert!(store.bytes() <= 600_000);
    store.assert_equals(&changelog);
}

#[test]
fn a_read_starts_after_the_deleted_first_items() {
    let slot = Slot::permanent(2, &[]);
    let first = |store: &Store| {
        let item = store.items(slot).unwrap().first_item().unwrap();
        item.map(|item| item[0])
    };
    let mut changelog = Entries::new();
    let mut store = on_disk(empty_copy(), 0);
    (1..4).for_each(|item| store.set(slot, &[item], Some(&[])));
    commit(&mut store, &mut changelog);
    store.set(slot, &[1], None);
    commit(&mut store, &mut changelog);
    assert_eq!(first(&store), Some(2));
    // An entry in the place of the tombstone shows whether a read passes there.
    let copy = store.copy_mut().unwrap();
    copy.put(&slot.address(&[1]), Some(&[]));
    assert_eq!(first(&store), Some(2));
    for key in 0..=FLOORS_MAX {
        store.items(Slot::permanent(3, &key.to_be_bytes())).unwrap();
    }
    assert_eq!(first(&store), Some(2));
    store.set(slot, &[0], Some(&[]));
    commit(&mut store, &mut changelog);
    assert_eq!(first(&store), Some(0));
}

//! The planner on random clusters.

#![expect(clippy::disallowed_methods, reason = "a test reads the clock")]

use super::*;
use std::collections::{BTreeMap, BTreeSet};

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }
}

fn empty(nodes: usize, racks: usize) -> Layout {
    let node = |index| Node {
        state: State::Up,
        rack: index % racks,
        used_bytes: 0,
        total_bytes: 1 << 50,
    };
    Layout {
        nodes: (0..nodes).map(node).collect(),
        partitions: Vec::new(),
        disk_percent_max: 80,
    }
}

fn add(layout: &mut Layout, topic: usize, replicas: Vec<usize>, bytes: u64) {
    for node in &replicas {
        layout.nodes[*node].used_bytes += bytes;
    }
    layout.partitions.push(Assignment {
        topic,
        lost: Vec::new(),
        factor: replicas.len(),
        replicas,
        bytes,
        mobility: Mobility::Free,
    });
}

fn draw(random: &mut Random, factor: usize, nodes: usize) -> Vec<usize> {
    let mut spare: Vec<usize> = (0..nodes).collect();
    (0..factor.min(nodes))
        .map(|_| spare.swap_remove(random.below(spare.len())))
        .collect()
}

/// Creates a cluster with new, lost and leaving nodes.
fn random_cluster(random: &mut Random, racks: usize, mixes_factors: bool) -> Layout {
    let limit = [7, 20, 98][random.below(3)];
    let nodes = 3 + random.below(limit);
    let old = nodes - random.below(nodes);
    let mut layout = empty(nodes, racks);
    for topic in 0..=random.below(15) {
        let factor = if mixes_factors {
            1 + random.below(3)
        } else {
            3
        };
        let limit = [1, 12, 60][random.below(3)];
        for _ in 0..=random.below(limit) {
            add(
                &mut layout,
                topic,
                draw(random, factor, old),
                random.below(1_000) as u64,
            );
            layout.partitions.last_mut().unwrap().factor = factor;
        }
    }
    for node in &mut layout.nodes[3..] {
        node.state = *[State::Lost, State::Leaving]
            .get(random.below(20))
            .unwrap_or(&State::Up);
    }
    layout
}

/// Counts the first `places` replicas on the running nodes, by topic and in total (`None`).
fn counts(layout: &Layout, places: usize) -> BTreeMap<Option<usize>, Vec<usize>> {
    let running: Vec<usize> = layout.running().collect();
    let mut counts = BTreeMap::new();
    for one in &layout.partitions {
        for scope in [None, Some(one.topic)] {
            let counts = counts
                .entry(scope)
                .or_insert_with(|| vec![0; running.len()]);
            let nodes = one.replicas.iter().take(places);
            nodes
                .filter_map(|node| running.binary_search(node).ok())
                .for_each(|at| counts[at] += 1);
        }
    }
    counts
}

fn range(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn copies(before: &Layout, after: &Layout) -> usize {
    let pairs = before.partitions.iter().zip(&after.partitions);
    pairs
        .map(|(old, new)| {
            new.replicas
                .iter()
                .filter(|one| !old.replicas.contains(one))
                .count()
        })
        .sum()
}

/// Copies that even topics need, or even totals if those are more. `after` must be even.
fn lower_bound(before: &Layout, after: &Layout) -> usize {
    let pairs = counts(before, usize::MAX)
        .into_values()
        .zip(counts(after, usize::MAX).into_values());
    let mut missing = pairs.map(|(mut old, mut new)| {
        old.sort_unstable();
        new.sort_unstable();
        new.iter()
            .zip(old)
            .map(|(new, old)| new.saturating_sub(old))
            .sum::<usize>()
    });
    let total = missing.next().unwrap();
    total.max(missing.sum())
}

fn check_placement(layout: &Layout, seed: u64) {
    let racks_of = |nodes: &[usize]| {
        BTreeSet::from_iter(nodes.iter().map(|one| layout.nodes[*one].rack)).len()
    };
    let running: Vec<usize> = layout.running().collect();
    let racks = racks_of(&running);
    for one in &layout.partitions {
        let usable = running.iter().filter(|node| one.replicas.contains(node));
        assert_eq!(
            [usable.count(), one.replicas.len()],
            [one.factor; 2],
            "seed {seed}"
        );
        assert_eq!(
            racks_of(&one.replicas),
            racks.min(one.factor),
            "seed {seed}"
        );
    }
    // Racks can differ in size, so only the nodes of one rack are sure to be even.
    for counts in counts(layout, usize::MAX).values() {
        let mut by_rack: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (node, count) in running.iter().zip(counts) {
            by_rack
                .entry(layout.nodes[*node].rack)
                .or_default()
                .push(*count);
        }
        assert!(
            by_rack.values().all(|rack| range(rack) <= 1),
            "seed {seed}: {by_rack:?}"
        );
    }
}

#[test]
fn random_clusters_converge_and_stay_still() {
    let seeds = millstream_testing::seeds(60);
    let mut moved = 0;
    let mut bound = 0;
    for seed in seeds.iter() {
        let random = &mut Random(seed);
        let racks = if seed % 4 < 2 { 1 } else { 1 + random.below(5) };
        let mut before = random_cluster(random, racks, seed % 8 < 4);
        let has_small_disks = seed % 4 == 3;
        for node in before.nodes.iter_mut().filter(|_| has_small_disks) {
            node.total_bytes = node.used_bytes + random.below(20_000) as u64;
        }
        let after = plan(&before, Goal::Leaders);
        assert!(
            plan(&after, Goal::Leaders).partitions == after.partitions,
            "seed {seed}"
        );
        assert!(
            after
                .nodes
                .iter()
                .all(|node| node.used_bytes <= node.total_bytes),
            "seed {seed}"
        );
        if has_small_disks {
            continue;
        }
        check_placement(&after, seed);
        if racks == 1 {
            for (scope, leaders) in counts(&after, 1) {
                assert!(range(&leaders) <= 1, "seed {seed}: {scope:?} {leaders:?}");
            }
            moved += copies(&before, &after);
            bound += lower_bound(&before, &after);
        }
    }
    let Some(clusters) = seeds.count() else {
        return;
    };
    eprintln!("{clusters} clusters: {moved} copies without racks, lower bound {bound}");
    assert!(moved * 100 <= bound * 110);
}

#[test]
#[ignore = "reports the time of large plans"]
fn a_hundred_thousand_partitions_spread_to_ten_new_nodes() {
    for (topics, racks) in [(10, 1), (1_000, 1), (100_000, 1), (1_000, 3)] {
        let random = &mut Random(1);
        let mut before = empty(100, racks);
        for partition in 0..100_000 {
            add(&mut before, partition % topics, draw(random, 3, 90), 1);
        }
        let begun = std::time::Instant::now();
        let after = plan(&before, Goal::Leaders);
        let time = begun.elapsed();
        eprintln!(
            "{topics} topics, {racks} racks: {time:?}, {} copies",
            copies(&before, &after)
        );
        check_placement(&after, 1);
    }
}

#[test]
fn replicas_leave_a_full_disk_for_one_with_room() {
    let mut layout = empty(3, 1);
    for partition in 0..9 {
        add(&mut layout, 0, vec![partition % 3], 300);
    }
    layout.nodes[0].total_bytes = 1_000;
    layout.nodes[1].total_bytes = 1_500;
    assert_eq!(counts(&plan(&layout, Goal::Leaders), 1)[&None], [2, 3, 4]);
}

#[test]
fn the_factor_drops_only_for_a_leaving_node_while_the_others_run() {
    for (states, expected) in [
        ([State::Up, State::Leaving], &[0, 1][..]),
        ([State::Away, State::Leaving], &[0, 1, 2]),
        ([State::Up, State::Lost], &[0, 1, 2]),
    ] {
        let mut layout = empty(3, 1);
        add(&mut layout, 0, vec![0, 1, 2], 1);
        [layout.nodes[1].state, layout.nodes[2].state] = states;
        assert_eq!(plan(&layout, Goal::Repair).partitions[0].replicas, expected);
    }
}

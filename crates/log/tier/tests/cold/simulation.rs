//! Crash simulation of the tree of pages. Pages have two entries, so a short log has several levels.
//! A node crashes at a random request of uploads, deletions and backups, while deposed leaders go on
//! working. The store must always agree with a list of the appended batches.

use crate::backup::{cut, restorable};
use crate::deleting::Deposed;
use crate::harness::{Harness, TOPIC, id, read_all};
use millstream_record::{Batch, BatchBuilder, Codec, split};
use millstream_storage::AbortedTxn;
use millstream_testing::{Rng, replay_hint, seeds};
use millstream_tier::{Cut, Error, Manifest, SavedPartition, Tier};
use millstream_types::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use object_store::ObjectStoreExt;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

const STEPS: usize = 120;

/// Offset and timestamp of a batch with one record.
type Record = (Offset, TimestampMs);

struct Simulation {
    harness: Harness,
    rng: Rng,
    epoch: LeaderEpoch,
    records: Vec<Record>,
    aborted: Vec<AbortedTxn>,
    /// Copies of the checkpoints that have not expired, oldest first.
    copies: Vec<SavedPartition>,
    /// End of the log at an earlier step.
    cut_end: Offset,
    deposed: Option<(Tier, LeaderEpoch)>,
    /// Events that the seeds must reach.
    seen: BTreeSet<String>,
}

fn records_of(batches: &[Batch]) -> Vec<Record> {
    let record = |batch: &Batch| (batch.base_offset(), batch.max_timestamp());
    batches.iter().map(record).collect()
}

impl Simulation {
    fn within(&self, offsets: Range<Offset>) -> Vec<Record> {
        let all = self.records.iter().copied();
        all.filter(|(offset, _)| offsets.contains(offset)).collect()
    }

    fn draw(&mut self, offsets: Range<Offset>) -> Offset {
        offsets.start + self.rng.below((offsets.end - offsets.start).max(1) as u64) as i64
    }

    async fn step(&mut self) {
        let log = self.harness.source.log.clone();
        match self.rng.below(40) {
            0..10 => self.append().await,
            10 | 11 => {
                let start = self.draw(log.log_start()..log.log_end().min(log.log_start() + 30));
                log.delete_before(start).await.unwrap();
            }
            12 => self.restore().await,
            13 => self.lose_object().await,
            14 | 15 => {
                if let Some((tier, epoch)) = &self.deposed {
                    let source = Deposed(self.harness.source.clone(), *epoch);
                    let _ = tier.maintain(&source).await;
                    let _ = tier.sweep(&source, Duration::ZERO).await;
                }
            }
            16..26 => {
                self.harness.faults.crash_after(self.rng.index(24));
                let has_failed = self.work().await.is_err();
                self.harness.faults.set_unavailable(false);
                if has_failed && self.rng.below(2) == 0 {
                    self.elect().await;
                }
            }
            _ => match self.work().await {
                Ok(()) | Err(Error::Contended { .. }) => {}
                Err(error) => panic!("{error}"),
            },
        }
    }

    async fn append(&mut self) {
        let log = self.harness.source.log.clone();
        for _ in 0..self.rng.below(24) {
            let offset = log.log_end();
            let time = TimestampMs(offset.0 + self.rng.below(40) as i64);
            let mut batch = BatchBuilder::new(Codec::None);
            batch.push(time, None, Some(&vec![7; self.rng.index(1200)]), []);
            let batch = batch.build(Offset(0), self.epoch).unwrap();
            log.append(&[batch], self.epoch).await.unwrap();
            self.records.push((offset, time));
            if offset.0 > 20 && self.rng.below(8) == 0 {
                let aborted = AbortedTxn {
                    producer: ProducerId(offset.0),
                    first_offset: self.draw(offset + -20..offset),
                    last_offset: offset,
                    last_stable: offset + -20,
                };
                log.add_aborted(&[aborted]).await.unwrap();
                self.aborted.push(aborted);
            }
            if self.rng.below(4) == 0 {
                log.roll().await.unwrap();
            }
        }
    }

    async fn work(&mut self) -> Result<(), Error> {
        let Harness { tier, source, .. } = &self.harness;
        match self.rng.below(10) {
            0 => tier.drop_local(source).await.map(drop),
            1 => tier.drop_uploaded(source, 5_000).await.map(drop),
            2 => tier.sweep(source, Duration::ZERO).await.map(drop),
            3 | 4 => {
                let end = std::mem::replace(&mut self.cut_end, source.log.log_end());
                let cut = Cut {
                    end,
                    ..cut(&self.harness)
                };
                let previous = self.copies.last().map(|saved| &saved.manifest);
                let saved = tier.back_up(source, &cut, previous).await?;
                self.copies.push(saved);
                self.expire_copies(2).await
            }
            _ => tier.maintain(source).await.map(drop),
        }
    }

    async fn expire_copies(&mut self, kept: usize) -> Result<(), Error> {
        self.copies.drain(..self.copies.len().saturating_sub(kept));
        let kept = Vec::from_iter(self.copies.iter().map(|saved| saved.manifest.clone()));
        let tier = &self.harness.tier;
        tier.delete_garbage(tier.garbage(TOPIC, id(), &kept).await?)
            .await
    }

    async fn elect(&mut self) {
        let next = self.harness.new_tier("next");
        self.deposed = Some((std::mem::replace(&mut self.harness.tier, next), self.epoch));
        self.epoch = LeaderEpoch(self.epoch.0 + 1);
        self.harness
            .source
            .log
            .assign_epoch(self.epoch)
            .await
            .unwrap();
    }

    async fn restore(&mut self) {
        self.copies.truncate(1);
        let Some(saved) = self.copies.first() else {
            return;
        };
        let manifest = restorable(&self.harness.tier, saved.clone()).await;
        self.epoch = LeaderEpoch(self.epoch.0 + 1);
        self.harness.restore(&manifest, self.epoch).await;
        self.cut_end = manifest.vacant_to;
        self.records.retain(|(offset, _)| *offset < self.cut_end);
        self.aborted.retain(|txn| txn.last_offset < self.cut_end);
        self.deposed = None;
        self.seen.insert("restore".to_owned());
    }

    async fn lose_object(&mut self) {
        self.expire_copies(0).await.unwrap();
        let Harness {
            tier,
            source,
            store,
            ..
        } = &self.harness;
        let objects = self.harness.objects("/segments/").await;
        if let Some(object) = objects.get(self.rng.index(objects.len() + 1)) {
            store.delete(object).await.unwrap();
        }
        for lost in tier.accept_loss(source).await.unwrap() {
            assert!(lost.end <= source.log.local_start(), "{lost:?} is local");
            self.records.retain(|(offset, _)| !lost.contains(offset));
            self.aborted.retain(|txn| !lost.contains(&txn.last_offset));
            self.seen.insert("loss".to_owned());
        }
    }

    /// Checks the store as a node that has cached nothing.
    async fn check(&mut self) {
        let tier = self.harness.new_tier("reader");
        let manifest = tier.load(TOPIC, id()).await.unwrap();
        let log = &self.harness.source.log;
        let cold = log.log_start()..manifest.end().unwrap_or_default().max(log.local_start());
        let read = split(read_all(&tier, cold.start, 3_000).await.into()).unwrap();
        assert_eq!(records_of(&read), self.within(cold.clone()));
        check_totals(&tier, &manifest).await;
        let start = self.draw(cold.clone());
        self.check_searches(&tier, start..cold.end).await;
        for saved in &self.copies {
            let copy = restorable(&tier, saved.clone()).await;
            check_totals(&tier, &copy).await;
            let mut found = Vec::new();
            for segment in tier.segments(&copy).await.unwrap() {
                found.extend(records_of(&tier.download(&copy, &segment).await.unwrap()));
                found.retain(|(offset, _)| (copy.log_start..segment.end).contains(offset));
            }
            assert_eq!(found, self.within(copy.log_start..saved.cut.end));
        }
        let levels = manifest.entries.iter();
        self.seen
            .extend(levels.map(|entry| format!("level {}", entry.level)));
    }

    async fn check_searches(&mut self, tier: &Tier, offsets: Range<Offset>) {
        let records = self.within(offsets.clone());
        let time = TimestampMs(self.draw(offsets.start..offsets.end + 40).0);
        let found = tier
            .offset_for_time(id(), offsets.start, time)
            .await
            .unwrap();
        let first = records.iter().copied().find(|(_, at)| *at >= time);
        assert_eq!(found.map(|one| (one.offset, one.timestamp)), first);
        let found = tier.max_timestamp(id(), offsets.start).await.unwrap();
        let latest = records.iter().copied().min_by_key(|(_, at)| Reverse(*at));
        assert_eq!(found.map(|one| (one.offset, one.timestamp)), latest);
        for skipped in tier.offsets_after(id(), time, offsets.end).await.unwrap() {
            assert!(self.within(skipped).iter().all(|(_, at)| *at > time));
        }
        let fetched = offsets.start..offsets.start + 5;
        let mut aborted = self.aborted.clone();
        aborted.retain(|txn| offsets.contains(&txn.last_offset) && txn.first_offset < fetched.end);
        assert_eq!(tier.aborted(id(), fetched).await.unwrap(), aborted);
    }

    /// Checks that no object outlasts the records.
    async fn empty(&mut self) {
        self.elect().await;
        self.expire_copies(0).await.unwrap();
        let Harness { tier, source, .. } = &self.harness;
        source
            .log
            .delete_before(source.log.log_end())
            .await
            .unwrap();
        while tier.maintain(source).await.unwrap().has_more {}
        tier.sweep(source, Duration::ZERO).await.unwrap();
        self.expire_copies(0).await.unwrap();
        assert_eq!(self.harness.objects("/segments/").await, []);
        assert_eq!(self.harness.objects("/backup/").await, []);
    }
}

async fn check_totals(tier: &Tier, manifest: &Manifest) {
    let segments = tier.segments(manifest).await.unwrap();
    let live = manifest.live;
    assert_eq!(live.segments, segments.len());
    assert_eq!(
        live.bytes,
        segments.iter().map(|one| one.bytes).sum::<u64>()
    );
    assert_eq!(live.oldest.as_ref(), segments.first());
    assert!(segments.is_sorted_by(|one, next| one.end <= next.base));
}

#[tokio::test]
async fn the_tree_and_its_copies_keep_all_records_through_crashes() {
    let mut seen = BTreeSet::new();
    let seeds = seeds(20);
    for seed in seeds.iter() {
        println!("{}", replay_hint(seed));
        let retention = [("retention.bytes", ["-1", "60000"][seed as usize % 2])];
        let mut simulation = Simulation {
            harness: Harness::paged(&retention).await,
            rng: Rng(seed),
            epoch: LeaderEpoch(0),
            records: Vec::new(),
            aborted: Vec::new(),
            copies: Vec::new(),
            cut_end: Offset::ZERO,
            deposed: None,
            seen,
        };
        for step in 1..=STEPS {
            Box::pin(simulation.step()).await;
            if step % 4 == 0 {
                Box::pin(simulation.check()).await;
            }
        }
        simulation.empty().await;
        seen = simulation.seen;
    }
    if seeds.count() >= Some(20) {
        for event in ["level 3", "loss", "restore"] {
            assert!(seen.contains(event), "{event} is not in {seen:?}");
        }
    }
}

//! Buckets of the formats 1 to 3. The writer here follows that of release 0.2.

use crate::backup::{back_up, cut, restorable};
use crate::harness::{Harness, TOPIC, id, read_all};
use bytes::{BufMut, Bytes};
use millstream_record::{Batch, crc32c, split};
use millstream_storage::{AbortedTxn, encode_txn_index};
use millstream_testing::{Rng, seeds};
use millstream_tier::{Checkpoint, Error, Object, SavedPartition, SegmentSource};
use millstream_types::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use object_store::ObjectStoreExt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use uuid::Uuid;

/// A log of 10 closed segments with 30 records each, and its old objects.
struct Old {
    harness: Harness,
    batches: Vec<Batch>,
    aborted: Vec<AbortedTxn>,
}

impl Old {
    async fn new() -> Self {
        let harness = Harness::paged(&[]).await;
        harness.segments(10, 10).await;
        let batches = split(harness.local().await.into()).unwrap();
        // One transaction follows another, and some span two segments.
        let abort = |index: i64| AbortedTxn {
            producer: ProducerId(index),
            first_offset: Offset(21 * index),
            last_offset: Offset(21 * index + 18),
            last_stable: Offset(21 * index + 19),
        };
        Self {
            harness,
            batches,
            aborted: (0..9).map(abort).collect(),
        }
    }

    fn batches(&self, offsets: Range<i64>) -> Vec<Batch> {
        let is_within = |batch: &&Batch| offsets.contains(&(batch.next_offset().0 - 1));
        self.batches.iter().filter(is_within).cloned().collect()
    }

    fn bytes(&self, offsets: Range<i64>) -> Vec<u8> {
        join(&self.batches(offsets))
    }

    async fn put(&self, name: String, content: Bytes) -> Object {
        let path = format!("cluster/one/{TOPIC}/{}/0/{name}", id().topic).into();
        let store = &self.harness.store;
        store.put(&path, content.clone().into()).await.unwrap();
        Object {
            name,
            bytes: content.len() as u64,
            crc32c: crc32c(&[&content]),
        }
    }

    async fn segment(&self, folder: &str, offsets: Range<i64>) -> Value {
        let batches = self.batches(offsets.clone());
        let mut chunks = b"MSCI\0\x01\0\0".to_vec();
        chunks.put_u32(batches.len().div_ceil(4).try_into().unwrap());
        let mut log = Vec::new();
        for chunk in batches.chunks(4) {
            let bytes = join(chunk);
            chunks.put_i64(chunk[0].base_offset().0);
            chunks.put_u64(log.len() as u64);
            chunks.put_u32(bytes.len().try_into().unwrap());
            chunks.put_i64(chunk.last().unwrap().max_timestamp().0);
            chunks.put_u32(crc32c(&[&bytes]));
            log.extend(bytes);
        }
        chunks.put_u32(crc32c(&[&chunks]));
        let mut aborted = self.aborted.clone();
        aborted.retain(|txn| offsets.contains(&txn.last_offset.0));
        let id = Uuid::from_u64_pair(offsets.start.unsigned_abs(), offsets.end.unsigned_abs());
        let mut objects = json!({});
        for (kind, content) in [
            ("log", log.into()),
            ("chunks", chunks.into()),
            ("txnindex", encode_txn_index(&aborted)),
            ("index", Bytes::new()),
        ] {
            let name = format!("{folder}/{:020}-{}.{kind}", offsets.start, id.simple());
            objects[kind] = json!(self.put(name, content).await);
        }
        json!({
            "id": id, "base": offsets.start, "end": offsets.end, "records": offsets.end - offsets.start,
            "max_timestamp": (offsets.end - 1) * 1000, "min_timestamps": [[offsets.start, offsets.start * 1000]],
            "leader_epoch": 0, "uploaded": 1, "objects": objects,
        })
    }

    async fn manifest(&self, name: String, format: u64, segments: &[Value], to: i64) -> Object {
        let manifest = json!({
            "format": format, "number": 1, "write_id": Uuid::nil(), "topic": TOPIC, "topic_id": id().topic,
            "partition": 0, "leader_epoch": 0, "written": 1, "log_start": 0, "epochs": [[0, 0]],
            "segments": segments, "vacant_to": to,
        });
        let fields = &manifest.to_string()[1..];
        let text = format!("{{\"crc32c\": {},{fields}", crc32c(&[fields.as_bytes()]));
        self.put(name, text.into()).await
    }

    async fn offload(&self, format: u64, ranges: &[Range<i64>]) -> Vec<Value> {
        let mut segments = Vec::new();
        for offsets in ranges {
            segments.push(self.segment("segments", offsets.clone()).await);
        }
        let name = format!("manifest/{:020}.json", 1);
        self.manifest(name, format, &segments, 0).await;
        segments
    }

    async fn copy(&self, format: u64, segments: &[Value], end: i64) -> SavedPartition {
        let name = format!("backup/{end:020}-{}.json", Uuid::max().simple());
        let mut cut = cut(&self.harness);
        cut.end = Offset(end);
        SavedPartition {
            topic: TOPIC.to_owned(),
            cut,
            manifest: self.manifest(name, format, segments, end).await,
        }
    }

    /// Runs all cleaners of a node that has just started. Only the copies in `kept` stay.
    async fn clean(&mut self, kept: &[&SavedPartition]) {
        let harness = &mut self.harness;
        harness.tier = harness.new_tier("restarted");
        let kept = Vec::from_iter(kept.iter().map(|saved| saved.manifest.clone()));
        let garbage = harness.tier.garbage(TOPIC, id(), &kept).await.unwrap();
        harness.tier.delete_garbage(garbage).await.unwrap();
        harness.tier.maintain(&harness.source).await.unwrap();
        let sweep = harness.tier.sweep(&harness.source, Duration::ZERO);
        sweep.await.unwrap();
    }

    /// Returns the bases of the flat segments that still have an object.
    async fn flat_bases(&self) -> BTreeSet<i64> {
        let objects = self.harness.objects("-").await;
        let bases = objects.iter().filter_map(|object| {
            let (base, rest) = object.filename()?.split_once('-')?;
            (!rest.contains('-') && !rest.ends_with("json")).then(|| base.parse().unwrap())
        });
        bases.collect()
    }
}

fn join(batches: &[Batch]) -> Vec<u8> {
    let parts = batches.iter().map(|batch| batch.bytes().to_vec());
    parts.flatten().collect()
}

#[tokio::test]
async fn overlapping_segments_are_read_and_expire_beside_new_ones() {
    for seed in seeds(20).iter() {
        let mut rng = Rng(seed);
        let mut below = |bound: u64| rng.below(bound).cast_signed();
        let mut old = Old::new().await;
        let ranges = (0..7).map(|index| (30 * index - 3 * below(5)).max(0)..30 * index + 30);
        let ranges = Vec::from_iter(ranges);
        old.offload(1 + seed % 3, &ranges).await;
        assert_eq!(old.harness.offload().await, 3);
        let source = old.harness.source.clone();
        old.harness.tier.drop_local(&source).await.unwrap();
        while source.log_start() < Offset(250) {
            old.clean(&[]).await;
            let (tier, start) = (&old.harness.tier, source.log_start().0);
            let read = read_all(tier, Offset(start), 3_000).await;
            assert!(read == old.bytes(start..300), "seed {seed} from {start}");
            let at = Offset(start + below(50));
            let found = tier.offset_for_time(id(), Offset(0), TimestampMs(at.0 * 1000));
            assert_eq!(found.await.unwrap().unwrap().offset, at, "seed {seed}");
            let mut aborted = old.aborted.clone();
            aborted.retain(|txn| txn.last_offset >= at && txn.first_offset < at + 40);
            let found = tier.aborted(id(), at..at + 40).await.unwrap();
            assert_eq!(found, aborted, "seed {seed}");
            let ends = ranges[1..].iter().map(|next| next.start).chain([210]);
            let live = ranges.iter().zip(ends).filter(|(_, end)| *end > start);
            let bases = live.map(|(range, _)| range.start).collect();
            assert_eq!(old.flat_bases().await, bases, "seed {seed} from {start}");
            let verified = tier.verify(&source, false).await.unwrap();
            assert_eq!(verified.found, [], "seed {seed}");
            source.start_at(Offset(start + below(60))).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_damaged_index_is_reported() {
    for kind in [".chunks", ".txnindex"] {
        let old = Old::new().await;
        old.offload(2, std::slice::from_ref(&(0..90))).await;
        let object = old.harness.damage(kind).await;
        old.harness.tier.register(TOPIC, id());
        let read = old.harness.tier.read(id(), Offset(0), 1).await;
        let error = read.unwrap_err().to_string();
        assert!(error.contains(&format!("{object} is corrupt")), "{error}");
    }
}

#[tokio::test]
async fn a_copy_keeps_its_segments_until_it_expires() {
    let mut old = Old::new().await;
    let mut segments = old.offload(2, &[0..30, 30..60]).await;
    segments.push(old.segment("backup", 60..300).await);
    let first = old.copy(2, &segments, 300).await;
    old.harness.source.start_at(Offset(45)).await.unwrap();
    let second = back_up(&old.harness, cut(&old.harness), Some(&first)).await;
    assert!(!second.manifest.is_flat());
    old.harness.source.start_at(Offset(270)).await.unwrap();
    old.clean(&[&first, &second]).await;
    assert_eq!(old.flat_bases().await, [0, 30, 60].into());
    old.clean(&[&second]).await;
    assert_eq!(old.flat_bases().await, [30, 60].into());
    let manifest = restorable(&old.harness.tier, second).await;
    old.harness.restore(&manifest, LeaderEpoch(9)).await;
    old.clean(&[]).await;
    assert!(read_all(&old.harness.tier, Offset(45), 3_000).await == old.bytes(45..300));
    old.harness.source.start_at(Offset(300)).await.unwrap();
    old.clean(&[]).await;
    assert_eq!(old.flat_bases().await, [].into());
}

#[tokio::test]
async fn a_copy_of_format_1_gets_its_cold_segments_from_the_manifest() {
    let mut old = Old::new().await;
    old.offload(1, &[0..30, 30..90, 90..150]).await;
    let own = [old.segment("backup", 60..75).await];
    let earlier = old.copy(1, &own, 75).await;
    let later = old.copy(1, &[], 150).await;
    // A restore can be repeated, also after the cleaners have run.
    for epoch in [9, 19] {
        let manifest = restorable(&old.harness.tier, earlier.clone()).await;
        old.harness.restore(&manifest, LeaderEpoch(epoch)).await;
        old.clean(&[&earlier, &later]).await;
        assert!(read_all(&old.harness.tier, Offset(0), 3_000).await == old.bytes(0..75));
        assert_eq!(old.flat_bases().await, [0, 30, 60].into());
    }

    // The offsets of the later checkpoint now have other records.
    old.harness.append(40, 19).await;
    old.harness.source.log.roll().await.unwrap();
    old.harness.offload().await;
    let checkpoint: Checkpoint = serde_json::from_value(json!({
        "format": 1, "number": 2, "owner": Uuid::nil(), "time": 1, "is_whole": true,
        "records": [], "partitions": [later], "old": [],
    }))
    .unwrap();
    let mixed = old.harness.tier.restorable(TOPIC, id(), Some(&checkpoint));
    let error = mixed.await.unwrap_err();
    assert!(matches!(error, Error::Incomplete { .. }), "{error}");
}

//! Reads of records that only the cold reader has.

use super::*;

struct MemoryColdReader(Vec<Bytes>);

#[async_trait]
impl ColdReader for MemoryColdReader {
    async fn read(
        &self,
        _: TopicPartition,
        from: Offset,
        _: usize,
    ) -> Result<Option<Bytes>, ColdError> {
        let Some(bytes) = self.0.get(usize::try_from(from.0).unwrap()) else {
            return Ok(None);
        };
        if bytes.is_empty() {
            return Err(ColdError {
                kind: ErrorKind::Unavailable,
                message: "the store is away".to_owned(),
            });
        }
        Ok(Some(bytes.clone()))
    }

    async fn check_coverage(
        &self,
        _: TopicPartition,
        _: std::ops::Range<Offset>,
        _: Offset,
    ) -> Result<(), ColdError> {
        Ok(())
    }

    async fn aborted(
        &self,
        _: TopicPartition,
        _: std::ops::Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, ColdError> {
        Ok(Vec::new())
    }

    async fn offset_for_time(
        &self,
        _: TopicPartition,
        _: Offset,
        _: Option<TimestampMs>,
    ) -> Result<Option<OffsetAt>, ColdError> {
        Ok(Some(OffsetAt {
            offset: Offset(0),
            timestamp: TimestampMs(1_000),
            leader_epoch: LeaderEpoch(0),
        }))
    }
}

#[tokio::test(start_paused = true)]
async fn offloaded_records_come_from_the_cold_reader() {
    let overrides = [("segment.bytes", "100"), ("remote.storage.enable", "true")];
    let disk = disk();
    let shelf = MemoryColdReader(vec![
        batch(&["a"])
            .with_offsets(Offset(0), LeaderEpoch(0), None)
            .concat()
            .into(),
        Bytes::new(),
    ]);
    let runtime = Runtime::simulated(7, disk);
    let node = Node::over(
        runtime,
        std::path::Path::new("data"),
        image(&overrides),
        Some(Arc::new(shelf)),
    )
    .await;
    for value in ["a", "b", "c"] {
        node.append(batch(&[value])).await.unwrap();
    }
    node.t0().set_tiered_to(Offset(2));
    assert_eq!(node.t0().delete_local_before(Offset(2)).await.unwrap(), 2);
    let bounds = node.t0().bounds();
    assert_eq!(
        (bounds.log_start, bounds.local_start),
        (Offset(0), Offset(2))
    );
    let (cold, _) = node
        .t0()
        .read_batches(ReadRequest::new(Offset(0), 1_000))
        .await
        .unwrap();
    assert_eq!(cold[0].base_offset(), Offset(0));
    let away = node
        .t0()
        .read(ReadRequest::new(Offset(1), 1_000))
        .await
        .unwrap_err();
    assert_eq!(away.kind(), ErrorKind::Unavailable);
    assert_eq!(values(&node.t0(), 2).await, [(2, "c".to_owned())]);
    let found = node
        .t0()
        .offset_for_time(TimeQuery::At(TimestampMs(0)), LeaderEpoch::NONE)
        .await
        .unwrap();
    assert_eq!(found.map(|at| at.offset), Some(Offset(0)));
    let tiered = node
        .t0()
        .offset_for_time(TimeQuery::LatestTiered, LeaderEpoch::NONE)
        .await
        .unwrap();
    assert_eq!(tiered.map(|at| at.offset), Some(Offset(1)));
    // The store has given up the last record.
    node.t0().roll().await.unwrap();
    node.t0().delete_local_before(Offset(3)).await.unwrap();
    let request = ReadRequest {
        isolation: Isolation::ReadCommitted,
        ..ReadRequest::new(Offset(2), 1_000)
    };
    let (rest, _) = node.t0().read_batches(request).await.unwrap();
    assert_eq!(rest[0].next_offset(), Offset(3));
}

#[tokio::test(start_paused = true)]
async fn the_cold_reader_replaces_damaged_local_records() {
    let overrides = [("segment.bytes", "100"), ("remote.storage.enable", "true")];
    let disk = disk();
    let shelf = MemoryColdReader(vec![
        batch(&["a"])
            .with_offsets(Offset(0), LeaderEpoch(0), None)
            .concat()
            .into(),
        Bytes::new(),
    ]);
    let runtime = Runtime::simulated(7, disk.clone());
    let node = Node::over(
        runtime,
        std::path::Path::new("data"),
        image(&overrides),
        Some(Arc::new(shelf)),
    )
    .await;
    for value in ["a", "b", "c"] {
        node.append(batch(&[value])).await.unwrap();
    }
    assert_eq!(node.partitions.scrub_now().await, 0);
    for segment in 0..2 {
        let file = format!("data/t-0/{segment:020}.log");
        assert!(disk.flip(std::path::Path::new(&file), 65, 1), "{file}");
    }
    assert_eq!(node.partitions.scrub_now().await, 2);
    let refused = node
        .t0()
        .read(ReadRequest::new(Offset(0), 1_000))
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Corrupt, "{refused}");
    node.t0().set_tiered_to(Offset(1));
    let (cold, _) = node
        .t0()
        .read_batches(ReadRequest::new(Offset(0), 1_000))
        .await
        .unwrap();
    assert_eq!(cold[0].base_offset(), Offset(0));
    let refused = node
        .t0()
        .read(ReadRequest::new(Offset(1), 1_000))
        .await
        .unwrap_err();
    assert_eq!(
        refused.kind(),
        ErrorKind::Corrupt,
        "the store has no such record: {refused}"
    );
    assert_eq!(values(&node.t0(), 2).await, [(2, "c".to_owned())]);
}

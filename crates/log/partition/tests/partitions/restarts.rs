//! Records and producer state after a clean shutdown, a kill and a power cut.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_clean_shutdown_skips_recovery_and_keeps_producer_state() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    node.append(sequenced(9, 0, 0, &["a"])).await.unwrap();
    node.append(sequenced(9, 0, 1, &["b"])).await.unwrap();
    node.stop().await;
    assert!(file(&disk, "data/.kafka_cleanshutdown").is_some());
    let node = Node::start(&disk, image(&[])).await;
    assert!(file(&disk, "data/.kafka_cleanshutdown").is_none());
    assert_eq!(node.t0().log().recovery_report().segments_checked, 0);
    assert!(
        node.append(sequenced(9, 0, 0, &["a"]))
            .await
            .unwrap()
            .duplicate,
        "not only the last batch is known"
    );
    assert!(
        node.append(sequenced(9, 0, 1, &["b"]))
            .await
            .unwrap()
            .duplicate
    );
    node.append(sequenced(9, 0, 2, &["c"])).await.unwrap();
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b", "c"]));
}

#[tokio::test(start_paused = true)]
async fn a_kill_keeps_records_and_producer_state() {
    let disk = disk();
    let node = Node::start(&disk, image(&[("segment.bytes", "300")])).await;
    for sequence in 0..20 {
        node.append(sequenced(9, 0, sequence, &["a"]))
            .await
            .unwrap();
    }
    assert!(node.t0().log().segment_count() > 3);
    node.kill().await;
    let node = Node::start(&disk, image(&[("segment.bytes", "300")])).await;
    assert_eq!(values(&node.t0(), 0).await.len(), 20);
    assert!(
        node.append(sequenced(9, 0, 19, &["a"]))
            .await
            .unwrap()
            .duplicate
    );
    assert_eq!(
        node.append(sequenced(9, 0, 20, &["b"]))
            .await
            .unwrap()
            .base_offset,
        Offset(20)
    );
}

#[tokio::test(start_paused = true)]
async fn producer_state_survives_record_deletion_and_a_kill() {
    // Deletes one record, then the whole segment.
    for deleted in [Offset(1), Offset(2)] {
        let disk = disk();
        let node = Node::start(&disk, image(&[])).await;
        node.append(sequenced(9, 0, 0, &["a"])).await.unwrap();
        node.append(sequenced(8, 0, 0, &["b"])).await.unwrap();
        node.t0().delete_records(deleted).await.unwrap();
        node.kill().await;
        let node = Node::start(&disk, image(&[])).await;
        assert_eq!(node.t0().log().log_start(), deleted);
        assert!(
            node.append(sequenced(9, 0, 0, &["a"]))
                .await
                .unwrap()
                .duplicate,
            "it did not hear that it was written"
        );
        assert_eq!(node.t0().log().log_end(), Offset(2));
    }
}

#[tokio::test(start_paused = true)]
async fn flushed_records_survive_a_power_cut_exactly_once() {
    let overrides = [("flush.messages", "1")];
    for seed in 0..20_u64 {
        let disk = disk();
        let node = Node::start(&disk, image(&overrides)).await;
        for sequence in 0..5 {
            node.append(sequenced(9, 0, sequence, &["a"]))
                .await
                .unwrap();
        }
        let mut draw = seed;
        disk.crash(|bound| {
            draw = draw.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (draw >> 33) % (bound + 1)
        });
        node.kill().await;
        let node = Node::over(
            Runtime::simulated(8, disk.clone()),
            std::path::Path::new("data"),
            image(&overrides),
            None,
        )
        .await;
        assert!(
            node.append(sequenced(9, 0, 4, &["a"]))
                .await
                .unwrap()
                .duplicate,
            "seed {seed}"
        );
        node.append(sequenced(9, 0, 5, &["b"])).await.unwrap();
        assert_eq!(
            values(&node.t0(), 0).await,
            pairs(&["a", "a", "a", "a", "a", "b"]),
            "seed {seed}"
        );
    }
}

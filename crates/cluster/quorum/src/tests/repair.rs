//! Repair of damaged metadata: every readable decision is kept, and the node starts again.

use super::{DATA, config, create, run_process, start, start_error, topic, topic_names};
use crate::{ClosedMetadata, Config, Error, FoundTopic, Service};
use millstream_runtime::{Runtime, SimDisk};
use millstream_types::{LeaderEpoch, PartitionIndex};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Names of the topics that the nodes of these tests create.
const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

fn files(disk: &SimDisk, ending: &str) -> Vec<(PathBuf, usize)> {
    let metadata = Path::new(DATA).join("metadata");
    let files = disk
        .files()
        .into_iter()
        .filter(|(path, _)| path.starts_with(&metadata));
    let files = files.filter(|(path, _)| path.to_string_lossy().ends_with(ending));
    files
        .map(|(path, len)| (path, usize::try_from(len).unwrap()))
        .collect()
}

/// Runs a node that creates the topics, in several log files if they are `small`.
fn disk_with_topics(is_clean: bool, small: bool, snapshot: bool) -> Arc<SimDisk> {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let segment_bytes_max = if small { 1 << 10 } else { 16 << 20 };
        let handle = Service::start(
            &runtime,
            Config {
                segment_bytes_max,
                ..config(DATA)
            },
        )
        .await
        .unwrap();
        for (number, name) in (0..).zip(TOPICS) {
            create(&handle, name, number).await.unwrap();
            if snapshot && number == 1 {
                handle.snapshot().await.unwrap();
                runtime.clock.sleep(std::time::Duration::from_secs(1)).await;
            }
        }
        if is_clean {
            handle.stop().await.unwrap();
        }
    });
    disk
}

/// Topics as the partition folders show them.
fn found() -> Vec<FoundTopic> {
    let found = |(number, name): (u128, &str)| FoundTopic {
        id: topic(name, number).id,
        name: name.to_owned(),
        partitions: (0..2)
            .map(|index| (PartitionIndex(index), LeaderEpoch(4)))
            .collect(),
        configs: BTreeMap::new(),
    };
    (0..).zip(TOPICS).map(found).collect()
}

async fn open(runtime: &Runtime) -> ClosedMetadata {
    ClosedMetadata::open(runtime, Path::new(DATA))
        .await
        .unwrap()
        .unwrap()
}

#[test]
fn intact_metadata_have_no_damage() {
    for (is_clean, small, snapshot) in [
        (true, false, false),
        (false, true, false),
        (true, true, true),
        (false, false, true),
    ] {
        let disk = disk_with_topics(is_clean, small, snapshot);
        run_process(2, &disk, async |runtime| {
            let metadata = open(&runtime).await;
            assert_eq!(metadata.damages(), []);
            assert_eq!(metadata.losses(&found()).unwrap(), [] as [String; 0]);
            assert!(
                ClosedMetadata::open(&runtime, Path::new("/elsewhere"))
                    .await
                    .unwrap()
                    .is_none()
            );
        });
    }
}

#[test]
fn a_node_with_a_damaged_log_starts_after_a_repair() {
    for (is_clean, small, snapshot) in [
        (true, false, false),
        (false, true, false),
        (true, true, true),
        (false, false, true),
    ] {
        let logs = files(&disk_with_topics(is_clean, small, snapshot), ".log");
        for (path, len) in logs {
            for at in (0..len).step_by(len / 14 + 1) {
                let disk = disk_with_topics(is_clean, small, snapshot);
                assert!(disk.flip(&path, at, 0x20));
                let case = format!(
                    "{} byte {at}, {is_clean} {small} {snapshot}",
                    path.display()
                );
                let damages = run_process(2, &disk, async |runtime| open(&runtime).await.damages());
                if damages.is_empty() {
                    // The last write counts as unfinished if no clean shutdown followed.
                    assert!(!is_clean, "{case}");
                    continue;
                }
                assert!(
                    damages.iter().all(|damage| damage.path.starts_with(DATA)),
                    "{case}: {damages:?}"
                );
                let error = start_error(&disk);
                assert!(
                    error.to_string().contains("`millstream log repair /data`"),
                    "{case}: {error}"
                );
                run_process(3, &disk, async |runtime| {
                    let metadata = open(&runtime).await;
                    assert!(
                        !metadata.losses(&found()).unwrap().is_empty() || at < 24 || snapshot,
                        "{case}"
                    );
                    let kept = metadata.repair(&runtime, &found()).await.unwrap();
                    assert!(
                        kept.iter()
                            .any(|copy| copy.to_string_lossy().contains(&*path.to_string_lossy())),
                        "{case}"
                    );
                    assert_eq!(open(&runtime).await.damages(), [], "{case}");
                });
                for seed in 4..6 {
                    run_process(seed, &disk, async |runtime| {
                        let handle = start(&runtime).await;
                        let mut names = topic_names(&handle.image());
                        names.retain(|name| TOPICS.contains(&name.as_str()));
                        assert_eq!(names, TOPICS, "{case}");
                        create(&handle, &format!("new-{seed}"), u128::from(seed) + 100)
                            .await
                            .unwrap();
                        handle.stop().await.unwrap();
                    });
                }
            }
        }
    }
}

#[test]
fn without_partitions_only_unreadable_topics_are_lost() {
    let disk = disk_with_topics(true, false, false);
    let [(path, len)] = <[_; 1]>::try_from(files(&disk, ".log")).unwrap();
    // The frames of the topics are at the end of the file.
    assert!(disk.flip(&path, len - len / 4, 1));
    run_process(3, &disk, async |runtime| {
        drop(open(&runtime).await.repair(&runtime, &[]).await.unwrap());
        let names = topic_names(&start(&runtime).await.image());
        assert_eq!(names.len(), TOPICS.len() - 1, "{names:?}");
    });
}

#[test]
fn a_damaged_state_file_is_replaced() {
    for snapshot in [false, true] {
        let disk = disk_with_topics(true, false, snapshot);
        assert!(disk.flip(&Path::new(DATA).join("metadata/quorum-state"), 20, 2));
        run_process(2, &disk, async |runtime| {
            assert_eq!(open(&runtime).await.damages().len(), 1);
            open(&runtime)
                .await
                .repair(&runtime, &found())
                .await
                .unwrap();
        });
        run_process(3, &disk, async |runtime| {
            let handle = start(&runtime).await;
            assert_eq!(topic_names(&handle.image()), TOPICS);
            create(&handle, "new", 9).await.unwrap();
        });
    }
}

#[test]
fn a_damaged_snapshot_is_set_aside_if_the_log_has_everything() {
    let disk = disk_with_topics(true, false, true);
    let (path, _) = files(&disk, ".snapshot").remove(0);
    assert!(disk.flip(&path, 60, 2));
    run_process(2, &disk, async |runtime| {
        assert_eq!(open(&runtime).await.damages()[0].path, path);
        match open(&runtime).await.repair(&runtime, &found()).await {
            Ok(_) => assert_eq!(topic_names(&start(&runtime).await.image()), TOPICS),
            Err(error) => assert!(matches!(error, Error::Unrepairable { .. }), "{error}"),
        }
    });
}

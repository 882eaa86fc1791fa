//! Decisions survive every kind of restart.

use super::{DATA, config, create, run_process, start, topic_names};
use crate::{Config, Service};
use async_trait::async_trait;
use millstream_metadata::{Image, configs, producer_ids};
use millstream_runtime::{Clock, Disk, Runtime, SimDisk};
use millstream_types::{BrokerId, LeaderEpoch, TimestampMs};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// State that must survive a restart: everything except epochs, which each start increases.
fn durable_state(image: &Image) -> (Vec<String>, i64, Vec<Vec<BrokerId>>) {
    let replicas = image
        .topics()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| partition.replicas.clone())
        })
        .collect();
    (topic_names(image), image.next_producer_id().0, replicas)
}

#[test]
fn a_first_start_forms_a_cluster_and_leads_it_at_once() {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let before = runtime.clock.elapsed();
        let handle = start(&runtime).await;
        let image = handle.image();
        assert_eq!(image.cluster_id(), Some(handle.cluster_id()));
        assert_eq!(handle.controller(), Some(BrokerId(1)));
        assert_eq!(
            image
                .broker(BrokerId(1))
                .map(|broker| (broker.fenced, Some(broker.epoch))),
            Some((false, handle.broker_epoch()))
        );
        assert_eq!(image.controller_epoch().0, 1);
        let took = runtime.clock.elapsed() - before;
        assert!(
            took.as_millis() < 500,
            "an election timeout was waited for: {took:?}"
        );
    });
}

#[test]
fn only_a_failure_of_the_machine_loses_writes() {
    let disk = Arc::new(SimDisk::new());
    // Boot id, whether the node stops cleanly, and whether the start finds lost writes.
    let starts = [
        ("a", false, false),
        ("a", false, false),
        ("b", true, true),
        ("c", false, false),
        ("d", false, true),
    ];
    for (number, (boot, stops, expected)) in (0..).zip(starts) {
        run_process(number, &disk, async |runtime| {
            let settings = Config {
                boot_id: Some(boot.to_owned()),
                ..config(DATA)
            };
            let handle = Service::start(&runtime, settings).await.unwrap();
            assert_eq!(handle.shared().lost_writes, expected, "start {number}");
            if stops {
                handle.stop().await.unwrap();
            }
        });
    }
}

#[test]
fn lost_writes_are_remembered_until_the_registration() {
    let disk = Arc::new(SimDisk::new());
    let settings = |boot: &str| Config {
        boot_id: Some(boot.to_owned()),
        ..config(DATA)
    };
    run_process(1, &disk, async |runtime| {
        drop(Service::start(&runtime, settings("a")).await.unwrap())
    });
    run_process(2, &disk, async |runtime| {
        drop(Service::open(&runtime, settings("b")).await.unwrap())
    });
    assert!(run_process(3, &disk, async |runtime| Service::start(
        &runtime,
        settings("b")
    )
    .await
    .unwrap()
    .shared()
    .lost_writes));
}

/// A clock that counts its timers.
struct CountingClock(Arc<dyn Clock>, AtomicUsize);

#[async_trait]
impl Clock for CountingClock {
    fn now(&self) -> TimestampMs {
        self.0.now()
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.sleep(duration).await;
    }
}

#[test]
fn an_idle_node_without_others_has_no_timers() {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let clock = Arc::new(CountingClock(runtime.clock.clone(), AtomicUsize::new(0)));
        let handle = start(&Runtime {
            clock: clock.clone(),
            ..runtime.clone()
        })
        .await;
        runtime.clock.sleep(Duration::from_secs(10)).await;
        let before = clock.1.load(Ordering::Relaxed);
        runtime.clock.sleep(Duration::from_secs(3_600)).await;
        assert_eq!(clock.1.load(Ordering::Relaxed), before);
        create(&handle, "after", 1).await.unwrap();
    });
}

#[test]
fn a_stop_and_a_start_keep_everything() {
    let disk = Arc::new(SimDisk::new());
    let before = run_process(1, &disk, async |runtime| {
        let handle = start(&runtime).await;
        create(&handle, "flights", 1).await.unwrap();
        let broker = handle.node_id();
        let epoch = handle.broker_epoch().unwrap();
        let block = handle
            .decide(|image| producer_ids::allocate_block(image, broker, epoch))
            .await
            .unwrap();
        assert_eq!(block, 0..1000);
        handle.stop().await.unwrap();
        handle.image()
    });
    run_process(2, &disk, async |runtime| {
        let handle = start(&runtime).await;
        let image = handle.image();
        assert_eq!(durable_state(&image), durable_state(&before));
        assert_eq!(handle.cluster_id(), before.cluster_id().unwrap());
        assert!(image.controller_epoch() > before.controller_epoch());
        assert!(handle.broker_epoch().unwrap() > before.last_broker_epoch());
    });
}

#[test]
fn a_restart_bumps_the_leader_epoch() {
    let disk = Arc::new(SimDisk::new());
    let epoch = |image: &Image| image.topic_named("flights").unwrap().partitions[0].leader_epoch;
    run_process(1, &disk, async |runtime| {
        let handle = start(&runtime).await;
        create(&handle, "flights", 1).await.unwrap();
        assert_eq!(epoch(&handle.image()), LeaderEpoch(0));
    });
    run_process(2, &disk, async |runtime| {
        let handle = start(&runtime).await;
        assert_eq!(epoch(&handle.image()), LeaderEpoch(2));
        assert_eq!(
            handle.image().topic_named("flights").unwrap().partitions[0].leader,
            BrokerId(1)
        );
    });
}

#[test]
fn a_fenced_broker_leads_after_its_request() {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let handle = Service::start(
            &runtime,
            Config {
                unfence: crate::Unfence::OnRequest,
                ..config(DATA)
            },
        )
        .await
        .unwrap();
        assert!(handle.image().broker(BrokerId(1)).unwrap().fenced);
        assert!(
            create(&handle, "early", 1).await.is_err(),
            "every broker is fenced"
        );
        assert!(!handle.heartbeat(false).await.unwrap());
        create(&handle, "late", 2).await.unwrap();
        assert!(handle.heartbeat(true).await.unwrap());
        assert_eq!(
            handle.image().topic_named("late").unwrap().partitions[0].leader,
            BrokerId::NONE
        );
    });
}

#[test]
fn a_restart_from_a_snapshot_keeps_state_and_deletes_old_files() {
    let disk = Arc::new(SimDisk::new());
    let small = || Config {
        snapshot_entries: 50,
        kept_entries: 10,
        segment_bytes_max: 8 << 10,
        ..config(DATA)
    };
    for round in 0..4u64 {
        let before = run_process(round, &disk, async |runtime| {
            let handle = Service::start(&runtime, small()).await.unwrap();
            for number in 0..100 {
                create(
                    &handle,
                    &format!("topic-{round}-{number}"),
                    u128::from(round) << 64 | number,
                )
                .await
                .unwrap();
            }
            // The log is purged in the background after the last decision.
            runtime.clock.sleep(std::time::Duration::from_secs(5)).await;
            handle.image()
        });
        run_process(100 + round, &disk, async |runtime| {
            let handle = Service::start(&runtime, small()).await.unwrap();
            assert_eq!(durable_state(&handle.image()), durable_state(&before));
            assert_eq!(
                handle.image().topic_count(),
                100 * (usize::try_from(round).unwrap() + 1)
            );
        });
    }
    let names: Vec<String> = disk
        .files()
        .into_iter()
        .map(|(path, _)| path.display().to_string())
        .collect();
    assert_eq!(
        names
            .iter()
            .filter(|name| name.ends_with(".snapshot"))
            .count(),
        1,
        "{names:?}"
    );
    assert!(
        !names
            .iter()
            .any(|name| name.ends_with("00000000000000000001.log")),
        "the first file should have been purged: {names:?}"
    );
}

#[test]
fn a_power_cut_keeps_everything_acknowledged() {
    for seed in 0..100u64 {
        let disk = Arc::new(SimDisk::new());
        let mut acknowledged: Vec<String> = Vec::new();
        for round in 0..3u64 {
            let settings = Config {
                snapshot_entries: 20,
                kept_entries: 4,
                segment_bytes_max: 4 << 10,
                ..config(DATA)
            };
            let wave = run_process(seed * 10 + round, &disk, async |runtime| {
                let handle = Service::start(&runtime, settings)
                    .await
                    .unwrap_or_else(|error| panic!("seed {seed} round {round}: {error}"));
                let image = handle.image();
                let missing: Vec<_> = acknowledged
                    .iter()
                    .filter(|name| image.topic_named(name).is_none())
                    .collect();
                assert!(
                    missing.is_empty(),
                    "seed {seed} round {round} lost {missing:?}"
                );
                // Runs many decisions at once, so that the power failure interrupts some of them.
                let wave: Vec<_> = (0..30u64)
                    .map(|number| {
                        (
                            format!("t-{round}-{number}"),
                            u128::from(round * 1000 + number),
                        )
                    })
                    .collect();
                let mut running: futures::stream::FuturesUnordered<_> = wave
                    .into_iter()
                    .map(|(name, id)| {
                        let handle = handle.clone();
                        async move { create(&handle, &name, id).await.map(|_| name) }
                    })
                    .collect();
                let mut done = Vec::new();
                for _ in 0..runtime.random.below(31) {
                    if let Some(name) = futures::StreamExt::next(&mut running).await {
                        done.push(name.unwrap());
                    }
                }
                done
            });
            acknowledged.extend(wave);
            let random = millstream_runtime::SeededRandom::new(seed ^ (round << 32));
            disk.crash(|bytes| millstream_runtime::Random::below(&random, bytes + 1));
        }
    }
}

#[test]
fn a_seed_gives_the_same_files_again() {
    let run = || {
        let disk = Arc::new(SimDisk::new());
        run_process(7, &disk, async |runtime| {
            let handle = start(&runtime).await;
            for number in 0..20 {
                create(&handle, &format!("topic-{number}"), number)
                    .await
                    .unwrap();
            }
            handle.stop().await.unwrap();
        });
        run_process(8, &disk, async |_| {
            let mut contents = Vec::new();
            for (path, _) in disk.files() {
                contents.push((path.clone(), disk.read(&path).await.unwrap()));
            }
            contents
        })
    };
    assert_eq!(run(), run());
}

#[tokio::test]
async fn the_real_disk_keeps_everything_too() {
    let folder = tempfile::tempdir().unwrap();
    for round in 0..3u128 {
        let runtime = Runtime::real();
        let handle = Service::start(&runtime, config(folder.path()))
            .await
            .unwrap();
        assert_eq!(
            handle.image().topic_count(),
            usize::try_from(round).unwrap()
        );
        create(&handle, &format!("topic-{round}"), round)
            .await
            .unwrap();
        handle.stop().await.unwrap();
    }
    let meta = std::fs::read_to_string(folder.path().join("meta.properties")).unwrap();
    assert!(meta.starts_with("version=1\ncluster.id="), "{meta}");
    assert!(Path::new(&folder.path().join("metadata/quorum-state")).exists());
}

#[test]
fn options_survive_with_their_parsed_form() {
    let disk = Arc::new(SimDisk::new());
    let alter = |resource: configs::Resource, name: &str, value: &str| {
        let change = configs::Alter {
            name: name.into(),
            operation: configs::Operation::Set(value.into()),
        };
        move |image: &Image| {
            configs::incremental_alter(image, &resource, std::slice::from_ref(&change), false)
        }
    };
    run_process(1, &disk, async |runtime| {
        let handle = start(&runtime).await;
        create(&handle, "flights", 1).await.unwrap();
        let topic = configs::Resource::Topic(millstream_metadata::topics::TopicRef::Name(
            "flights".into(),
        ));
        handle
            .decide(alter(topic, "retention.ms", "5000"))
            .await
            .unwrap();
        handle
            .decide(alter(
                configs::Resource::Broker(None),
                "log.segment.bytes",
                "4096",
            ))
            .await
            .unwrap();
    });
    run_process(2, &disk, async |runtime| {
        let image = start(&runtime).await.image();
        let config = &image.topic_named("flights").unwrap().config;
        assert_eq!((config.retention_ms, config.segment_bytes), (5000, 4096));
    });
}

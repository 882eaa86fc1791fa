//! The order of a shortage, as a table of cases and from seeds.

use super::*;
use crate::{Random, SeededRandom, SimClock};
use MemoryUse::{Cache, Function, Query, QueryFunction, View};
use futures::FutureExt;
use futures::future::join_all;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::{Instant, sleep, timeout};

const MIB: usize = 1 << 20;
/// Its pool has 320 MiB, of which deployments may hold 240.
const SIZE: MemorySize = MemorySize(512 * MIB);

/// A lease with its holder, which frees it a moment after it has given way.
struct Work {
    lease: Arc<Lease>,
    stop: Mutex<Option<Shortage>>,
    declines: AtomicBool,
    measured_bytes: Mutex<Option<usize>>,
}

impl Work {
    fn new(memory: &Memory, purpose: MemoryUse, name: &str) -> Arc<Self> {
        let work = Arc::new(Self {
            lease: Arc::new(memory.lease(purpose, name)),
            stop: Mutex::default(),
            declines: false.into(),
            measured_bytes: Mutex::default(),
        });
        work.lease.set_holder(Arc::<Self>::downgrade(&work));
        work
    }

    fn stop(&self) -> Option<Shortage> {
        self.stop.lock().clone()
    }
}

impl Holder for Work {
    fn give_way(&self, shortage: &Shortage) -> bool {
        if self.declines.load(Ordering::Relaxed) {
            return false;
        }
        *self.stop.lock() = Some(shortage.clone());
        let lease = Arc::downgrade(&self.lease);
        #[allow(clippy::disallowed_methods, reason = "the test's runtime owns it")]
        tokio::spawn(async move {
            sleep(Duration::from_millis(10)).await;
            if let Some(lease) = lease.upgrade() {
                lease.resize(0);
            }
        });
        true
    }

    fn measured_bytes(&self) -> Option<usize> {
        *self.measured_bytes.lock()
    }
}

fn pool() -> Memory {
    Memory::new(SIZE, Arc::new(SimClock::new()))
}

/// Creates leases, oldest first, from words such as `q1:50`. The first letter is the use, and the
/// number is the size in MiB. A lease with `z` is at rest, one with `!` never gives way, and one
/// with `o` is made old.
fn fill<'a>(memory: &Memory, words: &'a str) -> Vec<(&'a str, Arc<Work>)> {
    let lease = |word: &'a str| {
        let (name, size) = word.split_once(':').unwrap();
        let purposes = [
            ('q', Query),
            ('v', View),
            ('f', Function),
            ('g', QueryFunction),
            ('c', Cache),
        ];
        let purpose = purposes.iter().find(|one| name.starts_with(one.0));
        let work = Work::new(memory, purpose.unwrap().1, name);
        let mebibytes: usize = size.trim_end_matches(['z', '!', 'o']).parse().unwrap();
        work.lease.try_grow(mebibytes * MIB).unwrap();
        work.lease.set_at_rest(size.contains('z'));
        if size.contains('o') {
            work.lease.make_old();
        }
        work.declines.store(size.contains('!'), Ordering::Relaxed);
        (name, work)
    };
    words.split(' ').map(lease).collect()
}

fn stopped(works: &[(&str, Arc<Work>)]) -> String {
    let stopped = works.iter().filter(|(_, work)| work.stop().is_some());
    Vec::from_iter(stopped.map(|(name, _)| *name)).join(" ")
}

#[test]
fn shares_and_limits_follow_the_size() {
    for (size, expected) in [
        (128, [80, 64, 4, 4]),
        (512, [320, 64, 16, 8]),
        (1024, [640, 128, 32, 16]),
        (4096, [2944, 512, 128, 64]),
        (65_536, [56_704, 1024, 256, 64]),
    ] {
        let size = MemorySize(size * MIB);
        let found = [
            size.pool_bytes(),
            size.query_bytes(),
            size.function_state_bytes(),
            size.scale(64 * MIB),
        ];
        assert_eq!(found.map(|bytes| bytes / MIB), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortage_takes_its_steps_in_order() {
    for (leases, asker, mebibytes, victims, outcome) in [
        ("c:100z q1:100", "q1", 120, "", "granted"),
        (
            "q1:100 c:50z q0:50z f:50z q2:70",
            "q1",
            60,
            "c q0",
            "granted",
        ),
        ("c1:100z c2:100z c3:100z", "c1", 50, "c2", "granted"),
        ("q1:100 c:100z! q0:100z", "q1", 50, "q0", "granted"),
        ("q1:100 c:20z q2:100 q3:100", "q1", 50, "c q3", "granted"),
        ("q1:100 q2:100 q3:100", "q1", 150, "q2 q3", "granted"),
        ("q1:100 q2:100 q3:100", "q3", 50, "q3", "stopped"),
        ("q1:100 q2:100 q3:100o", "q1", 50, "q2", "granted"),
        ("q1:150 q2:150o", "q1", 50, "q1", "stopped"),
        ("q1:200 q2:100 q3:10", "q2", 50, "q2", "stopped"),
        ("q1:100 q2:100! q3:100!", "q1", 50, "", "gave up"),
        // A query never makes a deployment give way, and stops no query in vain.
        ("v:200 q1:100 q2:10", "q1", 50, "", "gave up"),
        ("q1:100 q2:100", "q2", 250, "", "refused"),
        ("v:230 q1:50 g:5", "g", 30, "", "granted"),
        ("v:230 q1:50 g:5", "g", 50, "", "gave up"),
        ("v:200 q1:50 q2:50 g:5", "g", 50, "q2", "granted"),
        // Clients that follow changes cannot take the deployments' share.
        ("c1:100 c2:100 q:100 v:10", "v", 150, "c2 q", "granted"),
        ("q1:200 v:100 c:0", "c", 50, "", "gave up"),
        ("q1:300 v:10", "v", 50, "q1", "granted"),
        ("q1:100! v1:150 v2:50 v3:10", "v3", 20, "v1", "granted"),
        // Queries and caches do not make room in the deployments' share.
        ("q1:50 c:20z v1:200 v2:30", "v2", 20, "v1", "granted"),
        ("v1:200 f:30z v2:10", "v2", 20, "f", "granted"),
        ("f:60 v1:100 f:60 v2:10", "v2", 20, "f f", "granted"),
        ("v1:200 v2:30", "v1", 20, "v1", "stopped"),
        ("v1:130! v2:100 v3:10", "v3", 20, "v2", "granted"),
        ("v1:100 v2:100 v3:0", "v3", 101, "", "gave up"),
    ] {
        let works = fill(&pool(), leases);
        let (_, work) = works.iter().find(|(name, _)| *name == asker).unwrap();
        let start = Instant::now();
        let found = match work.lease.grow(mebibytes * MIB).await {
            Ok(()) => "granted",
            Err(shortage) if shortage.is_stop() => "stopped",
            Err(_) if start.elapsed() == MEMORY_WAIT_MAX => "gave up",
            Err(_) => "refused",
        };
        let found = (stopped(&works), found);
        assert_eq!(found, (victims.to_owned(), outcome), "{leases}: {asker}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_outgrows_its_share_shrinks_the_pool() {
    // The log's share is 128 MiB.
    for (base, victims) in [
        (128, ""),
        (160, "c"),
        (220, "c q2"),
        (300, "c q2 v1"),
        (2000, "c q2 v1"),
    ] {
        let memory = pool();
        let works = fill(&memory, "c:50z q1:50 q2:50 v1:100 v2:50");
        memory.record_node_bytes((base + 300) * MIB);
        assert_eq!(stopped(&works), victims, "{base}");
        assert_eq!(memory.usage().base_bytes, base * MIB);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_counts_as_the_larger_of_its_lease_and_its_size() {
    let memory = pool();
    let works = fill(&memory, "q:10 v:20 f:30 c:40z");
    for (measured, counted) in [(5, 10), (200, 200)] {
        *works[0].1.measured_bytes.lock() = Some(measured * MIB);
        works[0].1.lease.resize(10 * MIB);
        let usage = memory.usage();
        let by_use = usage.by_use().map(|(_, bytes)| bytes / MIB);
        assert_eq!(by_use, [0, counted, 20, 30, 40]);
        assert_eq!(usage.available_bytes / MIB, 270 - counted);
    }
    let error = works[1].1.lease.try_grow(100 * MIB).unwrap_err();
    let error = error.to_string();
    let holders = "holders are q (200 MiB), c (40 MiB), f (30 MiB);";
    assert!(error.contains(holders), "{error}");
    assert!(Shortage::is_cause_of(&error));
    assert_eq!(stopped(&works), "c", "only what rests gives way to a try");
}

#[tokio::test(start_paused = true)]
async fn a_new_worker_does_not_count_the_memory_of_its_parent() {
    let memory = pool();
    let works = fill(&memory, "v:4");
    let work = &works[0].1;
    *work.measured_bytes.lock() = Some(19 * MIB);
    work.lease.set_holder(Arc::<Work>::downgrade(work));
    memory.record_node_bytes(19 * MIB);
    let by_use = memory.usage().by_use().map(|(_, bytes)| bytes / MIB);
    assert_eq!(by_use, [19, 0, 4, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn queries_wait_for_room_and_for_the_end_of_another() {
    let memory = pool();
    let works = fill(&memory, "q1:100 q2:100 q3:118");
    assert!(memory.room_for_query().now_or_never().is_none());
    let stop = works[2].1.lease.grow(10 * MIB).await.unwrap_err();
    let mut works = works.into_iter();
    drop(works.next_back());
    memory.room_for_query().await;
    let mut restart = std::pin::pin!(memory.room_to_restart(&stop));
    assert!(restart.as_mut().now_or_never().is_none());
    works.as_slice()[0].1.lease.set_at_rest(true);
    assert!(restart.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_shrinks_much_asks_for_a_trim() {
    let memory = pool();
    let lease = memory.lease(Function, "compilation");
    for (mebibytes, is_trimmed) in [(200, false), (190, false), (20, true)] {
        lease.resize(mebibytes * MIB);
        let wakes = memory.0.evicted.notified().now_or_never().is_some();
        assert_eq!(wakes, is_trimmed, "{mebibytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_keeps_nobody_waiting() {
    let works = fill(&pool(), "q1:100 v:200! q2:0");
    assert!(works[0].1.lease.grow(50 * MIB).now_or_never().is_none());
    works[2].1.lease.try_grow(20 * MIB).unwrap();
}

/// Grows a lease in steps, and checks the limits after each one.
async fn grow_to(
    memory: &Memory,
    work: &Work,
    bytes: usize,
    random: &SeededRandom,
) -> Result<(), Shortage> {
    while work.lease.bytes() < bytes {
        sleep(Duration::from_millis(random.next_u64() % 100)).await;
        work.stop().map_or(Ok(()), Err)?;
        let step = (bytes - work.lease.bytes()).min(bytes / 5 + 1);
        let answer = timeout(MEMORY_WAIT_MAX, work.lease.grow(step)).await;
        answer.expect("every asker gets an answer")?;
        let usage = memory.usage();
        let all: usize = usage.by_use().iter().map(|(_, bytes)| bytes).sum();
        assert!(all <= SIZE.pool_bytes(), "{usage:?}");
        assert!(usage.views_bytes + usage.functions_bytes <= SIZE.deployments_bytes());
    }
    work.stop().map_or(Ok(()), Err)
}

fn draw_bytes(random: &SeededRandom, mebibytes_max: u64) -> usize {
    usize::try_from(random.next_u64() % mebibytes_max + 1).unwrap() * MIB
}

#[tokio::test(start_paused = true)]
async fn queries_that_fit_alone_all_finish_and_the_oldest_never_stops() {
    let mut restarts = 0;
    for seed in 0..100 {
        let memory = pool();
        let random = SeededRandom::new(seed);
        let others = fill(&memory, "v:100 c:50z f:50z");
        let running = Mutex::new(Vec::new());
        let query = async |id: usize| {
            let bytes = draw_bytes(&random, 220);
            memory.room_for_query().await;
            let mut restarts = 0;
            loop {
                let work = Work::new(&memory, Query, "query");
                let is_oldest = running.lock().is_empty();
                running.lock().push(id);
                let outcome = grow_to(&memory, &work, bytes, &random).await;
                running.lock().retain(|other| *other != id);
                drop(work);
                let Err(stop) = outcome else { return restarts };
                assert!(stop.is_stop() && !is_oldest, "seed {seed}: {stop}");
                restarts += 1;
                memory.room_to_restart(&stop).await;
            }
        };
        let all = timeout(Duration::from_secs(60), join_all((0..8).map(query))).await;
        restarts += all.expect("no deadlock").iter().sum::<usize>();
        assert!(others[0].1.stop().is_none(), "seed {seed}");
    }
    assert!(restarts > 100, "{restarts}");
}

#[tokio::test(start_paused = true)]
async fn mixed_work_stays_within_the_pool_and_gets_answers() {
    for seed in 0..40 {
        let memory = pool();
        let random = SeededRandom::new(seed);
        let client = async |id: usize| {
            let purpose = [Query, View, Function, Cache][id % 4];
            for _ in 0..5 {
                let work = Work::new(&memory, purpose, &format!("{}", id % 8));
                let declines = random.next_u64().is_multiple_of(4);
                work.declines.store(declines, Ordering::Relaxed);
                let bytes = draw_bytes(&random, 200);
                if grow_to(&memory, &work, bytes, &random).await.is_ok() {
                    work.lease.set_at_rest(purpose != View);
                    sleep(Duration::from_millis(random.next_u64() % 8000)).await;
                }
            }
        };
        join_all((0..12).map(client)).await;
        assert_eq!(memory.usage().available_bytes, SIZE.pool_bytes());
    }
}

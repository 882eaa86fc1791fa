//! Random histories: brokers are killed, links are cut and leaders change while producers write. No
//! acknowledged record may be lost, an idempotent producer that retries must not write twice, and
//! all replicas must end with the same log.

use super::cluster::{A, B, C, Cluster, T, U, content};
use super::values;
use crate::node::{batch, sequenced};
use millstream_partition::{AppendOptions, Error, Origin};
use millstream_replica::Acks;
use millstream_runtime::{Random, SeededRandom};
use millstream_types::BrokerId;
use std::collections::BTreeMap;
use std::time::Duration;

const BROKERS: [BrokerId; 3] = [A, B, C];
const STEPS: u64 = 80;

struct History {
    seed: u64,
    random: SeededRandom,
    cluster: Cluster,
    /// Acknowledged values by offset.
    acknowledged: BTreeMap<i64, String>,
    written: u64,
    /// Next sequence number of the idempotent producer, which writes to the other topic.
    sequence: i32,
}

impl History {
    fn draw(&self) -> BrokerId {
        BROKERS[usize::try_from(self.random.below(3)).unwrap()]
    }

    async fn append(&mut self) {
        let Some(leader) = self.cluster.leader(T) else {
            return;
        };
        self.written += 1;
        let value = self.written.to_string();
        let acks = if self.random.below(4) == 0 {
            Acks::Leader
        } else {
            Acks::All
        };
        match self.cluster.append(leader, batch(&[&value]), acks).await {
            Ok(appended) if acks == Acks::All => {
                drop(self.acknowledged.insert(appended.base_offset.0, value))
            }
            // A failed append may still be in the log.
            Ok(_) | Err(_) => {}
        }
    }

    /// Sends the next record, or the last one again if its outcome is unknown.
    async fn send(&mut self) {
        let Some(leader) = self.cluster.leader(U) else {
            return;
        };
        let Ok(replica) = self.cluster.partitions(leader).get(U) else {
            return;
        };
        let value = self.sequence.to_string();
        let options = AppendOptions {
            timeout: Duration::from_millis(500),
            ..AppendOptions::new(Origin::Client)
        };
        match replica
            .append(vec![sequenced(9, 0, self.sequence, &[&value])], options)
            .await
        {
            Ok(_) => self.sequence += 1,
            Err(error @ Error::Producer { .. }) => {
                panic!("seed {}: record {value}: {error}", self.seed)
            }
            Err(_) => {}
        }
    }

    async fn step(&mut self) {
        let broker = self.draw();
        match self.random.below(30) {
            0..10 => self.append().await,
            10..20 => self.send().await,
            20 => self.cluster.cut(broker, self.draw()),
            21..25 => self.cluster.heal(),
            25..27 if self.cluster.is_running(broker) => {
                self.cluster.kill(broker).await;
                [T, U]
                    .into_iter()
                    .for_each(|id| self.cluster.fence(id, broker));
            }
            25..29 if !self.cluster.is_running(broker) => self.start(broker).await,
            _ => [T, U]
                .into_iter()
                .for_each(|id| self.cluster.prefer(id, broker)),
        }
    }

    async fn start(&mut self, broker: BrokerId) {
        self.cluster.run(broker).await;
        [T, U]
            .into_iter()
            .for_each(|id| self.cluster.unfence(id, broker));
    }

    async fn check(mut self) {
        self.cluster.heal();
        for broker in BROKERS {
            if !self.cluster.is_running(broker) {
                self.start(broker).await;
            }
        }
        self.cluster.equal(U).await;
        let sent = values(&content(&self.cluster.on(A, U)).await);
        let expected: Vec<String> = (0..sent.len())
            .map(|sequence| sequence.to_string())
            .collect();
        assert_eq!(sent, expected, "seed {}", self.seed);
        assert!(
            sent.len() >= usize::try_from(self.sequence).unwrap(),
            "seed {}",
            self.seed
        );
        self.cluster.equal(T).await;
        let all = values(&content(&self.cluster.on(A, T)).await);
        for (offset, value) in &self.acknowledged {
            assert_eq!(
                all.get(usize::try_from(*offset).unwrap()),
                Some(value),
                "seed {}: offset {offset}",
                self.seed
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_records_survive_kills_cut_links_and_changes_of_the_leader() {
    let mut acknowledged = 0;
    let seeds = millstream_testing::seeds(4);
    for seed in seeds.iter() {
        let cluster = Cluster::start(
            &BROKERS,
            &[("segment.bytes", "2000"), ("min.insync.replicas", "1")],
        )
        .await;
        let random = SeededRandom::new(seed);
        let mut history = History {
            seed,
            random,
            cluster,
            acknowledged: BTreeMap::new(),
            written: 0,
            sequence: 0,
        };
        for _ in 0..STEPS {
            history.step().await;
            // Virtual time, in which the brokers notice some of what has happened.
            tokio::time::sleep(Duration::from_millis(history.random.below(200))).await;
        }
        acknowledged += history.acknowledged.len();
        history.check().await;
    }
    let Some(histories) = seeds.count() else {
        return;
    };
    assert!(
        acknowledged > 8 * usize::try_from(histories).unwrap(),
        "only {acknowledged} records were acknowledged"
    );
}

//! Four client families, a share group and a pipeline of deployments work while nodes are killed,
//! paused and cut off. Their histories must be clean.
//!
//! The first round hits the controller with each fault until the others have taken over.
//! `MILLSTREAM_SCALE` adds rounds with random victims and durations.

mod lasting;

use crate::cluster::PATIENCE;
use crate::cluster::history::{History, PARTITIONS};
use crate::cluster::hosts::{CLIENTS, Hosts, address};
use crate::cluster::pipeline::{Pipeline, Receiver, distinct_ids};
use crate::cluster::workload::{Workload, check_histories, until_progress};
use millstream_e2e::{Family, Interactive, Node, binary, eventually, run_program};
use serde_json::Value;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::process::Command;
use std::time::Duration;

pub const FAMILIES: [(Family, &str); 4] = [
    (Family::Java, "java"),
    (Family::Librdkafka, "librdkafka"),
    (Family::FranzGo, "franz-go"),
    (Family::KafkaPython, "kafka-python"),
];
/// Pause between two rounds of a producer.
pub const PAUSE_MS: &str = "200";

#[derive(Debug)]
enum Fault {
    Kill(Vec<usize>),
    Pause(usize),
    /// Loss of all packets from the first host of each pair to the second.
    Cut(Vec<(usize, usize)>),
    /// Loss of all packets to the cluster port of a host. Its own calls still work.
    Firewall(usize),
}

impl Fault {
    /// Variant 0 of each kind takes exactly the victim out of the cluster.
    fn new(kind: u64, victim: usize, variant: u64) -> Self {
        let next = (victim + 1) % 3;
        let last = (victim + 2) % 3;
        let from = |hosts: &[usize]| {
            Self::Cut(
                hosts
                    .iter()
                    .flat_map(|to| [(victim, *to), (*to, victim)])
                    .collect(),
            )
        };
        match (kind, variant) {
            (0, 1) => Self::Kill(vec![victim, next]),
            (0, 2) => Self::Kill(vec![victim, next, last]),
            (0, _) => Self::Kill(vec![victim]),
            (1, _) => Self::Pause(victim),
            (_, 1 | 2) => from(&[next]),
            (_, 3 | 4) => from(&[next, last, CLIENTS]),
            (_, 5) => Self::Cut(vec![(next, victim), (last, victim)]),
            _ => from(&[next, last]),
        }
    }
}

struct Testbed {
    workloads: Vec<Workload>,
    nodes: Vec<Node>,
    hosts: Hosts,
}

#[test]
fn histories_of_four_client_families_are_clean() {
    let seed = millstream_testing::seed(1);
    let mut testbed = Testbed::start(&FAMILIES);
    let receiver = Receiver::start(testbed.hosts.command(CLIENTS, "env"), &address(CLIENTS));
    let pipeline = Pipeline::start(&|| testbed.cli(0), receiver);
    let member = testbed.start_share_member();
    for step in 0..3 * millstream_testing::scale() {
        let draw = |what: &str, bound| {
            BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step, what)) % bound
        };
        let controller = testbed.until_recovered();
        pipeline.until_progress(&|| testbed.cli(controller));
        if step < 3 {
            testbed.inject(&Fault::new(step, controller, 0), |testbed| {
                testbed.until_replaced(controller)
            });
        } else {
            let victim = (controller + [0, 0, 0, 1, 2][draw("victim", 5) as usize]) % 3;
            let duration = Duration::from_millis(draw("duration", 6_000));
            eprintln!(
                "step {step}: the controller is host {controller}, the fault lasts {duration:?}"
            );
            testbed.inject(&Fault::new(step % 3, victim, draw("variant", 8)), |_| {
                std::thread::sleep(duration)
            });
        }
    }
    testbed.until_recovered();
    let reader = testbed.hosts.command(CLIENTS, "env");
    check_histories(&mut testbed.workloads, reader, &addresses(9092));
    testbed.check_replicas();
    let count = pipeline.check(&|| testbed.cli(0));
    eventually("the share group has got all orders", PATIENCE, || {
        let order =
            |record: &Value| serde_json::from_str(record["value"].as_str().unwrap()).unwrap();
        let orders: Vec<Value> = member.records().iter().map(order).collect();
        distinct_ids(&orders).into_iter().eq(0..count).then_some(())
    });
}

fn addresses(port: u16) -> String {
    [0, 1, 2]
        .map(|host| format!("{}:{port}", address(host)))
        .join(",")
}

/// All nodes get the same list and token, as on a container platform.
fn start_node(hosts: &Hosts, host: usize, token: &str) -> Node {
    let settings = [
        format!("listeners=PLAINTEXT://{}:9092", address(host)),
        format!("cluster.listener={}:9093", address(host)),
        format!("cluster.join={}", addresses(9093)),
        format!("cluster.join.token={token}"),
    ];
    let mut settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    settings.push("allow.unauthenticated.remote=true");
    settings.extend([
        "offsets.topic.num.partitions=4",
        "transaction.state.log.num.partitions=4",
    ]);
    let runner = hosts.command(host, "env");
    let words = std::iter::once(runner.get_program()).chain(runner.get_args());
    Node::start_with_runner(
        |_| {
            words
                .map(|word| word.to_str().unwrap().to_owned())
                .collect()
        },
        &settings,
    )
}

impl Testbed {
    fn start(families: &[(Family, &'static str)]) -> Self {
        let hosts = Hosts::create();
        let token = run_program(
            Command::new(binary()).args(["cluster", "join-token", "--new"]),
            "",
        );
        let nodes = std::thread::scope(|scope| {
            let hosts = &hosts;
            let token = token.trim();
            [0, 1, 2]
                .map(|host| scope.spawn(move || start_node(hosts, host, token)))
                .map(|node| node.join().unwrap())
        });
        let mut testbed = Self {
            workloads: Vec::new(),
            nodes: nodes.into(),
            hosts,
        };
        let controller = testbed.until_recovered();
        for &(family, topic) in families {
            run_program(
                testbed.cli(controller).args([
                    "topic",
                    "create",
                    topic,
                    "--partitions",
                    &PARTITIONS.to_string(),
                ]),
                "",
            );
            let program = family.history(
                testbed.hosts.command(CLIENTS, "env"),
                &[&addresses(9092), topic, PAUSE_MS],
            );
            testbed.workloads.push(Workload {
                topic,
                program,
                history: History::default(),
            });
        }
        testbed
    }

    fn start_share_member(&self) -> Interactive {
        let runner = self.hosts.command(CLIENTS, "env");
        let bootstrap = addresses(9092);
        let args = [
            bootstrap.as_str(),
            "orders",
            "workers",
            "explicit",
            "share.auto.offset.reset=earliest",
        ];
        let member = Interactive::with_runner(runner, "ShareMember", &args);
        eventually("the share group reads", PATIENCE, || member.records().pop());
        member
    }

    fn cli(&self, host: usize) -> Command {
        let mut command = self.hosts.command(host, binary().to_str().unwrap());
        command.env("MILLSTREAM_HTTP", &self.nodes[host].http);
        command
    }

    /// Returns the host of the controller and the rows of `cluster status`.
    fn status(&self, asked: usize) -> Option<(usize, Vec<Value>)> {
        let output = self
            .cli(asked)
            .args(["cluster", "status", "-o", "json"])
            .output()
            .unwrap();
        let rows = crate::cluster::json_lines(&String::from_utf8(output.stdout).unwrap());
        let controller = rows.iter().find(|row| row["controller"] == true)?;
        Some((
            self.nodes
                .iter()
                .position(|node| controller["address"] == node.kafka.as_str())?,
            rows,
        ))
    }

    fn inject(&mut self, fault: &Fault, meanwhile: impl FnOnce(&mut Self)) {
        eprintln!("{fault:?}");
        for workload in &mut self.workloads {
            workload.observe();
            workload.history.is_outage = matches!(fault, Fault::Kill(victims) if victims.len() > 1);
        }
        match fault {
            Fault::Kill(victims) => {
                victims.iter().for_each(|victim| self.nodes[*victim].kill());
                meanwhile(self);
                // A start waits for a majority.
                std::thread::scope(|scope| {
                    for (_, node) in self
                        .nodes
                        .iter_mut()
                        .enumerate()
                        .filter(|(host, _)| victims.contains(host))
                    {
                        scope.spawn(move || node.restart());
                    }
                });
            }
            Fault::Pause(victim) => {
                self.nodes[*victim].signal("STOP");
                meanwhile(self);
                self.nodes[*victim].signal("CONT");
            }
            Fault::Firewall(victim) => {
                self.hosts.block_port(*victim, 9093, true);
                meanwhile(self);
                self.hosts.block_port(*victim, 9093, false);
            }
            Fault::Cut(links) => {
                links
                    .iter()
                    .for_each(|(from, to)| self.hosts.cut(*from, *to));
                meanwhile(self);
                links
                    .iter()
                    .for_each(|(from, to)| self.hosts.heal(*from, *to));
            }
        }
    }

    fn until_replaced(&self, old: usize) {
        eventually("the other nodes take over", PATIENCE, || {
            let (_, rows) = self.status((old + 1) % 3)?;
            let address = self.nodes[old].kafka.as_str();
            rows.into_iter()
                .find(|row| row["address"] == address && row["fenced"] == true)
        });
    }

    /// Waits until every client has succeeded again and all replicas are in sync. Returns the host
    /// of the controller.
    fn until_recovered(&mut self) -> usize {
        until_progress(&mut self.workloads);
        eventually("three nodes are in sync and lead", PATIENCE, || {
            let (controller, rows) = self.status(0)?;
            let is_fine = |row: &&Value| {
                row["fenced"] == false
                    && row["out_of_sync"] == 0
                    && row["at_risk"] == ""
                    && (self.workloads.is_empty() || row["leaders"] != 0)
            };
            (rows.iter().filter(is_fine).count() == 3).then_some(controller)
        })
    }

    fn check_replicas(&self) {
        for Workload { topic, .. } in &self.workloads {
            for partition in 0..PARTITIONS {
                let segment = format!("{topic}-{partition}/{:020}.log", 0);
                let content =
                    |host: usize| std::fs::read(self.nodes[host].data().join(&segment)).unwrap();
                eventually(
                    &format!("all nodes have the same {segment}"),
                    PATIENCE,
                    || (content(0) == content(1) && content(1) == content(2)).then_some(()),
                );
            }
        }
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (host, log) in self.nodes.iter().map(Node::log).enumerate() {
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "log of host {host}:\n{}",
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
        for workload in &self.workloads {
            eprintln!(
                "progress of {}: {:?}",
                workload.topic,
                workload.history.progress()
            );
        }
    }
}

//! Operations that a kill interrupts, in addition to the load. Each round uses another one.

use millstream_e2e::{Family, Interactive, Node, binary};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Operation that is interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Only the load.
    Load,
    /// Startup after another kill.
    Start,
    /// Creation of a topic with many partitions.
    Topics,
    /// Deployment of a new generation of a function.
    Deploy,
    /// Offload of segments to the object store and deletion of the local copies.
    Offload,
    /// A group member that joins, reads and commits.
    Group,
}

pub const PHASES: [Phase; 6] = [
    Phase::Load,
    Phase::Start,
    Phase::Topics,
    Phase::Deploy,
    Phase::Offload,
    Phase::Group,
];

/// Topic that the group members read, and its number of records.
pub const GROUPED: &str = "grouped";
pub const GROUPED_RECORDS: u64 = 300;

/// Successful operations, whose results must survive all kills.
#[derive(Default)]
pub struct Acknowledged {
    topics: Vec<String>,
    deploys: u64,
    /// Partition and offset of the records that group members have received.
    seen: BTreeSet<(i64, i64)>,
    pub kills: BTreeMap<Phase, usize>,
}

/// Operation in progress while the node is killed.
pub enum InFlight {
    Nothing,
    Command(Phase, String, Child),
    Member(Interactive),
}

pub fn component() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests/filter/filter.wasm")
}

/// Starts the operation of `phase`.
pub fn begin(phase: Phase, round: u64, node: &Node, kafka: &str) -> InFlight {
    let command = |name: &str, args: &[&str]| {
        let mut command = Command::new(binary());
        command
            .args(args)
            .env("MILLSTREAM_HTTP", &node.http)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        InFlight::Command(phase, name.to_owned(), command.spawn().unwrap())
    };
    match phase {
        Phase::Load | Phase::Start => InFlight::Nothing,
        Phase::Topics => {
            let name = format!("made-{round}");
            command(&name, &["topic", "create", &name, "--partitions", "12"])
        }
        Phase::Deploy => {
            let component = component().display().to_string();
            command(
                "",
                &[
                    "function", "deploy", "filtered", &component, "--input", "input", "--to",
                    "filtered",
                ],
            )
        }
        Phase::Offload => command("", &["tier", "offload", "input", "--drop-local"]),
        Phase::Group => InFlight::Member(Family::FranzGo.group(kafka, GROUPED, "members")),
    }
}

impl Acknowledged {
    /// Waits for the end of the interrupted operation after the restart, and records its result.
    pub fn settle(&mut self, phase: Phase, in_flight: InFlight) {
        *self.kills.entry(phase).or_default() += 1;
        match in_flight {
            InFlight::Nothing => {}
            InFlight::Command(phase, name, mut child) => {
                let done = child.wait().unwrap().success();
                match phase {
                    Phase::Topics if done => self.topics.push(name),
                    Phase::Deploy if done => self.deploys += 1,
                    _ => {}
                }
            }
            InFlight::Member(member) => self.note(&member),
        }
    }

    fn note(&mut self, member: &Interactive) {
        let position = |record: &Value| {
            (
                record["partition"].as_i64().unwrap(),
                record["offset"].as_i64().unwrap(),
            )
        };
        self.seen.extend(member.records().iter().map(position));
    }

    /// Checks that acknowledged results still exist: created topics exist, function generations
    /// have only increased, and the group has read every record.
    pub fn check(&mut self, node: &Node, kafka: &str, timeout: Duration) {
        let rows = |args: &[&str]| -> Vec<Value> {
            node.ok(args)
                .lines()
                .map(|line| serde_json::from_str(line).unwrap())
                .collect()
        };
        let topics = rows(&["topic", "list", "-o", "json"]);
        for name in &self.topics {
            let found = topics.iter().find(|topic| topic["name"] == name.as_str());
            assert_eq!(
                found.map(|topic| topic["partitions"].clone()),
                Some(12.into()),
                "topic {name} was made"
            );
        }
        let functions = rows(&["function", "list", "-o", "json"]);
        let generation = functions
            .iter()
            .find(|row| row["name"] == "filtered")
            .unwrap()["generation"]
            .as_u64();
        assert!(
            generation.unwrap() > self.deploys,
            "{generation:?} after {} more deploys",
            self.deploys
        );
        let last = Family::FranzGo.group(kafka, GROUPED, "members");
        millstream_e2e::eventually("the group has read everything", timeout, || {
            self.note(&last);
            (self.seen.len() as u64 == GROUPED_RECORDS).then_some(())
        });
        last.leave();
    }
}

//! Faults of the network that last until Java and librdkafka clients with default settings, and a
//! pipeline, work again in every partition. The tests print that time, and `quorum`'s tests bound
//! the cluster's part of it on a simulated clock.

use super::{FAMILIES, Fault, Testbed, addresses};
use crate::cluster::PATIENCE;
use crate::cluster::history::{MODES, PARTITIONS};
use crate::cluster::hosts::{CLIENTS, address};
use crate::cluster::pipeline::{Pipeline, Receiver};
use crate::cluster::workload::check_histories;
use millstream_e2e::{Interactive, eventually, run_program};
use std::time::Instant;

#[derive(Debug, Clone, Copy)]
enum Case {
    ControllerBehindFirewall,
    FollowerBehindFirewall,
    FollowersApart,
    ControllerAlone,
    FollowerAlone,
    /// The controller dies while each cluster port has 300 silent connections.
    Strangers,
}

#[test]
fn clients_and_deployments_work_while_a_fault_lasts() {
    run(&[Case::FollowerBehindFirewall, Case::Strangers]);
}

#[test]
#[ignore = "takes minutes; the step all-faults runs it"]
fn clients_and_deployments_work_through_partial_cuts() {
    run(&[Case::ControllerBehindFirewall, Case::FollowersApart]);
}

#[test]
#[ignore = "takes minutes; the step all-faults runs it"]
fn clients_leave_a_node_that_is_alone() {
    run(&[Case::FollowerAlone, Case::ControllerAlone]);
}

fn run(cases: &[Case]) {
    let mut testbed = Testbed::start(&FAMILIES[..2]);
    let receiver = Receiver::start(testbed.hosts.command(CLIENTS, "env"), &address(CLIENTS));
    let pipeline = Pipeline::start(&|| testbed.cli(0), receiver);
    for case in cases {
        let controller = testbed.until_recovered();
        testbed.until_all_partitions_work();
        let [next, last] = [1, 2].map(|step| (controller + step) % 3);
        let (fault, healthy) = match case {
            Case::ControllerBehindFirewall => (Fault::Firewall(controller), last),
            Case::FollowerBehindFirewall => (Fault::Firewall(next), last),
            Case::FollowersApart => (Fault::Cut(vec![(next, last), (last, next)]), controller),
            Case::ControllerAlone => (Fault::new(2, controller, 0), last),
            Case::FollowerAlone => (Fault::new(2, next, 0), last),
            Case::Strangers => (Fault::Kill(vec![controller]), last),
        };
        let _strangers = matches!(case, Case::Strangers).then(|| testbed.start_strangers());
        let begun = Instant::now();
        testbed.inject(&fault, |testbed| {
            let fenced = testbed.until_one_is_fenced(healthy);
            eprintln!(
                "{case:?}: host {fenced} is fenced after {:?}",
                begun.elapsed()
            );
            testbed.until_all_partitions_work();
            eprintln!("{case:?}: the clients work after {:?}", begun.elapsed());
            pipeline.until_progress(&|| testbed.cli(healthy));
            eprintln!("{case:?}: the pipeline works after {:?}", begun.elapsed());
            match case {
                Case::ControllerBehindFirewall
                | Case::FollowerBehindFirewall
                | Case::FollowersApart => testbed.check_link_is_named(healthy, fenced),
                Case::ControllerAlone | Case::FollowerAlone | Case::Strangers => {}
            }
        });
    }
    testbed.until_recovered();
    let reader = testbed.hosts.command(CLIENTS, "env");
    check_histories(&mut testbed.workloads, reader, &addresses(9092));
    testbed.check_replicas();
    pipeline.check(&|| testbed.cli(0));
}

impl Testbed {
    fn start_strangers(&self) -> Interactive {
        let runner = self.hosts.command(CLIENTS, "env");
        let strangers = Interactive::with_runner(runner, "silent.py", &[&addresses(9093), "300"]);
        eventually("the strangers connect", PATIENCE, || strangers.seen().pop());
        strangers
    }

    fn until_one_is_fenced(&self, healthy: usize) -> usize {
        eventually("exactly one other node is fenced", PATIENCE, || {
            let (_, mut rows) = self.status(healthy)?;
            rows.retain(|row| row["fenced"] == true);
            let [row] = &rows[..] else { return None };
            (0..3)
                .find(|host| *host != healthy && row["address"] == self.nodes[*host].kafka.as_str())
        })
    }

    /// Waits until the consumers get further rounds of each producer from each partition.
    fn until_all_partitions_work(&mut self) {
        let before = Vec::from_iter(
            self.workloads
                .iter_mut()
                .map(|one| one.observe().rounds_read()),
        );
        for (workload, before) in self.workloads.iter_mut().zip(before) {
            let what = format!("{} gets beyond {before:?}", workload.topic);
            eventually(&what, PATIENCE, || {
                let mut now = workload.observe().rounds_read();
                // Some rounds can be from before the fault.
                now.retain(|key, round| *round > before.get(key).unwrap_or(&0) + 3);
                (now.len() == MODES.len() * PARTITIONS as usize).then_some(())
            });
        }
    }

    fn check_link_is_named(&self, healthy: usize, fenced: usize) {
        let link = format!("at {}:9093, although both run", address(fenced));
        for (host, expected) in [(healthy, link.as_str()), (fenced, "can't reach node")] {
            eventually(&format!("host {host} says {expected:?}"), PATIENCE, || {
                let output = self.cli(host).args(["cluster", "status"]).output().unwrap();
                let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
                (text.contains(expected) && !text.contains("start it, or remove it")).then_some(())
            });
        }
        for (host, expected) in [(healthy, "200"), (fenced, "503")] {
            let url = format!("http://{}/readyz", self.nodes[host].http);
            eventually(&format!("{url} gives {expected}"), PATIENCE, || {
                let mut curl = self.hosts.command(host, "curl");
                let answer = run_program(
                    curl.args(["-s", "--noproxy", "*", "-w", "%{http_code}", &url]),
                    "",
                );
                answer.ends_with(expected).then_some(())
            });
        }
    }
}

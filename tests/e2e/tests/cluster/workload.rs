//! Running workloads of real clients (`clients/README.md`).

use crate::cluster::PATIENCE;
use crate::cluster::history::{History, Log, position};
use millstream_e2e::{Interactive, clients_folder, eventually, run_program};
use std::path::Path;
use std::process::Command;

pub struct Workload {
    pub topic: &'static str,
    pub program: Interactive,
    pub history: History,
}

impl Workload {
    pub fn observe(&mut self) -> &History {
        self.program
            .take_seen()
            .iter()
            .for_each(|line| self.history.add(line));
        assert_eq!(self.history.violations.first(), None, "{}", self.topic);
        &self.history
    }
}

/// Waits until every client has succeeded again.
pub fn until_progress(workloads: &mut [Workload]) {
    let before: Vec<_> = workloads
        .iter_mut()
        .map(|workload| workload.observe().progress())
        .collect();
    for (workload, before) in workloads.iter_mut().zip(before) {
        eventually(
            &format!("{} gets beyond {before:?}", workload.topic),
            PATIENCE,
            || {
                workload
                    .observe()
                    .progress()
                    .iter()
                    .zip(before)
                    .all(|(now, before)| *now > before)
                    .then_some(())
            },
        );
    }
}

/// Ends the workloads and checks them against their logs. `reader` runs its arguments.
pub fn check_histories(workloads: &mut [Workload], mut reader: Command, bootstrap: &str) {
    workloads
        .iter_mut()
        .for_each(|workload| workload.program.end_input());
    for workload in &mut *workloads {
        let what = format!("{} has read all acknowledged records", workload.topic);
        eventually(&what, PATIENCE, || {
            workload.observe().is_complete().then_some(())
        });
    }
    reader.arg(clients_folder().join("python/bin/python"));
    reader.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/history.py"));
    reader
        .args(["log", bootstrap])
        .args(workloads.iter().map(|workload| workload.topic));
    let lines = crate::cluster::json_lines(&run_program(&mut reader, ""));
    for Workload { topic, history, .. } in &*workloads {
        let own = lines.iter().filter(|line| line["topic"] == *topic);
        let log: Log = own
            .map(|line| (position(line), line["read"].as_str().unwrap().to_owned()))
            .collect();
        let found = history.check(&log);
        assert!(
            found.is_empty(),
            "{topic}: {} violations: {:#?}",
            found.len(),
            &found[..found.len().min(20)]
        );
        eprintln!("{topic}: {} committed records, no violation", log.len());
    }
}

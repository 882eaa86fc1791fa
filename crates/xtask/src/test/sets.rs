//! The commands `test` and `programs`: they choose jobs and checks, and install what those need.

use super::{LONG, Selection, all_passed};
use crate::prerequisites::{Prerequisites, has_namespaces};
use crate::programs::first_set::{BUDGET_SECONDS, FirstSet};
use crate::programs::{self, Job, Runner, Schedule};
use crate::{clients, guests, times};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

/// Names of the steps that run jobs.
const FIRST_SET: &str = "first-set";
const OTHER_JOBS: &str = "other-jobs";

/// A set of tests. Each includes the one before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Set {
    First,
    Full,
    All,
}

#[derive(clap::Args)]
pub struct Test {
    /// After the step `first-set`, run the step `other-jobs`. Needs user namespaces.
    #[arg(long)]
    full: bool,
    /// After `--full`, run the long checks: 10,000 seeds, 50 kills, a million frames, mutants. Takes
    /// several hours.
    #[arg(long)]
    all: bool,
    /// If the first set passes, write its measured CPU times to `crates/xtask/first-set.txt`.
    #[arg(long)]
    record: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    prerequisites: Prerequisites,
    #[command(flatten)]
    schedule: Schedule,
}

#[derive(clap::Args)]
pub struct Programs {
    /// Parts of the names of jobs, such as `group/group` or `cluster::`; or a program and some of its
    /// tests, such as "group/group share" [default: all jobs of `test --full`]
    names: Vec<String>,
    /// Run each job this many times. The runs overlap, and so put each other under load.
    #[arg(long, value_name = "N", default_value = "1")]
    repeat: NonZeroUsize,
    /// Print the names of the jobs, and run none.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    prerequisites: Prerequisites,
    #[command(flatten)]
    schedule: Schedule,
}

impl Test {
    /// Builds the tests, then runs the selected steps, also after one has failed.
    pub fn run(&self, root: &Path) -> Result<(), String> {
        let set = self.set();
        let mut steps = vec![FIRST_SET];
        steps.extend((set >= Set::Full).then_some(OTHER_JOBS));
        steps.extend(LONG.iter().filter(|_| set == Set::All).map(|check| check.0));
        let steps = self.selection.apply(&steps, |name| name)?;
        let first_set = FirstSet::read(root)?;
        let jobs = if self.schedule.limit().is_some() {
            self.prerequisites.ensure(root, set)?;
            build_and_install(root, set)?
        } else {
            // No job will start, so the run only lists them.
            programs::build(root)?
        };
        let runner = Runner::new(root, &self.schedule, &first_set)?;
        let mut outcomes = Vec::new();
        if steps.contains(&&FIRST_SET) {
            outcomes.push(self.run_first_set(root, &runner, &first_set, &jobs));
        }
        if steps.contains(&&OTHER_JOBS) {
            let others = jobs.into_iter().filter(|job| !first_set.contains(job));
            let mut others = self.selection.share(others);
            self.schedule.sort(root, &mut others);
            outcomes.push(times::step(OTHER_JOBS, || runner.run(&others)).conclude());
        }
        outcomes.push(runner.write_times());
        let long = |name: &&str| LONG.iter().find(|check| check.0 == *name);
        let checks = self.selection.share(steps.into_iter().filter_map(long));
        outcomes.extend(checks.iter().map(|check| check.run(root)));
        all_passed(outcomes.into_iter())
    }

    fn set(&self) -> Set {
        match (self.all, self.full) {
            (true, _) => Set::All,
            (false, true) => Set::Full,
            (false, false) => Set::First,
        }
    }

    fn run_first_set(
        &self,
        root: &Path,
        runner: &Runner<'_>,
        first_set: &FirstSet,
        all: &[Job],
    ) -> Result<(), String> {
        let jobs = self.selection.share(first_set.jobs(all)?);
        let report = times::step(FIRST_SET, || runner.run(&jobs));
        let seconds = report.cpu.values().sum::<Duration>().as_secs();
        println!("The first set has used {seconds} CPU seconds. Its budget is {BUDGET_SECONDS}.");
        report.conclude()?;
        if self.record {
            first_set.record(root, &report.cpu)?;
        }
        Ok(())
    }
}

impl Programs {
    /// Builds the tests, then runs the jobs that match one of the names.
    pub fn run(&self, root: &Path) -> Result<(), String> {
        let first_set = FirstSet::read(root)?;
        self.prerequisites.ensure(root, Set::First)?;
        let mut jobs = self.choose(times::step("build", || programs::build(root))?)?;
        if self.list {
            jobs.iter().for_each(|job| println!("{}", job.name()));
            return Ok(());
        }
        let outside = Vec::from_iter(jobs.iter().filter(|job| !first_set.contains(job)));
        if outside
            .iter()
            .any(|job| job.is_end_to_end() || job.program.starts_with("function/"))
        {
            if has_namespaces() {
                self.prerequisites.ensure(root, Set::Full)?;
            } else {
                eprintln!("This machine denies user namespaces, so the jobs that need them fail.");
            }
            install(root, Set::Full)?;
        } else if jobs.iter().any(Job::is_end_to_end) {
            install(root, Set::First)?;
        }
        self.schedule.sort(root, &mut jobs);
        let jobs = vec![jobs; self.repeat.get()].concat();
        let runner = Runner::new(root, &self.schedule, &first_set)?;
        let report = times::step("jobs", || runner.run(&jobs));
        runner.write_times()?;
        report.conclude()
    }

    fn choose(&self, all: Vec<Job>) -> Result<Vec<Job>, String> {
        if self.names.is_empty() {
            return Ok(all);
        }
        let mut chosen = Vec::new();
        for name in &self.names {
            let count = chosen.len();
            chosen.extend(all.iter().filter(|job| job.name().contains(name)).cloned());
            if chosen.len() == count {
                let part = Job::find(&all, name);
                chosen.push(part.map_err(|error| format!("`{name}` cannot run: {error}"))?);
            }
        }
        chosen.sort_by_cached_key(Job::name);
        chosen.dedup_by_key(|job| job.name());
        Ok(chosen)
    }
}

/// Installs the clients and the guest toolchain during the build, because they mostly wait for the
/// network.
fn build_and_install(root: &Path, set: Set) -> Result<Vec<Job>, String> {
    let install = || install(root, set);
    let warn = |error: &String| eprintln!("{error}\nthe build continues, but no test will run");
    std::thread::scope(|scope| {
        let installed =
            scope.spawn(|| times::step("install, beside the build", install).inspect_err(warn));
        let jobs = times::step("build", || programs::build(root))?;
        installed.join().expect("an installation does not panic")?;
        Ok(jobs)
    })
}

fn install(root: &Path, set: Set) -> Result<(), String> {
    clients::install(root, set)?;
    if set >= Set::Full {
        times::step("  install guest toolchain", || guests::install(root))?;
    }
    Ok(())
}

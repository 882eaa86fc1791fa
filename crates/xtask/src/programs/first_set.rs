//! The *first set*: the jobs of `cargo xtask test`. A file lists them with their measured CPU time,
//! so that `tidy` can check their budget without a clock.

use super::job::{END_TO_END, Job};
use crate::files;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const FILE: &str = "crates/xtask/first-set.txt";
/// CPU time of all jobs together, on a Xeon of 2 GHz.
pub const BUDGET_SECONDS: f64 = 1500.0;
/// An end-to-end test with more CPU time is *large*.
const LARGE_SECONDS: f64 = 20.0;
const LARGE_SECONDS_MAX: f64 = 60.0;
const LARGE_TESTS_MAX: usize = 5;

pub struct FirstSet {
    lines: Vec<Line>,
}

enum Line {
    Job { seconds: f64, name: String },
    Comment(String),
}

impl FirstSet {
    pub fn read(root: &Path) -> Result<Self, String> {
        Self::parse(&files::read(&root.join(FILE))?)
    }

    /// Returns the listed jobs, with the most expensive first, so that none runs alone at the end.
    pub fn jobs(&self, all: &[Job]) -> Result<Vec<Job>, String> {
        let mut entries = Vec::from_iter(self.entries());
        entries.sort_by(|a, b| b.0.total_cmp(&a.0));
        let find = |(_, name)| {
            Job::find(all, name)
                .map_err(|error| format!("{FILE} lists `{name}`, but {error}: correct that line"))
        };
        entries.into_iter().map(find).collect()
    }

    /// Returns whether the set has the whole job, and not only a part of it.
    pub fn contains(&self, job: &Job) -> bool {
        let wanted = job.name();
        self.entries().any(|(_, name)| name == wanted)
    }

    /// Returns one line for each limit that the listed times exceed.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        let sum: f64 = self.entries().map(|(seconds, _)| seconds).sum();
        if sum > BUDGET_SECONDS {
            found.push(format!(
                "the jobs take {sum:.0} s, and the budget is {BUDGET_SECONDS}"
            ));
        }
        let tests = self.entries().filter(|it| it.1.starts_with(END_TO_END));
        let large = Vec::from_iter(tests.filter(|it| it.0 > LARGE_SECONDS));
        if large.len() > LARGE_TESTS_MAX {
            let count = large.len();
            found.push(format!(
                "{count} end-to-end tests take over {LARGE_SECONDS} s, and only {LARGE_TESTS_MAX} may"
            ));
        }
        for (seconds, name) in large.into_iter().filter(|it| it.0 > LARGE_SECONDS_MAX) {
            found.push(format!(
                "`{name}` takes {seconds} s, and may take {LARGE_SECONDS_MAX}"
            ));
        }
        let advised =
            |text| format!("{FILE}: {text}; delete a line, so that `--full` runs its job");
        found.into_iter().map(advised).collect()
    }

    /// Writes the file with the measured CPU times of jobs, by their names.
    pub fn record(&self, root: &Path, measured: &BTreeMap<String, Duration>) -> Result<(), String> {
        let format = |line: &Line| match line {
            Line::Job { seconds, name } => {
                let seconds = measured.get(name).map_or(*seconds, Duration::as_secs_f64);
                format!("{seconds:5.1} {name}\n")
            }
            Line::Comment(text) => format!("{text}\n"),
        };
        let text = String::from_iter(self.lines.iter().map(format));
        files::write(&root.join(FILE), &text)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let parse = |line| {
            Line::parse(line).ok_or(format!(
                "{FILE} has `{line}`: expected CPU seconds and a job"
            ))
        };
        let lines = text.lines().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { lines })
    }

    fn entries(&self) -> impl Iterator<Item = (f64, &str)> {
        self.lines.iter().filter_map(|line| match line {
            Line::Job { seconds, name } => Some((*seconds, name.as_str())),
            Line::Comment(_) => None,
        })
    }
}

impl Line {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let Some(first) = words.next().filter(|word| !word.starts_with('#')) else {
            return Some(Self::Comment(text.to_owned()));
        };
        let seconds = first.parse().ok().filter(|seconds| *seconds >= 0.0)?;
        let name = Vec::from_iter(words).join(" ");
        (!name.is_empty()).then_some(Self::Job { seconds, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_of_the_budget_is_checked() {
        let five = "60 e2e large\n".repeat(5);
        for (more, violation) in [
            ("# why\n\n20 e2e small\n1180 sql", None),
            ("1201 sql", Some("the jobs take 1501 s")),
            ("21 e2e sixth", Some("6 end-to-end tests")),
            ("61 e2e huge", Some("`e2e huge` takes 61 s")),
        ] {
            let found = FirstSet::parse(&(five.clone() + more))
                .unwrap()
                .violations();
            assert_eq!(found.is_empty(), violation.is_none(), "{found:?}");
            assert!(
                found.concat().contains(violation.unwrap_or("")),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_malformed_line_is_refused() {
        for line in ["sql", "e2e a::b", "3", "-1 sql", "NaN sql"] {
            assert!(FirstSet::parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_line_must_select_a_test_and_a_part_is_not_the_whole() {
        let executable = std::env::current_exe().unwrap();
        let all = [Job::new("own".to_owned(), Path::new("."), executable)];
        for (name, exists) in [
            ("own", true),
            ("own 10%", true),
            ("own 10% first_set:: --skip malformed", true),
            ("own first_set:: renamed::", false),
            ("e2e renamed::test", false),
        ] {
            let set = FirstSet::parse(&format!("1 {name}")).unwrap();
            let found = set.jobs(&all).ok().map(|jobs| jobs[0].name());
            assert_eq!(found.as_deref(), exists.then_some(name));
            assert_eq!(set.contains(&all[0]), name == "own");
        }
    }
}

//! The *first set*: the jobs of `cargo xtask test`. A file lists them with their measured CPU time,
//! so that `tidy` can check their budget without a clock. It also names the guides that each job
//! tests, and gives the reason for each guide or crate without a job.

use super::job::{END_TO_END, Job};
use crate::files;
use std::collections::{BTreeMap, BTreeSet};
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
    Job {
        seconds: f64,
        name: String,
        guides: Vec<String>,
    },
    /// A crate or guide that has no job.
    Without {
        subject: String,
        reason: String,
    },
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

    /// Returns one line for each of the `subjects` that has neither a job nor a reason, and for each
    /// name in the file that is out of date. A subject is a crate with tests, or a guide's file name.
    pub fn gaps(&self, subjects: &BTreeSet<&str>) -> Vec<String> {
        let mut tested = BTreeSet::new();
        let mut excused = BTreeSet::new();
        let mut guides = BTreeSet::new();
        for line in &self.lines {
            match line {
                Line::Job {
                    name, guides: own, ..
                } => {
                    tested.extend(name.split([' ', '/']).next());
                    guides.extend(own.iter().map(String::as_str));
                }
                Line::Without { subject, .. } => excused.extend([subject.as_str()]),
                Line::Comment(_) => {}
            }
        }
        tested.extend(&guides);
        let untested = subjects - &tested;
        let missing = untested.difference(&excused).map(|it| {
            format!("{FILE}: `{it}` has no job; add one, or a line `without {it}: REASON`")
        });
        let needless = excused.difference(&untested).map(|it| {
            format!("{FILE}: `{it}` has a job or does not exist; delete its line `without`")
        });
        let unknown = guides.difference(subjects);
        let unknown = unknown.map(|it| format!("{FILE}: docs/guides has no `{it}`"));
        missing.chain(needless).chain(unknown).collect()
    }

    /// Writes the file with the measured CPU times of jobs, by their names.
    pub fn record(&self, root: &Path, measured: &BTreeMap<String, Duration>) -> Result<(), String> {
        let format = |line: &Line| match line {
            Line::Job {
                seconds,
                name,
                guides,
            } => {
                let seconds = measured.get(name).map_or(*seconds, Duration::as_secs_f64);
                let mark = if guides.is_empty() { "" } else { " # " };
                format!("{seconds:5.1} {name}{mark}{}\n", guides.join(" "))
            }
            Line::Without { subject, reason } => format!("without {subject}: {reason}\n"),
            Line::Comment(text) => format!("{text}\n"),
        };
        let text = String::from_iter(self.lines.iter().map(format));
        files::write(&root.join(FILE), &text)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let parse = |line| {
            Line::parse(line).ok_or(format!(
                "{FILE} has `{line}`: expected CPU seconds and a job, or `without NAME: REASON`"
            ))
        };
        let lines = text.lines().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { lines })
    }

    fn entries(&self) -> impl Iterator<Item = (f64, &str)> {
        self.lines.iter().filter_map(|line| match line {
            Line::Job { seconds, name, .. } => Some((*seconds, name.as_str())),
            Line::Without { .. } | Line::Comment(_) => None,
        })
    }
}

impl Line {
    fn parse(text: &str) -> Option<Self> {
        if let Some(rest) = text.strip_prefix("without ") {
            let (subject, reason) = rest.trim_end().split_once(": ")?;
            return Some(Self::Without {
                subject: subject.to_owned(),
                reason: reason.to_owned(),
            });
        }
        let mut words = text.split_whitespace();
        let Some(first) = words.next().filter(|word| !word.starts_with('#')) else {
            return Some(Self::Comment(text.to_owned()));
        };
        let seconds = first.parse().ok().filter(|seconds| *seconds >= 0.0)?;
        let name = Vec::from_iter(words.by_ref().take_while(|word| *word != "#")).join(" ");
        let guides = words.map(str::to_owned).collect();
        (!name.is_empty()).then_some(Self::Job {
            seconds,
            name,
            guides,
        })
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
    fn each_crate_and_guide_needs_a_job_or_a_reason() {
        let subjects = BTreeSet::from(["sql", "a.md"]);
        for (text, gap) in [
            ("1 sql/sql 10% # a.md", None),
            ("1 sql\nwithout a.md: It needs a server.", None),
            ("1 sql", Some("`a.md` has no job")),
            ("1 sql-dialect # a.md", Some("`sql` has no job")),
            ("1 sql # a.md b.md", Some("has no `b.md`")),
            ("1 sql # a.md\nwithout sql: Slow.", Some("`sql` has a job")),
        ] {
            let found = FirstSet::parse(text).unwrap().gaps(&subjects);
            assert_eq!(found.len(), usize::from(gap.is_some()), "{found:?}");
            assert!(found.concat().contains(gap.unwrap_or("")), "{found:?}");
        }
    }

    #[test]
    fn recording_changes_only_the_times() {
        let root = tempfile::tempdir().unwrap();
        let text = "# why\n  1.0 sql 10% # a.md b.md\n  3.0 os\nwithout c.md: It needs: Java.\n";
        let measured = BTreeMap::from([("sql 10%".to_owned(), Duration::from_secs(2))]);
        let set = FirstSet::parse(text).unwrap();
        set.record(root.path(), &measured).unwrap();
        let written = files::read(&root.path().join(FILE)).unwrap();
        assert_eq!(written, text.replace("1.0", "2.0"));
    }

    #[test]
    fn a_malformed_line_is_refused() {
        for line in [
            "sql",
            "e2e a::b",
            "3",
            "-1 sql",
            "NaN sql",
            "without sql",
            "without sql: ",
        ] {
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

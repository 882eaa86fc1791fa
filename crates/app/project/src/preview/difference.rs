//! Compares two files of lines in any order. Equal lines count as often as they occur.

use super::history::lines;
use millstream_command::Error;
use millstream_command::output::counted;
use serde::Serialize;
use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};

const SAMPLES_MAX: usize = 3;
const SAMPLE_BYTES_MAX: usize = 400;
/// Starts the part of a line that samples show, but that is not compared.
pub const REMARK: char = '\t';

#[derive(Debug, Default, Serialize)]
pub struct Difference {
    before: u64,
    after: u64,
    removed: u64,
    added: u64,
    /// The first lines in text order, so that both lists tend to show the same rows.
    removed_samples: Vec<String>,
    added_samples: Vec<String>,
}

impl Difference {
    /// An absent file has no lines.
    pub fn of(before: Option<&File>, after: Option<&File>) -> Result<Self, Error> {
        let hashers = [RandomState::new(), RandomState::new()];
        let identity = |line: &str| {
            let compared = line.split(REMARK).next().unwrap_or_default();
            hashers.each_ref().map(|hasher| hasher.hash_one(compared))
        };
        let mut difference = Self::default();
        let mut unmatched: HashMap<[u64; 2], u64> = HashMap::new();
        let mut take = |line: &str, is_first: bool| {
            let count = unmatched.entry(identity(line)).or_default();
            let was_there = *count > 0;
            *count = if is_first {
                *count + 1
            } else {
                count.saturating_sub(1)
            };
            was_there
        };
        each(before, |line| {
            difference.before += 1;
            take(line, true);
        })?;
        each(after, |line| {
            difference.after += 1;
            if !take(line, false) {
                difference.added += 1;
                add_sample(&mut difference.added_samples, line);
            }
        })?;
        each(before, |line| {
            if take(line, false) {
                difference.removed += 1;
                add_sample(&mut difference.removed_samples, line);
            }
        })?;
        Ok(difference)
    }

    pub const fn is_empty(&self) -> bool {
        self.removed + self.added == 0
    }

    /// Describes the difference with its samples. `noun` names one line.
    pub fn text(&self, noun: &str) -> String {
        let Self { before, added, .. } = self;
        if self.is_empty() {
            return format!("no difference in {}", counted(before, noun));
        }
        let removed = counted(self.removed, noun);
        let mut text = format!(
            "{removed} removed, {added} added ({before} before, {} after)",
            self.after
        );
        for (sign, samples) in [('-', &self.removed_samples), ('+', &self.added_samples)] {
            text.extend(samples.iter().map(|line| format!("\n    {sign} {line}")));
        }
        text
    }
}

fn each(file: Option<&File>, mut visit: impl FnMut(&str)) -> Result<(), Error> {
    for line in file.map(lines).transpose()?.into_iter().flatten() {
        visit(&line?);
    }
    Ok(())
}

fn add_sample(samples: &mut Vec<String>, line: &str) {
    let shorten = |part: &str| {
        if part.len() > SAMPLE_BYTES_MAX {
            format!("{}...", &part[..part.floor_char_boundary(SAMPLE_BYTES_MAX)])
        } else {
            part.to_owned()
        }
    };
    samples.push(Vec::from_iter(line.split(REMARK).map(shorten)).join("  "));
    samples.sort();
    samples.truncate(SAMPLES_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn duplicates_count_and_order_and_remarks_do_not() {
        for (before, after, expected) in [
            ("a b\tx", "b\ty a", "no difference in 2 rows"),
            (
                "a a b",
                "a c c",
                "2 rows removed, 2 added (3 before, 3 after) - a - b + c + c",
            ),
            (
                "",
                "d c b a\tx",
                "0 rows removed, 4 added (0 before, 4 after) + a  x + b + c",
            ),
        ] {
            let [before, after] = [before, after].map(|text| {
                let mut file = tempfile::tempfile().unwrap();
                file.write_all(text.replace(' ', "\n").as_bytes()).unwrap();
                file
            });
            let text = Difference::of(Some(&before), Some(&after))
                .unwrap()
                .text("row");
            assert_eq!(text.replace("\n    ", " "), expected);
        }
    }
}

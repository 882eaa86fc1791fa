//! Decides when a promotion loses no record.

use millstream_types::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time for which no end may move in the source.
const QUIET: Duration = Duration::from_secs(5);

/// One partition in both clusters.
#[derive(Debug, Clone)]
pub struct Ends {
    pub topic: String,
    pub partition: i32,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    /// End of the copy; `None` while it has an error.
    pub copied: Option<Offset>,
}

#[derive(Default)]
pub struct Drain {
    seen: BTreeMap<(String, i32), Offset>,
    quiet_since: Duration,
    /// Description of the last move of an end.
    last_move: Option<String>,
}

impl Drain {
    /// Takes the current ends. The error is the reason to wait.
    pub fn observe(&mut self, partitions: &[Ends], now: Duration) -> Result<(), String> {
        let name = |one: &Ends| format!("partition {} of topic {:?}", one.partition, one.topic);
        for one in partitions {
            let end = one.high_watermark;
            let before = self.seen.insert((one.topic.clone(), one.partition), end);
            if before != Some(end) {
                self.quiet_since = now;
            }
            if let Some(before) = before.filter(|before| *before != end) {
                self.last_move = Some(format!(
                    "{} is still written to: its end in the source has moved from offset {before} to {end}; stop its producers",
                    name(one)
                ));
            }
        }
        let is_quiet = now >= self.quiet_since + QUIET;
        if let Some(last_move) = self.last_move.as_ref().filter(|_| !is_quiet) {
            return Err(last_move.clone());
        }
        if let Some(one) = partitions
            .iter()
            .find(|one| one.last_stable < one.high_watermark)
        {
            return Err(format!(
                "{} has an open transaction in the source from offset {} on, and ends at {}; let its producer end it, or abort it with `kafka-transactions.sh find-hanging` and `abort`",
                name(one),
                one.last_stable,
                one.high_watermark
            ));
        }
        if let Some(one) = partitions
            .iter()
            .find(|one| one.copied != Some(one.high_watermark))
        {
            let copy = one
                .copied
                .map_or("waits".to_owned(), |end| format!("ends at {end}"));
            return Err(format!(
                "{} ends at offset {} in the source, and its copy {copy}; see `millstream link describe`",
                name(one),
                one.high_watermark
            ));
        }
        if is_quiet {
            Ok(())
        } else {
            Err(format!(
                "the source must be quiet for {} seconds; allow more time",
                QUIET.as_secs()
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_waits_for_a_quiet_source_and_an_equal_copy() {
        let mut drain = Drain::default();
        for (second, last_stable, end, copied, words) in [
            (100, 10, 10, Some(10), "quiet for 5 seconds"),
            (104, 12, 12, Some(12), "from offset 10 to 12"),
            (108, 12, 12, Some(12), "still written to"),
            (
                109,
                11,
                12,
                Some(11),
                "open transaction in the source from offset 11",
            ),
            (109, 12, 12, Some(11), "its copy ends at 11"),
            (109, 12, 12, Some(13), "its copy ends at 13"),
            (109, 12, 12, None, "its copy waits"),
            (109, 12, 12, Some(12), "drained"),
        ] {
            let ends = Ends {
                topic: "orders".to_owned(),
                partition: 2,
                last_stable: Offset(last_stable),
                high_watermark: Offset(end),
                copied: copied.map(Offset),
            };
            let outcome = drain.observe(&[ends], Duration::from_secs(second));
            let outcome = outcome.err().unwrap_or("drained".to_owned());
            assert!(outcome.contains(words), "{second}: {outcome}");
        }
    }
}

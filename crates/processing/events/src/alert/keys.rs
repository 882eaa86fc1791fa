//! Decides which keys of an alert fire and resolve.

use super::rows::{Row, cut};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of rows whose keys an alert follows. Further rows are only counted.
const ROWS_MAX: usize = 100;
/// Key of a query that fails.
const ERROR: &str = "error";
/// Key of the rows beyond [`ROWS_MAX`].
const MORE: &str = "more";
/// Start of the stored key of a row, so that no row has one of the keys above.
const ROW_PREFIX: char = '=';

/// Times for which a key must be present before it fires, and absent before it resolves.
#[derive(Debug, Clone, Copy)]
pub struct Delays {
    pub fire_ms: i64,
    pub resolve_ms: i64,
}

/// The keys that fire or wait to fire.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Keys(BTreeMap<String, Watch>);

#[derive(Debug, Serialize, Deserialize)]
struct Watch {
    since_ms: i64,
    is_firing: bool,
    /// Time of the first run without the key, since it was last seen.
    absent_since_ms: Option<i64>,
    /// The last row with the key, as JSON.
    row: String,
}

/// Result of one run.
#[derive(Debug, Default)]
pub struct Sighting {
    rows: BTreeMap<String, Row>,
    /// Number of keys in `rows` that are not followed yet.
    new: usize,
    more: u64,
    /// Set if rows may be missing.
    pub error: Option<String>,
}

/// Keys whose state has changed in one run, each with its row.
#[derive(Debug, Default)]
pub struct Changes {
    pub firing: Vec<Row>,
    pub resolved: Vec<Row>,
}

impl Keys {
    /// Adds a row of the query to `sighting`. A key that is followed keeps its place.
    pub fn see(&self, sighting: &mut Sighting, row: Row) {
        let key = format!("{ROW_PREFIX}{}", row.key);
        if sighting.rows.contains_key(&key) {
            return;
        }
        if !self.0.contains_key(&key) {
            let others = [ERROR, MORE].map(|key| usize::from(self.0.contains_key(key)));
            if self.0.len() - others.iter().sum::<usize>() + sighting.new >= ROWS_MAX {
                sighting.more += 1;
                return;
            }
            sighting.new += 1;
        }
        sighting.rows.insert(key, row);
    }

    /// Applies the result of the run at `now_ms`.
    pub fn advance(&mut self, sighting: Sighting, now_ms: i64, delays: Delays) -> Changes {
        let Sighting {
            mut rows,
            more,
            error,
            ..
        } = sighting;
        let mut changes = Changes::default();
        if more > 0 {
            let text = format!("{more} more rows, beyond the {ROWS_MAX} keys that it follows");
            rows.insert(MORE.to_owned(), Row::of_alert(MORE, more, text));
        }
        if let Some(error) = error {
            let error = cut(&error);
            let text = format!("its query fails: {error}");
            rows.insert(ERROR.to_owned(), Row::of_alert(ERROR, error, text));
        } else {
            self.0.retain(|key, watch| {
                if rows.contains_key(key) {
                    return true;
                }
                let since_ms = *watch.absent_since_ms.get_or_insert(now_ms);
                let is_over = now_ms - since_ms >= delays.resolve_ms;
                if watch.is_firing && is_over {
                    changes.resolved.push(Row {
                        key: shown(key),
                        text: shown(key),
                        json: std::mem::take(&mut watch.row),
                    });
                }
                watch.is_firing && !is_over
            });
        }
        for (key, row) in rows {
            let watch = self.0.entry(key).or_insert(Watch {
                since_ms: now_ms,
                is_firing: false,
                absent_since_ms: None,
                row: String::new(),
            });
            watch.absent_since_ms = None;
            watch.row.clone_from(&row.json);
            if !watch.is_firing && now_ms - watch.since_ms >= delays.fire_ms {
                watch.is_firing = true;
                changes.firing.push(row);
            }
        }
        changes
    }

    /// Returns the keys that fire.
    pub fn firing(&self) -> Vec<String> {
        let firing = self.0.iter().filter(|(_, watch)| watch.is_firing);
        firing.map(|(key, _)| shown(key)).collect()
    }
}

fn shown(key: &str) -> String {
    key.strip_prefix(ROW_PREFIX).unwrap_or(key).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two runs for `for`, and three for the resolution.
    const DELAYS: Delays = Delays {
        fire_ms: 2,
        resolve_ms: 3,
    };

    /// Runs once for each list of keys, in which `!` is a failure. Returns the changes as `+KEY@RUN`
    /// and `-KEY@RUN`. The state passes through JSON, as in a failover after each run.
    fn changes(runs: &[Vec<String>]) -> Vec<String> {
        let mut keys = Keys::default();
        let mut all = Vec::new();
        for (now_ms, run) in (0..).zip(runs) {
            let mut sighting = Sighting::default();
            for key in run {
                match key.as_str() {
                    "!" => sighting.error = Some("down".to_owned()),
                    _ => keys.see(&mut sighting, Row::of_alert(key, 1, String::new())),
                }
            }
            let Changes { firing, resolved } = keys.advance(sighting, now_ms, DELAYS);
            all.extend(firing.iter().map(|row| format!("+{}@{now_ms}", row.key)));
            all.extend(resolved.iter().map(|row| format!("-{}@{now_ms}", row.key)));
            keys = serde_json::from_value(serde_json::json!(keys)).unwrap();
        }
        all
    }

    #[test]
    fn keys_fire_and_resolve_once() {
        for (case, runs, expected) in [
            ("too short", "a a - a a -", ""),
            ("lasting", "a a a a a a", "+a@2"),
            ("recovered", "a a a - - - - -", "+a@2 -a@6"),
            ("flapping", "a a a - - a - a - - - -", "+a@2 -a@11"),
            ("again", "a a a - - - - a a a", "+a@2 -a@6 +a@9"),
            ("two keys", "a a,b a,b b b b b", "+a@2 +b@3 -a@6"),
            ("duplicates", "a,a a,a a,a", "+a@2"),
            ("one failure", "a ! a", "+a@2"),
            ("failures fire no row", "a a ! !", ""),
            ("failures", "a a a - ! ! ! ! ! -", "+a@2 +error@6 -a@9"),
            ("the error ends", "! ! ! - - - -", "+error@2 -error@6"),
            ("partial rows", "a,! a,! a,!", "+a@2 +error@2"),
            ("a row named error", "error ! !", ""),
        ] {
            let keys = |run: &str| {
                let keys = run.split(',').filter(|key| *key != "-");
                keys.map(str::to_owned).collect::<Vec<_>>()
            };
            let runs: Vec<_> = runs.split(' ').map(keys).collect();
            assert_eq!(changes(&runs).join(" "), expected, "{case}");
        }
    }

    #[test]
    fn rows_beyond_the_limit_are_counted_and_displace_no_key() {
        let keys = |numbers: std::ops::Range<u32>| numbers.map(|n| n.to_string()).collect();
        let mut runs: Vec<Vec<String>> = vec![keys(500..600); 3];
        runs.extend(vec![keys(0..600); 5]);
        runs.extend(vec![keys(500..600); 4]);
        let all = changes(&runs);
        assert!(all[..100].iter().all(|one| one.ends_with("@2")), "{all:?}");
        assert_eq!(all[100..], ["+more@5", "-more@11"]);
    }
}

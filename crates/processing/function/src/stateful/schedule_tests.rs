//! The calls that a schedule plans, as a table.

use super::*;

/// Key and time of each record.
type Records = &'static [(u32, i64)];

/// Behavior of the guest and limits of a case.
#[derive(Clone, Copy, Default)]
struct Case {
    /// Each record sets the timer of its key this much later.
    gap: Option<i64>,
    /// Each timer sets the next one this much later. Otherwise it deletes the state.
    period: Option<i64>,
    ttl_ms: Option<u64>,
    /// Timer that key 2 has at the start.
    stored: Option<i64>,
    topics: &'static [usize],
    is_stepwise: bool,
}

/// Returns the steps for records with these keys and times. A record is its index, in parentheses if
/// the guest leaves it out and with `*` if it finds no value. A timer is `TIME<POSITION`.
fn steps(case: Case, records: &[(u32, i64)]) -> String {
    let (keys, own): (Vec<u32>, Vec<i64>) = records.iter().copied().unzip();
    let times = Times {
        all: own.clone(),
        own,
        timers_from: i64::MIN,
    };
    let outline = Outline {
        times: &times,
        keys: &keys,
        topics: case.topics,
        ttl_ms: case.ttl_ms,
        run_max: if case.is_stepwise { 1 } else { usize::MAX },
        timers_max: 2,
        overload: 4,
        is_stepwise: case.is_stepwise,
    };
    let mut states = vec![KeyState::default(); 3];
    states[2].timer = case.stored;
    let mut schedule = Schedule::new(outline, states.iter());
    let mut steps = Vec::new();
    loop {
        match schedule.next(usize::MAX) {
            Step::Records(called) => steps.push(call(&mut schedule, case, &called, records)),
            Step::Timers(timers) => {
                let fire = |timer: Timer| {
                    let state = KeyState {
                        timer: case.period.map(|period| timer.at + period),
                        ..KeyState::default()
                    };
                    schedule.fired(timer, Some(state), None);
                    format!("{}<{}", timer.at, timer.position)
                };
                steps.push(Vec::from_iter(timers.into_iter().map(fire)).join(" "));
            }
            Step::Done => return steps.join(" | "),
            end => return format!("{} | {end:?}", steps.join(" | ")),
        }
    }
}

/// Follows the rule of `transform.wit` for guests.
fn call(schedule: &mut Schedule<'_>, case: Case, called: &[u32], all: &[(u32, i64)]) -> String {
    let mut changes: Vec<Change> = Vec::new();
    let mut shown = Vec::new();
    for record in called.iter().copied() {
        let (key, time) = all[record as usize];
        let changed = changes.iter().find(|change| change.key == key);
        let found = changed.map_or(schedule.state(key), |change| &change.state);
        if found.timer.is_some_and(|timer| timer <= time) {
            shown.push(format!("({record})"));
            continue;
        }
        let mark = if found.value.is_none() { "*" } else { "" };
        shown.push(format!("{record}{mark}"));
        let state = KeyState {
            value: Some(Vec::new()),
            timer: case.gap.map(|gap| time + gap),
            ..KeyState::default()
        };
        changes.retain(|change| change.key != key);
        changes.push(Change { key, record, state });
    }
    let expected = Vec::from_iter(shown.iter().map(|text| !text.starts_with('(')));
    assert_eq!(schedule.processed(called, changes), expected);
    shown.join(" ")
}

#[test]
#[rustfmt::skip]
fn timers_and_expiries_take_effect_between_the_records_of_their_key() {
    let plain = Case::default();
    let gap = Case { gap: Some(30), ..plain };
    let stored = Case { stored: Some(5), ..plain };
    let periodic = Case { period: Some(1), ..stored };
    let cases: [(Case, Records, &str); 13] = [
        (plain, &[(1, 0), (2, 1), (1, 900)], "0* 1* 2"),
        (gap, &[(1, 0), (1, 29), (1, 58)], "0* 1 2"),
        (gap, &[(1, 0), (1, 30)], "0* (1) | 30<1 | 1*"),
        (
            gap,
            &[(1, 0), (1, 1), (1, 300), (1, 301), (1, 302), (1, 600)],
            "0* 1 (2) (3) (4) (5) | 31<2 | 2* 3 4 (5) | 332<5 | 5*",
        ),
        (gap, &[(1, 0), (2, 20), (2, 40), (2, 41)], "0* 1* 2 3 | 30<2"),
        (stored, &[(2, 4), (2, 9)], "0* 1"),
        (stored, &[(1, 0), (2, 5)], "5<1 | 0* 1*"),
        (Case { ttl_ms: Some(10), ..plain }, &[(1, 0), (1, 9), (1, 18), (1, 28)], "0* 1 | 2 | 3*"),
        (Case { topics: &[0, 1, 0, 0], ..plain }, &[(1, 0), (1, 1), (1, 2), (2, 3)], "0* 3* | 1 | 2"),
        (periodic, &[(1, 100)], "5<0 | 0* | 6<0"),
        (periodic, &[(2, 100)], "5<0 | 6<0 | 7<0 | 8<0 | Pause"),
        (Case { is_stepwise: true, ..stored }, &[(1, 0), (2, 5)], "5<1 | Pause"),
        (Case { is_stepwise: true, ..gap }, &[(1, 0), (2, 1), (1, 2)], " | Shorten(2)"),
    ];
    for (case, records, expected) in cases {
        assert_eq!(steps(case, records), expected, "{records:?}");
    }
}

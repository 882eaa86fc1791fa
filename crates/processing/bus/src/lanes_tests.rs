//! Tests the order of deliveries with examples and a simulation.

use super::*;
use proptest::prelude::*;

const NOW: Duration = Duration::from_secs(100);

fn event(offset: i64, subject: &str) -> Event {
    let subject = (!subject.is_empty()).then(|| Bytes::copy_from_slice(subject.as_bytes()));
    let mut record = Columns::default();
    record.push(0, None, Some(b"body"), []);
    record.offsets = vec![offset];
    Event { offset, subject, body: Bytes::from_static(b"body"), record, received: TimestampMs(0) }
}

fn lanes(subjects: &[&str]) -> Lanes {
    let mut lanes = Lanes::default();
    subjects.iter().zip(0..).for_each(|(subject, offset)| lanes.push(event(offset, subject)));
    lanes
}

fn started(lanes: &mut Lanes, parallel: usize) -> Vec<i64> {
    std::iter::from_fn(|| lanes.start(parallel, NOW)).map(|event| event.offset).collect()
}

#[test]
fn a_failing_event_holds_up_its_subject_only() {
    let mut lanes = lanes(&["a", "a", "b", "", "a", "b", ""]);
    assert_eq!(started(&mut lanes, 8), [0, 2, 3, 6]);
    lanes.retry(0);
    for (offset, subject) in [(2, "b"), (3, ""), (6, "")] {
        lanes.finish(event(offset, subject), None);
        assert!(lanes.is_retrying());
    }
    assert_eq!(started(&mut lanes, 8), [5]);
    lanes.finish(event(5, "b"), None);
    assert_eq!((started(&mut lanes, 8), lanes.first()), (vec![], Some(0)));
    // A given-up event unblocks the next one of its subject, and stays until it is forgotten.
    lanes.finish(event(0, "a"), Some("no".into()));
    assert!(!lanes.is_retrying());
    assert_eq!((started(&mut lanes, 8), lanes.first(), lanes.given_up().1.len()), (vec![1], Some(0), 1));
    lanes.forget(1);
    assert_eq!(lanes.first(), Some(1));
}

#[test]
fn an_outage_costs_few_events_their_attempts() {
    let mut down = lanes(&[""; 100]);
    let mut tried = 0;
    while let Some(event) = down.start(4, NOW) {
        down.retry(event.offset);
        tried += 1;
    }
    assert_eq!(tried, 8);
    assert_eq!(down.next_start(4), Some(NOW + PROBE_INTERVAL));
    let probe = down.start(4, NOW + PROBE_INTERVAL).unwrap();
    assert!(down.start(4, NOW + PROBE_INTERVAL).is_none());
    down.finish(probe, None);
    assert!(down.start(4, NOW).is_some(), "the endpoint is available again");
    // While other events are delivered, more events can be retried at the same time.
    let mut mixed = lanes(&[""; 300]);
    let mut failed = 0;
    while let Some(event) = mixed.start(4, NOW) {
        if event.offset % 2 == 0 {
            mixed.retry(event.offset);
            failed += 1;
        } else {
            mixed.finish(event, None);
        }
    }
    assert_eq!(failed, RETRYING_MAX);
}

#[test]
fn later_events_of_a_stored_one_are_stored_too() {
    let mut lanes = lanes(&["a", "a", "b", "a", ""]);
    assert_eq!(started(&mut lanes, 8), [0, 2, 4]);
    lanes.retry(0);
    let later = lanes.stored(&[event(0, "a")]);
    assert_eq!((later.iter().map(|event| event.offset).collect::<Vec<_>>(), lanes.first()), (vec![1, 3], Some(1)));
    // An event that arrives in the meantime is stored last.
    lanes.push(event(5, "a"));
    let last = lanes.stored(&later);
    assert_eq!((last.len(), lanes.has_subject(last[0].subject.as_ref())), (1, true));
    assert!(lanes.stored(&last).is_empty() && !lanes.has_subject(last[0].subject.as_ref()));
    lanes.hand_over(0);
    assert_eq!((lanes.under_way, lanes.retrying.len(), lanes.first()), (2, 0, Some(2)));
}

#[test]
fn limits_hold() {
    let mut lanes = lanes(&["a"; EVENTS_MAX]);
    assert!(!lanes.has_room());
    let first = lanes.start(1, NOW).unwrap();
    lanes.finish(first, None);
    assert!(lanes.has_room());
    // Delivered events count against the limit only while an older event is unfinished.
    let mut lanes = Lanes::default();
    lanes.push(event(0, "a"));
    let oldest = lanes.start(2, NOW).unwrap();
    for offset in 1..=AHEAD_MAX as i64 {
        assert!(lanes.has_room());
        lanes.push(event(offset, ""));
        let next = lanes.start(2, NOW).unwrap();
        lanes.finish(next, None);
    }
    assert!(!lanes.has_room());
    lanes.finish(oldest, None);
    assert!(lanes.has_room() && lanes.first().is_none() && lanes.ahead.is_empty() && lanes.behind.is_empty());
}

proptest! {
    #[test]
    fn every_event_is_sent_once_and_in_the_order_of_its_subject(
        subjects in proptest::collection::vec("[abc]?", 0..60),
        ends in proptest::collection::vec((0usize..8, 0u8..4), 400),
    ) {
        let mut lanes = lanes(&subjects.iter().map(String::as_str).collect::<Vec<_>>());
        let (mut under_way, mut sent): (Vec<Event>, Vec<i64>) = (Vec::new(), Vec::new());
        for (which, end) in ends {
            while let Some(event) = lanes.start(3, NOW) {
                prop_assert!(under_way.iter().all(|other| other.subject.is_none() || other.subject != event.subject));
                under_way.push(event);
            }
            if under_way.is_empty() {
                break;
            }
            let at = which % under_way.len();
            if end == 0 {
                lanes.retry(under_way[at].offset);
                continue;
            }
            let event = under_way.remove(at);
            sent.push(event.offset);
            lanes.finish(event, (end == 1).then(|| "no".to_owned()));
            let open = (0..subjects.len() as i64).find(|offset| !sent.contains(offset) || lanes.given_up().0.offsets.contains(offset));
            prop_assert_eq!(lanes.first(), open);
        }
        for subject in ["a", "b", "c"] {
            let order: Vec<i64> = sent.iter().copied().filter(|offset| subjects[*offset as usize] == subject).collect();
            prop_assert!(order.is_sorted());
        }
    }
}

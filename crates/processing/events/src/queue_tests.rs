//! Tests the order of deliveries with examples and a simulation.

use super::*;
use proptest::prelude::*;

const NOW: Duration = Duration::from_secs(100);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

fn event(offset: i64, subject: &str) -> Event {
    let subject = (!subject.is_empty()).then(|| Bytes::copy_from_slice(subject.as_bytes()));
    let mut record = Columns::default();
    record.push(0, None, Some(b"body"), []);
    record.offsets = vec![offset];
    Event {
        offset,
        subject,
        record,
        received: TimestampMs(0),
    }
}

fn queue(subjects: &[&str]) -> DeliveryQueue {
    let mut queue = DeliveryQueue::default();
    subjects
        .iter()
        .zip(0..)
        .for_each(|(subject, offset)| queue.push(event(offset, subject)));
    queue
}

fn started(queue: &mut DeliveryQueue, parallel: usize) -> Vec<i64> {
    std::iter::from_fn(|| queue.start(parallel, NOW))
        .map(|event| event.offset)
        .collect()
}

#[test]
fn a_failing_event_blocks_only_its_subject() {
    let mut queue = queue(&["a", "a", "b", "", "a", "b", ""]);
    assert_eq!(started(&mut queue, 8), [0, 2, 3, 6]);
    queue.retry(0, Blame::None, NOW);
    for (offset, subject) in [(2, "b"), (3, ""), (6, "")] {
        queue.finish(event(offset, subject), None);
        assert!(queue.is_retrying());
    }
    assert_eq!(started(&mut queue, 8), [5]);
    queue.finish(event(5, "b"), None);
    assert_eq!((started(&mut queue, 8), queue.first()), (vec![], Some(0)));
    // A given-up event unblocks the next one of its subject, and stays until it is forgotten.
    queue.finish(event(0, "a"), Some("no".into()));
    assert!(!queue.is_retrying());
    assert_eq!(
        (
            started(&mut queue, 8),
            queue.first(),
            queue.abandoned().1.len()
        ),
        (vec![1], Some(0), 1)
    );
    queue.forget(1);
    assert_eq!(queue.first(), Some(1));
}

#[test]
fn an_outage_costs_few_events_their_attempts() {
    let mut down = queue(&[""; 100]);
    let mut tried = 0;
    while let Some(event) = down.start(4, NOW) {
        down.retry(event.offset, Blame::None, NOW);
        tried += 1;
    }
    assert_eq!(tried, 8);
    assert_eq!(down.next_start(4), Some(NOW + PROBE_INTERVAL));
    let probe = down.start(4, NOW + PROBE_INTERVAL).unwrap();
    assert!(down.start(4, NOW + PROBE_INTERVAL).is_none());
    down.finish(probe, None);
    assert!(
        down.start(4, NOW).is_some(),
        "the endpoint is available again"
    );
    // While other events are delivered, more events can be retried at the same time.
    let mut mixed = queue(&[""; 300]);
    let mut failed = 0;
    while let Some(event) = mixed.start(4, NOW) {
        if event.offset % 2 == 0 {
            mixed.retry(event.offset, Blame::None, NOW);
            failed += 1;
        } else {
            mixed.finish(event, None);
        }
    }
    assert_eq!(failed, RETRYING_MAX);
}

#[test]
fn later_events_of_a_stored_one_are_stored_too() {
    let mut queue = queue(&["a", "a", "b", "a", ""]);
    assert_eq!(started(&mut queue, 8), [0, 2, 4]);
    queue.retry(0, Blame::None, NOW);
    let later = queue.stored(&[event(0, "a")]);
    assert_eq!(
        (
            later.iter().map(|event| event.offset).collect::<Vec<_>>(),
            queue.first()
        ),
        (vec![1, 3], Some(1))
    );
    // An event that arrives in the meantime is stored last.
    queue.push(event(5, "a"));
    let last = queue.stored(&later);
    assert_eq!(
        (last.len(), queue.has_subject(last[0].subject.as_ref())),
        (1, true)
    );
    assert!(queue.stored(&last).is_empty() && !queue.has_subject(last[0].subject.as_ref()));
    queue.move_to_retry_topic(0);
    assert_eq!(
        (queue.in_flight, queue.retrying.len(), queue.first()),
        (2, 0, Some(2))
    );
}

#[test]
fn waiting_and_out_of_order_events_fill_the_queue() {
    let mut queue = queue(&["a"; EVENTS_MAX]);
    assert!(!queue.has_capacity());
    let first = queue.start(1, NOW).unwrap();
    queue.finish(first, None);
    assert!(queue.has_capacity());
    // Delivered events count against the limit only while an older event is unfinished.
    let mut queue = DeliveryQueue::default();
    queue.push(event(0, "a"));
    let oldest = queue.start(2, NOW).unwrap();
    for offset in 1..=OUT_OF_ORDER_MAX as i64 {
        assert!(queue.has_capacity());
        queue.push(event(offset, ""));
        let next = queue.start(2, NOW).unwrap();
        queue.finish(next, None);
    }
    assert!(!queue.has_capacity());
    queue.finish(oldest, None);
    assert!(
        queue.has_capacity()
            && queue.first().is_none()
            && queue.finished_out_of_order.is_empty()
            && queue.blocked.is_empty()
    );
}

proptest! {
    #[test]
    fn every_event_is_sent_once_and_in_the_order_of_its_subject(
        subjects in proptest::collection::vec("[abc]?", 0..60),
        ends in proptest::collection::vec((0usize..8, 0u8..4), 400),
    ) {
        let mut queue = queue(&subjects.iter().map(String::as_str).collect::<Vec<_>>());
        let mut in_flight: Vec<Event> = Vec::new();
        let mut sent: Vec<i64> = Vec::new();
        for (which, end) in ends {
            while let Some(event) = queue.start(3, NOW) {
                prop_assert!(in_flight.iter().all(|other| other.subject.is_none() || other.subject != event.subject));
                in_flight.push(event);
            }
            if in_flight.is_empty() {
                break;
            }
            let at = which % in_flight.len();
            if end == 0 {
                queue.retry(in_flight[at].offset, Blame::None, NOW);
                continue;
            }
            let event = in_flight.remove(at);
            sent.push(event.offset);
            queue.finish(event, (end == 1).then(|| "no".to_owned()));
            let open = (0..subjects.len() as i64).find(|offset| !sent.contains(offset) || queue.abandoned().0.offsets.contains(offset));
            prop_assert_eq!(queue.first(), open);
        }
        for subject in ["a", "b", "c"] {
            let order: Vec<i64> = sent.iter().copied().filter(|offset| subjects[*offset as usize] == subject).collect();
            prop_assert!(order.is_sorted());
        }
    }
}

#[test]
fn probes_come_from_both_ends_and_soon_after_a_status_500() {
    let mut queue = queue(&[""; 100]);
    while let Some(event) = queue.start(4, NOW) {
        queue.retry(event.offset, Blame::Likely, NOW);
    }
    let mut now = NOW;
    let mut probes = Vec::new();
    while let Some(at) = queue.next_start(4).filter(|_| probes.len() < 50) {
        now = at;
        let probe = queue.start(4, now).unwrap();
        queue.retry(probe.offset, Blame::Likely, NOW);
        probes.push((probe.offset, (now - NOW).as_secs()));
    }
    assert_eq!(probes[..4], [(99, 0), (8, 0), (98, 0), (9, 0)]);
    assert_eq!(queue.next_start(4), Some(now + PROBE_INTERVAL));
}

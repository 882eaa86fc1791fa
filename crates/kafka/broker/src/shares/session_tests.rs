//! Tests of share sessions: epochs, included partitions, closing.

#![allow(clippy::unwrap_used, reason = "a test")]

use super::*;

const CONNECTION: u64 = 7;

fn member(id: &str) -> Member {
    Member {
        group: "g".into(),
        id: id.into(),
    }
}

fn partition(index: i32) -> Partition {
    (TopicId::ZERO, index)
}

fn request(epoch: i32, wanted: &[i32]) -> Request {
    Request {
        epoch,
        wanted: wanted.iter().map(|index| partition(*index)).collect(),
        ..Request::default()
    }
}

fn indexes(context: &Context) -> Vec<i32> {
    context.partitions.iter().map(|(_, index)| *index).collect()
}

fn with_session(wanted: &[i32]) -> Sessions {
    let mut sessions = Sessions::new(2);
    let context = sessions
        .fetch(&member("a"), request(0, wanted), CONNECTION)
        .unwrap();
    assert!(!context.incremental);
    sessions
}

#[test]
fn session_epochs_increment() {
    let mut sessions = with_session(&[0, 1]);
    assert_eq!(
        indexes(
            &sessions
                .fetch(&member("a"), request(1, &[2]), CONNECTION)
                .unwrap()
        ),
        [1, 2, 0]
    );
    assert_eq!(
        sessions.fetch(&member("a"), request(1, &[]), CONNECTION),
        Err(Refused::Epoch)
    );
    assert_eq!(sessions.acknowledge(&member("a"), 2), Ok(()));
    assert_eq!(sessions.acknowledge(&member("a"), 0), Err(Refused::Epoch));
    let forget = Request {
        forgotten: vec![partition(0)],
        ..request(3, &[])
    };
    assert_eq!(
        indexes(&sessions.fetch(&member("a"), forget, CONNECTION).unwrap()),
        [2, 1]
    );
    assert_eq!(
        sessions.fetch(&member("b"), request(1, &[]), CONNECTION),
        Err(Refused::NotFound)
    );
    assert_eq!(
        sessions.acknowledge(&member("b"), 1),
        Err(Refused::NotFound)
    );
}

#[test]
fn each_fetch_starts_at_the_next_partition() {
    let mut sessions = with_session(&[0, 1, 2]);
    let mut firsts = Vec::new();
    for epoch in 1..=6 {
        firsts.push(
            indexes(
                &sessions
                    .fetch(&member("a"), request(epoch, &[]), CONNECTION)
                    .unwrap(),
            )[0],
        );
    }
    assert_eq!(firsts, [1, 2, 0, 1, 2, 0]);
}

#[test]
fn initial_request_cannot_acknowledge_and_final_fetches_nothing() {
    let mut sessions = with_session(&[0]);
    let first = Request {
        acknowledges: true,
        ..request(0, &[0])
    };
    assert_eq!(
        sessions.fetch(&member("b"), first, CONNECTION),
        Err(Refused::AcknowledgesFirst)
    );
    assert_eq!(
        sessions.fetch(&member("b"), request(-1, &[]), CONNECTION),
        Err(Refused::NotFound)
    );
    let last = sessions
        .fetch(&member("a"), request(-1, &[0]), CONNECTION)
        .unwrap();
    assert_eq!(
        (last.ends, indexes(&last)),
        (true, vec![]),
        "the final request fetches no partitions"
    );
    assert_eq!(
        (sessions.end(&member("a")), sessions.end(&member("a"))),
        (Some(()), None)
    );
}

#[test]
fn session_count_is_limited() {
    let mut sessions = with_session(&[0]);
    assert!(
        sessions
            .fetch(&member("b"), request(0, &[0]), CONNECTION + 1)
            .is_ok()
    );
    assert_eq!(
        sessions.fetch(&member("c"), request(0, &[0]), CONNECTION),
        Err(Refused::TooMany)
    );
    assert!(
        sessions
            .fetch(&member("b"), request(0, &[0]), CONNECTION + 1)
            .is_ok(),
        "b replaces its session"
    );
    assert_eq!(sessions.disconnected(CONNECTION), [member("a")]);
    assert!(
        sessions
            .fetch(&member("c"), request(0, &[0]), CONNECTION)
            .is_ok()
    );
}

#[test]
fn response_includes_new_nonempty_and_failed_partitions() {
    let mut sessions = with_session(&[0]);
    sessions
        .fetch(&member("a"), request(1, &[1]), CONNECTION)
        .unwrap();
    let mut is_included = |index, has_records, failed| {
        sessions.record_response(&member("a"), partition(index), has_records, failed)
    };
    assert!(!is_included(0, false, false));
    assert!(is_included(0, true, false));
    assert!(is_included(1, false, false), "it is new");
    assert!(!is_included(1, false, false));
    assert!(is_included(1, false, true));
    assert!(is_included(1, false, false), "the error is over");
    assert!(!is_included(1, false, false));
}

//! Tests of the status of tasks and deployments.

use super::*;

#[test]
fn the_state_of_a_deployment_is_that_of_its_worst_task() {
    assert_eq!(
        most_severe([State::Running, State::Retrying, State::Finished].into_iter()),
        Some(State::Retrying)
    );
    assert_eq!(
        most_severe([State::Finished, State::Finished].into_iter()),
        Some(State::Finished)
    );
    assert_eq!(most_severe(std::iter::empty()), None);
}

#[test]
fn uncommitted_work_counts_as_lag() {
    let progress = Progress::new("orders-0".into(), Arc::default());
    let lag = || progress.status().lag.map(|lag| lag.amount);
    progress.update(|task| task.commit(Offset(3)));
    assert_eq!(lag(), None, "the end of the input is not known yet");
    progress.update(|task| task.observe_end(Offset(10)));
    assert_eq!(lag(), Some(7));
    progress.update(|task| task.commit(Offset(10)));
    assert_eq!(lag(), Some(0));
}

#[test]
fn a_task_has_caught_up_when_its_initial_backlog_is_committed() {
    let progress = Progress::new("orders-0".into(), Arc::default());
    progress.update(|task| task.commit(Offset(0)));
    assert!(
        !progress.status().caught_up,
        "the end of the input is not known yet"
    );
    progress.update(|task| task.observe_end(Offset(3)));
    progress.update(|task| task.observe_end(Offset(9)));
    assert!(!progress.status().caught_up);
    progress.update(|task| task.commit(Offset(3)));
    assert!(
        progress.status().caught_up,
        "what came later does not count"
    );
}

#[test]
fn a_resolved_error_remains_as_the_last_error() {
    let progress = Progress::new("orders-0".into(), Arc::default());
    progress.error(
        State::Retrying,
        &Error::new(ErrorKind::Unavailable, "away"),
        TimestampMs(5),
    );
    assert_eq!(
        progress.status().error.map(|error| error.message),
        Some("away".to_owned())
    );
    progress.recovered();
    assert_eq!(
        (progress.status().state, progress.status().error),
        (State::Running, None)
    );
    assert_eq!(
        progress.errors.last().map(|error| error.at),
        Some(TimestampMs(5))
    );
}

#[test]
fn lags_add_up_in_one_unit_only() {
    let lag = |amount, unit: &str| Lag {
        amount,
        unit: unit.into(),
    };
    assert_eq!(
        total_lag([&lag(1, "records"), &lag(2, "records")].into_iter()),
        Some(lag(3, "records"))
    );
    assert_eq!(
        total_lag([&lag(1, "records"), &lag(2, "bytes")].into_iter()),
        None
    );
    assert_eq!(total_lag(std::iter::empty()), None);
}

#[test]
fn the_frontiers_are_at_least_as_new_as_the_offsets() {
    let deployment = serde_json::json!({
        "key": {"kind": "stream", "name": "s"},
        "generation": 1, "restarts": 0, "state": "running", "spec": {}, "history": [],
    });
    let deployment = serde_json::from_value(deployment).unwrap();
    let board = Arc::new(StatusBoard::new(
        &deployment,
        State::Running,
        Arc::default(),
    ));
    let frontier = crate::Frontier {
        oldest_ms: 1,
        newest_ms: 2,
    };
    let committing = board.clone();
    // The task commits while its status is read.
    board.task("orders-0").refresh_with(Box::new(move |task| {
        committing.update(|head| head.frontiers = vec![frontier]);
        task.commit(Offset(3));
        None
    }));
    assert_eq!(board.status().frontiers, [frontier]);
}

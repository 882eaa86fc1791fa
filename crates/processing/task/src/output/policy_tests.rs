//! Table tests of the error policies.

use super::*;

fn input(values: &[&str]) -> Columns {
    let mut columns = Columns::default();
    for (at, value) in values.iter().enumerate() {
        columns.push(
            at as i64,
            Some(b"k"),
            Some(value.as_bytes()),
            [("h", Some(b"1".as_slice()))],
        );
    }
    columns.offsets.iter_mut().for_each(|offset| *offset += 40);
    columns
}

fn origin() -> Origin {
    Origin {
        topic: "in".into(),
        partition: 2,
        deployment: "function/f".into(),
        generation: 3,
    }
}

/// Returns an outcome in which inputs 0 and 2 have one output each and input 1 fails.
fn outcome() -> Outcome {
    let mut records = Columns::default();
    records.push(-1, None, Some(b"x"), []);
    records.push(-1, None, Some(b"z"), []);
    Outcome {
        outputs: vec![Output {
            topic: 0,
            name: None,
            records,
            inputs: vec![0, 2],
        }],
        failures: vec![Failure {
            input: 1,
            message: "bad".into(),
        }],
    }
}

fn written(decision: &Decision) -> Vec<&[u8]> {
    decision
        .writes
        .iter()
        .flat_map(|output| output.records.values.iter().flatten())
        .collect()
}

#[test]
fn fail_writes_earlier_outputs_and_stops() {
    let decision = decide(
        &input(&["a", "b", "c"]),
        outcome(),
        ErrorPolicy::Fail,
        &origin(),
    );
    assert_eq!(written(&decision), [b"x"]);
    assert_eq!(
        decision.stop,
        Some(Failure {
            input: 1,
            message: "bad".into()
        })
    );
    assert_eq!((decision.failed, decision.dead_letters.len()), (1, 0));
}

#[test]
fn fail_stops_at_the_first_of_several_failures_in_any_order() {
    let failures = [2, 0, 1].map(|input| Failure {
        input,
        message: input.to_string(),
    });
    let decision = decide(
        &input(&["a", "b", "c"]),
        Outcome {
            outputs: vec![],
            failures: failures.into(),
        },
        ErrorPolicy::Fail,
        &origin(),
    );
    assert_eq!(decision.stop.map(|failure| failure.input), Some(0));
}

#[test]
fn skip_writes_the_other_outputs() {
    let decision = decide(
        &input(&["a", "b", "c"]),
        outcome(),
        ErrorPolicy::Skip,
        &origin(),
    );
    assert_eq!(written(&decision), [b"x", b"z"]);
    assert_eq!(
        (decision.stop, decision.failed, decision.dead_letters.len()),
        (None, 1, 0)
    );
}

#[test]
fn a_dead_letter_is_the_input_with_its_cause_in_headers() {
    let decision = decide(
        &input(&["a", "b", "c"]),
        outcome(),
        ErrorPolicy::DeadLetter,
        &origin(),
    );
    assert_eq!(written(&decision), [b"x", b"z"]);
    let dead_letters = &decision.dead_letters;
    assert_eq!(
        (
            dead_letters.len(),
            dead_letters.keys.get(0),
            dead_letters.values.get(0),
            dead_letters.timestamps[0]
        ),
        (1, Some(&b"k"[..]), Some(&b"b"[..]), -1)
    );
    let headers: Vec<_> = dead_letters
        .headers
        .get(0)
        .map(|(name, value)| (name, String::from_utf8_lossy(value.unwrap()).into_owned()))
        .collect();
    let expected = [
        ("h", "1"),
        ("millstream.error", "bad"),
        ("millstream.deployment", "function/f"),
        ("millstream.generation", "3"),
        ("millstream.source.topic", "in"),
        ("millstream.source.partition", "2"),
        ("millstream.source.offset", "41"),
        ("millstream.timestamp", "1"),
    ];
    assert_eq!(
        headers,
        expected.map(|(name, value)| (name, value.to_owned()))
    );
}

#[test]
fn an_outcome_outside_its_batch_is_invalid() {
    let record = || {
        let mut records = Columns::default();
        records.push(0, None, None, []);
        records
    };
    let output = |topic, inputs: &[u32]| Outcome {
        outputs: vec![Output {
            topic,
            name: None,
            records: record(),
            inputs: inputs.into(),
        }],
        failures: vec![],
    };
    let failure = |input| Outcome {
        outputs: vec![],
        failures: vec![Failure {
            input,
            message: String::new(),
        }],
    };
    assert!(check(1, 1, &output(0, &[0])).is_ok());
    for wrong in [output(1, &[0]), output(0, &[]), output(0, &[1]), failure(1)] {
        assert_eq!(
            check(1, 1, &wrong).unwrap_err().kind,
            ErrorKind::Guest,
            "{wrong:?}"
        );
    }
}

#[test]
fn dropped_inputs_are_those_in_neither_list() {
    assert_eq!(dropped(4, &outcome()).len(), 1);
}

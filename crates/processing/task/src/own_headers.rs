//! Headers that the node writes and reads back, such as the snapshot of a row or the origin of a
//! dead letter.

use millstream_record::{Columns, HeaderColumn, Outcome};

/// Prefixes of the headers of tasks, and of the dead letters of share groups (KIP-1191).
const PREFIXES: [&str; 2] = ["millstream.", "__dlq.errors."];

/// Gives each output of a function exactly the node's headers of its input. If the function has
/// changed any header, the node's come last, where the reader of a dead letter expects them.
pub fn keep_own_headers(input: &Columns, outcome: &mut Outcome) {
    let has_own = |records: &Columns| records.headers.names().iter().flatten().any(is_own);
    for output in &mut outcome.outputs {
        if !has_own(input) && !has_own(&output.records) {
            continue;
        }
        let mut headers = HeaderColumn::default();
        for (at, from) in output.inputs.iter().enumerate() {
            let before = || input.headers.get(*from as usize);
            let after = || output.records.headers.get(at);
            if before().eq(after()) {
                headers.push(before());
            } else {
                let own = before().filter(|(name, _)| is_own(name.as_bytes()));
                let others = after().filter(|(name, _)| !is_own(name.as_bytes()));
                headers.push(others.chain(own));
            }
        }
        output.records.headers = headers;
    }
}

fn is_own(name: &[u8]) -> bool {
    PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::Output;

    fn record(headers: &str) -> Columns {
        let pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
        let mut records = Columns::default();
        let headers = pairs.map(|(name, value)| (name, Some(value.as_bytes())));
        records.push(0, None, None, headers);
        records
    }

    #[test]
    fn a_function_cannot_remove_change_or_add_a_header_of_the_node() {
        for (before, after, expected) in [
            ("a=1", "b=2", "b=2"),
            ("millstream.op=r a=1", "", "millstream.op=r"),
            ("millstream.op=r", "millstream.op=d", "millstream.op=r"),
            (
                "millstream.op=r",
                "millstream.op=r a=1",
                "a=1 millstream.op=r",
            ),
            (
                "millstream.op=r a=1",
                "millstream.op=r a=1",
                "millstream.op=r a=1",
            ),
            ("__dlq.errors.topic=t", "a=1", "a=1 __dlq.errors.topic=t"),
            ("", "millstream.snapshot=1", ""),
        ] {
            let output = Output {
                topic: 0,
                name: None,
                records: record(after),
                inputs: vec![0],
            };
            let mut outcome = Outcome {
                outputs: vec![output],
                failures: Vec::new(),
            };
            keep_own_headers(&record(before), &mut outcome);
            let found = outcome.outputs[0].records.headers.get(0);
            assert_eq!(
                Vec::from_iter(found),
                Vec::from_iter(record(expected).headers.get(0)),
                "{before} became {after}"
            );
        }
    }
}

//! Tests packed batches: the SDK reads batches of the host, the host reads batches of the SDK, and
//! all others are rejected.

use millstream::{Batch, Output as Guest};
use millstream_record::Columns;
use millstream_wasm::packed::{Assembler, InvalidOutput, Malformed, pack_call};
use millstream_wasm::{Call, Failure, NO_STATE, Output, State, StateChange};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

type Headers = Vec<(String, Option<Vec<u8>>)>;
type Plain = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Headers);

fn plain() -> impl Strategy<Value = Plain> {
    let bytes = || vec(any::<u8>(), 0..20);
    (
        0..i64::MAX,
        option::of(bytes()),
        option::of(bytes()),
        vec(("[a-zé]{0,6}", option::of(bytes())), 0..4),
    )
}

fn columns(records: &[Plain]) -> Columns {
    let mut columns = Columns::default();
    for (time, key, value, headers) in records {
        columns.push(
            *time,
            key.as_deref(),
            value.as_deref(),
            headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_deref())),
        );
    }
    columns
}

fn assembler(input: &Columns) -> Assembler<'_> {
    Assembler {
        input,
        outputs: 3,
        bytes_max: 1 << 20,
        records_max: 10_000,
    }
}

/// Action of a guest for one record.
#[derive(Debug, Clone)]
enum GuestAction {
    Drop,
    Keep(u8),
    Fail(String),
    Rows(Vec<Row>),
    KeepAndRows(Vec<Row>),
}

#[derive(Debug, Clone)]
struct Row {
    topic: u16,
    key: Option<Option<Vec<u8>>>,
    value: Option<Option<Vec<u8>>>,
    time: Option<i64>,
    headers: Option<Headers>,
}

fn row() -> impl Strategy<Value = Row> {
    let bytes = || option::of(option::of(vec(any::<u8>(), 0..12)));
    let headers = option::of(vec(
        ("[a-z]{1,4}", option::of(vec(any::<u8>(), 0..5))),
        0..3,
    ));
    let general = (0..3u16, bytes(), bytes(), option::of(any::<i64>()), headers).prop_map(
        |(topic, key, value, time, headers)| Row {
            topic,
            key,
            value,
            time,
            headers,
        },
    );
    prop_oneof![general, plain().prop_map(value_of)]
}

/// Returns a row that only has the value of a record.
fn value_of(record: Plain) -> Row {
    Row {
        topic: 0,
        key: None,
        value: Some(record.2),
        time: None,
        headers: None,
    }
}

fn action() -> impl Strategy<Value = GuestAction> {
    prop_oneof![
        Just(GuestAction::Drop),
        (0..3u8).prop_map(GuestAction::Keep),
        "[ -~é]{0,30}".prop_map(GuestAction::Fail),
        vec(row(), 1..4).prop_map(GuestAction::Rows),
        vec(row(), 1..3).prop_map(GuestAction::KeepAndRows),
    ]
}

fn send(out: &mut Guest, row: &Row) {
    if let (0, None, Some(Some(value)), None, None) =
        (row.topic, &row.key, &row.value, row.time, &row.headers)
    {
        return out.value(value);
    }
    let mut sent = out.row().topic(row.topic);
    if let Some(key) = &row.key {
        sent = sent.key(key.as_deref());
    }
    if let Some(value) = &row.value {
        sent = sent.value(value.as_deref());
    }
    if let Some(time) = row.time {
        sent = sent.timestamp(time);
    }
    if let Some(headers) = &row.headers {
        sent = sent.without_headers();
        for (name, value) in headers {
            sent = sent.header(name, value.as_deref());
        }
    }
    sent.send();
}

fn packed_by_guest(records: usize, actions: &[GuestAction]) -> Vec<u8> {
    let mut out = Guest::new();
    out.clear(records);
    for (index, action) in actions.iter().enumerate() {
        out.begin(index);
        match action {
            GuestAction::Drop => {}
            GuestAction::Keep(topic) => out.keep_to(*topic),
            GuestAction::Fail(message) => {
                out.value("taken back");
                out.fail(message);
            }
            GuestAction::Rows(rows) => rows.iter().for_each(|row| send(&mut out, row)),
            GuestAction::KeepAndRows(rows) => {
                out.keep();
                rows.iter().for_each(|row| send(&mut out, row));
            }
        }
    }
    out.pack().to_vec()
}

#[test]
fn a_record_that_is_kept_for_two_topics_goes_to_both() {
    let packed = |second: fn(&mut Guest)| {
        let mut out = Guest::new();
        out.clear(1);
        out.begin(0);
        out.keep();
        second(&mut out);
        out.pack().to_vec()
    };
    assert_eq!(
        packed(|out| out.keep_to(1)),
        packed(|out| out.row().topic(1).send())
    );
}

#[test]
fn each_call_writes_one_record_in_the_order_of_the_calls() {
    let mut out = Guest::new();
    out.clear(2);
    out.begin(0);
    out.row().value(None).send();
    out.keep();
    out.begin(1);
    out.keep();
    out.keep();
    out.value_with(|value| {
        value.clear();
        value.extend_from_slice(b"new");
    });
    out.value_with(|value| *value = b"longer".to_vec());
    let mut input = Columns::default();
    [b"a", b"b"]
        .into_iter()
        .for_each(|value| input.push(0, None, Some(value), []));
    let outcome = assembler(&input).assemble(&[out.pack().to_vec()]).unwrap();
    let values: Vec<_> = outcome.outputs[0].records.values.iter().collect();
    let expected = [
        None,
        Some("a"),
        Some("b"),
        Some("b"),
        Some("new"),
        Some("longer"),
    ];
    assert_eq!(values, expected.map(|value| value.map(str::as_bytes)));
}

#[test]
fn sixteen_digits_in_a_row_are_flagged_at_every_position() {
    for (at, digits) in (0..40).flat_map(|at| [(at, 15), (at, 16)]) {
        let mut input = Columns::default();
        input.push(
            0,
            None,
            Some(format!("{}{}", "x".repeat(at), "7".repeat(digits)).as_bytes()),
            [],
        );
        let packed = pack_call(&input, &Call::default(), 0).unwrap();
        assert_eq!(packed[16] & 4 != 0, digits == 16, "{digits} digits at {at}");
    }
}

#[test]
fn digits_of_several_values_are_not_flagged() {
    let input = columns(&vec![(0, None, Some(b"1234".to_vec()), Vec::new()); 8]);
    let packed = pack_call(&input, &Call::default(), 0).unwrap();
    assert_eq!(packed[16] & 4, 0);
}

/// Computes the expected result without the packed format.
fn expected(records: &[Plain], actions: &[GuestAction]) -> (Vec<Output>, Vec<Failure>) {
    let mut outputs: Vec<Output> = (0..3)
        .map(|topic| Output {
            topic,
            ..Output::default()
        })
        .collect();
    let mut failures = Vec::new();
    let mut put = |topic: usize, index: usize, (time, key, value, headers): Plain| {
        let output = &mut outputs[topic];
        output.records.push(
            time,
            key.as_deref(),
            value.as_deref(),
            headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_deref())),
        );
        output.inputs.push(index as u32);
    };
    for (index, (action, record)) in actions.iter().zip(records).enumerate() {
        let (kept, rows) = match action {
            GuestAction::Drop => (None, &[][..]),
            GuestAction::Keep(topic) => (Some(usize::from(*topic)), &[][..]),
            GuestAction::Fail(message) => {
                failures.push(Failure {
                    input: index as u32,
                    message: message.clone(),
                });
                (None, &[][..])
            }
            GuestAction::Rows(rows) => (None, &rows[..]),
            GuestAction::KeepAndRows(rows) => (Some(0), &rows[..]),
        };
        if let Some(topic) = kept {
            put(topic, index, record.clone());
        }
        for row in rows {
            let (time, key, value, headers) = record.clone();
            let made = (
                row.time.unwrap_or(time),
                row.key.clone().unwrap_or(key),
                row.value.clone().unwrap_or(value),
                row.headers.clone().unwrap_or(headers),
            );
            put(usize::from(row.topic), index, made);
        }
    }
    outputs.retain(|output| !output.records.is_empty());
    (outputs, failures)
}

proptest! {
    #[test]
    fn the_sdk_reads_what_the_host_packs(records in vec(plain(), 0..30)) {
        let input = columns(&records);
        let packed = pack_call(&input, &Call::default(), 0).unwrap();
        let batch = Batch::unpack(&packed).unwrap();
        prop_assert_eq!(batch.len(), records.len());
        for (record, (time, key, value, headers)) in batch.iter().zip(&records) {
            prop_assert_eq!(record.offset(), record.index() as i64);
            prop_assert_eq!(record.timestamp(), *time);
            prop_assert_eq!(record.key(), key.as_deref());
            prop_assert_eq!(record.value(), value.as_deref());
            let found: Headers = record.headers().map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec))).collect();
            prop_assert_eq!(&found, headers);
        }
    }

    #[test]
    fn the_host_reads_what_the_sdk_packs(pairs in vec((plain(), action()), 0..30)) {
        let (records, actions): (Vec<Plain>, Vec<GuestAction>) = pairs.into_iter().unzip();
        let input = columns(&records);
        let outcome = assembler(&input).assemble(&[packed_by_guest(records.len(), &actions)]).unwrap();
        let (outputs, failures) = expected(&records, &actions);
        prop_assert_eq!(outcome.failures, failures);
        prop_assert_eq!(outcome.outputs, outputs);
    }

    #[test]
    fn new_values_inherit_the_rest_within_the_limits(pairs in vec((plain(), plain()), 1..30)) {
        let (records, others): (Vec<Plain>, Vec<Plain>) = pairs.into_iter().unzip();
        let actions: Vec<_> = others.into_iter().map(|other| GuestAction::Rows(vec![value_of(other)])).collect();
        let input = columns(&records);
        let packed = [packed_by_guest(records.len(), &actions)];
        let within = |bytes_max, records_max| Assembler { bytes_max, records_max, ..assembler(&input) }.assemble(&packed);
        let (outputs, _) = expected(&records, &actions);
        let bytes = outputs[0].records.payload_bytes();
        prop_assert_eq!(within(bytes, records.len()).unwrap().outputs, outputs);
        prop_assert!(within(bytes, records.len() - 1).is_err());
        prop_assert!(bytes == 0 || within(bytes - 1, records.len()).is_err());
    }

    #[test]
    fn mutated_output_never_panics(
        pairs in vec((plain(), action()), 1..12),
        mutations in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut in option::of(any::<prop::sample::Index>()),
    ) {
        let (records, actions): (Vec<Plain>, Vec<GuestAction>) = pairs.into_iter().unzip();
        let input = columns(&records);
        let mut packed = packed_by_guest(records.len(), &actions);
        for (at, byte) in mutations {
            let at = at.index(packed.len());
            packed[at] ^= byte;
        }
        if let Some(cut) = cut {
            packed.truncate(cut.index(packed.len()));
        }
        if let Ok(outcome) = assembler(&input).assemble(&[packed]) {
            for output in outcome.outputs {
                prop_assert!(output.topic < 3);
                prop_assert_eq!(output.records.len(), output.inputs.len());
                prop_assert_eq!(output.records.keys.len(), output.inputs.len());
                prop_assert_eq!(output.records.headers.len(), output.inputs.len());
                prop_assert!(output.inputs.iter().all(|input| (*input as usize) < records.len()));
            }
        }
    }

    #[test]
    fn random_bytes_after_a_valid_header_never_panic(noise in vec(any::<u8>(), 0..400), records in 0..5u32) {
        let mut packed = b"MSOB\x02\x00\x1b\x00".to_vec();
        packed.extend_from_slice(&records.to_le_bytes());
        packed.extend_from_slice(&noise);
        let input = columns(&vec![(0, None, None, Vec::new()); records as usize]);
        let _ = assembler(&input).assemble(&[packed]);
    }
}

#[test]
fn a_filter_emits_only_a_bitmap() {
    let records: Vec<Plain> = (0..1000)
        .map(|index| (index, None, Some(vec![b'x'; 100]), Vec::new()))
        .collect();
    let actions: Vec<GuestAction> = (0..1000)
        .map(|index| {
            if index % 2 == 0 {
                GuestAction::Keep(0)
            } else {
                GuestAction::Drop
            }
        })
        .collect();
    let packed = packed_by_guest(records.len(), &actions);
    assert!(
        packed.len() < 32 + 27 * 8 + 1000 / 8 + 8,
        "{}",
        packed.len()
    );
    assert_eq!(
        assembler(&columns(&records))
            .assemble(&[packed])
            .unwrap()
            .outputs[0]
            .records
            .len(),
        500
    );
}

#[test]
fn several_output_batches_are_merged_in_input_order() {
    let records: Vec<Plain> = (0..4)
        .map(|index| (index, None, Some(vec![b'0' + index as u8]), Vec::new()))
        .collect();
    let first = packed_by_guest(
        4,
        &[
            GuestAction::Keep(0),
            GuestAction::Rows(vec![Row {
                topic: 0,
                key: None,
                value: None,
                time: None,
                headers: None,
            }]),
        ],
    );
    let mut second = Guest::new();
    second.clear(4);
    second.begin(3);
    second.value("last");
    let input = columns(&records);
    let outcome = assembler(&input)
        .assemble(&[first, second.pack().to_vec()])
        .unwrap();
    assert_eq!(outcome.outputs[0].inputs, [0, 1, 3]);
}

#[test]
fn the_golden_bytes_of_an_input_stay() {
    let mut input = Columns::default();
    input.push(7, Some(b"k"), None, [("h", Some(&b"v"[..]))]);
    let packed = pack_call(&input, &Call::default(), 0).unwrap();
    let table: Vec<(u32, u32)> = packed[48..168]
        .chunks(8)
        .map(|entry| {
            (
                u32::from_le_bytes(entry[..4].try_into().unwrap()),
                u32::from_le_bytes(entry[4..].try_into().unwrap()),
            )
        })
        .collect();
    assert_eq!(
        &packed[..24],
        b"MSIB\x02\0\x1c\0\x01\0\0\0\x01\0\0\0\x0b\0\0\0\0\0\0\0"
    );
    assert_eq!(
        table.iter().map(|(_, len)| *len).collect::<Vec<_>>(),
        [8, 8, 4, 0, 1, 4, 1, 0, 4, 4, 1, 4, 0, 1, 0]
    );
    assert_eq!(
        table.iter().map(|(at, _)| *at).collect::<Vec<_>>(),
        [
            272, 280, 288, 296, 296, 304, 312, 320, 320, 328, 336, 344, 352, 352, 360
        ]
    );
}

#[test]
fn latin_1_text_becomes_utf_8() {
    let mut input = Columns::default();
    input.push(0, Some(b"k"), Some(b"v"), []);
    let mut out = Guest::new();
    out.clear(1);
    out.row().key(Some(b"\xe9")).value(Some(b"caf\xe9")).send();
    let mut packed = out.pack().to_vec();
    packed[24] = 2;
    let outcome = assembler(&input).assemble(&[packed]).unwrap();
    assert_eq!(
        outcome.outputs[0].records.values.get(0),
        Some("caf\u{e9}".as_bytes())
    );
    assert_eq!(
        outcome.outputs[0].records.keys.get(0),
        Some(&b"\xe9"[..]),
        "only what is said to be"
    );
}

/// Counts the records of three keys with the SDK. The third record fails after its change.
fn counted() -> (Columns, Vec<u8>) {
    let input = columns(&vec![(100, None, None, Vec::new()); 6]);
    let new = State {
        key: b"b",
        value: None,
        timer: None,
        expiry: None,
    };
    let old = State {
        key: b"a",
        value: Some(b"5"),
        timer: Some(7),
        expiry: Some(9),
    };
    let call = Call {
        topic: "orders",
        partition: 3,
        source: "id-3",
        watermarks: &[50; 6],
        times: &[0, 0, 0, 0, 0, 9],
        is_event_time: true,
        timers: &[false, false, false, false, false, true],
        state_indexes: &[0, 1, 0, 0, NO_STATE, 2],
        states: &[old, new, old, old],
        ..Call::default()
    };
    let packed = pack_call(&input, &call, 1).unwrap();
    let batch = Batch::unpack(&packed).unwrap();
    let first = batch.record(0);
    assert_eq!(
        (first.topic(), first.partition(), first.watermark()),
        ("orders", 3, Some(50))
    );
    assert_eq!(first.idempotency_key().unwrap(), "id-3-0");
    let mut out = Guest::new();
    out.clear(batch.len());
    for record in batch.iter() {
        record.attempt(&mut out, |_| {
            let state = record.state()?;
            state.set(&(state.get::<u32>()?.unwrap_or(0) + 1))?;
            match record.index() {
                1 => state.set_timer_in(std::time::Duration::from_secs(1)),
                2 => return Err("undone".into()),
                _ if record.is_timer() => state.delete(),
                _ => {}
            }
            Ok(())
        });
    }
    out.add_states(&batch);
    (input, out.pack().to_vec())
}

#[test]
fn states_have_the_changes_of_the_records_that_did_not_fail() {
    let (input, packed) = counted();
    let processed = assembler(&input)
        .assemble_with_states(&[packed], 4)
        .unwrap();
    let change = |(index, input), value: Option<&str>, timer, expiry| StateChange {
        index,
        input,
        value: value.map(Vec::from),
        timer,
        expiry,
    };
    let expected = [
        change((0, 3), Some("7"), Some(7), Some(9)),
        change((1, 1), Some("1"), Some(1100), None),
        change((2, 5), None, None, None),
    ];
    assert_eq!(processed.states, expected);
    assert_eq!(processed.outcome.failures.len(), 2);
}

#[test]
fn hostile_changes_of_state_are_refused() {
    let (input, packed) = counted();
    let assemble =
        |packed: Vec<u8>, states| assembler(&input).assemble_with_states(&[packed], states);
    assert_eq!(
        assemble(packed.clone(), 2),
        Err(InvalidOutput::StateIndex {
            found: 2,
            states: 2
        })
    );
    // The length of section 21 with only an index for each state.
    let mut short = packed.clone();
    short[32 + 21 * 8 + 4] /= 2;
    assert_eq!(assemble(short, 4), Err(Malformed::OldStates.into()));
    for (at, bits) in (0..packed.len()).flat_map(|at| [(at, 1), (at, 4), (at, 0x80)]) {
        let mut mutated = packed.clone();
        mutated[at] ^= bits;
        let mut seen = [false; 4];
        for change in assemble(mutated, 4).unwrap_or_default().states {
            assert!(!std::mem::replace(&mut seen[change.index as usize], true));
        }
    }
}

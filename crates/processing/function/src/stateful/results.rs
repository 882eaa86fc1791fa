//! Joins the results of the calls for one batch, in the order in which its records and timers take
//! effect.

use super::schedule::Timer;
use millstream_record::{Columns, Failure, Outcome, Output};
use millstream_task::{MergedResult, WithTimers};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// An event is the index of a record, or the number of records plus the index of a timer.
pub(super) struct Results<'a> {
    records: &'a Columns,
    /// Outcome of each call, with the event of each input that the guest has processed.
    calls: Vec<(Outcome, Vec<Option<u32>>)>,
    timers: Vec<Timer>,
}

impl<'a> Results<'a> {
    /// `failures` are the records that do not reach the guest.
    pub fn new(records: &'a Columns, failures: &[Failure]) -> Self {
        let mut calls = Vec::new();
        if !failures.is_empty() {
            let outcome = Outcome {
                outputs: Vec::new(),
                failures: failures.to_vec(),
            };
            calls.push((outcome, (0..records.len() as u32).map(Some).collect()));
        }
        Self {
            records,
            calls,
            timers: Vec::new(),
        }
    }

    pub fn add_records(&mut self, outcome: Outcome, records: &[u32], processed: &[bool]) {
        let events = records.iter().zip(processed);
        let events = events.map(|(record, is_processed)| is_processed.then_some(*record));
        self.calls.push((outcome, events.collect()));
    }

    pub fn add_timers(&mut self, outcome: Outcome, timers: &[Timer]) {
        let first = (self.records.len() + self.timers.len()) as u32;
        let events = (first..).take(timers.len()).map(Some).collect();
        self.calls.push((outcome, events));
        self.timers.extend_from_slice(timers);
    }

    /// `taken` is the number of records, or 0 if only timers have fired.
    pub fn finish(mut self, keys: &[Cow<'_, [u8]>], taken: usize) -> MergedResult {
        let mut result = MergedResult {
            taken,
            ..MergedResult::default()
        };
        if self.calls.len() <= 1 && self.timers.is_empty() {
            result.outcome = self.calls.pop().unwrap_or_default().0;
            return result;
        }
        let len = self.records.len();
        let key = |timer: &Timer| &*keys[timer.key as usize];
        let mut order: Vec<usize> = (0..taken).chain(len..len + self.timers.len()).collect();
        order.sort_by_key(|event| match event.checked_sub(len) {
            Some(at) => {
                let timer = &self.timers[at];
                (timer.position, Ok((timer.rank, key(timer))))
            }
            None => (*event, Err(())),
        });
        let mut places = vec![None; len + self.timers.len()];
        for (place, event) in (0..).zip(&order) {
            places[*event] = Some(place);
        }
        result.outcome = self.outcome(&places);
        if !self.timers.is_empty() {
            let mut all = WithTimers::default();
            for event in order {
                match event.checked_sub(len).map(|at| &self.timers[at]) {
                    Some(timer) => all.records.push(timer.at, Some(key(timer)), None, []),
                    None => all.records.push_from(self.records, event),
                }
                all.indexes.push((event < len).then_some(event as u32));
            }
            result.with_timers = Some(all);
        }
        result
    }

    /// Returns the outcome of all calls. `places` has the index of each event in the result.
    fn outcome(&self, places: &[Option<u32>]) -> Outcome {
        let mut rows = Vec::new();
        let mut failures = Vec::new();
        for (outcome, events) in &self.calls {
            let place = |input: u32| places[events[input as usize]? as usize];
            for output in &outcome.outputs {
                let inputs = output.inputs.iter().enumerate();
                rows.extend(inputs.filter_map(|(row, input)| Some((place(*input)?, output, row))));
            }
            failures.extend(outcome.failures.iter().filter_map(|failure| {
                let input = place(failure.input)?;
                let message = failure.message.clone();
                Some(Failure { input, message })
            }));
        }
        rows.sort_by_key(|(place, ..)| *place);
        failures.sort_by_key(|failure: &Failure| failure.input);
        let mut outputs: BTreeMap<_, Output> = BTreeMap::new();
        for (place, from, row) in rows {
            let entry = outputs.entry((from.topic, from.name.as_deref()));
            let output = entry.or_insert_with(|| from.without_records());
            output.records.push_from(&from.records, row);
            output.inputs.push(place);
        }
        let outputs = outputs.into_values().collect();
        Outcome { outputs, failures }
    }
}

//! A view that counts rows by window, and writes each window once, when it closes. The event time of
//! a row is its number `n`, and the lateness is zero.

use super::entries::Entries;
use super::numbers;
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{
    Error, InputPartition, InputTime, Origins, Outcome, Rejection, StateSink, StatefulMode,
    StatefulOperator, StatefulPlan, TimeChange,
};
use millstream_types::TimestampMs;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Number of event times in a window.
pub const WINDOW: i64 = 2;
/// Prefix of the entries with the highest event time of an origin.
const TIME: &str = "time of ";

pub fn adapt(plan: &mut StatefulPlan, spec: &FunctionSpec) {
    plan.inputs[0].time = InputTime::Event;
    plan.mode = StatefulMode::View { has_lateness: true };
    plan.idle_timeout = Duration::from_secs(spec.settings["idle_seconds"].as_u64().unwrap());
    plan.operator = Box::new(|| Ok(Box::new(Count::default())));
}

#[derive(Default)]
struct Count {
    entries: Entries,
    origins: Origins,
    noted: BTreeMap<String, i64>,
}

#[async_trait]
impl StatefulOperator for Count {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        self.entries.restore(key, value);
        Ok(())
    }

    fn follow_time(&mut self, change: TimeChange) {
        match change {
            TimeChange::Idle(..) => {}
            TimeChange::Origins(origins) => self.origins = origins,
            TimeChange::Note => {
                self.noted.clone_from(&self.entries.current);
                self.noted.retain(|name, _| name.starts_with(TIME));
            }
            TimeChange::Pass(horizon) => {
                let active = horizon.active.iter();
                let times = active.map(|origin| self.noted.get(&format!("{TIME}{origin:?}")));
                // If all origins are idle, the fastest one counts.
                if let Some(time) = times.min().unwrap_or_else(|| self.noted.values().max()) {
                    self.entries.raise("watermark", *time);
                }
            }
        }
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        for (at, time) in numbers(records).enumerate() {
            let origin = self.origins.of(from, records, at);
            self.entries.raise(&format!("{TIME}{origin:?}"), time);
            if time < self.entries.get("watermark") {
                self.entries.increment("late");
            } else {
                self.entries.increment(&format!("window {}", time / WINDOW));
            }
        }
        Ok(Outcome::default())
    }

    async fn flush(&mut self, _: TimestampMs, state: &mut StateSink<'_>) -> Result<Columns, Error> {
        let entries = &mut self.entries;
        let mut results = Columns::default();
        for window in entries.get("closed")..entries.get("watermark") / WINDOW {
            let rows = entries.current.remove(&format!("window {window}"));
            let result = json!({"n": window, "rows": rows, "late": entries.get("late")});
            results.push(-1, None, Some(result.to_string().as_bytes()), []);
            entries.increment("closed");
        }
        entries.flush(state);
        Ok(results)
    }

    fn commit(&mut self) {
        self.entries.commit();
    }

    fn abort(&mut self) {
        self.entries.abort();
    }

    fn state_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

//! A stream that joins each record with a table of one row. It adds the row's number `n` as
//! `version`, and the number of changes that it has applied to the table.

use super::entries::Entries;
use super::{map_values, numbers};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{
    Error, InputPartition, InputTime, Outcome, Rejection, StartAt, StateSink, StatefulInput,
    StatefulMode, StatefulOperator, StatefulPlan,
};
use millstream_types::TimestampMs;

/// Index of the table among the inputs.
const TABLE: usize = 1;

pub fn adapt(plan: &mut StatefulPlan, spec: &FunctionSpec) {
    plan.inputs.push(StatefulInput {
        topic: spec.tables[0].clone(),
        is_table: true,
        time: InputTime::None,
    });
    plan.mode = StatefulMode::Stream(StartAt::Earliest);
    plan.operator = Box::new(|| Ok(Box::new(Join(Entries::default()))));
}

struct Join(Entries);

#[async_trait]
impl StatefulOperator for Join {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        self.0.restore(key, value);
        Ok(())
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        if from.input != TABLE {
            return Ok(map_values(records, |value| {
                value["version"] = self.0.get("version").into();
                value["changes"] = self.0.get("changes").into();
            }));
        }
        for version in numbers(records) {
            self.0.current.insert("version".to_owned(), version);
            self.0.increment("changes");
        }
        Ok(Outcome::default())
    }

    async fn flush(&mut self, _: TimestampMs, state: &mut StateSink<'_>) -> Result<Columns, Error> {
        self.0.flush(state);
        Ok(Columns::default())
    }

    fn commit(&mut self) {
        self.0.commit();
    }

    fn abort(&mut self) {
        self.0.abort();
    }

    fn state_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

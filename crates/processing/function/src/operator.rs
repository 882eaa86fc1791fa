//! Operator of a function task: runs the Wasm guest, after an optional schema check of the input.

use async_trait::async_trait;
use millstream_record::Columns;
use millstream_schema::Validator;
use millstream_task::secret::Secrets;
use millstream_task::{Failure, Operator, OperatorError, Outcome};
use millstream_telemetry::{Counter, Gauge, Metrics, catalogue};
use millstream_wasm::Instance;

/// Operator of one partition.
pub struct FunctionOperator {
    instance: Instance,
    /// Secrets of the settings, which the guest may quote in its errors.
    secrets: Secrets,
    validator: Option<Validator>,
    gauges: Gauges,
}

/// Resource usage metrics of a guest.
struct Gauges {
    cpu_ms: Counter,
    counted_ms: u64,
    memory: Gauge,
    reported_bytes: i64,
}

impl Gauges {
    fn update(&mut self, instance: &Instance) {
        let used = u64::try_from(instance.cpu().as_millis()).unwrap_or(u64::MAX);
        self.cpu_ms.add(used.saturating_sub(self.counted_ms));
        self.counted_ms = used;
        self.set_memory(i64::try_from(instance.memory_bytes()).unwrap_or(i64::MAX));
    }

    /// Updates the memory gauge by the difference, because all tasks of a function share it.
    fn set_memory(&mut self, bytes: i64) {
        self.memory.add(bytes - self.reported_bytes);
        self.reported_bytes = bytes;
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set_memory(0);
    }
}

impl FunctionOperator {
    /// Creates an operator for an instance. With a validator, invalid values fail before they reach
    /// the guest.
    pub fn new(
        function: &str,
        (instance, secrets): (Instance, Secrets),
        validator: Option<Validator>,
        metrics: &Metrics,
    ) -> Self {
        let gauges = Gauges {
            cpu_ms: metrics.counter(&catalogue::GUEST_CPU, &[function]),
            counted_ms: 0,
            memory: metrics.gauge(&catalogue::GUEST_MEMORY, &[function]),
            reported_bytes: 0,
        };
        Self {
            instance,
            secrets,
            validator,
            gauges,
        }
    }

    async fn run(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let processed = self.instance.process(input).await;
        self.gauges.update(&self.instance);
        let mut outcome = processed.map_err(|error| {
            OperatorError::new(error.kind(), self.secrets.mask_in(&error.to_string()))
        })?;
        outcome
            .failures
            .iter_mut()
            .for_each(|failure| failure.message = self.secrets.mask_in(&failure.message));
        Ok(outcome)
    }
}

#[async_trait]
impl Operator for FunctionOperator {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let Some(validator) = &self.validator else {
            return self.run(input).await;
        };
        let mut fitting = Columns::default();
        let mut places = Vec::new();
        let mut mismatches = Vec::new();
        for index in 0..input.len() {
            let place = u32::try_from(index).unwrap_or(u32::MAX);
            match input
                .values
                .get(index)
                .map_or(Ok(()), |value| validator.check(value))
            {
                Ok(()) => {
                    fitting.push_from(input, index);
                    places.push(place);
                }
                Err(error) => mismatches.push(Failure {
                    input: place,
                    message: error.to_string(),
                }),
            }
        }
        if mismatches.is_empty() {
            return self.run(input).await;
        }
        let mut outcome = self.run(&fitting).await?;
        let place = |at: &mut u32| *at = places.get(*at as usize).copied().unwrap_or(*at);
        outcome
            .outputs
            .iter_mut()
            .flat_map(|output| &mut output.inputs)
            .for_each(place);
        outcome
            .failures
            .iter_mut()
            .for_each(|failure| place(&mut failure.input));
        outcome.failures.extend(mismatches);
        outcome.failures.sort_by_key(|failure| failure.input);
        Ok(outcome)
    }

    fn outputs_written(&mut self) {
        self.instance.release_permit();
    }

    async fn tick(&mut self) -> Result<(), OperatorError> {
        self.instance.release_if_evicted();
        self.gauges.update(&self.instance);
        Ok(())
    }
}

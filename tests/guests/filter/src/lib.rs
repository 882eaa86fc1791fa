//! Selects events with an amount of 500 or more and writes `{id, user, kind, amount, fee}`, with
//! fee = amount * 0.029 + 0.30.
//!
//! The output is byte-identical to that of Jackson's data binding in Java (numbers as printed by
//! `Double.toString`), so that both can be compared. A value is scanned once, without building a
//! tree. Anything that the scanner does not support (escapes, exponents, nested names) is left to
//! `serde_json`.

mod event;
mod number;

use millstream::{Output, Record, Transform};

/// Minimum amount of a selected event.
const AMOUNT_MIN: f64 = 500.0;

/// The function. It has no settings and no state.
pub struct Filter;

impl Transform for Filter {
    fn configure(_settings: &str) -> Result<Self, String> {
        Ok(Self)
    }

    fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String> {
        let value = record.value().ok_or("the record has no value")?;
        if let Some(event) = event::scan(value) {
            if event.amount.value >= AMOUNT_MIN {
                out.value_with(|to| event.write(to));
            }
            return Ok(());
        }
        let event = event::Parsed::parse(value)?;
        if event.amount >= AMOUNT_MIN {
            out.value(event.json());
        }
        Ok(())
    }
}

millstream::export!(Filter);

/// Returns the fee for an event with this amount.
fn fee(amount: f64) -> f64 {
    amount * 0.029 + 0.30
}

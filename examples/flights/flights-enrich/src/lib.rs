//! Checks, enriches and routes flight records (the fields of nycflights13's `flights`). Departed
//! flights go to the first output topic, cancelled ones (without a departure time) to the second.
//! The function's error policy applies to invalid records.
//!
//! Added fields: `route` ("JFK-LAX"), `scheduled_at` and, for departed flights, `departed_at` (ISO
//! 8601, New York's local time with its offset), `delay_class` (early, on_time, delayed,
//! very_delayed), `speed_mph`. All input fields are preserved.

mod flight;
mod time;

use flight::Flight;
use millstream::{Output, Record, Transform};
use serde::Deserialize;

/// Settings of the function.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Settings {
    /// Delay in minutes from which a flight is classified as delayed.
    delayed_minutes: i64,
    /// Delay in minutes from which a flight is classified as very delayed.
    very_delayed_minutes: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            delayed_minutes: 15,
            very_delayed_minutes: 60,
        }
    }
}

struct Enrich {
    settings: Settings,
}

/// Output topic of departed flights.
const DEPARTED: u16 = 0;
/// Output topic of cancelled flights.
const CANCELLED: u16 = 1;

impl Transform for Enrich {
    fn configure(settings: &str) -> Result<Self, String> {
        let settings: Settings =
            serde_json::from_str(settings).map_err(|error| error.to_string())?;
        if settings.very_delayed_minutes < settings.delayed_minutes {
            return Err(format!(
                "very_delayed_minutes is {}; expected at least delayed_minutes, which is {}",
                settings.very_delayed_minutes, settings.delayed_minutes
            ));
        }
        Ok(Self { settings })
    }

    fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String> {
        let flight = Flight::parse(record.value().ok_or("the record has no value")?)?;
        let topic = if flight.dep_time.is_none() {
            CANCELLED
        } else {
            DEPARTED
        };
        let enriched = serde_json::to_vec(&flight.enriched(&self.settings))
            .map_err(|error| error.to_string())?;
        out.row().topic(topic).value(Some(&enriched)).send();
        Ok(())
    }
}

millstream::export!(Enrich);

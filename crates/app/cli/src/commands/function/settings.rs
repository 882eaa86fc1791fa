//! Parses `--settings`. The node stores their numbers as 64-bit integers or doubles.

use millstream_command::Error;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Parses the settings, and refuses a number that would reach the function with other digits.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    let settings = serde_json::from_str(text).map_err(|error| {
        let expected = if error.is_data() {
            "a JSON object"
        } else {
            "JSON"
        };
        Error::Usage(format!("--settings is not {expected}: {error}"))
    })?;
    match rounded(text.trim()) {
        Some(number) => Err(Error::Usage(format!(
            "--settings has the number {number}, which would lose digits; write it as a string, and convert it in the function"
        ))),
        None => Ok(settings),
    }
}

fn rounded(json: &str) -> Option<&str> {
    let parts: Vec<&RawValue> = match serde_json::from_str::<Value>(json).ok()? {
        Value::Number(number) => {
            return (digits(json) != digits(&number.to_string())).then_some(json);
        }
        Value::Array(_) => serde_json::from_str(json).ok()?,
        Value::Object(_) => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            members.into_values().collect()
        }
        _ => return None,
    };
    parts.into_iter().find_map(|part| rounded(part.get()))
}

/// Returns the significant digits of a number.
fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.replace(['-', '.'], "");
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_would_lose_digits_is_found() {
        let exact =
            r#"{"a": [12.50, 1e5, -0.0, 0.1, 1234567890123456789, "1.123456789012345678"]}"#;
        assert_eq!(rounded(exact), None);
        for number in ["1.123456789012345678", "123456789012345678901234", "1e-400"] {
            let text = format!(r#"{{"a": 1, "b": [{{"c": {number} }}]}}"#);
            assert_eq!(rounded(&text), Some(number));
        }
    }
}

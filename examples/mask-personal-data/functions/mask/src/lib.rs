//! Hides the name in an email address, and refuses records with a card number.

use millstream::{Output, Record, Transform};
use serde_json::{Map, Value};

struct Mask;

impl Transform for Mask {
    fn configure(_settings: &str) -> Result<Self, String> {
        Ok(Self)
    }

    fn process(&mut self, record: &Record, out: &mut Output) -> Result<(), String> {
        if record.value().is_none() {
            out.keep();
            return Ok(());
        }
        let mut user: Map<String, Value> = record.json()?;
        if user.contains_key("card") {
            return Err("card numbers must not be stored".into());
        }
        if let Some(email) = user.get_mut("email") {
            let parts = email.as_str().and_then(|email| email.rsplit_once('@'));
            *email = format!("***@{}", parts.map_or("", |(_, domain)| domain)).into();
        }
        out.json(&user)
    }
}

millstream::export!(Mask);

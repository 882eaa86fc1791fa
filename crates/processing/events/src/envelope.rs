//! Conversion between EventBridge's events and the CloudEvents that a bus stores.
//!
//! `detail-type` is the attribute `type`, `detail` is the data, and the first of the `resources` is
//! the `subject`. Extension attributes keep the values that have no place in a CloudEvent.

use crate::cloud_event::{CloudEvent, format_time, invalid_attribute};
use crate::error::Error;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// AWS account in events and ARNs.
pub const ACCOUNT: &str = "000000000000";
/// AWS region in events and ARNs.
pub const REGION: &str = "us-east-1";

/// An entry of `PutEvents`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Entry {
    /// Name or ARN of the bus.
    pub event_bus_name: Option<String>,
    source: String,
    detail_type: String,
    detail: String,
    resources: Vec<String>,
    /// Seconds since 1970.
    time: Option<f64>,
    trace_header: Option<String>,
}

impl Entry {
    /// Converts the entry to the event to store.
    ///
    /// # Errors
    /// [`Error::Detail`], [`Error::Required`], or the error of an invalid CloudEvent.
    pub fn to_event(&self, id: &str, now: TimestampMs) -> Result<CloudEvent, Error> {
        let required = [
            ("Source", &self.source),
            ("DetailType", &self.detail_type),
            ("Detail", &self.detail),
        ];
        if let Some((field, _)) = required.into_iter().find(|(_, text)| text.is_empty()) {
            return Err(Error::Required { field });
        }
        let detail: Box<RawValue> =
            serde_json::from_str(&self.detail).map_err(|error| Error::Detail {
                problem: error.to_string(),
            })?;
        if !detail.get().starts_with('{') {
            let problem = "it is another JSON value".to_owned();
            return Err(Error::Detail { problem });
        }
        let seconds = self.time.map_or(now.0 / 1_000, |time| time as i64);
        let time = format_time(seconds)
            .ok_or_else(|| invalid_attribute("time", "seconds since 1970", seconds.to_string()))?;
        // The source of a CloudEvent is a URI reference, that of EventBridge any text.
        let source = self.source.replace(char::is_whitespace, "%20");
        let subject = self.resources.first().filter(|first| !first.is_empty());
        let has_more = self.resources.len() > usize::from(subject.is_some());
        let attributes = json!({
            "id": id, "source": source, "type": self.detail_type, "time": time, "subject": subject,
            "awssource": (source != self.source).then_some(&self.source),
            "resources": has_more.then(|| json!(self.resources).to_string()),
            "traceheader": self.trace_header,
        });
        CloudEvent::with_json(attributes, detail)
    }
}

#[derive(Deserialize)]
struct Stored<'a> {
    #[serde(rename = "specversion")]
    _version: serde::de::IgnoredAny,
    id: String,
    source: String,
    r#type: String,
    time: Option<String>,
    subject: Option<String>,
    #[serde(default)]
    awssource: Value,
    #[serde(default)]
    resources: Value,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow)]
    data_base64: Option<&'a RawValue>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Envelope<'a> {
    version: &'a str,
    id: &'a str,
    detail_type: &'a str,
    source: &'a str,
    account: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    region: &'a str,
    resources: Vec<String>,
    detail: &'a RawValue,
}

/// Converts a stored event to EventBridge's envelope. Returns `None` if it is not a CloudEvent.
#[must_use]
pub fn to_eventbridge(stored: &[u8]) -> Option<Vec<u8>> {
    let event: Stored<'_> = serde_json::from_slice(stored).ok()?;
    let listed = event
        .resources
        .as_str()
        .and_then(|text| serde_json::from_str(text).ok());
    let data = event.data.or(event.data_base64);
    let envelope = Envelope {
        version: "0",
        id: &event.id,
        detail_type: &event.r#type,
        source: event.awssource.as_str().unwrap_or(&event.source),
        account: ACCOUNT,
        time: event.time,
        region: REGION,
        resources: listed.unwrap_or_else(|| Vec::from_iter(event.subject)),
        detail: data.or_else(|| serde_json::from_str("{}").ok())?,
    };
    serde_json::to_vec(&envelope).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_survives_storage() {
        let detail = r#"{"n": 12345678901234567890123}"#;
        for resources in [json!([]), json!([""]), json!(["a"]), json!(["a", "b"])] {
            let entry = json!({"Source": "my shop", "DetailType": "Order Placed", "Detail": detail, "Resources": resources, "Time": 60.5});
            let event = Entry::deserialize(entry)
                .unwrap()
                .to_event("1", TimestampMs(0))
                .unwrap();
            assert_eq!(
                String::from_utf8(to_eventbridge(&event.to_json()).unwrap()).unwrap(),
                format!(
                    r#"{{"version":"0","id":"1","detail-type":"Order Placed","source":"my shop","account":"000000000000","time":"1970-01-01T00:01:00Z","region":"us-east-1","resources":{resources},"detail":{detail}}}"#
                )
            );
        }
    }

    #[test]
    fn other_json_has_no_envelope() {
        assert_eq!(
            to_eventbridge(br#"{"id": "1", "source": "s", "type": "t"}"#),
            None
        );
    }
}

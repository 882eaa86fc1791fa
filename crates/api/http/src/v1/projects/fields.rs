//! Compares specs field by field, and finds the secrets that are written into them.

use millstream_operations::FieldChange;
use millstream_secret::mask_field;
use serde_json::Value;
use std::collections::BTreeSet;

const MASK: &str = "***";
/// Fields whose JSON is sent as it is, so that a null in them differs from an absent field.
const VERBATIM: [&str; 2] = ["data", "template"];
/// Parts of a request, whose values are masked although most of them are no secrets.
const REQUEST_PARTS: [&str; 3] = ["headers", "query", "body"];

/// A part of a spec, with its secrets and with `***` in their place.
#[derive(Clone, Copy)]
pub struct Masked<'a> {
    pub spec: &'a Value,
    pub shown: &'a Value,
}

/// A text of a spec that is not shown in full.
pub struct Hidden<'a> {
    pub path: Vec<String>,
    pub text: &'a str,
    pub shown: &'a str,
}

impl<'a> Masked<'a> {
    /// Returns the fields that differ in `new`. Null equals absent.
    pub fn changes(self, new: Self) -> Vec<FieldChange> {
        let mut changes = Vec::new();
        self.compare(new, &[], &mut changes);
        changes
    }

    pub fn hidden(self) -> Vec<Hidden<'a>> {
        if let (Value::String(text), Value::String(shown)) = (self.spec, self.shown) {
            let path = Vec::new();
            return Vec::from_iter((text != shown).then_some(Hidden { path, text, shown }));
        }
        let mut all = Vec::new();
        for key in self.keys() {
            for mut hidden in self.get(&key).hidden() {
                hidden.path.insert(0, key.clone());
                all.push(hidden);
            }
        }
        all
    }

    fn compare(self, new: Self, path: &[&str], changes: &mut Vec<FieldChange>) {
        if self.spec == new.spec {
            return;
        }
        let has_same_parts = match (self.spec, new.spec) {
            (Value::Object(_), Value::Object(_)) => true,
            (Value::Array(old), Value::Array(new)) => {
                old.len() == new.len() && old.iter().all(Value::is_object)
            }
            _ => false,
        };
        if has_same_parts && path.last().is_none_or(|name| !VERBATIM.contains(name)) {
            for key in self.keys().union(&new.keys()) {
                let path = [path, &[key.as_str()]].concat();
                self.get(key).compare(new.get(key), &path, changes);
            }
        } else {
            changes.push(FieldChange {
                path: path.join("."),
                old: self.shown.clone(),
                new: new.shown.clone(),
            });
        }
    }

    /// Returns the names of an object's fields, or the indexes of an array.
    fn keys(self) -> BTreeSet<String> {
        match self.spec {
            Value::Object(fields) => fields.keys().cloned().collect(),
            Value::Array(items) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => BTreeSet::new(),
        }
    }

    fn get(self, key: &str) -> Self {
        let part = |value: &'a Value| match key.parse::<usize>() {
            Ok(index) if value.is_array() => &value[index],
            _ => &value[key],
        };
        Self {
            spec: part(self.spec),
            shown: part(self.shown),
        }
    }
}

impl Hidden<'_> {
    /// Returns whether the text is or has a credential. Paths of URLs and most headers are only
    /// masked as a precaution.
    pub fn is_credential(&self) -> bool {
        let is_secret = |name: &str| mask_field(name, &Value::from("x")) == MASK;
        if self.text.contains("://") {
            let url = mask_field("url", &Value::from(self.text));
            let url = url.as_str().unwrap_or_default();
            let mut parameters = url.split(['?', '&']).skip(1);
            return url == MASK
                || url.contains("***@")
                || parameters.any(|pair| pair.strip_suffix("=***").is_some_and(is_secret));
        }
        match &self.path[..] {
            [.., part, name] if REQUEST_PARTS.contains(&part.as_str()) => is_secret(name),
            _ => self.shown == MASK,
        }
    }

    /// Returns whether the text is a URL whose path usually is the only credential, as with Slack.
    pub fn is_secret_url(&self) -> bool {
        matches!(&self.path[..], [field] if field == "to" || field == "heartbeat")
            || ["://hooks.", "/api/webhooks/"]
                .iter()
                .any(|part| self.text.contains(part))
    }

    /// Returns the JSON pointer of the text.
    pub fn pointer(&self) -> String {
        let step = |key: &String| format!("/{}", key.replace('~', "~0").replace('/', "~1"));
        self.path.iter().map(step).collect()
    }
}

/// Removes the fields that are null, where that changes nothing. TOML has no null.
pub fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| !value.is_null() || name == "template");
            let parts = fields.iter_mut();
            let parts = parts.filter(|(name, _)| !VERBATIM.contains(&name.as_str()));
            parts.for_each(|(_, value)| drop_nulls(value));
        }
        Value::Array(items) if items.iter().all(Value::is_object) => {
            items.iter_mut().for_each(drop_nulls);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_secret::mask_spec;
    use serde_json::json;

    #[test]
    fn changes_name_the_fields_and_show_no_secret() {
        let target = |url: &str| json!({"targets": [{"id": "a", "http": {"url": url}}]});
        for (old, new, expected) in [
            (json!({"a": null}), json!({"b": null}), json!([])),
            (
                json!({}),
                json!({"state": {}}),
                json!([["state", null, {}]]),
            ),
            (
                json!({"data": {"a": null}}),
                json!({"data": {}}),
                json!([["data", {"a": null}, {}]]),
            ),
            (
                json!({"settings": {"password": "old", "n": 1}}),
                json!({"settings": {"password": "new", "n": 1}}),
                json!([["settings.password", "***", "***"]]),
            ),
            (
                target("http://h/old"),
                target("http://h/new"),
                json!([["targets.0.http.url", "http://h/***", "http://h/***"]]),
            ),
        ] {
            let shown = [&old, &new].map(|spec| mask_spec(spec, &[]));
            let masked = |spec, shown| Masked { spec, shown };
            let changes = masked(&old, &shown[0]).changes(masked(&new, &shown[1]));
            let rows = changes
                .iter()
                .map(|one| json!([one.path, one.old, one.new]));
            assert_eq!(Value::from_iter(rows), expected);
        }
    }

    #[test]
    fn only_credentials_count_as_inline_secrets() {
        for (settings, is_credential) in [
            (json!({"password": "hush"}), true),
            (json!({"url": "postgres://app:hush@db/shop"}), true),
            (json!({"url": "https://h/in?v=1&token=hush"}), true),
            (json!({"headers": {"X-Api-Key": "hush"}}), true),
            (json!({"headers": {"x-source": "shop"}}), false),
            (json!({"url": "https://h/in?v=1"}), false),
            (json!({"token_url": "https://h/token"}), false),
        ] {
            let spec = &json!({"settings": settings});
            let shown = &mask_spec(spec, &[]);
            let hidden = Masked { spec, shown }.hidden();
            assert_eq!(hidden.len(), 1, "{spec}");
            assert_eq!(hidden[0].is_credential(), is_credential, "{spec}");
        }
    }
}

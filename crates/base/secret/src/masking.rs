//! Masks secrets in specs with `***`, and restores them when a masked spec is deployed again.

use crate::Error;
use crate::url::{MASK, MASKED_PATH, Url, is_token};
use crate::{Secrets, blank_references, has_reference};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use millstream_types::ErrorKind;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value};

/// Characters that the HTTP client encodes in both a path and a query.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');
/// Fields of a spec that may contain secrets. Patterns, queries and topic names are never masked.
const SECRET_SECTIONS: [&str; 4] = ["settings", "target", "to", "heartbeat"];
/// Field with the targets of a rule, and their fields that may contain secrets.
const TARGETS: &str = "targets";
const TARGET_SECTIONS: [&str; 2] = ["http", "destination"];
/// Field with HTTP request headers. Any header may be a secret.
const HEADERS: &str = "headers";
/// Headers that are never secret.
const PUBLIC_HEADERS: [&str; 4] = ["accept", "content-type", "content-encoding", "user-agent"];
/// Substrings of field names that mark secrets.
const SECRET_NAMES: [&str; 9] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "authorization",
    "apikey",
    "privatekey",
];
/// Fields with the address that receives the secrets.
const ADDRESS_FIELDS: [&str; 2] = ["url", "endpoint"];
/// Endings of the names of other fields that often have an address.
const ADDRESS_ENDINGS: [&str; 6] = ["url", "uri", "dsn", "registry", "to", "heartbeat"];
/// Endings of the keys of secrets in connection strings such as `host=db password=x`.
const PASSWORD_KEYS: [&str; 5] = ["password", "passwd", "pwd", "accountkey", "accesskey"];
/// Field with the code of a function.
const COMPONENT: &str = "component";

/// Returns a spec with `***` in place of each secret.
#[must_use]
pub fn mask_spec(spec: &Value, declared: &[&str]) -> Value {
    let Value::Object(fields) = spec else {
        return spec.clone();
    };
    let field = |(name, value): (&String, &Value)| {
        let shown = if SECRET_SECTIONS.contains(&name.as_str()) {
            mask_value(name, value, Parent::Spec(declared))
        } else if name == TARGETS {
            mask_targets(value.clone())
        } else {
            value.clone()
        };
        (name.clone(), shown)
    };
    Value::Object(fields.iter().map(field).collect())
}

/// Returns a field's value with `***` in place of each secret.
#[must_use]
pub fn mask_field(name: &str, value: &Value) -> Value {
    mask_value(name, value, Parent::Other(&[]))
}

fn mask_targets(mut targets: Value) -> Value {
    for target in targets.as_array_mut().into_iter().flatten() {
        for name in TARGET_SECTIONS {
            if let Some(section) = target.get_mut(name) {
                *section = mask_field(name, section);
            }
        }
    }
    targets
}

fn mask_value(name: &str, value: &Value, parent: Parent) -> Value {
    match value {
        Value::String(text) => Value::String(mask_text(name, text, parent)),
        Value::Array(values) => values
            .iter()
            .map(|value| mask_value(name, value, parent))
            .collect(),
        Value::Object(fields) => {
            let field = |(inner, value): (&String, &Value)| {
                (inner.clone(), mask_value(inner, value, parent.inside(name)))
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// The object that a field belongs to.
#[derive(Clone, Copy)]
enum Parent<'a> {
    /// The spec itself, with the names of the settings that are declared as secret.
    Spec(&'a [&'a str]),
    Headers,
    /// An object below a secret name, such as `credentials`. All of its texts are secret.
    Secret,
    /// Any other object, with the names of its fields that are declared as secret.
    Other(&'a [&'a str]),
}

impl Parent<'_> {
    /// Returns the place of the fields of the object `name`.
    fn inside(self, name: &str) -> Self {
        if let Self::Spec(declared) = self {
            Self::Other(declared)
        } else if is_secret(name, self) {
            Self::Secret
        } else if name.eq_ignore_ascii_case(HEADERS) {
            Self::Headers
        } else {
            Self::Other(&[])
        }
    }
}

fn is_secret(name: &str, parent: Parent) -> bool {
    match parent {
        Parent::Spec(_) => false,
        Parent::Headers => !PUBLIC_HEADERS.contains(&name.to_ascii_lowercase().as_str()),
        Parent::Secret => true,
        Parent::Other(declared) => declared.contains(&name) || has_secret_name(name),
    }
}

pub(super) fn has_secret_name(name: &str) -> bool {
    let normalized: String = name
        .to_ascii_lowercase()
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    SECRET_NAMES
        .iter()
        .any(|secret| normalized.contains(secret))
}

fn mask_text(name: &str, text: &str, parent: Parent) -> String {
    if is_secret(name, parent) {
        return if has_only_labels(text) { text } else { MASK }.to_owned();
    }
    let shown = match Url::parse(text) {
        Some(url) if url.has_split_password() => MASK.to_owned(),
        Some(url) => url.masked().join(),
        None if is_address(name, text) => without_scheme(text),
        None => text.to_owned(),
    };
    if embedded_passwords(&shown).is_empty() {
        shown
    } else {
        MASK.to_owned()
    }
}

/// Returns whether a text has nothing but references and their labels, as `Bearer ${env:A}` and
/// `id=${env:A}; key=${env:B}` do.
fn has_only_labels(text: &str) -> bool {
    let blanked = blank_references(text, "\0");
    let Some((labels, end)) = blanked.rsplit_once('\0') else {
        return text.is_empty();
    };
    let is_label = |label: &str| {
        let name = label.trim_end_matches([' ', '=', ':', '"']);
        label.is_empty()
            || (name != label && !name.contains(['=', ':']) && !name.split(' ').any(is_token))
    };
    matches!(end.trim(), "" | "\"" | ";") && labels.split('\0').all(is_label)
}

/// Returns the passwords of connection strings and of URLs inside a longer text.
fn embedded_passwords(text: &str) -> Vec<String> {
    let text = blank_references(text, "*");
    let pairs = text.split('=').zip(text.split('=').skip(1));
    let values = pairs.filter_map(|(before, after)| {
        let key = before.trim_end().to_ascii_lowercase();
        let value = after.trim_start().split([' ', ';', '&', '#']).next()?;
        PASSWORD_KEYS
            .iter()
            .any(|known| key.ends_with(known))
            .then_some(value.trim_matches(['\'', '"']))
    });
    let logins = text.split("://").skip(1).filter_map(|rest| {
        let (login, _) = rest.split([' ', '/', '?']).next()?.rsplit_once('@')?;
        Some(login.split_once(':')?.1)
    });
    let written = values
        .chain(logins)
        .filter(|value| value.contains(|letter| letter != '*'));
    written.map(str::to_owned).collect()
}

/// Returns whether a text without a scheme is an address.
fn is_address(name: &str, text: &str) -> bool {
    let has_login = text
        .rsplit_once('@')
        .is_some_and(|(login, _)| login.contains(':') && !login.starts_with("mailto:"));
    let lowercase = name.to_ascii_lowercase();
    ADDRESS_FIELDS.contains(&name)
        || (ADDRESS_ENDINGS.iter().any(|end| lowercase.ends_with(end))
            && (has_login || text.starts_with("${")))
}

/// Masks an address without a scheme, which is in a reference or is missing by mistake.
fn without_scheme(text: &str) -> String {
    let whole = format!("http://{text}");
    let is_public = |url: Url| !url.has_split_password() && url.masked() == url;
    if has_reference(text) && Url::parse(&whole).is_some_and(is_public) {
        return text.to_owned();
    }
    let blanked = blank_references(text, "\0");
    let has_login = blanked
        .rsplit_once('@')
        .is_some_and(|(login, _)| !has_only_labels(login));
    if has_login || (has_secret_name(text) && !has_reference(text)) {
        return MASK.to_owned();
    }
    match blanked.find(['/', '?', '#']) {
        Some(at) if at + 1 < text.len() => format!("{}{MASKED_PATH}", &text[..at]),
        _ => text.to_owned(),
    }
}

fn has_split_password(text: &str) -> bool {
    Url::parse(text).is_some_and(|url| url.has_split_password())
}

fn split_password_error(name: &str) -> Error {
    let message = format!(
        "the URL in {name:?} has an @ after its host, so its password can't be recognized: in a password, write / as %2F, ? as %3F and # as %23; in a path, write @ as %40"
    );
    Error::new(ErrorKind::Invalid, message)
}

/// Checks the URLs of new settings that do not pass [`restore`].
///
/// # Errors
/// `Invalid` for a URL whose password cannot be told from its host.
pub fn check_new_urls(settings: &Value) -> Result<(), Error> {
    refuse_urls("settings", settings, has_split_password)
}

/// Refuses only the URLs that have a part of their password as the port. One that is merely
/// ambiguous may be stored and running.
pub(super) fn check_stored_urls(settings: &Value) -> Result<(), Error> {
    refuse_urls("settings", settings, |text| {
        Url::parse(text).is_some_and(|url| url.has_split_password() && url.has_invalid_port())
    })
}

fn refuse_urls(name: &str, value: &Value, is_bad: fn(&str) -> bool) -> Result<(), Error> {
    match value {
        Value::String(text) if is_bad(text) => Err(split_password_error(name)),
        Value::Array(values) => values
            .iter()
            .try_for_each(|value| refuse_urls(name, value, is_bad)),
        Value::Object(fields) => fields
            .iter()
            .try_for_each(|(name, value)| refuse_urls(name, value, is_bad)),
        _ => Ok(()),
    }
}

/// Collects the secrets of settings after their variables were replaced.
pub(super) fn collect(settings: &Value, declared: &[&str], secrets: &mut Secrets) {
    collect_value("", settings, Parent::Spec(declared), secrets);
}

fn collect_value(name: &str, value: &Value, parent: Parent, secrets: &mut Secrets) {
    match value {
        Value::String(text) if is_secret(name, parent) => {
            secrets.add(text, MASK);
            // The scheme, such as "Bearer" or "Basic", is not secret, only the credentials after
            // it.
            secrets.add(
                text.split_whitespace().next_back().unwrap_or_default(),
                MASK,
            );
        }
        Value::String(text) => {
            secrets.add(text, &mask_text(name, text, parent));
            let url = Url::parse(text);
            let shown = url
                .as_ref()
                .map_or_else(|| text.clone(), |url| url.masked().join());
            for password in embedded_passwords(&shown) {
                secrets.add(&password, MASK);
            }
            if let Some(url) = url {
                // The `Authorization` header contains the user info in this form.
                if let Some(user) = url.user {
                    let colon = if user.contains(':') { "" } else { ":" };
                    let credentials: Vec<u8> =
                        percent_decode_str(user).chain(colon.bytes()).collect();
                    secrets.add(&BASE64_STANDARD.encode(credentials), MASK);
                }
                for (secret, shown) in url.secrets() {
                    secrets.add(secret, shown);
                    secrets.add(&percent_decode_str(secret).decode_utf8_lossy(), shown);
                    secrets.add(&utf8_percent_encode(secret, ENCODED).to_string(), shown);
                }
            }
        }
        Value::Array(values) => values
            .iter()
            .for_each(|value| collect_value(name, value, parent, secrets)),
        Value::Object(fields) => {
            fields.iter().for_each(|(inner, value)| {
                collect_value(inner, value, parent.inside(name), secrets)
            });
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Replaces each `***` in a spec, as written by [`mask_spec`], by the stored secret. A secret is
/// restored only if the address or component that receives it is unchanged.
///
/// # Errors
/// `Invalid` for a `***` without a stored secret, or with a secret for another address, and for a
/// new URL that cannot be masked.
pub fn restore(spec: Value, stored: Option<&Value>, declared: &[&str]) -> Result<Value, Error> {
    let Value::Object(fields) = spec else {
        return Ok(spec);
    };
    // A function's code receives its secrets, and other code could log them.
    let stored = stored.filter(|stored| stored.get(COMPONENT) == fields.get(COMPONENT));
    let field = |(name, value): (String, Value)| {
        let stored = stored.and_then(|stored| stored.get(&name));
        let value = if SECRET_SECTIONS.contains(&name.as_str()) {
            restore_value(&name, value, stored, Parent::Spec(declared))?
        } else if name == TARGETS {
            restore_targets(value, stored)?
        } else {
            value
        };
        Ok((name, value))
    };
    fields
        .into_iter()
        .map(field)
        .collect::<Result<Map<_, _>, _>>()
        .map(Value::Object)
}

/// Restores the secrets of each target from the stored target with its id.
fn restore_targets(mut targets: Value, stored: Option<&Value>) -> Result<Value, Error> {
    for target in targets.as_array_mut().into_iter().flatten() {
        let mut known = stored.and_then(Value::as_array).into_iter().flatten();
        let known = known.find(|known| known["id"] == target["id"]);
        for name in TARGET_SECTIONS {
            let Some(section) = target.get_mut(name) else {
                continue;
            };
            // The name of a destination stands for its address.
            let known = known
                .map(|known| &known[name])
                .filter(|known| known["name"] == section["name"]);
            *section = restore_value(
                &format!("{TARGETS}.{name}"),
                section.take(),
                known,
                Parent::Other(&[]),
            )?;
        }
    }
    Ok(targets)
}

fn restore_value(
    path: &str,
    value: Value,
    stored: Option<&Value>,
    parent: Parent,
) -> Result<Value, Error> {
    let name = path.rsplit('.').next().unwrap_or(path);
    let known = stored.and_then(Value::as_str);
    match value {
        Value::String(text) if has_split_password(&text) && known != Some(text.as_str()) => Err(split_password_error(name)),
        Value::String(text) if text.contains(MASK) => {
            restore_text(name, &text, known, parent).map(Value::String).ok_or_else(|| {
                let message = format!(
                    "{path} is {MASK}, the mask of a stored secret, but no secret is stored for this address or component: write the secret itself or ${{env:{}...}}",
                    crate::SECRET_PREFIX
                );
                Error::new(ErrorKind::Invalid, message)
            })
        }
        Value::Array(values) => {
            let restore = |(at, value)| {
                restore_value(
                    path,
                    value,
                    stored.and_then(|stored| stored.get(at)),
                    parent,
                )
            };
            values.into_iter().enumerate().map(restore).collect()
        }
        Value::Object(fields) => {
            let stored = stored.filter(|stored| has_same_address(&fields, stored));
            let restore = |(inner, value): (String, Value)| {
                let known = stored.and_then(|stored| stored.get(&inner));
                let value = restore_value(
                    &format!("{path}.{inner}"),
                    value,
                    known,
                    parent.inside(name),
                )?;
                Ok((inner, value))
            };
            fields
                .into_iter()
                .map(restore)
                .collect::<Result<Map<_, _>, _>>()
                .map(Value::Object)
        }
        other => Ok(other),
    }
}

/// Returns the text with its secrets restored. A field that cannot be secret is returned unchanged.
/// Returns `None` if a secret is missing.
fn restore_text(name: &str, text: &str, stored: Option<&str>, parent: Parent) -> Option<String> {
    if let Some(stored) = stored.filter(|stored| mask_text(name, stored, parent) == text) {
        return Some(stored.to_owned());
    }
    if is_secret(name, parent) {
        return if text == MASK { stored } else { Some(text) }.map(str::to_owned);
    }
    let Some(url) = Url::parse(text) else {
        let is_masked = is_address(name, text) && (text == MASK || text.ends_with(MASKED_PATH));
        return (!is_masked).then(|| text.to_owned());
    };
    let known = stored
        .and_then(Url::parse)
        .filter(|known| known.has_origin_of(&url));
    let restored = url.restored(known.as_ref())?;
    // With the secret in it, the text could split in another way, and show it or name another host.
    Some(restored.join()).filter(|joined| Url::parse(joined).is_some_and(|again| again == restored))
}

fn has_same_address(fields: &Map<String, Value>, stored: &Value) -> bool {
    ADDRESS_FIELDS.iter().all(|name| {
        match (
            fields.get(*name).and_then(Value::as_str),
            stored.get(name).and_then(Value::as_str),
        ) {
            (Some(one), Some(other)) => match (Url::parse(one), Url::parse(other)) {
                (Some(one), Some(other)) => one.has_origin_of(&other),
                _ => one == other || one == mask_text(name, other, Parent::Other(&[])),
            },
            (one, other) => one == other,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rule(url: &str, authorization: &str) -> Value {
        json!({
            "input": {"bus": "shop"},
            "pattern": {"data": {"token": ["abc"]}},
            "target": {"http": {"url": url, "headers": {"Authorization": authorization, "accept": "*/*"}, "parallel": 3}},
        })
    }

    const URL: &str = "https://me:word@example.com/in?token=abc&v=1";

    #[test]
    fn only_secrets_are_masked() {
        assert_eq!(
            mask_spec(&rule(URL, "Bearer hush"), &[]),
            rule("https://***@example.com/***?token=***&v=***", "***")
        );
        let named = rule(
            "https://example.com/${env:MILLSTREAM_SECRET_A}",
            "Bearer ${env:MILLSTREAM_SECRET_B}",
        );
        assert_eq!(mask_spec(&named, &[]), named);
        assert_eq!(
            mask_spec(&rule("hooks.example.com/T0/x7", ""), &[]),
            rule("hooks.example.com/***", "")
        );
        let connector = json!({"type": "object-store", "settings": {"secret_access_key": "x", "access_key_id": "id", "bearer_token": "y",
            "auth": {"api-key": "z"}, "key": "name", "session_token": null, "path": "/a?b=c"}});
        let shown = json!({"type": "object-store", "settings": {"secret_access_key": "***", "access_key_id": "id", "bearer_token": "***",
            "auth": {"api-key": "***"}, "key": "name", "session_token": null, "path": "/a?b=c"}});
        assert_eq!(mask_spec(&connector, &[]), shown);
    }

    #[test]
    fn a_redeployed_masked_spec_keeps_its_secrets() {
        let stored = rule(URL, "Bearer hush");
        assert_eq!(
            restore(mask_spec(&stored, &[]), Some(&stored), &[]),
            Ok(stored.clone())
        );
        // Other changes are allowed: the path, a header and a secret.
        let changed = rule("https://***@example.com/out?v=2&token=***", "Bearer new");
        let expected = rule(
            "https://me:word@example.com/out?v=2&token=abc",
            "Bearer new",
        );
        assert_eq!(restore(changed, Some(&stored), &[]), Ok(expected));
    }

    #[test]
    fn nested_secrets_are_restored_only_for_the_same_component() {
        let spec = |component: &str, eu: &str| json!({"component": component, "settings": {"tokens": {"by_region": {"eu": eu}}, "region": "eu"}});
        let stored = spec("a1", "hush");
        assert_eq!(mask_spec(&stored, &[]), spec("a1", "***"));
        assert_eq!(
            crate::inline_secrets(&stored["settings"], &[]).mask_in("eu: hush"),
            "eu: ***"
        );
        assert_eq!(
            restore(spec("a1", "***"), Some(&stored), &[]),
            Ok(stored.clone())
        );
        assert!(restore(spec("b2", "***"), Some(&stored), &[]).is_err());
    }

    #[test]
    fn declared_fields_are_secret_whatever_their_name() {
        let spec = |pin: &str| json!({"settings": {"pin": pin, "other": {"pin": "shown"}}});
        let stored = spec("hush");
        assert_eq!(mask_spec(&stored, &[]), stored);
        assert_eq!(mask_spec(&stored, &["pin"]), spec("***"));
        assert_eq!(
            crate::inline_secrets(&stored["settings"], &["pin"]).mask_in("hush, shown"),
            "***, shown"
        );
        assert_eq!(
            restore(spec("***"), Some(&stored), &["pin"]),
            Ok(stored.clone())
        );
    }

    #[test]
    fn a_secret_does_not_go_to_another_address() {
        let stored = rule(URL, "Bearer hush");
        for (url, authorization, field) in [
            (
                "https://example.net/in",
                "***",
                "target.http.headers.Authorization",
            ),
            (
                "http://example.com/in",
                "***",
                "target.http.headers.Authorization",
            ),
            (
                "https://example.com/in?password=***",
                "x",
                "target.http.url",
            ),
            ("https://example.net/in?token=***", "x", "target.http.url"),
        ] {
            let error = restore(rule(url, authorization), Some(&stored), &[]).unwrap_err();
            assert!(
                error.message.starts_with(&format!("{field} is ***")),
                "{error}"
            );
        }
        assert!(restore(mask_spec(&stored, &[]), None, &[]).is_err());
        for url in ["a:9092", "a/b", "tokens:9092"] {
            let stored = rule(url, "hush");
            assert!(restore(rule("b:9092", MASK), Some(&stored), &[]).is_err());
            let same = restore(mask_spec(&stored, &[]), Some(&stored), &[]);
            assert_eq!(same, Ok(stored));
        }
    }
}

//! Finds the parts of a JSON text without building its value. No part hides the others, however deep
//! or large it is. A text that breaks off has the parts before that point.

use jiter::Jiter;
use millstream_schema::plain_member;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;

/// Iterates over the members of an object, or the elements of an array, whose names are empty.
pub(crate) struct Parts<'a> {
    /// Text from the bracket or comma before the next part.
    rest: &'a str,
    pub(crate) is_object: bool,
}

impl<'a> Parts<'a> {
    pub(crate) fn of(json: &'a str) -> Option<Self> {
        let rest = json.trim_ascii_start();
        let is_object = rest.starts_with('{');
        (is_object || rest.starts_with('[')).then_some(Self { rest, is_object })
    }

    /// Returns the value of the last member with this name, as PostgreSQL does.
    pub(crate) fn member(mut self, name: &str) -> Option<&'a str> {
        let (_, first) = self.find(|part| part.0 == name)?;
        if !self.may_have([name]) {
            return Some(first);
        }
        Some(
            self.filter(|part| part.0 == name)
                .last()
                .map_or(first, |part| part.1),
        )
    }

    /// Returns false only if no further member has one of these names. It is much faster than reading
    /// them.
    pub(crate) fn may_have<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> bool {
        has_escape(self.rest) || names.into_iter().any(|name| self.rest.contains(name))
    }

    fn value_after(&mut self, marks: &[u8]) -> Option<&'a str> {
        let rest = self.rest.trim_ascii_start();
        let text = marks
            .contains(rest.as_bytes().first()?)
            .then(|| rest[1..].trim_ascii_start())?;
        let length = value_length(text)?;
        self.rest = text.get(length..)?;
        text.get(..length)
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = (Cow<'a, str>, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.is_object
            && let Some((name, value, rest)) = plain_member(self.rest)
        {
            self.rest = rest;
            return Some((name.into(), value));
        }
        Some(if self.is_object {
            (as_text(self.value_after(b"{,")?)?, self.value_after(b":")?)
        } else {
            ("".into(), self.value_after(b"[,")?)
        })
    }
}

/// Returns the length of the value at the start of a text.
fn value_length(text: &str) -> Option<usize> {
    let mut parser = Jiter::new(text.as_bytes());
    if parser.next_skip().is_ok() {
        return Some(parser.current_index());
    }
    // The faster parser has limits, and refuses half of a surrogate pair.
    let value = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(text));
    Some(value.ok()?.get().len())
}

fn has_escape(text: &str) -> bool {
    memchr::memchr(b'\\', text.as_bytes()).is_some()
}

pub(crate) fn is_json_text(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

/// Returns the content of a string, `None` for null, and any other value as it is.
pub(crate) fn as_text(value: &str) -> Option<Cow<'_, str>> {
    match value.strip_prefix('"') {
        None => (value != "null").then_some(value.into()),
        Some(plain) if !has_escape(plain) => plain.strip_suffix('"').map(Cow::from),
        Some(_) => Some(
            Jiter::new(paired(value).as_bytes())
                .next_str()
                .ok()?
                .to_owned()
                .into(),
        ),
    }
}

/// Replaces each escape of half a surrogate pair by that of U+FFFD.
pub(crate) fn paired(json: &str) -> Cow<'_, str> {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let mut text = Cow::from(json);
    let mut at = 0;
    while let Some(plain) = json.get(at..).and_then(|rest| rest.find('\\')) {
        at += plain;
        match (unit(at), unit(at + 6)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => at += 6,
            (Some(0xD800..=0xDFFF), _) => text.to_mut().replace_range(at..at + 6, "\\ufffd"),
            _ => {}
        }
        at += 2;
    }
    text
}

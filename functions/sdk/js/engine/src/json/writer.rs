//! Writes JavaScript values as JSON.
//!
//! Getters and `toJSON` can read and write JSON during a write, so nothing stays borrowed.

use super::digits::{Digits, Doubts, Key, Place, outwards};
use super::parser::{DEPTH_MAX, plain_length};
use super::{SAFE_MAX, with_usual_text};
use crate::quickjs::{Atom, Characters, Class, Error, Kind, Result, Value};
use crate::units::{check, refusal};
use std::cell::RefCell;

const STATE_DEPTH_MAX: usize = 128;
/// Initial capacity of a text.
const TEXT_BYTES: usize = 224;

thread_local! {
    static TO_JSON: Atom = Atom::new("toJSON");
    /// Empty lists for the names of objects.
    static SPARE_LISTS: RefCell<Vec<Vec<Atom>>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Copy, PartialEq)]
pub enum Target {
    /// Like `JSON.stringify`, but a bigint is a number, and NaN or a `Map` an error.
    Output,
    /// Refuses all that would not be read back as it is.
    State,
}

/// Returns a value as JSON, or `None` if `JSON.stringify` would return undefined.
pub fn write(value: &Value, target: Target, digits: &RefCell<Digits>) -> Result<Option<Vec<u8>>> {
    let mut writer = Writer {
        text: Vec::with_capacity(TEXT_BYTES),
        is_state: target == Target::State,
        digits,
        doubts: None,
        depth: 0,
    };
    let is_written = writer.value(value, None)?;
    match writer
        .doubts
        .and_then(|doubts| doubts.into_values().flatten().next())
    {
        Some(doubt) => Err(doubt.into()),
        None => Ok(is_written.then_some(writer.text)),
    }
}

struct Writer<'a> {
    text: Vec<u8>,
    is_state: bool,
    digits: &'a RefCell<Digits>,
    doubts: Option<Doubts>,
    depth: usize,
}

impl Writer<'_> {
    /// Returns whether the value has a JSON form.
    #[inline(always)]
    fn value(&mut self, value: &Value, place: Option<&Place>) -> Result<bool> {
        match value.kind() {
            Kind::String => self.string(value).map(|()| true),
            Kind::Number(number) => self.number(number, place).map(|()| true),
            kind => self.other(value, kind, place),
        }
    }

    fn other(&mut self, value: &Value, kind: Kind, place: Option<&Place>) -> Result<bool> {
        if self.is_state {
            if !matches!(
                kind,
                Kind::Null | Kind::Bool(_) | Kind::Object(Class::Plain | Class::DenseArray)
            ) && !check("isStorable", std::slice::from_ref(value))?.is_true()
            {
                return Err(refusal("state", &[value.clone(), key_of(place)]));
            }
        } else if let Kind::Object(_) | Kind::Bigint = kind {
            let convert = TO_JSON.with(|name| value.get(name))?;
            if convert.is_function() {
                let converted = convert.call_on(value, &[key_of(place)])?;
                if converted.kind() == Kind::Null
                    && check("isInvalidDate", std::slice::from_ref(value))?.is_true()
                {
                    return Err(refusal("date", &[key_of(place)]));
                }
                return self.converted(&converted, converted.kind(), place);
            }
        }
        self.converted(value, kind, place)
    }

    /// Like [`Self::value`], without a call of `toJSON`.
    fn converted(&mut self, value: &Value, kind: Kind, place: Option<&Place>) -> Result<bool> {
        match kind {
            Kind::Undefined | Kind::Symbol | Kind::Object(Class::Function) => return Ok(false),
            Kind::Null => self.push("null"),
            Kind::Bool(true) => self.push("true"),
            Kind::Bool(false) => self.push("false"),
            Kind::Number(number) => self.number(number, place)?,
            Kind::String => self.string(value)?,
            Kind::Bigint => self.push(&value.to_text()?),
            Kind::Object(Class::RawJson) => {
                self.push(&value.get(&Atom::new("rawJSON"))?.to_text()?)
            }
            Kind::Object(Class::Boxed) => {
                let primitive = check("unboxed", std::slice::from_ref(value))?;
                return self.converted(&primitive, primitive.kind(), place);
            }
            Kind::Object(Class::Bytes | Class::Collection) => {
                return Err(refusal("collection", &[value.clone(), key_of(place)]));
            }
            Kind::Object(class) => self.container(value, class, place)?,
        }
        Ok(true)
    }

    fn container(&mut self, value: &Value, class: Class, place: Option<&Place>) -> Result<()> {
        let depth_max = if self.is_state {
            STATE_DEPTH_MAX
        } else {
            DEPTH_MAX
        };
        if self.depth == depth_max
            || outwards(place).any(|place| place.container.identity() == value.identity())
        {
            let subject = if self.is_state {
                "state.set got a value that"
            } else {
                "the value"
            };
            return Err(Error::Type(format!(
                "{subject} has a circular reference or more than {depth_max} levels; expected plain data"
            )));
        }
        self.depth += 1;
        match class {
            Class::DenseArray => self.array(value, place)?,
            Class::Other if check("isArray", std::slice::from_ref(value))?.is_true() => {
                self.array(value, place)?
            }
            _ => self.object(value, place)?,
        }
        self.depth -= 1;
        Ok(())
    }

    fn array(&mut self, container: &Value, outer: Option<&Place>) -> Result<()> {
        self.text.push(b'[');
        for index in 0..container.length()? {
            let place = Place {
                container,
                key: Key::Index(index),
                outer,
            };
            if !self.value(&container.element(index)?, Some(&place))? {
                self.push("null");
            }
            self.text.push(b',');
        }
        self.close(b']');
        Ok(())
    }

    fn object(&mut self, container: &Value, outer: Option<&Place>) -> Result<()> {
        let mut names = SPARE_LISTS.with_borrow_mut(Vec::pop).unwrap_or_default();
        container.push_names(&mut names)?;
        self.text.push(b'{');
        for (at, name) in names.iter().enumerate() {
            let start = self.text.len();
            self.string(&name.to_value())?;
            self.text.push(b':');
            let place = Place {
                container,
                key: Key::Name(name),
                outer,
            };
            if self.value(&container.member(name, at)?, Some(&place))? {
                self.text.push(b',');
            } else {
                self.text.truncate(start);
            }
        }
        self.close(b'}');
        names.clear();
        SPARE_LISTS.with_borrow_mut(|lists| lists.push(names));
        Ok(())
    }

    fn close(&mut self, bracket: u8) {
        self.text.pop_if(|last| *last == b',');
        self.text.push(bracket);
    }

    fn number(&mut self, number: f64, place: Option<&Place>) -> Result<()> {
        if self.digits.borrow().has_odd()
            && let Some(text) =
                self.digits
                    .borrow_mut()
                    .text(number, place, self.doubts.get_or_insert_default())?
        {
            self.push(&text);
        } else if !number.is_finite() {
            let name = if self.is_state { "state" } else { "number" };
            return Err(refusal(name, &[number.into(), key_of(place)]));
        } else if self.is_state && number.abs() > SAFE_MAX {
            // Without an exponent, it would be read as a bigint.
            self.push(&format!("{number:e}").replace('e', "e+"));
        } else if self.is_state && number == 0.0 && number.is_sign_negative() {
            self.push("-0");
        } else {
            with_usual_text(number, |text| self.push(text));
        }
        Ok(())
    }

    fn string(&mut self, string: &Value) -> Result<()> {
        self.text.push(b'"');
        string.with_characters(|characters| match characters {
            Characters::Latin1(bytes) => self.latin1(bytes),
            Characters::Utf16(units) => self.utf16(units),
        })?;
        self.text.push(b'"');
        Ok(())
    }

    fn latin1(&mut self, mut bytes: &[u8]) {
        loop {
            let (plain, rest) = bytes.split_at(plain_length(bytes));
            self.text.extend_from_slice(plain);
            let [special, rest @ ..] = rest else { return };
            self.character(char::from(*special));
            bytes = rest;
        }
    }

    fn utf16(&mut self, units: &[u16]) {
        for decoded in char::decode_utf16(units.iter().copied()) {
            match decoded {
                Ok(character) => self.character(character),
                Err(error) => self.push(&format!("\\u{:04x}", error.unpaired_surrogate())),
            }
        }
    }

    fn character(&mut self, character: char) {
        match character {
            '"' => self.push("\\\""),
            '\\' => self.push("\\\\"),
            '\x08' => self.push("\\b"),
            '\x0c' => self.push("\\f"),
            '\n' => self.push("\\n"),
            '\r' => self.push("\\r"),
            '\t' => self.push("\\t"),
            ..' ' => self.push(&format!("\\u{:04x}", u32::from(character))),
            ' '..='\x7f' => self.text.push(character as u8),
            _ => self.push(character.encode_utf8(&mut [0; 4])),
        }
    }

    #[inline(always)]
    fn push(&mut self, text: &str) {
        self.text.extend_from_slice(text.as_bytes());
    }
}

/// Returns the argument of `toJSON`.
fn key_of(place: Option<&Place>) -> Value {
    match place.map(|place| place.key) {
        Some(Key::Name(name)) => name.to_value(),
        Some(Key::Index(index)) => itoa::Buffer::new().format(index).into(),
        None => "".into(),
    }
}

//! Decodes the messages of a client with `pgwire`, and makes the checks that it lacks.

use crate::error::{Error, code};
use bytes::{Buf, Bytes, BytesMut};
use pgwire::messages::DecodeContext;
pub(crate) use pgwire::messages::PgWireFrontendMessage as Message;
use std::ffi::CStr;

pub(crate) const COPY_DATA: u8 = b'd';
pub(crate) const PARSE: u8 = b'P';
pub(crate) const QUERY: u8 = b'Q';
pub(crate) const SYNC: u8 = b'S';
pub(crate) const TERMINATE: u8 = b'X';

/// Decodes a message after the login. The reader has checked its size.
pub(crate) fn decode(tag: u8, body: BytesMut) -> Result<Message, Error> {
    match tag {
        QUERY => decode_body(body, 1).map(Message::Query),
        PARSE => decode_body(body, 2).map(Message::Parse),
        b'B' => decode_body(body, 2).map(Message::Bind),
        b'D' => decode_body(body, 1).map(Message::Describe),
        b'E' => decode_body(body, 1).map(Message::Execute),
        b'C' => decode_body(body, 1).map(Message::Close),
        COPY_DATA => decode_body(body, 0).map(Message::CopyData),
        b'c' => decode_body(body, 0).map(Message::CopyDone),
        b'f' => decode_body(body, 1).map(Message::CopyFail),
        b'H' => decode_body(body, 0).map(Message::Flush),
        SYNC => decode_body(body, 0).map(Message::Sync),
        _ => Err(Error::protocol(&format!(
            "messages of type {:?} are not supported",
            char::from(tag)
        ))),
    }
}

/// Decodes a body that starts with `texts` strings. They are checked first, because `pgwire` takes a
/// string without an end for an empty one, and replaces bytes that are not UTF-8: an INSERT would
/// then store other text than the client sent.
fn decode_body<M: pgwire::messages::Message>(mut body: BytesMut, texts: usize) -> Result<M, Error> {
    let mut start = 0;
    for _ in 0..texts {
        start += first_text(&body[start..])?.len() + 1;
    }
    let length_field = body.len() + 4;
    M::decode_body(&mut body, length_field, &DecodeContext::default()).map_err(|_| truncated())
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Statement(String),
    Portal(String),
}

impl Target {
    pub(crate) fn new(kind: u8, name: Option<String>) -> Result<Self, Error> {
        match kind {
            b'S' => Ok(Self::Statement(name.unwrap_or_default())),
            b'P' => Ok(Self::Portal(name.unwrap_or_default())),
            _ => Err(Error::protocol(
                "a message names neither a statement nor a portal",
            )),
        }
    }
}

/// Format codes of values (true means binary). An empty list means text, a single code applies to
/// all values, and otherwise each value has its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Formats(Vec<bool>);

impl Formats {
    pub(crate) fn new(codes: &[i16]) -> Result<Self, Error> {
        if codes.iter().any(|code| !matches!(code, 0 | 1)) {
            return Err(Error::protocol("a format is neither text nor binary"));
        }
        Ok(Self(codes.iter().map(|code| *code == 1).collect()))
    }

    pub(crate) fn all(is_binary: bool) -> Self {
        Self(vec![is_binary])
    }

    pub(crate) fn is_binary(&self, index: usize) -> bool {
        self.0
            .get(index)
            .or(self.0.first())
            .is_some_and(|is_binary| *is_binary)
    }

    pub(crate) fn check(&self, values: usize) -> Result<(), Error> {
        if self.0.len() <= 1 || self.0.len() == values {
            return Ok(());
        }
        Err(Error::new(
            code::PROTOCOL_VIOLATION,
            format!("Bind has {} formats for {values} values", self.0.len()),
        ))
    }
}

/// Unread fields of a message.
pub(crate) struct Fields(pub(crate) Bytes);

impl Fields {
    pub(crate) fn int32(&mut self) -> Result<i32, Error> {
        self.0.try_get_i32().map_err(|_| truncated())
    }

    pub(crate) fn uint32(&mut self) -> Result<u32, Error> {
        self.0.try_get_u32().map_err(|_| truncated())
    }

    pub(crate) fn text(&mut self) -> Result<String, Error> {
        let text = first_text(&self.0)?.to_owned();
        self.0.advance(text.len() + 1);
        Ok(text)
    }

    /// Reads a length-prefixed value. A negative length stands for null.
    pub(crate) fn value(&mut self) -> Result<Option<Bytes>, Error> {
        match usize::try_from(self.int32()?) {
            Ok(length) if length <= self.0.len() => Ok(Some(self.0.split_to(length))),
            Ok(_) => Err(truncated()),
            Err(_) => Ok(None),
        }
    }
}

/// Returns the string before the first zero byte.
fn first_text(bytes: &[u8]) -> Result<&str, Error> {
    let text = CStr::from_bytes_until_nul(bytes).map_err(|_| truncated())?;
    text.to_str().map_err(|_| {
        Error::new(
            code::NOT_IN_ENCODING,
            "a message has text that is not UTF-8; send UTF-8",
        )
    })
}

fn truncated() -> Error {
    Error::protocol("a message ends inside of a field")
}

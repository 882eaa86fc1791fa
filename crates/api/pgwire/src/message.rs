//! Decodes the messages of a client.

use crate::error::{Error, code};
use bytes::{Buf, Bytes};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Query(String),
    Parse {
        name: String,
        sql: String,
        types: Vec<u32>,
    },
    Bind(Bind),
    Describe(Target),
    /// A limit of zero stands for all rows.
    Execute {
        portal: String,
        rows_max: u64,
    },
    Close(Target),
    Flush,
    Sync,
    CopyData(Bytes),
    CopyDone,
    CopyFail(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bind {
    pub(crate) portal: String,
    pub(crate) statement: String,
    pub(crate) value_formats: Formats,
    pub(crate) values: Vec<Option<Bytes>>,
    pub(crate) result_formats: Formats,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Statement(String),
    Portal(String),
}

/// Format codes of values (true means binary). An empty list means text, a single code applies to
/// all values, and otherwise each value has its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Formats(Vec<bool>);

impl Formats {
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

impl Message {
    pub(crate) const PARSE: u8 = b'P';
    pub(crate) const QUERY: u8 = b'Q';
    pub(crate) const SYNC: u8 = b'S';
    pub(crate) const TERMINATE: u8 = b'X';

    pub(crate) fn decode(tag: u8, body: Bytes) -> Result<Self, Error> {
        let body = &mut Fields(body);
        Ok(match tag {
            Self::QUERY => Self::Query(body.text()?),
            Self::PARSE => Self::Parse {
                name: body.text()?,
                sql: body.text()?,
                types: body.list(Fields::uint32)?,
            },
            b'B' => Self::Bind(Bind {
                portal: body.text()?,
                statement: body.text()?,
                value_formats: body.formats()?,
                values: body.list(Fields::value)?,
                result_formats: body.formats()?,
            }),
            b'D' => Self::Describe(body.target()?),
            b'E' => Self::Execute {
                portal: body.text()?,
                rows_max: body.int32()?.try_into().unwrap_or(0),
            },
            b'C' => Self::Close(body.target()?),
            b'd' => Self::CopyData(body.0.clone()),
            b'c' => Self::CopyDone,
            b'f' => Self::CopyFail(body.text()?),
            b'H' => Self::Flush,
            Self::SYNC => Self::Sync,
            _ => {
                return Err(Error::protocol(&format!(
                    "messages of type {:?} are not supported",
                    char::from(tag)
                )));
            }
        })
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
        let length = self
            .0
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(truncated)?;
        let text = String::from_utf8(self.0.split_to(length + 1)[..length].to_vec());
        text.map_err(|_| {
            Error::new(
                code::NOT_IN_ENCODING,
                "a message has text that is not UTF-8; send UTF-8",
            )
        })
    }

    /// Reads a length-prefixed value. A negative length stands for null.
    pub(crate) fn value(&mut self) -> Result<Option<Bytes>, Error> {
        match usize::try_from(self.int32()?) {
            Ok(length) if length <= self.0.len() => Ok(Some(self.0.split_to(length))),
            Ok(_) => Err(truncated()),
            Err(_) => Ok(None),
        }
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        (0..self.0.try_get_u16().map_err(|_| truncated())?)
            .map(|_| item(self))
            .collect()
    }

    fn formats(&mut self) -> Result<Formats, Error> {
        let format = |fields: &mut Self| match fields.0.try_get_u16() {
            Ok(format @ (0 | 1)) => Ok(format == 1),
            _ => Err(Error::protocol("a format is neither text nor binary")),
        };
        self.list(format).map(Formats)
    }

    fn target(&mut self) -> Result<Target, Error> {
        match self.0.try_get_u8() {
            Ok(b'S') => self.text().map(Target::Statement),
            Ok(b'P') => self.text().map(Target::Portal),
            _ => Err(Error::protocol(
                "a message names neither a statement nor a portal",
            )),
        }
    }
}

fn truncated() -> Error {
    Error::protocol("a message ends inside of a field")
}

//! The `COPY` statement and its formats: text, CSV and binary.

mod decode;
mod encode;
mod rows;

pub(crate) use decode::Decoder;
pub(crate) use rows::batch;

use crate::error::{Error, code};
use millstream_sql::{Words, quoted};

/// Start of the binary format. Flags and the length of an extension follow.
const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// Line that ends text and CSV.
const END_MARK: &[u8] = b"\\.";
/// Control characters with the letters that stand for them after a backslash in text.
const ESCAPES: [(u8, u8); 6] = [
    (8, b'b'),
    (9, b't'),
    (10, b'n'),
    (11, b'v'),
    (12, b'f'),
    (13, b'r'),
];

/// Rows of a `COPY` statement, and their direction.
pub(crate) enum Transfer {
    QueryOut(String),
    TableOut(Table),
    TableIn(Table),
}

pub(crate) struct Table {
    /// Name as SQL, with its schema if the statement has one.
    pub(crate) name: String,
    /// Empty for all fields.
    pub(crate) columns: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Text,
    Csv,
    Binary,
}

#[derive(Debug, Clone)]
pub(crate) struct Options {
    format: Format,
    has_header: bool,
    delimiter: u8,
    null: Vec<u8>,
    quote: u8,
    escape: u8,
}

/// Parses the words after `COPY`.
pub(crate) fn parse(words: &mut Words<'_>) -> Result<(Transfer, Options), Error> {
    let transfer = if words.skip_over("(") {
        words.query()?;
        let query = words.text_until(&[])?.to_owned();
        words.require(") TO")?;
        Transfer::QueryOut(query)
    } else {
        let name = Vec::from_iter(words.path()?.iter().map(|part| quoted(part))).join(".");
        let columns = words
            .follows("(")
            .then(|| words.list(Words::name))
            .transpose()?
            .unwrap_or_default();
        if words.skip_over("FROM") {
            Transfer::TableIn(Table { name, columns })
        } else {
            words.require("TO")?;
            Transfer::TableOut(Table { name, columns })
        }
    };
    if !words.skip_over("STDIN") && !words.skip_over("STDOUT") {
        let message = "COPY can't use files or programs of the node; write STDIN or STDOUT, or use psql's \\copy";
        return Err(Error::new(code::NOT_SUPPORTED, message));
    }
    Ok((transfer, Options::new(&option_list(words)?)?))
}

/// Reads names and values: in parentheses, or in the older syntax without them.
fn option_list(words: &mut Words<'_>) -> Result<Vec<(String, String)>, millstream_sql::Error> {
    words.skip_over("WITH");
    if words.follows("(") {
        return words.list(|words| {
            Ok((
                words.name()?,
                words.value().unwrap_or_else(|_| "true".to_owned()),
            ))
        });
    }
    let mut options = Vec::new();
    while words.end().is_err() {
        let name = words.name()?;
        words.skip_over("AS");
        options.push(match name.as_str() {
            "binary" | "csv" => ("format".to_owned(), name),
            "header" => (name, "true".to_owned()),
            _ => (name, words.value()?),
        });
    }
    Ok(options)
}

impl Options {
    pub(crate) fn is_binary(&self) -> bool {
        self.format == Format::Binary
    }

    fn new(given: &[(String, String)]) -> Result<Self, Error> {
        let mut format = Format::Text;
        let mut has_header = false;
        let mut null = None;
        let mut quote = b'"';
        let mut delimiter = None;
        let mut escape = None;
        for (name, value) in given {
            let is_sign = |byte: &u8| !byte.is_ascii_alphanumeric() && !b"\r\n.".contains(byte);
            let sign = value
                .bytes()
                .next()
                .filter(|byte| value.len() == 1 && is_sign(byte));
            match (name.as_str(), value.to_ascii_lowercase().as_str(), sign) {
                ("format", "text", _) => format = Format::Text,
                ("format", "csv", _) => format = Format::Csv,
                ("format", "binary", _) => format = Format::Binary,
                ("header", "true" | "on" | "1", _) => has_header = true,
                ("header", "false" | "off" | "0", _) | ("encoding", "utf8" | "utf-8", _) => {}
                ("null", ..) => null = Some(value.as_bytes()),
                ("delimiter", _, Some(byte)) if byte != b'\\' => delimiter = sign,
                ("quote", _, Some(byte)) => quote = byte,
                ("escape", _, Some(_)) => escape = sign,
                _ => {
                    let message = format!(
                        "COPY does not support the option {name} {value:?}; use FORMAT text, csv or binary, HEADER, NULL, and DELIMITER, QUOTE or ESCAPE with one sign"
                    );
                    return Err(Error::new(code::NOT_SUPPORTED, message));
                }
            }
        }
        let (default_delimiter, default_null) = if format == Format::Csv {
            (b',', "")
        } else {
            (b'\t', "\\N")
        };
        Ok(Self {
            format,
            has_header,
            delimiter: delimiter.unwrap_or(default_delimiter),
            null: null.unwrap_or(default_null.as_bytes()).to_vec(),
            quote,
            escape: escape.unwrap_or(quote),
        })
    }
}

fn malformed(what: &str) -> Error {
    Error::new(
        code::BAD_COPY_FORMAT,
        format!("{what}, so COPY wrote no row; check the data, its format and its delimiter"),
    )
}

//! Converts text in a column's character set to UTF-8.
//!
//! The server converts the rows of a snapshot. To get the same text from the binlog, the tables of
//! all character sets other than Unicode's are loaded from the server.

use super::client::{Client, Texts};
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// The server's replacement for bytes that have no character.
const UNKNOWN: char = '?';

/// GB 18030 maps the four-byte codes from this one on linearly to U+10000 and above.
const GB18030_SUPPLEMENTARY: u32 = 0x9030_8130;

/// The character sets of a server, loaded at their first use.
#[derive(Default)]
pub(super) struct Charsets {
    names: HashMap<usize, String>,
    loaded: HashMap<String, Arc<Charset>>,
}

impl Charsets {
    /// Returns the character set of a collation, or `None` for bytes.
    pub async fn get(
        &mut self,
        collation: usize,
        client: &mut Client,
    ) -> Result<Option<Arc<Charset>>, OperatorError> {
        if self.names.is_empty() {
            self.names = names(client).await?;
        }
        let Some(name) = self.names.get(&collation) else {
            let message = format!("the binlog uses collation {collation}, which the server lacks");
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        };
        if name != "binary" && !self.loaded.contains_key(name) {
            let charset = Charset::load(name, client).await?;
            self.loaded.insert(name.clone(), Arc::new(charset));
        }
        Ok(self.loaded.get(name).cloned())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Charset {
    Utf8,
    Utf16 {
        is_big_endian: bool,
    },
    Utf32,
    Table {
        /// The character of each code, whose bytes are read as a big-endian number.
        characters: HashMap<u32, char>,
        keeps_ascii: bool,
        has_four_byte_codes: bool,
    },
}

impl Charset {
    /// Returns the character set that the server knows under `name`.
    async fn load(name: &str, client: &mut Client) -> Result<Self, OperatorError> {
        let is_big_endian = name != "utf16le";
        match name {
            "utf8" | "utf8mb3" | "utf8mb4" => return Ok(Self::Utf8),
            "ucs2" | "utf16" | "utf16le" => return Ok(Self::Utf16 { is_big_endian }),
            "utf32" => return Ok(Self::Utf32),
            _ => {}
        }
        let action = format!("load character set {name}");
        let rows = client.rows(&action, &table_query(name)).await?;
        let characters: HashMap<u32, char> = rows
            .iter()
            .filter_map(|row| Some((row.number(0) as u32, row.get(1).chars().next()?)))
            // A first byte alone is no character, and must not hide the longer codes.
            .filter(|(code, character)| *code > 0xff || *code == 0x3f || *character != UNKNOWN)
            .collect();
        let keeps_ascii =
            (0..0x80).all(|code| characters.get(&code) == char::from_u32(code).as_ref());
        Ok(Self::Table {
            characters,
            keeps_ascii,
            has_four_byte_codes: name == "gb18030",
        })
    }

    pub fn decode<'a>(&self, bytes: &'a [u8]) -> Cow<'a, str> {
        match self {
            Self::Utf8 => utf8(bytes),
            Self::Table { keeps_ascii, .. } if *keeps_ascii && bytes.is_ascii() => utf8(bytes),
            Self::Utf16 { is_big_endian } => {
                let units = bytes.as_chunks().0.iter().map(|unit| {
                    if *is_big_endian {
                        u16::from_be_bytes(*unit)
                    } else {
                        u16::from_le_bytes(*unit)
                    }
                });
                let characters = char::decode_utf16(units);
                characters
                    .map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER))
                    .collect()
            }
            Self::Utf32 => {
                let codes = bytes.as_chunks().0.iter().map(|it| u32::from_be_bytes(*it));
                let characters = codes.map(char::from_u32);
                characters
                    .map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER))
                    .collect()
            }
            Self::Table {
                characters,
                has_four_byte_codes,
                ..
            } => {
                let mut rest = bytes;
                let next = || {
                    let (length, character) =
                        first_character(rest, characters, *has_four_byte_codes);
                    rest = rest.get(length..)?;
                    Some(character)
                };
                std::iter::from_fn(next).collect()
            }
        }
    }
}

/// Like `String::from_utf8_lossy`, but with the faster check for valid text.
pub(super) fn utf8(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Returns the character set of each collation id.
async fn names(client: &mut Client) -> Result<HashMap<usize, String>, OperatorError> {
    let query = |view| format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{view}");
    let mut rows = client
        .rows("list the collations", &query("COLLATIONS"))
        .await?;
    // Since 10.10, MariaDB has some ids only in this view. Other servers lack its column ID.
    let more = client
        .try_rows(&query("COLLATION_CHARACTER_SET_APPLICABILITY"))
        .await;
    rows.extend(more.unwrap_or_default());
    let entry = |row: &Texts| (row.number(0) as usize, row.get(1).to_owned());
    Ok(rows.iter().map(entry).collect())
}

/// Returns the length of the first code, which is at least 1, and its character.
fn first_character(bytes: &[u8], table: &HashMap<u32, char>, is_gb18030: bool) -> (usize, char) {
    let mut code = 0;
    for (index, byte) in bytes.iter().take(4).enumerate() {
        code = code << 8 | u32::from(*byte);
        if let Some(character) = table.get(&code) {
            return (index + 1, *character);
        }
    }
    if !is_gb18030 || code < GB18030_SUPPLEMENTARY {
        return (1, UNKNOWN);
    }
    let linear = |code: u32| {
        let [a, b, c, d] = code.to_be_bytes().map(u32::from);
        ((a * 10 + b) * 126 + c) * 10 + d
    };
    let offset = linear(code).saturating_sub(linear(GB18030_SUPPLEMENTARY));
    (4, char::from_u32(0x1_0000 + offset).unwrap_or(UNKNOWN))
}

/// Returns a query for all codes of a character set that are one character, with that character.
fn table_query(name: &str) -> String {
    let longer_codes = match name {
        "ujis" | "eucjpms" => {
            "UNION ALL SELECT 143 * 65536 + a.n * 256 + b.n FROM bytes a, bytes b \
             WHERE a.n > 160 AND b.n > 160"
        }
        "gb18030" => {
            "UNION ALL SELECT a.n << 24 | b.n << 16 | c.n << 8 | d.n \
             FROM bytes a, bytes b, bytes c, bytes d WHERE a.n BETWEEN 129 AND 132 \
             AND b.n BETWEEN 48 AND 57 AND c.n BETWEEN 129 AND 254 AND d.n BETWEEN 48 AND 57"
        }
        _ => "",
    };
    let name: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
    format!(
        "WITH RECURSIVE bytes (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM bytes WHERE n < 255), \
         codes (n) AS (SELECT n FROM bytes \
           UNION ALL SELECT a.n * 256 + b.n FROM bytes a, bytes b WHERE a.n > 127 AND \
           (SELECT MAXLEN FROM information_schema.CHARACTER_SETS \
            WHERE CHARACTER_SET_NAME = '{name}') > 1 {longer_codes}) \
         SELECT n, CONVERT(CONVERT(CHAR(n) USING {name}) USING utf8mb4) FROM codes \
         WHERE CHAR_LENGTH(CONVERT(CHAR(n) USING {name})) = 1 \
         AND LENGTH(CONVERT(CHAR(n) USING {name})) = LENGTH(CHAR(n))"
    )
}

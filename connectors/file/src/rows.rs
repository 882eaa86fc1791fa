//! Converts whole rows to records.

use crate::cell;
use crate::settings::{ColumnType, Format, RowSettings, TimestampFormat};
use crate::splitter::{LineEnd, Splitter};
use crate::timestamp;
use bytes::Bytes;
use millstream_connect::{ErrorPolicy, OperatorError, SourceFailure, field_text};
use millstream_record::Columns;
use millstream_types::{ErrorKind, TimestampMs};
use serde_json::Value;

/// Size of records and error messages at which a batch ends. Each of them repeats the column names,
/// so short rows under a long header can grow by a factor of thousands.
const BATCH_BYTES: usize = 4 << 20;
const STRAY_QUOTE: &str = "text follows a closing quote; is an earlier quote not closed, or a quote within a value not doubled?";

/// Parser of rows.
pub(crate) struct Rows {
    pub settings: RowSettings,
    pub format: Format,
    /// Name of the file in messages.
    pub name: String,
    /// Set if parsing stops at the first failure.
    stops_at_failure: bool,
    columns: Option<CsvColumns>,
}

/// Names and types of the CSV columns.
struct CsvColumns {
    names: Vec<String>,
    /// JSON text before each value: `{"name":` or `,"name":`.
    prefixes: Vec<Vec<u8>>,
    types: Vec<Option<ColumnType>>,
    key: Option<usize>,
    timestamp: Option<(usize, TimestampFormat)>,
}

/// Result of parsing some rows.
#[derive(Default)]
pub struct Parsed {
    /// Records of the valid rows.
    pub records: Columns,
    /// Invalid rows.
    pub failures: Vec<SourceFailure>,
    /// Start of the row at which parsing stopped.
    pub(crate) stopped_at: Option<usize>,
}

/// Result of one row: the record was added, or the reason why the row is invalid.
type Row = Result<(), String>;

impl Rows {
    pub fn new(
        settings: &RowSettings,
        format: Format,
        name: String,
        policy: ErrorPolicy,
    ) -> Result<Self, OperatorError> {
        let mut rows = Self {
            settings: settings.clone(),
            format,
            name,
            stops_at_failure: policy == ErrorPolicy::Fail,
            columns: None,
        };
        if rows.format == Format::Csv && !rows.settings.header {
            let names = rows.settings.columns.clone();
            rows.columns = Some(rows.columns_of(names)?);
        }
        Ok(rows)
    }

    /// Returns whether the column names must still be read from the first row.
    pub fn needs_header(&self) -> bool {
        self.format == Format::Csv && self.columns.is_none()
    }

    /// Reads the column names from a row. Returns false if the row is an empty line.
    pub fn take_header(&mut self, row: &[u8]) -> Result<bool, OperatorError> {
        let mut reader = self.reader(row);
        let mut names = csv::StringRecord::new();
        let path = &self.name;
        if row.starts_with(b"{") || row.starts_with(b"[{") {
            return Err(invalid(format!(
                "{path} contains JSON, expected CSV: set `format` to json-lines and resume"
            )));
        }
        if Splitter::has_text_after_quote(self.settings.delimiter(), row) {
            return Err(invalid(format!(
                "in the header of {path}, {STRAY_QUOTE} Correct it and resume"
            )));
        }
        let is_there = reader
            .read_record(&mut names)
            .map_err(|error| invalid(format!("the header of {path} is not UTF-8 text: {error}")))?;
        if is_there {
            self.columns = Some(self.columns_of(names.iter().map(str::to_owned).collect())?);
        }
        Ok(is_there)
    }

    fn columns_of(&self, names: Vec<String>) -> Result<CsvColumns, OperatorError> {
        let settings = &self.settings;
        let path = &self.name;
        if let Some((at, twice)) = names
            .iter()
            .enumerate()
            .find(|(at, name)| names[..*at].contains(name))
        {
            return Err(invalid(format!(
                "column {} of {path} has the name {twice:?}, which an earlier column has: set `header` to false and name the columns in `columns`",
                at + 1
            )));
        }
        let hint = match names.len() {
            1 => " as its only column (if that is several, set `delimiter`)",
            _ => "",
        };
        let place = |setting: &str, name: &String| {
            let unknown = || {
                invalid(format!(
                    "settings.{setting} names the column {name:?}, but {path} has {}{hint}",
                    names.join(", ")
                ))
            };
            names
                .iter()
                .position(|known| known == name)
                .ok_or_else(unknown)
        };
        for name in settings.types.keys() {
            place("types", name)?;
        }
        let key = settings
            .key
            .as_ref()
            .map(|name| place("key", name))
            .transpose()?;
        let time = settings
            .timestamp
            .as_ref()
            .map(|time| {
                Ok::<_, OperatorError>((place("timestamp.column", &time.column)?, time.format))
            })
            .transpose()?;
        let lead = |(at, name): (usize, &String)| {
            let mut lead = vec![if at == 0 { b'{' } else { b',' }];
            cell::push_string(&mut lead, name);
            lead.push(b':');
            lead
        };
        Ok(CsvColumns {
            prefixes: names.iter().enumerate().map(lead).collect(),
            types: names
                .iter()
                .map(|name| settings.types.get(name).copied())
                .collect(),
            key,
            timestamp: time,
            names,
        })
    }

    fn reader<'a>(&self, rows: &'a [u8]) -> csv::Reader<&'a [u8]> {
        csv::ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(self.settings.delimiter())
            .from_reader(rows)
    }

    /// Parses whole rows. `line` is the number of the first line.
    pub fn parse(&self, rows: &[u8], line: u64, line_end: LineEnd) -> Parsed {
        match self.format {
            Format::Csv => self.parse_csv(rows, line),
            Format::JsonLines | Format::Lines => self.parse_lines(rows, line, line_end),
        }
    }

    fn parse_csv(&self, rows: &[u8], mut line: u64) -> Parsed {
        let mut parsed = Parsed::default();
        let Some(columns) = &self.columns else {
            return parsed;
        };
        let mut reader = self.reader(rows);
        let mut row = csv::ByteRecord::new();
        let mut json = Vec::new();
        let mut counted = 0;
        let delimiter = self.settings.delimiter();
        let mut message_bytes = 0;
        loop {
            let before = usize::try_from(reader.position().byte())
                .unwrap_or(rows.len())
                .min(rows.len());
            // The reader returns no errors, because it reads from memory and accepts any bytes and
            // any number of values.
            let read = reader.read_byte_record(&mut row);
            // The reader has not consumed the LF of a CRLF and empty lines yet.
            let blank = rows[before..]
                .iter()
                .take_while(|byte| matches!(byte, b'\r' | b'\n'))
                .count();
            let begin = before + blank;
            let end = usize::try_from(reader.position().byte())
                .unwrap_or(rows.len())
                .clamp(begin, rows.len());
            let outcome = match read {
                Ok(false) => return parsed,
                Ok(true) if parsed.records.payload_bytes() + message_bytes >= BATCH_BYTES => {
                    return Parsed {
                        stopped_at: Some(begin),
                        ..parsed
                    };
                }
                Ok(true) if end - begin > self.settings.row_bytes_max => Err(self.too_long()),
                Ok(true) if Splitter::has_text_after_quote(delimiter, &rows[begin..end]) => {
                    Err(STRAY_QUOTE.to_owned())
                }
                Ok(true) => self.push_csv(columns, &row, &mut json, &mut parsed.records),
                Err(error) => Err(error.to_string()),
            };
            if let Err(message) = outcome {
                line += LineEnd::Any.count(&rows[counted..begin]);
                counted = begin;
                message_bytes += message.len();
                parsed.failures.push(self.failure(
                    line,
                    message,
                    rows[begin..end].trim_ascii_end(),
                ));
                if self.stops_at_failure {
                    parsed.stopped_at = Some(begin);
                    return parsed;
                }
            }
        }
    }

    fn push_csv(
        &self,
        columns: &CsvColumns,
        row: &csv::ByteRecord,
        json: &mut Vec<u8>,
        records: &mut Columns,
    ) -> Row {
        if row.len() != columns.names.len() {
            return Err(format!(
                "it has {} values, expected {} ({})",
                row.len(),
                columns.names.len(),
                columns.names.join(", ")
            ));
        }
        json.clear();
        let mut key = None;
        let mut time = -1;
        for (at, bytes) in row.iter().enumerate() {
            let name = &columns.names[at];
            let text =
                std::str::from_utf8(bytes).map_err(|_| format!("column {name:?} is not UTF-8"))?;
            json.extend_from_slice(&columns.prefixes[at]);
            if self.settings.null_values.iter().any(|null| null == text) {
                json.extend_from_slice(b"null");
                continue;
            }
            let pushed = cell::push_json(json, text, columns.types[at], self.settings.infer);
            pushed
                .map_err(|expected| format!("column {name:?} is {text:?}, expected {expected}"))?;
            if columns.key == Some(at) {
                key = Some(bytes);
            }
            if let Some((_, format)) = columns.timestamp.filter(|(place, _)| *place == at) {
                time = timestamp::parse(text, format).map_err(|expected| {
                    format!("column {name:?} is {text:?}, expected {expected}")
                })?;
            }
        }
        json.push(b'}');
        records.push(time, key, Some(json), []);
        Ok(())
    }

    fn parse_lines(&self, rows: &[u8], mut line: u64, line_end: LineEnd) -> Parsed {
        let mut parsed = Parsed::default();
        let mut begin = 0;
        while begin < rows.len() {
            let whole = &rows[begin..];
            let whole = &whole[..line_end.first(whole).unwrap_or(whole.len())];
            let text = whole.strip_suffix(b"\n").unwrap_or(whole);
            let text = text.strip_suffix(b"\r").unwrap_or(text);
            let outcome = match self.format {
                _ if whole.len() > self.settings.row_bytes_max => Err(self.too_long()),
                Format::Lines => {
                    parsed.records.push(-1, None, Some(text), []);
                    Ok(())
                }
                Format::Csv | Format::JsonLines => {
                    self.settings.push_json(text, &mut parsed.records)
                }
            };
            if let Err(message) = outcome {
                parsed.failures.push(self.failure(line, message, text));
                if self.stops_at_failure {
                    parsed.stopped_at = Some(begin);
                    return parsed;
                }
            }
            begin += whole.len();
            line += 1;
        }
        parsed
    }

    /// Error message for a row above the size limit.
    pub fn too_long(&self) -> String {
        format!(
            "it has more than {} bytes (row_bytes_max); is a quote not closed?",
            self.settings.row_bytes_max
        )
    }

    /// Creates the failure of the row on the given line.
    pub fn failure(&self, line: u64, message: String, raw: &[u8]) -> SourceFailure {
        let raw = Bytes::copy_from_slice(raw);
        SourceFailure {
            place: format!("line {line} of {}", self.name),
            message,
            raw,
        }
    }
}

impl RowSettings {
    /// Adds a JSON value as a record, with its key and timestamp. An empty line adds nothing.
    ///
    /// # Errors
    /// The reason why the row is invalid.
    pub fn push_json(&self, text: &[u8], records: &mut Columns) -> Result<(), String> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        if text.trim_ascii().is_empty() {
            return Ok(());
        }
        if self.key.is_none() && self.timestamp.is_none() {
            serde_json::from_slice::<serde::de::IgnoredAny>(text)
                .map_err(|error| format!("it is not JSON: {error}"))?;
            records.push(-1, None, Some(text), []);
            return Ok(());
        }
        let value: Value =
            serde_json::from_slice(text).map_err(|error| format!("it is not JSON: {error}"))?;
        let key = self
            .key
            .as_ref()
            .and_then(|name| field_text(&value, text, name));
        let mut time = TimestampMs::NONE.0;
        if let Some(setting) = &self.timestamp
            && let Some(text) = value.get(&setting.column).and_then(plain)
        {
            let wrong = |expected| {
                format!(
                    "field {:?} is {text:?}, expected {expected}",
                    setting.column
                )
            };
            time = timestamp::parse(&text, setting.format).map_err(wrong)?;
        }
        records.push(time, key.as_deref().map(str::as_bytes), Some(text), []);
        Ok(())
    }
}

/// Formats a JSON value as text: strings without quotes, and `None` for null.
fn plain(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

pub(crate) fn invalid(message: String) -> OperatorError {
    OperatorError::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_rows_under_a_long_header_give_batches_of_limited_size() {
        let settings: RowSettings = serde_json::from_str("{}").unwrap();
        let mut rows =
            Rows::new(&settings, Format::Csv, "f".to_owned(), ErrorPolicy::Skip).unwrap();
        rows.take_header(&vec![b'a'; BATCH_BYTES / 4]).unwrap();
        for row in ["1\r\n", "1,2\n"] {
            let parsed = rows.parse(row.repeat(9).as_bytes(), 2, LineEnd::Any);
            assert_eq!(
                (
                    parsed.records.len() + parsed.failures.len(),
                    parsed.stopped_at
                ),
                (4, Some(4 * row.len()))
            );
        }
    }
}

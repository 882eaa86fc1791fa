//! Converts whole rows to records.

use crate::dialect::Dialect;
use crate::encoding::{NOT_TEXT, is_text};
use crate::header::path_columns;
use crate::json::{Layout, first_object, first_value, on_one_line};
use crate::layout::{DELIMITERS, HEAD_BYTES, starts_with_names};
use crate::settings::{Format, RowSettings};
use crate::sheet::{Head, Sheet};
use crate::splitter::LineEnd;
use crate::target::{JsonCheck, Target};
use crate::timestamp;
use bytes::Bytes;
use millstream_connect::{ErrorPolicy, OperatorError, SourceFailure, field_text};
use millstream_record::Columns;
use millstream_types::{ErrorKind, TimestampMs};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Size of records and error messages at which a batch ends. Each of them repeats the column names,
/// so short rows under a long header can grow by a factor of thousands.
const BATCH_BYTES: usize = 4 << 20;
/// Size of the text of a batch, unless it is one longer row.
pub(crate) const SCAN_BYTES: usize = 384 << 10;
const STRAY_QUOTE: &str = "text follows a closing quote; is an earlier quote not closed, or a quote within a value not doubled?";

/// Parser of rows.
pub(crate) struct Rows {
    pub settings: RowSettings,
    pub format: Format,
    /// Name of the file in messages.
    pub name: String,
    /// Set if parsing stops at the first failure.
    stops_at_failure: bool,
    pub dialect: Dialect,
    /// Set if the text has had another encoding.
    pub is_converted: bool,
    pub target: Arc<Target>,
    sheet: Option<Sheet>,
    path_columns: Vec<(String, Option<String>)>,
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
    pub fn new(settings: &RowSettings, format: Format, name: String, target: &Arc<Target>) -> Self {
        Self {
            settings: settings.clone(),
            format,
            path_columns: path_columns(settings, target, &name),
            name,
            stops_at_failure: target.policy == ErrorPolicy::Fail,
            dialect: Dialect {
                delimiter: b',',
                trims: settings.trim && !target.is_literal,
            },
            is_converted: false,
            target: target.clone(),
            sheet: None,
        }
    }

    /// Returns whether the columns of a CSV file are not known yet.
    pub fn needs_header(&self) -> bool {
        self.format == Format::Csv && self.sheet.is_none()
    }

    /// Chooses the delimiter that gives the most rows as many values as the header, and then the
    /// most columns.
    pub fn choose_delimiter(&mut self, text: &[u8]) {
        let head = &text[..text.len().min(HEAD_BYTES)];
        let score = |delimiter: u8| {
            let trims = self.dialect.trims;
            let mut scanner = Dialect { delimiter, trims }.scan(head);
            let counts = std::iter::from_fn(|| scanner.advance().map(|_| scanner.row.len()));
            let mut counts = counts.take(100);
            let columns = match self.settings.columns.len() {
                0 => counts.next()?,
                named => named,
            };
            let fitting = counts.filter(|count| *count == columns).count();
            (columns > 1 && !self.target.is_untyped).then_some((fitting, columns))
        };
        let found = || DELIMITERS.iter().copied().max_by_key(|it| score(*it));
        let given = self.settings.delimiter.as_deref().unwrap_or_default();
        self.dialect.delimiter = given.bytes().next().or_else(found).unwrap_or(b',');
    }

    /// Takes the column names from the first row, or from the settings. `body` has the whole rows
    /// after the header. Returns false if the row is blank, or Excel's line such as `sep=;`.
    pub fn take_header(&mut self, row: &[u8], body: &[u8]) -> Result<bool, OperatorError> {
        let names = if self.settings.header {
            self.names(row).map_err(invalid)?
        } else {
            self.settings.columns.clone()
        };
        if names.is_empty() {
            return Ok(false);
        }
        let head = Head {
            path: &self.name,
            dialect: self.dialect,
            names,
            body,
        };
        self.sheet = Some(Sheet::new(&self.settings, &self.target, head).map_err(invalid)?);
        Ok(true)
    }

    fn names(&self, row: &[u8]) -> Result<Vec<String>, String> {
        let path = &self.name;
        match row {
            [b'{', ..] | [b'[', b'{' | b'\r' | b'\n', ..] => Err(self.json_as_csv()),
            [b'<', b'?' | b'!', ..] | [b'<', b'h', b't', b'm', b'l', ..] => Err(format!(
                "{path} contains XML or HTML, expected CSV: replace it and resume"
            )),
            [b's', b'e', b'p', b'=', _, b'\r' | b'\n', ..] => Ok(Vec::new()),
            _ => {
                let mut scanner = self.dialect.scan(row);
                if scanner.advance().is_none() || scanner.is_blank() && !self.target.is_literal {
                    return Ok(Vec::new());
                }
                if !is_text(row, self.is_converted) || str::from_utf8(row).is_err() {
                    return Err(format!("the header of {path} {NOT_TEXT}"));
                }
                if scanner.has_stray_quote {
                    return Err(format!(
                        "in the header of {path}, {STRAY_QUOTE} Correct it and resume"
                    ));
                }
                let name = |it| String::from_utf8_lossy(it).into_owned();
                Ok(scanner.row.iter().map(name).collect())
            }
        }
    }

    /// Decides the types of the CSV columns that have had no value before these whole rows, the
    /// first of which is on `line`. Returns the failure of a row that contradicts such a type and
    /// would stop the source: a setting can change the type only until the first record is written.
    pub fn sample(&self, rows: &[u8], line: u64) -> Option<SourceFailure> {
        let is_valid = |place: std::ops::Range<usize>| self.check_row(&rows[place]).is_ok();
        let sheet = self.sheet.as_ref()?;
        let offset = sheet.sample(&self.settings, self.dialect.scan(rows), is_valid);
        let (before, rest) = rows.split_at(offset.filter(|_| self.stops_at_failure)?);
        self.target.table.lock().is_sampling = true;
        let mut parsed = self.parse_csv(rest, line + LineEnd::Any.count(before));
        self.target.table.lock().is_sampling = false;
        let mut failure = parsed.failures.pop()?;
        if before.trim_ascii().is_empty() && starts_with_names(rest, self.dialect) {
            failure.message += "; if the header is on this line or below it, set `skip_lines` to the number of lines above the header";
        }
        Some(failure)
    }

    /// Parses whole rows. `line` is the number of the first line.
    pub fn parse(&self, rows: &[u8], line: u64, line_end: LineEnd) -> Parsed {
        match self.format {
            Format::Csv => {
                let parsed = self.parse_csv(rows, line);
                if let Some(sheet) = self.sheet.as_ref().filter(|_| !parsed.records.is_empty()) {
                    sheet.remember();
                }
                parsed
            }
            Format::JsonLines | Format::Lines => self.parse_lines(rows, line, line_end),
        }
    }

    fn parse_csv(&self, rows: &[u8], mut line: u64) -> Parsed {
        let mut parsed = Parsed::default();
        let Some(sheet) = &self.sheet else {
            return parsed;
        };
        let mut scanner = self.dialect.scan(rows);
        let mut json = Vec::new();
        let mut counted = 0;
        let mut message_bytes = 0;
        while let Some(std::ops::Range { start: begin, end }) = scanner.advance() {
            if parsed.records.payload_bytes() + message_bytes >= BATCH_BYTES {
                parsed.stopped_at = Some(begin);
                break;
            }
            let outcome = match self.check_row(&rows[begin..end]) {
                Ok(()) if scanner.has_stray_quote => Err(STRAY_QUOTE.to_owned()),
                Ok(()) => sheet.push(&self.settings, &scanner, &mut json, &mut parsed.records),
                refused => refused,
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
        parsed
    }

    /// Checks the size of a row, and that it is text.
    fn check_row(&self, row: &[u8]) -> Row {
        if row.len() > self.settings.row_bytes_max {
            Err(self.too_long())
        } else if is_text(row, self.is_converted) {
            Ok(())
        } else {
            Err(format!("it {NOT_TEXT}"))
        }
    }

    fn parse_lines(&self, rows: &[u8], mut line: u64, line_end: LineEnd) -> Parsed {
        let mut parsed = Parsed::default();
        let mut begin = 0;
        let mut end = 0;
        let mut check = self.target.json_check();
        while begin < rows.len() {
            if begin == end {
                end += line_end.first(&rows[begin..]).unwrap_or(rows.len() - begin);
            }
            let mut whole = &rows[begin..end];
            let mut outcome = self.push_line(whole, &mut check, &mut parsed.records);
            if outcome.is_err()
                && self.format == Format::JsonLines
                && let Some(len) = first_object(whole)
            {
                whole = &whole[..len];
                outcome = self.push_line(whole, &mut check, &mut parsed.records);
            }
            if let Err(message) = outcome {
                parsed
                    .failures
                    .push(self.failure(line, message, without_line_end(whole)));
                if self.stops_at_failure {
                    parsed.stopped_at = Some(begin);
                    return parsed;
                }
            }
            begin += whole.len();
            line += u64::from(begin == end);
        }
        parsed
    }

    /// Parses a batch of JSON values, up to one that is incomplete or malformed. Returns it with the
    /// length of its text, and moves `layout` to its end.
    pub fn parse_values(&self, text: &[u8], mut line: u64, layout: &mut Layout) -> (Parsed, usize) {
        let mut parsed = Parsed::default();
        let mut check = self.target.json_check();
        let mut counted = 0;
        let mut begin = layout.skip_separators(text);
        while begin < SCAN_BYTES
            && let Ok(len @ 1..) = first_value(&text[begin..])
        {
            let row = on_one_line(&text[begin..begin + len]);
            if let Err(message) = self.push_line(&row, &mut check, &mut parsed.records) {
                line += LineEnd::Any.count(&text[counted..begin]);
                counted = begin;
                parsed.failures.push(self.failure(line, message, &row));
                if self.stops_at_failure {
                    break;
                }
            }
            begin += len + layout.skip_separators(&text[begin + len..]);
        }
        parsed.stopped_at = (begin < text.len()).then_some(begin);
        (parsed, begin)
    }

    fn push_line(
        &self,
        whole: &[u8],
        check: &mut Option<JsonCheck<'_>>,
        records: &mut Columns,
    ) -> Row {
        let text = without_line_end(whole);
        self.check_row(whole)?;
        if self.format == Format::Lines {
            records.push(-1, None, Some(text), []);
            return Ok(());
        }
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        if text.trim_ascii().is_empty() {
            return Ok(());
        }
        if str::from_utf8(text).is_err() {
            return Err(format!("it {NOT_TEXT}"));
        }
        serde_json::from_slice::<IgnoredAny>(text).map_err(|error| not_json(&error))?;
        let extended = self.with_path_columns(text);
        let text = extended.as_deref().unwrap_or(text);
        check.as_mut().map_or(Ok(()), |check| check(text))?;
        self.settings.push_json(text, &self.target, records)
    }

    /// Returns a JSON object with those columns of the path that it lacks.
    fn with_path_columns(&self, json: &[u8]) -> Option<Vec<u8>> {
        self.path_columns.first()?;
        let own: HashMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
        let mut json = json.trim_ascii_end().strip_suffix(b"}")?.to_vec();
        let added = self
            .path_columns
            .iter()
            .filter(|it| !own.contains_key(&it.0));
        for (at, (name, value)) in (own.len()..).zip(added) {
            let comma = if at == 0 { "" } else { "," };
            json.extend(format!("{comma}{}:{}", json!(name), json!(value)).bytes());
        }
        json.push(b'}');
        Some(json)
    }

    pub fn json_as_csv(&self) -> String {
        format!(
            "{} contains JSON, expected CSV: set `format` to json-lines and resume",
            self.name
        )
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
    /// Adds valid JSON as a record, with its key and timestamp.
    ///
    /// # Errors
    /// The reason why the row is invalid.
    pub fn push_json(
        &self,
        text: &[u8],
        target: &Target,
        records: &mut Columns,
    ) -> Result<(), String> {
        if self.key.is_none() && self.timestamp.is_none() {
            records.push(-1, None, Some(text), []);
            return Ok(());
        }
        let value: Value = serde_json::from_slice(text).map_err(|error| not_json(&error))?;
        let missing = self.record_columns().find(|it| value.get(it.1).is_none());
        if let Some((setting, name)) = missing.filter(|_| !target.is_untyped) {
            return Err(format!("it has no field {name:?}, which `{setting}` names"));
        }
        let key = self
            .key
            .as_ref()
            .and_then(|name| field_text(&value, text, name));
        let mut time = TimestampMs::NONE.0;
        if let Some(setting) = &self.timestamp
            && let Some(text) = field_text(&value, text, &setting.column)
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

fn not_json(error: &serde_json::Error) -> String {
    format!("it is not JSON: {error}")
}

fn without_line_end(line: &[u8]) -> &[u8] {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    text.strip_suffix(b"\r").unwrap_or(text)
}

pub(crate) fn invalid(message: String) -> OperatorError {
    OperatorError::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_of_0_1_0_keeps_its_records() {
        let settings: RowSettings = serde_json::from_str("{}").unwrap();
        let target = Arc::new(Target {
            is_untyped: true,
            is_literal: true,
            ..Target::default()
        });
        let mut reader =
            crate::RowReader::new(&settings, Format::Csv, "/a=1/f".to_owned(), &target);
        reader.buffer.extend(b"zip,\n35004,TRUE\n01001,true\n");
        let records = reader.next_rows(true).unwrap().unwrap().records;
        let expected = [r#"{"zip":35004,"":"TRUE"}"#, r#"{"zip":"01001","":true}"#];
        assert!(
            records
                .values
                .iter()
                .flatten()
                .eq(expected.map(str::as_bytes))
        );
    }

    #[test]
    fn short_rows_under_a_long_header_give_batches_of_limited_size() {
        let settings: RowSettings = serde_json::from_str("{}").unwrap();
        let target = Arc::new(Target {
            policy: ErrorPolicy::Skip,
            ..Target::default()
        });
        let mut rows = Rows::new(&settings, Format::Csv, "f".to_owned(), &target);
        rows.take_header(&vec![b'a'; BATCH_BYTES / 4], b"").unwrap();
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

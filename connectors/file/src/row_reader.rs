//! Converts text that arrives in blocks to records, without I/O. The sources of files and of objects
//! share it.

use crate::encoding::{NOT_TEXT, is_text};
use crate::json::{Layout, Start, first_object, first_value, is_json, without_open_end};
use crate::layout::{DELIMITERS, HEAD_BYTES, TableStart};
use crate::position::{Consumed, WINDOW_BYTES};
use crate::rows::{Parsed, Rows, SCAN_BYTES, invalid};
use crate::settings::{Format, RowSettings};
use crate::splitter::{LineEnd, Splitter};
use crate::target::Target;
use millstream_connect::{ErrorPolicy, FileKind, OperatorError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Size limit of the dead-letter record for a line that is longer than `row_bytes_max`.
const RAW_BYTES_MAX: usize = 1024;
/// Maximum size of the rows that decide the types of CSV columns.
const SAMPLE_BYTES: usize = 4 << 20;
/// Bytes above `row_bytes_max` in which the end of a JSON value is sought, so that it can be skipped.
const OVERLONG_BYTES_MAX: usize = 4 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Reader of the rows of one text. In its methods, `is_complete` means that the buffer has the end
/// of the text, so that a last row needs no line end.
pub struct RowReader {
    /// Uncompressed bytes that are not consumed yet. The owner appends to them.
    pub buffer: Vec<u8>,
    pub(crate) consumed: Consumed,
    /// Set after the start of the text was found.
    pub(crate) has_begun: bool,
    /// Set while the rest of an overlong line is skipped.
    pub(crate) discarding: bool,
    /// Set for a file that is followed.
    pub(crate) may_grow: bool,
    pub(crate) layout: Layout,
    /// Size of the buffer at which an incomplete JSON value is parsed again.
    retry_bytes: usize,
    rows: Rows,
    policy: ErrorPolicy,
    /// Offset after the header of a CSV file, or 0.
    header_end: u64,
    splitter: Splitter,
    is_sampled: bool,
    /// Set once the delimiter was chosen together with the header.
    has_table: bool,
    /// Set if [`Self::walk`] has passed U+FFFD.
    has_replacement: bool,
}

/// A place between two rows. Stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// Offset of the next byte in the uncompressed text.
    pub offset: u64,
    /// Number of lines before the offset.
    pub lines: u64,
    /// Set if the rest of the line belongs to a skipped row.
    pub discarding: bool,
    /// Arrangement of the next rows.
    #[serde(default, skip_serializing_if = "Layout::is_lines")]
    pub layout: Layout,
}

impl RowReader {
    /// Creates a reader at the start of a text. Messages call it `name`.
    #[must_use]
    pub fn new(settings: &RowSettings, format: Format, name: String, target: &Arc<Target>) -> Self {
        let rows = Rows::new(settings, format, name, target);
        Self {
            buffer: Vec::new(),
            consumed: Consumed::default(),
            has_begun: false,
            discarding: false,
            may_grow: false,
            layout: if format == Format::JsonLines {
                Layout::Undecided
            } else {
                Layout::Lines
            },
            retry_bytes: 0,
            splitter: splitter(&rows, &[]),
            rows,
            policy: target.policy,
            is_sampled: format != Format::Csv || target.is_untyped,
            header_end: 0,
            has_table: false,
            has_replacement: false,
        }
    }

    /// Returns whether the owner must fill the buffer further, if it can, before it asks for rows.
    #[must_use]
    pub fn needs_sample(&self) -> bool {
        !self.is_sampled && self.buffer.len() < SAMPLE_BYTES
    }

    /// Says whether the text has had another encoding, so that U+FFFD stands for malformed bytes.
    pub const fn set_converted(&mut self, is_converted: bool) {
        self.rows.is_converted = is_converted;
    }

    /// Lets the first batch decide the types, so that a test gets several batches of a short text.
    #[doc(hidden)]
    pub const fn skip_sample(&mut self) {
        self.is_sampled = true;
    }

    /// Consumes a byte order mark, titles and the header. Returns false while they are incomplete.
    ///
    /// # Errors
    /// The content is not UTF-8 text, or its header is invalid.
    pub fn open(&mut self, is_complete: bool) -> Result<bool, OperatorError> {
        let has_all = is_complete || !self.may_grow && self.needs_sample();
        if !self.has_begun && !self.buffer.is_empty() {
            self.begin()?;
        }
        while self.needs_header() {
            if !self.has_table && !self.skip_titles(is_complete)? {
                return Ok(false);
            }
            self.splitter = self.splitter_for(&[]);
            let Some(end) = self.first_row_end(is_complete)? else {
                return Ok(false);
            };
            let has_header = self.rows.settings.header;
            let mut body = &self.buffer[if has_header { end } else { 0 }..];
            if !has_all {
                let last = body.iter().rposition(|it| matches!(it, b'\n' | b'\r'));
                body = &body[..last.unwrap_or(0)];
            }
            let is_header = self.rows.take_header(&self.buffer[..end], body)?;
            if is_header && !has_header {
                self.header_end = self.consumed.offset;
                break;
            }
            self.advance(end);
            if is_header {
                self.header_end = self.consumed.offset;
            }
        }
        Ok(self.has_begun)
    }

    /// Consumes whole rows. Returns `None` if the buffer has none. Under [`ErrorPolicy::Fail`] the
    /// reader stays before an invalid row.
    ///
    /// # Errors
    /// See [`Self::open`]. Malformed JSON is an error too, unless each row has its own line.
    pub fn next_rows(&mut self, is_complete: bool) -> Result<Option<Parsed>, OperatorError> {
        if !self.open(is_complete)? || self.discarding && !self.discard(is_complete) {
            return Ok(None);
        }
        if self.rows.format == Format::JsonLines && !self.layout.is_lines() {
            return self.next_values(is_complete);
        }
        let end = self.scan();
        Ok(if end > 0 {
            Some(self.parse_rows(end, is_complete))
        } else if self.buffer.len() >= self.rows.settings.row_bytes_max {
            Some(self.fail_row(self.rows.too_long()))
        } else if self.buffer.is_empty() || !is_complete {
            None
        } else if self.splitter.is_quoted() {
            Some(self.fail_row("it has an opening quote without a closing quote".to_owned()))
        } else {
            Some(self.parse_rows(self.buffer.len(), true))
        })
    }

    /// Returns the place after the consumed rows. Before the first row it is the start of the text,
    /// because other settings may take the header for a row.
    #[must_use]
    pub fn place(&self) -> Place {
        if !self.has_rows() {
            return Place::default();
        }
        Place {
            offset: self.consumed.offset,
            lines: self.consumed.lines,
            discarding: self.discarding,
            layout: self.layout,
        }
    }

    /// Moves an open reader forward. Returns the number of bytes after the buffer that the owner
    /// must leave out.
    pub fn jump(&mut self, place: Place) -> u64 {
        let distance = place.offset.saturating_sub(self.consumed.offset);
        if distance == 0 {
            return 0;
        }
        let buffered = distance.min(self.buffer.len() as u64);
        self.advance(buffered as usize);
        self.consumed.offset = place.offset;
        self.consumed.lines = place.lines;
        self.discarding = place.discarding;
        self.layout = place.layout;
        distance - buffered
    }

    /// Moves an open reader of converted text towards a place, and returns `None` while it needs
    /// more text. Returns false if the place may be one of 0.4, which has counted malformed bytes as
    /// one byte and not as U+FFFD.
    pub fn walk(&mut self, place: Place, is_complete: bool) -> Option<bool> {
        let distance = place.offset.saturating_sub(self.consumed.offset);
        // The last two bytes can be the start of U+FFFD.
        let known = (self.buffer.len()).saturating_sub(if is_complete { 0 } else { 2 });
        let len = distance.min(known as u64) as usize;
        let seen = &self.buffer[..self.buffer.len().min(len + 2)];
        self.has_replacement |= distance > 0 && !is_text(seen, true);
        if distance > len as u64 {
            self.advance(len - usize::from(self.buffer[..len].ends_with(b"\r")));
            return None;
        }
        self.advance(len);
        if distance > 0 {
            (self.discarding, self.layout) = (place.discarding, place.layout);
        }
        let is_at_line = matches!(self.consumed.tail.last(), Some(b'\n' | b'\r'))
            && self.consumed.lines == place.lines;
        Some(!self.has_replacement || is_at_line && self.layout.is_lines())
    }

    /// Empties the buffer, and continues after the content that an earlier reader has consumed.
    pub(crate) fn resume(&mut self, consumed: Consumed, discarding: bool) {
        self.buffer.clear();
        self.splitter = self.splitter_for(&consumed.head);
        self.has_begun = consumed.tail.iter().any(|byte| *byte != 0);
        self.discarding = discarding;
        self.consumed = consumed;
    }

    pub(crate) fn needs_header(&self) -> bool {
        self.rows.needs_header()
    }

    /// Returns whether the reader is after the header.
    pub(crate) fn has_rows(&self) -> bool {
        !self.needs_header() && self.consumed.offset > self.header_end
    }

    pub(crate) fn advance(&mut self, len: usize) {
        self.consumed
            .advance(&self.buffer[..len], self.splitter.line_end());
        self.buffer.drain(..len);
        // The next scan starts at the start of a row again. Only the start of a row is scanned
        // twice.
        self.splitter.restart();
    }

    fn begin(&mut self) -> Result<(), OperatorError> {
        let head = &self.buffer[..self.buffer.len().min(WINDOW_BYTES)];
        if let Some(kind) = FileKind::of(head) {
            return Err(invalid(kind.refusal(&self.rows.name)));
        }
        // Binary data must not fail row by row, because some of its rows would pass.
        let first_line = LineEnd::Any.first(head).filter(|_| is_utf8(head));
        if !is_text(&head[..first_line.unwrap_or(head.len())], false) {
            return Err(invalid(format!("{} {NOT_TEXT}", self.rows.name)));
        }
        self.splitter = self.splitter_for(head);
        if head.starts_with(BYTE_ORDER_MARK) {
            self.advance(BYTE_ORDER_MARK.len());
        }
        if self.rows.format == Format::Csv && is_json(&self.buffer) {
            return Err(invalid(self.rows.json_as_csv()));
        }
        self.has_begun = true;
        Ok(())
    }

    /// Consumes the lines above the header, and chooses the delimiter. Returns false while the text
    /// is too short for that.
    fn skip_titles(&mut self, is_complete: bool) -> Result<bool, OperatorError> {
        let skipped = self.rows.settings.skip_lines;
        while self.consumed.lines < skipped.unwrap_or(0) {
            if !self.discard(is_complete) {
                self.discarding = false;
                return Ok(false);
            }
        }
        let Rows {
            settings,
            target,
            name,
            ..
        } = &self.rows;
        let is_markup = matches!(self.buffer[..], [b'<' | b'{', ..]);
        if skipped.is_some() || !settings.header || target.is_literal || is_markup {
            self.rows.choose_delimiter(&self.buffer);
            return Ok(true);
        }
        let (hint, text) = match &self.buffer[..] {
            [b's', b'e', b'p', b'=', _, b'\r' | b'\n', text @ ..] => (&self.buffer[4..5], text),
            text => (DELIMITERS, text),
        };
        let delimiters = settings.delimiter.as_deref().map_or(hint, str::as_bytes);
        let is_final = is_complete || self.buffer.len() >= HEAD_BYTES;
        let start = TableStart::find(text, delimiters, settings.trim);
        let Some(start) = start.filter(|it| is_final || it.rows > 1) else {
            return Ok(false);
        };
        let offset = start.offset.ok_or_else(|| {
            if !is_utf8(text) {
                return invalid(format!("{name} {NOT_TEXT}"));
            }
            invalid(format!(
                "the first row of {name} can be the header, or a title above a later row that looks like one: set `skip_lines` to the number of lines above the header, such as 0 or 1"
            ))
        })?;
        let titles = self.buffer.len() - text.len() + offset;
        self.rows.dialect = start.dialect;
        self.has_table = true;
        self.advance(titles);
        Ok(true)
    }

    /// Decides the layout of JSON, and consumes its rows.
    fn next_values(&mut self, is_complete: bool) -> Result<Option<Parsed>, OperatorError> {
        let is_overlong =
            self.buffer.len() >= self.rows.settings.row_bytes_max + OVERLONG_BYTES_MAX;
        let is_final = is_complete || is_overlong;
        if !is_final && !self.may_grow && self.buffer.len() < self.retry_bytes {
            return Ok(None);
        }
        self.retry_bytes = 2 * self.buffer.len();
        if self.layout == Layout::Undecided {
            let start = Start {
                text: &self.buffer,
                name: &self.rows.name,
                is_final,
                may_grow: self.may_grow,
            };
            if is_overlong && start.is_ambiguous() {
                return Err(invalid(format!(
                    "{} starts with an array of more than {} bytes: end its name with .json if the elements are the rows, or raise `row_bytes_max`",
                    self.rows.name, self.rows.settings.row_bytes_max
                )));
            }
            self.layout = start.layout();
        }
        match self.layout {
            Layout::Undecided => return Ok(None),
            Layout::Lines => return self.next_rows(is_complete),
            Layout::Values | Layout::Array => {}
        }
        let text = without_open_end(&self.buffer);
        let line = self.consumed.lines + 1;
        let (parsed, len) = self.rows.parse_values(text, line, &mut self.layout);
        if len > 0 || !parsed.failures.is_empty() {
            self.retry_bytes = 0;
            self.advance(len);
            return Ok(Some(parsed));
        }
        let is_open = self.layout == Layout::Array || !self.buffer.trim_ascii().is_empty();
        let reason = match first_value(text) {
            Err(error) if !error.is_eof() => {
                format!("the value there is not JSON ({error} of the value): correct it")
            }
            _ if is_overlong => format!(
                "the value there has more than {} bytes: raise `row_bytes_max`",
                self.rows.settings.row_bytes_max
            ),
            _ if is_complete && is_open => "the JSON is cut off: complete it".to_owned(),
            _ => return Ok(None),
        };
        Err(invalid(format!(
            "{} can't be read from line {line} (byte {}), because {reason}",
            self.rows.name, self.consumed.offset
        )))
    }

    /// Returns the end of the row that should be the header, or `None` while it is incomplete.
    fn first_row_end(&mut self, is_complete: bool) -> Result<Option<usize>, OperatorError> {
        let Rows { settings, name, .. } = &self.rows;
        if let Some(end) = Splitter::first(self.rows.dialect.delimiter, &self.buffer)
            && end <= settings.row_bytes_max.max(SCAN_BYTES)
        {
            return Ok(Some(end));
        }
        let is_overlong = self.buffer.len() >= settings.row_bytes_max;
        if !settings.header {
            return Ok((is_overlong || is_complete).then_some(0));
        }
        if is_overlong {
            return Err(invalid(format!(
                "the header of {name} has more than {} bytes (row_bytes_max); is a quote not closed?",
                settings.row_bytes_max
            )));
        }
        if self.buffer.is_empty() || !is_complete {
            return Ok(None);
        }
        self.splitter.scan(&self.buffer);
        if self.splitter.is_quoted() {
            return Err(invalid(format!(
                "the header of {name} has an opening quote without a closing quote: correct it and resume"
            )));
        }
        Ok(Some(self.buffer.len()))
    }

    /// Returns the end of the rows of the next batch, or 0.
    fn scan(&mut self) -> usize {
        loop {
            let seen = self.buffer.len().min(self.splitter.scanned() + SCAN_BYTES);
            let mut end = self.splitter.scan(&self.buffer[..seen]);
            let is_overlong = end == 0 && seen >= self.rows.settings.row_bytes_max;
            while is_overlong
                && self.rows.format == Format::JsonLines
                && let Some(len) = first_object(&self.buffer[end..])
            {
                end += len;
            }
            if end > 0 || is_overlong || seen == self.buffer.len() {
                return end;
            }
        }
    }

    /// Parses whole rows up to `end`.
    fn parse_rows(&mut self, end: usize, is_complete: bool) -> Parsed {
        let has_more = self.splitter.scanned() + 1 < self.buffer.len();
        let has_all = !self.may_grow && self.needs_sample();
        let sample_end = if std::mem::replace(&mut self.is_sampled, true) {
            end
        } else if is_complete || has_all {
            self.buffer.len()
        } else {
            self.splitter.scan(&self.buffer)
        };
        let line = self.consumed.lines + 1;
        if let Some(failure) = self.rows.sample(&self.buffer[..sample_end], line) {
            return Parsed {
                failures: vec![failure],
                stopped_at: Some(0),
                ..Parsed::default()
            };
        }
        let mut parsed = self
            .rows
            .parse(&self.buffer[..end], line, self.splitter.line_end());
        self.advance(parsed.stopped_at.unwrap_or(end));
        parsed.stopped_at = parsed.stopped_at.or(has_more.then_some(end));
        parsed
    }

    /// Reports the row at the start of the buffer as a failure and skips its first line.
    fn fail_row(&mut self, mut message: String) -> Parsed {
        let line_len = self
            .splitter
            .line_end()
            .first(&self.buffer)
            .unwrap_or(self.buffer.len());
        let is_cut = line_len >= self.rows.settings.row_bytes_max.max(RAW_BYTES_MAX);
        if is_cut && self.policy == ErrorPolicy::DeadLetter {
            message += &format!(" The dead letter has only its first {RAW_BYTES_MAX} bytes");
        }
        let raw = self.buffer[..if is_cut { RAW_BYTES_MAX } else { line_len }].trim_ascii_end();
        let failure = self.rows.failure(self.consumed.lines + 1, message, raw);
        if self.policy != ErrorPolicy::Fail {
            self.discard(false);
        }
        Parsed {
            failures: vec![failure],
            stopped_at: Some(0),
            ..Parsed::default()
        }
    }

    /// Discards bytes up to the next line end. Returns false if there is none yet.
    fn discard(&mut self, is_complete: bool) -> bool {
        // A CR at the end may be the first half of a CRLF.
        let has_return = self.buffer.ends_with(b"\r");
        let last = (has_return && is_complete).then_some(self.buffer.len());
        let end = self.splitter.line_end().first(&self.buffer).or(last);
        self.advance(end.unwrap_or(self.buffer.len() - usize::from(has_return)));
        self.discarding = end.is_none();
        end.is_some()
    }

    /// Creates the splitter for a text that starts with `head`.
    fn splitter_for(&self, head: &[u8]) -> Splitter {
        splitter(&self.rows, if self.may_grow { &[] } else { head })
    }
}

/// The text may end within a character.
fn is_utf8(text: &[u8]) -> bool {
    !str::from_utf8(text).is_err_and(|error| error.error_len().is_some())
}

fn splitter(rows: &Rows, head: &[u8]) -> Splitter {
    match rows.format {
        Format::Csv => Splitter::rows(rows.dialect.delimiter),
        Format::JsonLines => Splitter::lines(LineEnd::Any),
        // A CR within a line is common in logs (progress bars), while text with CR as its only line
        // end is rare.
        Format::Lines if head.contains(&b'\r') && !head.contains(&b'\n') => {
            Splitter::lines(LineEnd::Any)
        }
        Format::Lines => Splitter::lines(LineEnd::LineFeed),
    }
}

//! Reads one open file: splits blocks into whole rows, and rows into batches with their position.
//! These functions block, so they run on compute threads only.

use crate::history::History;
use crate::position::{Consumed, Fingerprint, Identity, Position, WINDOW_BYTES, modified_us};
use crate::rows::{Rows, invalid};
use crate::settings::{Compression, Format, Settings};
use crate::splitter::{LineEnd, Splitter};
use crate::stream::Stream;
use millstream_connect::{
    ErrorPolicy, Lag, OperatorError, SourceBatch, SourceFailure, SourceOutput,
};
use millstream_types::ErrorKind;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Uncompressed bytes per read. A batch contains at most one row more than this.
const BLOCK_BYTES: usize = 128 << 10;
/// Size limit of the dead-letter record for a line that is longer than `row_bytes_max`.
const RAW_BYTES_MAX: usize = 1024;
/// Minimum number of NUL bytes at the start of a file that count as a hole and are skipped. A
/// truncated log has such a hole if its writer does not use append mode.
const HOLE_BYTES_MIN: usize = 4;

/// An open file with a read position.
pub(crate) struct OpenFile {
    settings: Arc<Settings>,
    policy: ErrorPolicy,
    path: PathBuf,
    identity: Identity,
    rows: Rows,
    stream: Stream,
    consumed: Consumed,
    /// Offset after the header of a CSV file, or 0.
    header_end: u64,
    /// Uncompressed bytes that are not consumed yet.
    buffer: Vec<u8>,
    splitter: Splitter,
    /// Set after the start of the text was found.
    has_begun: bool,
    /// Set while the rest of an overlong line is skipped.
    discarding: bool,
    /// Set if the file no longer contains the content that was read.
    overwritten: bool,
    /// Set if the file will not grow. A last row without a line end is then complete.
    ended: bool,
    /// Set if the last step has read to the end of the file, and returned all its whole rows.
    is_drained: bool,
    /// File metadata at the last check that the content was unchanged.
    seen: Metadata,
    /// Earlier files, which are stored with each position.
    pub history: History,
}

impl OpenFile {
    /// Opens a file at its start.
    pub fn start(
        settings: &Arc<Settings>,
        policy: ErrorPolicy,
        path: &Path,
    ) -> Result<Self, OperatorError> {
        let stream = open(settings, path)?;
        let seen = stream
            .metadata()
            .map_err(|error| explain(settings, path, &error))?;
        if settings.follow && path == settings.path && !stream.is_plain() {
            let message = format!(
                "{} is compressed, and a compressed file can't be followed: set `follow` to false, or set `path` to the uncompressed file",
                path.display()
            );
            return Err(invalid(message));
        }
        Ok(Self {
            rows: Rows::new(settings.clone(), policy)?,
            settings: settings.clone(),
            policy,
            path: path.to_owned(),
            identity: Identity::of(&seen),
            stream,
            consumed: Consumed::default(),
            header_end: 0,
            buffer: Vec::new(),
            splitter: splitter(settings, &[]),
            has_begun: false,
            discarding: false,
            overwritten: false,
            ended: false,
            is_drained: false,
            seen,
            history: History::default(),
        })
    }

    /// Opens a file at a position. Returns `None` if the content before the position has changed.
    pub fn resume(
        settings: &Arc<Settings>,
        policy: ErrorPolicy,
        path: &Path,
        position: &Position,
    ) -> Result<Option<Self>, OperatorError> {
        let mut stream = open(settings, path)?;
        let resumed = stream
            .resume(position)
            .map_err(|error| explain(settings, path, &error))?;
        let Some(consumed) = resumed else {
            return Ok(None);
        };
        let mut reading = Self::start(settings, policy, path)?;
        reading.seen = stream
            .metadata()
            .map_err(|error| explain(settings, path, &error))?;
        reading.identity = Identity::of(&reading.seen);
        if consumed.offset == 0 {
            return Ok(Some(reading));
        }
        if reading.rows.needs_header() {
            reading.begin()?;
            reading.ended = true;
            reading.read_header()?;
            reading.ended = false;
        }
        reading.buffer.clear();
        reading.splitter = splitter(settings, &consumed.head);
        reading.has_begun = consumed.tail.iter().any(|byte| *byte != 0);
        reading.discarding = position.discarding;
        (reading.stream, reading.consumed) = (stream, consumed);
        Ok(Some(reading))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns whether the file was truncated or overwritten. It then cannot be read any further.
    pub fn is_overwritten(&self) -> bool {
        self.overwritten
    }

    /// Reads the next block if the buffer is empty. Returns false at the end of the file.
    pub fn has_more(&mut self) -> Result<bool, OperatorError> {
        Ok(!self.buffer.is_empty() || self.read_block()? > 0)
    }

    /// Returns whether the position is between two bytes of one line.
    pub fn is_within_line(&mut self) -> Result<bool, OperatorError> {
        let is_text = |byte: Option<&u8>| byte.is_some_and(|byte| !matches!(byte, b'\n' | b'\r'));
        Ok(is_text(self.consumed.tail.last()) && self.has_more()? && is_text(self.buffer.first()))
    }

    /// Marks the file as complete: nothing will be appended to it.
    pub fn end(&mut self) {
        self.ended = true;
    }

    pub fn has_ended(&self) -> bool {
        self.ended
    }

    pub fn is_drained(&self) -> bool {
        self.is_drained && !self.overwritten
    }

    /// Returns the next batch, or `None` at the current end of the file.
    pub fn step(&mut self) -> Result<Option<SourceBatch>, OperatorError> {
        self.is_drained = false;
        if !self.has_begun && !self.begin()? || self.rows.needs_header() && !self.read_header()? {
            return Ok(None);
        }
        loop {
            if self.discarding && !self.discard() {
                if self.read_block()? == 0 {
                    return Ok(None);
                }
                continue;
            }
            let end = self.splitter.scan(&self.buffer);
            if end > 0 {
                return self.parse_rows(end).map(Some);
            }
            if self.buffer.len() >= self.settings.row_bytes_max {
                let message = self.rows.too_long();
                return self.fail_row(message).map(Some);
            }
            if self.read_block()? > 0 {
                continue;
            }
            if self.buffer.is_empty() || !self.is_last_row_complete() {
                return Ok(None);
            }
            if self.splitter.is_quoted() {
                return self
                    .fail_row("it has an opening quote without a closing quote".to_owned())
                    .map(Some);
            }
            return self.parse_rows(self.buffer.len()).map(Some);
        }
    }

    /// Returns whether a last row without a line end is complete.
    fn is_last_row_complete(&self) -> bool {
        self.ended || !self.settings.follow && !self.overwritten
    }

    /// Returns whether the position is after the header.
    pub fn has_rows(&self) -> bool {
        !self.rows.needs_header() && self.consumed.offset > self.header_end
    }

    /// Returns the position and the number of remaining bytes.
    pub fn position(&mut self) -> Result<(Position, Lag), OperatorError> {
        if !self.overwritten {
            self.seen = self
                .stream
                .metadata()
                .map_err(|error| explain(&self.settings, &self.path, &error))?;
        }
        // If only the header was read, it is read again with the first row. It does not tell files
        // apart.
        let start = Consumed::default();
        let consumed = if self.has_rows() {
            &self.consumed
        } else {
            &start
        };
        let done = if self.stream.is_plain() {
            self.consumed.offset
        } else {
            self.stream.bytes_read()
        };
        let lag = Lag {
            amount: self.seen.len().saturating_sub(done),
            unit: "bytes".to_owned(),
        };
        let position = Position {
            offset: consumed.offset,
            line: consumed.lines + 1,
            discarding: self.discarding,
            path: Some(self.settings.path.to_string_lossy().into_owned()),
            file: (self.path != self.settings.path)
                .then(|| self.path.to_string_lossy().into_owned()),
            identity: self.identity,
            modified_us: Some(modified_us(&self.seen)),
            head: Fingerprint::of(&consumed.head),
            tail: Fingerprint::of(&consumed.tail),
            blocked: false,
            finished: false,
            history: self.history.clone(),
        };
        Ok((position, lag))
    }

    /// Reads the next block. Returns 0 at the end of the file and if the file was overwritten.
    fn read_block(&mut self) -> Result<usize, OperatorError> {
        if self.overwritten {
            return Ok(0);
        }
        let before = self.buffer.len();
        let read = self
            .stream
            .read_block_into(&mut self.buffer, BLOCK_BYTES)
            .and_then(|read| Ok((read, self.is_intact(before)?)));
        let (read, intact) = read.map_err(|error| explain(&self.settings, &self.path, &error))?;
        if !intact {
            self.buffer.truncate(before);
            self.overwritten = true;
            return Ok(0);
        }
        self.is_drained = read < BLOCK_BYTES;
        Ok(read)
    }

    /// Returns whether the file still contains the last bytes before the current block. Call this
    /// after reading the block, so that a truncation before the read is always detected.
    fn is_intact(&self, before: usize) -> io::Result<bool> {
        if !self.stream.is_plain() {
            return Ok(true);
        }
        let known = self.consumed.tail_with(&self.buffer[..before]);
        let end = self.consumed.offset + before as u64;
        Ok(self.stream.read_at(end - known.len() as u64, known.len())? == known)
    }

    /// Skips a hole and a byte order mark before the text. Returns false while there is no text.
    fn begin(&mut self) -> Result<bool, OperatorError> {
        loop {
            if self.buffer.is_empty() && self.read_block()? == 0 {
                return Ok(false);
            }
            let nuls = self.buffer.iter().take_while(|byte| **byte == 0).count();
            if nuls < HOLE_BYTES_MIN && self.consumed.offset == 0 {
                break;
            }
            self.advance(nuls);
            if !self.buffer.is_empty() {
                break;
            }
        }
        let head = &self.buffer[..self.buffer.len().min(WINDOW_BYTES)];
        if is_utf16(head) {
            let path = self.path.display();
            let message = format!(
                "{path} is UTF-16 text, expected UTF-8: convert it (`iconv -f UTF-16 -t UTF-8 {path}`) and resume"
            );
            return Err(invalid(message));
        }
        self.splitter = splitter(&self.settings, head);
        if head.starts_with("\u{feff}".as_bytes()) {
            self.advance("\u{feff}".len());
        }
        self.has_begun = true;
        Ok(true)
    }

    /// Reads the header from the first row that is not empty. Returns false while that row is
    /// incomplete.
    fn read_header(&mut self) -> Result<bool, OperatorError> {
        loop {
            let end = Splitter::first(self.settings.delimiter(), &self.buffer);
            if end.is_none() {
                if self.buffer.len() >= self.settings.row_bytes_max {
                    let path = self.path.display();
                    let message = format!(
                        "the header of {path} has more than {} bytes (row_bytes_max); is a quote not closed?",
                        self.settings.row_bytes_max
                    );
                    return Err(invalid(message));
                }
                if self.read_block()? > 0 {
                    continue;
                }
                if self.buffer.is_empty() || !self.is_last_row_complete() {
                    return Ok(false);
                }
                self.splitter.scan(&self.buffer);
                if self.splitter.is_quoted() {
                    let path = self.path.display();
                    return Err(invalid(format!(
                        "the header of {path} has an opening quote without a closing quote: correct it and resume"
                    )));
                }
            }
            let end = end.unwrap_or(self.buffer.len());
            let is_header = self.rows.take_header(&self.buffer[..end])?;
            self.advance(end);
            if is_header {
                self.header_end = self.consumed.offset;
                return Ok(true);
            }
        }
    }

    /// Parses whole rows up to `end`.
    fn parse_rows(&mut self, end: usize) -> Result<SourceBatch, OperatorError> {
        let parsed = self.rows.parse(
            &self.buffer[..end],
            self.consumed.lines + 1,
            self.splitter.line_end(),
        );
        self.advance(parsed.stopped_at.unwrap_or(end));
        let outputs = vec![SourceOutput {
            topic: 0,
            records: parsed.records,
        }];
        self.batch(outputs, parsed.failures)
    }

    /// Reports the row at the start of the buffer as a failure and skips its first line.
    fn fail_row(&mut self, mut message: String) -> Result<SourceBatch, OperatorError> {
        self.is_drained = false;
        let line_len = self
            .splitter
            .line_end()
            .first(&self.buffer)
            .unwrap_or(self.buffer.len());
        let is_cut = line_len >= self.settings.row_bytes_max.max(RAW_BYTES_MAX);
        if is_cut && self.policy == ErrorPolicy::DeadLetter {
            message += &format!(" The dead letter has only its first {RAW_BYTES_MAX} bytes");
        }
        let raw = self.buffer[..if is_cut { RAW_BYTES_MAX } else { line_len }].trim_ascii_end();
        let failure = self.rows.failure(self.consumed.lines + 1, message, raw);
        if self.policy != ErrorPolicy::Fail {
            self.discarding = true;
            self.discard();
        }
        self.batch(Vec::new(), vec![failure])
    }

    /// Discards bytes up to the next line end. Returns false if there is none yet.
    fn discard(&mut self) -> bool {
        let end = self.splitter.line_end().first(&self.buffer);
        // A CR at the end may be the first half of a CRLF.
        let open = self.buffer.len() - usize::from(!self.ended && self.buffer.ends_with(b"\r"));
        self.advance(end.unwrap_or(open));
        self.discarding = end.is_none();
        end.is_some()
    }

    fn advance(&mut self, len: usize) {
        self.consumed
            .advance(&self.buffer[..len], self.splitter.line_end());
        self.buffer.drain(..len);
        // The next scan starts at the start of a row again. Only the start of a row is scanned
        // twice.
        self.splitter.restart();
    }

    fn batch(
        &mut self,
        outputs: Vec<SourceOutput>,
        failures: Vec<SourceFailure>,
    ) -> Result<SourceBatch, OperatorError> {
        let (mut position, lag) = self.position()?;
        position.blocked = self.policy == ErrorPolicy::Fail && !failures.is_empty();
        Ok(SourceBatch {
            outputs,
            failures,
            position: Some(stored(&position)?),
            lag: Some(lag),
            ..SourceBatch::default()
        })
    }
}

fn open(settings: &Settings, path: &Path) -> Result<Stream, OperatorError> {
    let compression = if path == settings.path {
        settings.compression
    } else {
        Compression::Auto
    };
    Stream::open(path, compression).map_err(|error| explain(settings, path, &error))
}

/// Creates the splitter for a file that starts with `head`.
fn splitter(settings: &Settings, head: &[u8]) -> Splitter {
    match settings.format {
        Format::Csv => Splitter::rows(settings.delimiter()),
        Format::JsonLines => Splitter::lines(LineEnd::Any),
        // A CR within a line is common in logs (progress bars), while text with CR as its only line
        // end is rare.
        Format::Lines if !settings.follow && head.contains(&b'\r') && !head.contains(&b'\n') => {
            Splitter::lines(LineEnd::Any)
        }
        Format::Lines => Splitter::lines(LineEnd::LineFeed),
    }
}

/// Returns whether the text starts with a UTF-16 byte order mark, or every second byte is NUL.
fn is_utf16(head: &[u8]) -> bool {
    let pairs = || head.chunks_exact(2);
    head.starts_with(&[0xff, 0xfe])
        || head.starts_with(&[0xfe, 0xff])
        || head.len() >= 4 && (pairs().all(|pair| pair[0] == 0) || pairs().all(|pair| pair[1] == 0))
}

pub(crate) fn stored(position: &Position) -> Result<serde_json::Value, OperatorError> {
    serde_json::to_value(position).map_err(|error| {
        OperatorError::new(
            ErrorKind::Internal,
            format!("a position is not JSON: {error}"),
        )
    })
}

pub(crate) fn explain(settings: &Settings, path: &Path, error: &io::Error) -> OperatorError {
    let shown = path.display();
    match error.kind() {
        io::ErrorKind::NotFound => {
            let pattern = if path.to_string_lossy().contains(['*', '?']) {
                " (`path` names one file; patterns are not expanded)"
            } else {
                ""
            };
            let message = format!(
                "{shown} does not exist on this node: the connector reads it as soon as it exists{pattern}"
            );
            OperatorError::new(ErrorKind::Unavailable, message)
        }
        io::ErrorKind::PermissionDenied => {
            let message = format!(
                "the node has no permission to read {shown}: change the permissions and resume ({error})"
            );
            OperatorError::new(ErrorKind::Unauthorized, message)
        }
        io::ErrorKind::Unsupported => invalid(format!(
            "{shown} can't be read: {error}; set `path` to a regular file"
        )),
        io::ErrorKind::InvalidInput
        | io::ErrorKind::InvalidData
        | io::ErrorKind::UnexpectedEof
        | io::ErrorKind::Other => {
            let compression = if path == settings.path {
                settings.compression()
            } else {
                Compression::of_name(path).unwrap_or_default()
            };
            let message = format!(
                "{shown} is broken or not compressed as {compression:?}: {error}; correct the file or `compression` and resume"
            );
            OperatorError::new(ErrorKind::Corrupt, message)
        }
        _ => OperatorError::new(
            ErrorKind::Unavailable,
            format!("{shown} could not be read: {error}"),
        ),
    }
}

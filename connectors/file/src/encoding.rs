//! Converts text to UTF-8 after its decompression. Positions count the converted bytes.

use crate::position::WINDOW_BYTES;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use millstream_connect::FileKind;
use std::collections::VecDeque;
use std::io::{self, Read};

const MARK_BYTES_MAX: usize = 3;

/// Reader of text in the encoding that its byte order mark names, or else in a given one. A
/// malformed sequence becomes a byte that is not UTF-8, so that only its row fails.
pub struct Utf8Reader<R> {
    /// The encoded text. After its error `WouldBlock` the reader can continue.
    pub inner: R,
    /// The given encoding, until the first bytes are read.
    given: Option<&'static Encoding>,
    decoder: Option<Decoder>,
    encoded: Vec<u8>,
    decoded: VecDeque<u8>,
    has_ended: bool,
}

impl<R> Utf8Reader<R> {
    /// Creates a reader at the start of a text.
    pub fn new(inner: R, encoding: &'static Encoding) -> Self {
        Self {
            inner,
            given: Some(encoding),
            decoder: None,
            encoded: Vec::new(),
            decoded: VecDeque::new(),
            has_ended: false,
        }
    }

    /// Returns whether all further bytes come from `inner` without a change.
    pub fn is_transparent(&self) -> bool {
        self.given.is_none() && self.decoder.is_none() && self.decoded.is_empty()
    }

    /// Recognizes content that is not text, before its conversion hides that from the reader of rows.
    fn other_kind(&self) -> Option<FileKind> {
        let head = &self.encoded[..self.encoded.len().min(WINDOW_BYTES)];
        if foreign(head, self.given?)?.is_ascii_compatible() {
            return FileKind::of_any(head);
        }
        // UTF-16 can have any byte.
        FileKind::of(head).filter(|kind| *kind != FileKind::UTF16)
    }

    fn decode(&mut self) {
        if let Some(given) = self.given.take() {
            self.decoder = foreign(&self.encoded, given).map(Encoding::new_decoder);
        }
        let Some(decoder) = &mut self.decoder else {
            return self.decoded.extend(self.encoded.drain(..));
        };
        let mut block = [0; 4096];
        loop {
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(
                &self.encoded,
                &mut block,
                self.has_ended,
            );
            self.encoded.drain(..read);
            self.decoded.extend(&block[..written]);
            match result {
                DecoderResult::InputEmpty => return,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => self.decoded.push_back(0xff),
            }
        }
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_transparent() {
            return self.inner.read(buffer);
        }
        while self.decoded.is_empty() && !self.has_ended {
            let mut block = [0; 8192];
            let read = self.inner.read(&mut block)?;
            self.encoded.extend_from_slice(&block[..read]);
            self.has_ended = read == 0;
            if let Some(kind) = self.other_kind() {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    kind.refusal("it"),
                ));
            }
            if self.has_ended || self.encoded.len() >= MARK_BYTES_MAX {
                self.decode();
            }
        }
        self.decoded.read(buffer)
    }
}

/// Returns the encoding of a text that starts with `head`, unless it is UTF-8.
pub(crate) fn foreign(head: &[u8], given: &'static Encoding) -> Option<&'static Encoding> {
    Some(Encoding::for_bom(head).map_or(given, |found| found.0)).filter(|found| *found != UTF_8)
}

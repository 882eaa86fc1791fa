//! The grammar of JSON (RFC 8259). This file uses only `std`, so that `tests/fuzz` can include it.

/// Maximum number of nested objects and arrays.
pub const DEPTH_MAX: usize = 1000;
/// A double keeps every decimal number with this many digits.
const EXACT_DIGITS: usize = 15;
const POWERS: [f64; EXACT_DIGITS] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14,
];

/// Receives the parts of a text in order. In an object, a name precedes each value. After an error
/// of the parser, containers may stay open.
pub trait Builder {
    /// Receives `true`, `false` or `null`.
    fn literal(&mut self, value: Option<bool>);
    fn number(&mut self, number: Number<'_>);
    /// Receives UTF-8, in which an escape may have put an unpaired surrogate.
    fn string(&mut self, wtf8: &[u8], is_ascii: bool);
    fn name(&mut self, wtf8: &[u8]);
    fn open(&mut self, is_array: bool);
    fn close(&mut self);
}

pub struct Number<'a> {
    pub text: &'a [u8],
    pub value: f64,
    /// Set if the text has neither a fraction nor an exponent.
    pub is_integer: bool,
    /// Set if JavaScript is sure to write the value with this text.
    pub is_usual: bool,
}

/// Parses one value, or returns a message with the position of the fault.
pub fn parse(text: &[u8], builder: &mut impl Builder) -> Result<(), String> {
    let mut parser = Parser {
        rest: text,
        builder,
        unescaped: Vec::new(),
    };
    let parsed = parser.value(0).and_then(|()| match parser.peek() {
        None => Ok(()),
        Some(_) => Err(&"the end"),
    });
    let at = text.len() - parser.rest.len();
    parsed.map_err(|expected| match parser.rest.first() {
        None => format!("it ends after {at} bytes; expected {expected}"),
        Some(byte) => format!(
            "found '{}' at byte {}; expected {expected}",
            byte.escape_ascii(),
            at + 1
        ),
    })
}

/// Returns the number of bytes before the first quote, backslash, control character or byte beyond
/// ASCII.
#[inline(always)]
pub fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    let mut rest = bytes;
    while let Some((word, after)) = rest.split_first_chunk() {
        let word = u64::from_le_bytes(*word);
        // A subtraction sets the high bit of a smaller byte. Its borrow affects only later bytes.
        let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        let found =
            (word | word.wrapping_sub(ONES * 0x20) | equal(b'"') | equal(b'\\')) & (ONES * 0x80);
        if found != 0 {
            return bytes.len() - rest.len() + found.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    while let [b' '..=b'!' | b'#'..=b'[' | b']'..=0x7f, after @ ..] = rest {
        rest = after;
    }
    bytes.len() - rest.len()
}

/// The error names what was expected. A thin reference is returned in a register.
type Parsed<T = ()> = Result<T, &'static &'static str>;

struct Parser<'a, B> {
    rest: &'a [u8],
    builder: &'a mut B,
    unescaped: Vec<u8>,
}

impl<B: Builder> Parser<'_, B> {
    #[inline(always)]
    fn value(&mut self, depth: usize) -> Parsed {
        match self.peek() {
            Some(b'"') => self.string(B::string),
            Some(b'0'..=b'9' | b'-') => self.number(),
            Some(b'{') => self.container(b'}', depth),
            Some(b'[') => self.container(b']', depth),
            Some(b't') => self.literal(b"true", Some(true)),
            Some(b'f') => self.literal(b"false", Some(false)),
            _ => self.literal(b"null", None),
        }
    }

    fn container(&mut self, end: u8, depth: usize) -> Parsed {
        if depth == DEPTH_MAX {
            return Err(&"at most 1000 levels");
        }
        let is_array = end == b']';
        self.rest = &self.rest[1..];
        self.builder.open(is_array);
        let mut has_more = self.peek() != Some(end);
        while has_more {
            if !is_array {
                self.name()?;
            }
            self.value(depth + 1)?;
            has_more = self.token(b',');
        }
        if !self.token(end) {
            return Err(if is_array {
                &"',' or ']'"
            } else {
                &"',' or '}'"
            });
        }
        self.builder.close();
        Ok(())
    }

    fn name(&mut self) -> Parsed {
        if self.peek() != Some(b'"') {
            return Err(&"a name in double quotes");
        }
        self.string(|builder, name, _| builder.name(name))?;
        self.token(b':').then_some(()).ok_or(&"':'")
    }

    #[inline(always)]
    fn literal(&mut self, word: &[u8], value: Option<bool>) -> Parsed {
        self.rest = self.rest.strip_prefix(word).ok_or(&"a value")?;
        self.builder.literal(value);
        Ok(())
    }

    fn number(&mut self) -> Parsed {
        let start = self.rest;
        let is_negative = self.take(b'-');
        let mut mantissa = 0;
        let whole = if self.take(b'0') {
            1
        } else {
            self.digits(&mut mantissa)?
        };
        let fraction = if self.take(b'.') {
            self.digits(&mut mantissa)?
        } else {
            0
        };
        let has_exponent = self.take(b'e') || self.take(b'E');
        if has_exponent {
            if !self.take(b'+') {
                self.take(b'-');
            }
            self.digits(&mut 0)?;
        }
        let text = &start[..start.len() - self.rest.len()];
        let is_integer = fraction == 0 && !has_exponent;
        let (value, is_usual) = if has_exponent || whole + fraction > EXACT_DIGITS {
            let value = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
            (value.ok_or(&"a number")?, false)
        } else {
            // Both operands are exact, so the quotient is rounded correctly.
            let size = mantissa as f64 / POWERS[fraction];
            let is_usual = match fraction {
                0 => mantissa != 0 || !is_negative,
                _ => text.last() != Some(&b'0') && size >= 1e-6,
            };
            (if is_negative { -size } else { size }, is_usual)
        };
        self.builder.number(Number {
            text,
            value,
            is_integer,
            is_usual,
        });
        Ok(())
    }

    /// Appends at least one digit to `number`, which may overflow, and returns their count.
    #[inline(always)]
    fn digits(&mut self, number: &mut i64) -> Parsed<usize> {
        let mut rest = self.rest;
        while let [digit @ b'0'..=b'9', after @ ..] = rest {
            *number = number.wrapping_mul(10).wrapping_add((digit - b'0').into());
            rest = after;
        }
        let count = self.rest.len() - rest.len();
        self.rest = rest;
        if count == 0 {
            Err(&"a digit")
        } else {
            Ok(count)
        }
    }

    #[inline(always)]
    fn string(&mut self, build: impl FnOnce(&mut B, &[u8], bool)) -> Parsed {
        self.rest = &self.rest[1..];
        if let (plain, [b'"', after @ ..]) = self.rest.split_at(plain_length(self.rest)) {
            self.rest = after;
            build(self.builder, plain, true);
        } else {
            self.unescape()?;
            build(self.builder, &self.unescaped, self.unescaped.is_ascii());
        }
        Ok(())
    }

    /// Moves the rest of a string to `unescaped`.
    fn unescape(&mut self) -> Parsed {
        self.unescaped.clear();
        while !self.take(b'"') {
            if self.take(b'\\') {
                self.escape()?;
                continue;
            }
            let mut length = plain_length(self.rest);
            if length == 0 {
                length = self
                    .rest
                    .iter()
                    .take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\'))
                    .count();
                str::from_utf8(&self.rest[..length]).map_err(|_| &"UTF-8")?;
            }
            if length == 0 {
                return Err(&"the rest of a string");
            }
            self.unescaped.extend_from_slice(&self.rest[..length]);
            self.rest = &self.rest[length..];
        }
        Ok(())
    }

    fn escape(&mut self) -> Parsed {
        let byte = match self.rest.first() {
            Some(&byte @ (b'"' | b'\\' | b'/')) => byte,
            Some(b'b') => 8,
            Some(b'f') => 12,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            _ => return self.unicode_escape(),
        };
        self.unescaped.push(byte);
        self.rest = &self.rest[1..];
        Ok(())
    }

    fn unicode_escape(&mut self) -> Parsed {
        let mut code = code_unit(self.rest).ok_or(&r"an escape such as \n or \u00e9")?;
        self.rest = &self.rest[5..];
        if let 0xd800..0xdc00 = code
            && let Some(low @ 0xdc00..0xe000) = self.rest.strip_prefix(b"\\").and_then(code_unit)
        {
            code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
            self.rest = &self.rest[6..];
        }
        let continuation = |shift: u32| 0x80 | ((code >> shift).to_le_bytes()[0] & 0x3f);
        match char::from_u32(code) {
            Some(character) => self
                .unescaped
                .extend(character.encode_utf8(&mut [0; 4]).bytes()),
            None => self
                .unescaped
                .extend([0xed, continuation(6), continuation(0)]),
        }
        Ok(())
    }

    /// Skips white space, and returns the next byte.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\n' | b'\r', after @ ..] = self.rest {
            self.rest = after;
        }
        self.rest.first().copied()
    }

    /// Like [`Self::take`], after any white space.
    #[inline(always)]
    fn token(&mut self, byte: u8) -> bool {
        self.take(byte) || (self.peek().is_some() && self.take(byte))
    }

    /// Returns whether `byte` is next, and then skips it.
    #[inline(always)]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.rest.first() == Some(&byte);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }
}

/// Reads `u` and four hexadecimal digits.
fn code_unit(text: &[u8]) -> Option<u32> {
    let mut digits = text.strip_prefix(b"u")?.get(..4)?.iter();
    digits.try_fold(0, |code, &digit| {
        Some(code * 16 + char::from(digit).to_digit(16)?)
    })
}

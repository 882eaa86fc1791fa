//! Reads an inline source map (ECMA-426). In JavaScript, that of a large bundle would use up the
//! CPU time of a batch.

use serde_json::Value;

pub struct SourceMap {
    /// The user's files. Those of packages are `None`.
    files: Vec<Option<String>>,
    spans: Vec<Span>,
}

/// A part of the script that comes from one line of a file.
struct Span {
    /// Line and column, as QuickJS counts them: from 1, and in bytes.
    start: [u32; 2],
    /// Indexes of the file and the line.
    source: Option<[i32; 2]>,
}

impl SourceMap {
    /// Returns `None` unless `url` contains a valid map.
    pub fn parse(url: &str, script: &str) -> Option<Self> {
        let (_, encoded) = url.strip_prefix("data:")?.split_once(";base64,")?;
        let map: Value = serde_json::from_slice(&from_base64(encoded)?).ok()?;
        let is_own = |path: &&str| !path.split('/').any(|part| part == "node_modules");
        let files = map["sources"].as_array()?.iter();
        Some(Self {
            files: files
                .map(|path| path.as_str().filter(is_own).map(str::to_owned))
                .collect(),
            spans: spans(map["mappings"].as_str()?, script)?,
        })
    }

    /// Returns `file:line` for a line and column of the script.
    pub fn source_line(&self, position: [u32; 2]) -> Option<String> {
        let after = self.spans.partition_point(|span| span.start <= position);
        let span = self.spans[..after]
            .last()
            .filter(|span| span.start[0] == position[0])?;
        let [file, line] = span.source?;
        let file = self.files.get(file as usize)?.as_ref()?;
        Some(format!("{file}:{}", i64::from(line) + 1))
    }
}

fn spans(mappings: &str, script: &str) -> Option<Vec<Span>> {
    let mut spans: Vec<Span> = Vec::new();
    let mut current = [0_i32; 2];
    for ((segments, text), line) in mappings.split(';').zip(script.split('\n')).zip(1..) {
        let mut rest = text.chars();
        for segment in segments.split_terminator(',') {
            let digits = &mut segment.bytes();
            // The map counts units of UTF-16.
            let mut units = take_number(digits)?;
            while units > 0
                && let Some(character) = rest.next()
            {
                units -= character.len_utf16() as i32;
            }
            let source = take_number(digits)
                .zip(take_number(digits))
                .map(|(file, line)| {
                    current = [current[0].wrapping_add(file), current[1].wrapping_add(line)];
                    current
                });
            let column = match spans.last().filter(|last| last.start[0] == line) {
                Some(last) if last.source == source => continue,
                Some(_) => (text.len() - rest.as_str().len()) as u32 + 1,
                None => 0,
            };
            spans.push(Span {
                start: [line, column],
                source,
            });
        }
    }
    Some(spans)
}

/// Reads a number of variable length, whose lowest bit is its sign.
fn take_number(digits: &mut impl Iterator<Item = u8>) -> Option<i32> {
    let mut bits = 0;
    for shift in (0..32).step_by(5) {
        let digit = base64_digit(digits.next()?)?;
        bits |= (digit & 31) << shift;
        if digit < 32 {
            let size = (bits >> 1) as i32;
            return Some(if bits & 1 == 0 { size } else { -size });
        }
    }
    None
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    for digits in text.trim_end_matches('=').as_bytes().chunks(4) {
        let bits = digits
            .iter()
            .try_fold(0, |bits, &digit| Some(bits << 6 | base64_digit(digit)?))?;
        bytes.extend(&(bits << (6 * (4 - digits.len()))).to_be_bytes()[1..digits.len()]);
    }
    Some(bytes)
}

fn base64_digit(character: u8) -> Option<u32> {
    Some(u32::from(match character {
        b'A'..=b'Z' => character - b'A',
        b'a'..=b'z' => character - b'a' + 26,
        b'0'..=b'9' => character - b'0' + 52,
        b'+' => 62,
        b'/' => 63,
        _ => return None,
    }))
}

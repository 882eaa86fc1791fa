//! Recognizes the content of a file by its first bytes, because its name can be wrong.

const UNPACK: &str = "unpack it first";
const CONVERT: &str = "convert it to CSV or JSON";
const TO_UTF8: &str = "convert it to UTF-8";
/// Offset of the word `ustar` in the header of a tar archive.
const TAR_MAGIC_OFFSET: usize = 257;

/// A kind of file that is not UTF-8 text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileKind {
    name: &'static str,
    remedy: &'static str,
}

impl FileKind {
    /// gzip.
    pub const GZIP: Self = Self::new("gzip data", UNPACK);
    /// Zstandard.
    pub const ZSTD: Self = Self::new("zstd data", UNPACK);
    /// Parquet.
    pub const PARQUET: Self = Self::new(
        "Parquet",
        "read it with object-store-source, without `format` and without compression of the whole file",
    );
    /// UTF-16 with a byte order mark.
    pub const UTF16: Self = Self::new("UTF-16 text", TO_UTF8);

    /// Returns the kind of a file that starts with `head`. A signature of letters counts only with
    /// the bytes after it, so that text can start with `ORC` or `BZh`.
    #[must_use]
    pub fn of(head: &[u8]) -> Option<Self> {
        let has = |signature: &[u8]| head.starts_with(signature);
        let has_control = head.iter().take(16).any(|byte| *byte < b'\t');
        let tar_magic = head.get(TAR_MAGIC_OFFSET..).unwrap_or_default();
        Some(match head {
            [0x1f, 0x8b, ..] => Self::GZIP,
            // pzstd starts with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::ZSTD,
            [0xff, 0xfe, 0, 0, _, _, _, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
                Self::new("UTF-32 text", TO_UTF8)
            }
            [0xff, 0xfe, 1..=255, 0, ..] | [0xfe, 0xff, 0, 1..=255, ..] => Self::UTF16,
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => Self::new("bzip2 data", UNPACK),
            [b'P', b'K', 3 | 5 | 7, 4 | 6 | 8, ..] => Self::new(
                "a workbook or a ZIP archive",
                "unpack it, or export it as CSV",
            ),
            [0x78, 0x9c | 0xda, ..] if is_not_utf8(head) => Self::new("zlib data", UNPACK),
            _ if has(b"\xfd7zXZ\0") || has(b"]\0\0") || has(b"LZIP\x01") => {
                Self::new("xz or LZMA data", UNPACK)
            }
            _ if has(b"\x04\x22\x4d\x18") || has(b"\x02\x21\x4c\x18") => {
                Self::new("LZ4 data", UNPACK)
            }
            _ if has(b"\xff\x06\0\0sNaPpY") || has(b"\x82SNAPPY\0") => {
                Self::new("Snappy data", UNPACK)
            }
            _ if has(b"\x89LZO\0") => Self::new("LZO data", UNPACK),
            _ if has(b"\x1f\x9d") => Self::new("data of `compress`", UNPACK),
            _ if has(b"7z\xbc\xaf\x27\x1c") => Self::new("a 7z archive", UNPACK),
            _ if has(b"Rar!\x1a\x07") => Self::new("a RAR archive", UNPACK),
            _ if tar_magic.starts_with(b"ustar\0") || tar_magic.starts_with(b"ustar  \0") => {
                Self::new("a tar archive", UNPACK)
            }
            _ if has(b"PAR1\x15") => Self::PARQUET,
            _ if has(b"Obj\x01") => Self::new("Avro", CONVERT),
            _ if has(b"ORC") && has_control => Self::new("ORC", CONVERT),
            _ if has(b"ARROW1\0\0") => Self::new("Arrow", CONVERT),
            _ if has(b"SQLite format 3\0") => Self::new("an SQLite database", CONVERT),
            _ if has(b"\xd0\xcf\x11\xe0") => Self::new("a workbook", CONVERT),
            _ if has(b"%PDF-") => Self::new("PDF", CONVERT),
            _ => return None,
        })
    }

    /// Like [`Self::of`], and also recognizes data without a signature, such as Brotli. It is not
    /// UTF-8, and has many different control characters that no log uses, or it has nothing else.
    #[must_use]
    pub fn of_any(head: &[u8]) -> Option<Self> {
        let controls = (0..7).chain(14..27).filter(|byte| head.contains(byte));
        let is_binary = (controls.count() >= 5 && is_not_utf8(head))
            || (head.len() >= 16 && head.iter().all(|byte| *byte < b'\t'));
        Self::of(head).or(is_binary.then_some(Self::new("binary data", "unpack or convert it")))
    }

    /// Returns the message that refuses the file `subject` where text is expected.
    #[must_use]
    pub fn refusal(self, subject: &str) -> String {
        format!(
            "{subject} contains {}, expected UTF-8 text: {}",
            self.name, self.remedy
        )
    }

    const fn new(name: &'static str, remedy: &'static str) -> Self {
        Self { name, remedy }
    }
}

/// The head may end within a character.
fn is_not_utf8(head: &[u8]) -> bool {
    str::from_utf8(head).is_err_and(|error| error.error_len().is_some())
}

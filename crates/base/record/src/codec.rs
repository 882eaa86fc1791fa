//! Compression codecs. Decompression stops at a size limit.

mod lz4;
mod snappy;

use crate::error::Error;
use bytes::Bytes;
use std::fmt;
use std::io::{Read, Write};

/// Compression type of a batch. The numbers are those of the attributes field: stored, never
/// renumber.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Codec {
    #[default]
    None = 0,
    Gzip = 1,
    /// Snappy with the framing of snappy-java.
    Snappy = 2,
    /// LZ4 frame with independent blocks.
    Lz4 = 3,
    /// Zstandard.
    Zstd = 4,
}

/// Limits for decoding a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of the decompressed records.
    pub decompressed_bytes_max: usize,
    /// Maximum number of records.
    pub records_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            decompressed_bytes_max: 64 << 20,
            records_max: 1 << 20,
        }
    }
}

/// Codec with a compression level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compression {
    pub codec: Codec,
    /// Compression level as in Kafka's topic configuration. Ignored for Snappy, which has no
    /// levels, and for LZ4, because this implementation has only one.
    pub level: i32,
}

/// Selects zlib's default level.
const GZIP_DEFAULT: i32 = -1;
/// Default level of zstd.
const ZSTD_DEFAULT: i32 = 3;

impl From<Codec> for Compression {
    /// Uses the default level of the codec.
    fn from(codec: Codec) -> Self {
        let level = match codec {
            Codec::Gzip => GZIP_DEFAULT,
            Codec::Zstd => ZSTD_DEFAULT,
            Codec::None | Codec::Snappy | Codec::Lz4 => 0,
        };
        Self { codec, level }
    }
}

impl Compression {
    pub(crate) fn compress(self, plain: Vec<u8>) -> Result<Vec<u8>, Error> {
        let compressed = match self.codec {
            Codec::None => Ok(plain),
            Codec::Gzip => gzip(&plain, self.level),
            Codec::Snappy => snappy::compress(&plain),
            Codec::Lz4 => lz4::compress(&plain),
            Codec::Zstd => zstd::stream::encode_all(plain.as_slice(), self.level),
        };
        compressed.map_err(|error| Error::Decompression {
            codec: self.codec,
            problem: error.to_string(),
        })
    }
}

impl Codec {
    /// All codecs in order of their numbers.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec with this number.
    ///
    /// # Errors
    /// [`Error::UnknownCodec`].
    pub fn from_id(id: u8) -> Result<Self, Error> {
        Self::ALL
            .get(usize::from(id))
            .copied()
            .ok_or(Error::UnknownCodec { id })
    }

    #[must_use]
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// Returns Kafka's name of the codec.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Compresses with the default level.
    pub(crate) fn compress(self, plain: Vec<u8>) -> Result<Vec<u8>, Error> {
        Compression::from(self).compress(plain)
    }

    /// Decompresses at most `limit` bytes. Memory use follows the actual output, never a size
    /// claimed by the input.
    ///
    /// # Errors
    /// [`Error::DecompressedTooLarge`] if the output exceeds the limit, [`Error::Decompression`]
    /// for invalid input.
    pub fn decompress(self, compressed: &Bytes, limit: usize) -> Result<Bytes, Error> {
        match self {
            Self::None if compressed.len() > limit => {
                Err(Error::DecompressedTooLarge { codec: self, limit })
            }
            Self::None => Ok(compressed.clone()),
            Self::Gzip => self.read_limited(
                flate2::bufread::MultiGzDecoder::new(compressed.as_ref()),
                limit,
            ),
            Self::Snappy => snappy::decompress(compressed, limit),
            Self::Lz4 => self.read_limited(lz4::reader(compressed), limit),
            // A frame can request a window of up to 128 MiB, as level 22 does. Memory is used only
            // for bytes that are actually decompressed.
            Self::Zstd => {
                let reader = zstd::stream::read::Decoder::with_buffer(compressed.as_ref())
                    .map_err(|error| self.decompression_error(&error))?;
                self.read_limited(reader, limit)
            }
        }
    }

    fn read_limited(self, reader: impl Read, limit: usize) -> Result<Bytes, Error> {
        let mut plain = Vec::new();
        reader
            .take(limit as u64 + 1)
            .read_to_end(&mut plain)
            .map_err(|error| self.decompression_error(&error))?;
        if plain.len() > limit {
            return Err(Error::DecompressedTooLarge { codec: self, limit });
        }
        Ok(plain.into())
    }

    fn decompression_error(self, error: &std::io::Error) -> Error {
        Error::Decompression {
            codec: self,
            problem: error.to_string(),
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Codec {
    type Err = UnknownCodecName;

    fn from_str(name: &str) -> Result<Self, UnknownCodecName> {
        Self::ALL
            .into_iter()
            .find(|codec| codec.name() == name)
            .ok_or_else(|| UnknownCodecName(name.to_owned()))
    }
}

/// Error for an unknown codec name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown compression {0:?}: expected none, gzip, snappy, lz4 or zstd")]
pub struct UnknownCodecName(String);

fn gzip(plain: &[u8], level: i32) -> std::io::Result<Vec<u8>> {
    let level = u32::try_from(level)
        .map_or_else(|_| flate2::Compression::default(), flate2::Compression::new);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
    encoder.write_all(plain)?;
    encoder.finish()
}

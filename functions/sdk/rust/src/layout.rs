//! Constants of the packed batch format, which `wit/transform-2.0.0/transform.wit` describes. They
//! are part of the protocol: never renumber.

/// First bytes of an input batch.
pub const INPUT_MAGIC: [u8; 4] = *b"MSIB";
/// First bytes of an output batch.
pub const OUTPUT_MAGIC: [u8; 4] = *b"MSOB";
/// Version of the format.
pub const VERSION: u16 = 2;
/// A watermark, timer or expiry that is not set.
pub const NO_TIME: i64 = -1;
/// State index of a record without a state.
pub const NO_STATE: u32 = u32::MAX;
/// Input flag: the function uses event time.
pub const EVENT_TIME: u32 = 16;

/// Length in bytes of the input header, up to the section table.
pub const INPUT_HEADER: usize = 48;
/// Length in bytes of the output header, up to the section table.
pub const OUTPUT_HEADER: usize = 32;

/// Sections of an input batch.
pub mod input {
    pub const OFFSETS: usize = 0;
    pub const TIMESTAMPS: usize = 1;
    pub const KEYS: usize = 2;
    pub const VALUES: usize = 5;
    pub const HEADER_ENDS: usize = 8;
    pub const HEADER_NAMES: usize = 9;
    pub const HEADER_VALUES: usize = 11;
    pub const TOPIC: usize = 14;
    pub const SOURCE: usize = 15;
    pub const KINDS: usize = 16;
    pub const STATE_INDEXES: usize = 17;
    pub const STATE_KEYS: usize = 18;
    pub const STATE_VALUES: usize = 20;
    pub const TIMERS: usize = 23;
    pub const EXPIRIES: usize = 24;
    pub const TIMES: usize = 25;
    pub const WATERMARKS: usize = 26;
    pub const PARTITIONS: usize = 27;
    pub const COUNT: usize = 28;
}

/// Number of sections in an output batch.
pub const OUTPUT_SECTIONS: usize = 27;

/// Parts that an output row inherits from its input record.
pub mod inherits {
    pub const KEY: u8 = 1;
    pub const VALUE: u8 = 2;
    pub const HEADERS: u8 = 4;
    pub const TIMESTAMP: u8 = 8;
    /// No part: the name of the row's first header is its topic.
    pub const NAMED: u8 = 16;
    /// Meaning of an absent section: only the value is new.
    pub const DEFAULT: u8 = KEY | HEADERS | TIMESTAMP;
}

/// Returns the number at `index` of packed 32-bit numbers.
#[inline]
pub fn u32_at(bytes: &[u8], index: usize) -> u32 {
    let at = index * 4;
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}

/// Returns the number at `index` of packed 64-bit numbers.
#[inline]
pub fn i64_at(bytes: &[u8], index: usize) -> i64 {
    let at = index * 8;
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    i64::from_le_bytes(word)
}

/// Returns whether bit `index` is set. An empty bitmap has no set bits.
#[inline]
pub fn bit_at(bitmap: &[u8], index: usize) -> bool {
    bitmap
        .get(index / 8)
        .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// Appends a field to a field list.
pub fn push_field(list: &mut Vec<u8>, field: &[u8]) {
    list.extend_from_slice(&(field.len() as i32).to_le_bytes());
    list.extend_from_slice(field);
}

/// Removes the first field of a field list. Returns `None` for null and at the end.
pub fn take_field<'a>(list: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = list.split_first_chunk()?;
    let len = usize::try_from(i32::from_le_bytes(*len)).ok();
    let (field, rest) = rest.split_at(len.unwrap_or(0));
    *list = rest;
    len.map(|_| field)
}

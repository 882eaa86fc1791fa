//! Packed batches, the format for records sent to and from a guest.
//! `wit/transform-2.0.0/transform.wit` shows the layout, and `docs/reference/packed-batch.md`
//! explains it. Guests depend on these numbers, so never change them.

mod assemble;
pub(crate) mod fields;
mod pack;
mod unpack;

pub use assemble::{Assembler, InvalidOutput, OUTPUTS_MAX, truncate};
pub use pack::pack_call;
pub use unpack::{Chunk, Malformed};

/// First bytes of an input batch.
const INPUT_MAGIC: [u8; 4] = *b"MSIB";
/// First bytes of an output batch.
const OUTPUT_MAGIC: [u8; 4] = *b"MSOB";
/// Flag: all keys are ASCII, so the guest can use them as text without decoding.
const KEYS_ASCII: u32 = 1;
/// Flag: all values are ASCII.
const VALUES_ASCII: u32 = 2;
/// Flag: a value has `DIGITS_ROUNDED` digits in a row, so a guest whose numbers are doubles must
/// parse it with care.
const LONG_DIGITS: u32 = 4;
/// Digits of the smallest integer that a double cannot hold.
const DIGITS_ROUNDED: usize = 16;
/// Flag: all state keys and values are ASCII.
const STATES_ASCII: u32 = 8;
/// Flag: the function uses event time.
const EVENT_TIME: u32 = 16;
/// Flag: a state value may have a fraction, an exponent or -0, whose spelling a double loses.
const STATE_FRACTIONS: u32 = 32;
/// Flag: a state has a timer or an expiry.
const DEADLINES: u32 = 64;
/// A timer or expiry that is not set.
const NO_TIME: i64 = -1;
/// Size of the output header before the section table.
const OUTPUT_HEADER: usize = 32;
/// Flag: the new keys are Latin-1 text, which the host converts to UTF-8.
const KEYS_LATIN1: u32 = 1;
/// Flag: the new values are Latin-1 text.
const VALUES_LATIN1: u32 = 2;
/// Flag: the new state values are Latin-1 text.
const STATES_LATIN1: u32 = 4;
/// Version of the format.
const VERSION: u16 = 2;
/// Size of the input header before the section table.
const INPUT_HEADER: usize = 48;
/// Number of sections that every input batch has.
const INPUT_SECTIONS: u16 = 28;
const OUTPUT_SECTIONS: u16 = 27;

/// Parts that a row takes from its input record.
mod inherits {
    pub const KEY: u8 = 1;
    pub const VALUE: u8 = 2;
    pub const HEADERS: u8 = 4;
    pub const TIMESTAMP: u8 = 8;
    /// No part: the name of the row's first header is its topic.
    pub const NAMED: u8 = 16;
    pub const ALL: u8 = KEY | VALUE | HEADERS | TIMESTAMP | NAMED;
    /// Default for an absent section: only the value is new.
    pub const DEFAULT: u8 = KEY | HEADERS | TIMESTAMP;
}

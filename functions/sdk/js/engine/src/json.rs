//! JSON that loses no digits. Integers beyond 53 bits, such as ids, are bigints. Other numbers are
//! doubles, and get their digits back when they are written. The global `JSON` stays as it is.

mod digits;
mod parser;
mod reader;
mod shapes;
mod writer;

pub use digits::Digits;
pub use reader::{Source, read};
pub use writer::{Target, write};

use crate::quickjs::Value;

/// `Number.MAX_SAFE_INTEGER`.
const SAFE_MAX: f64 = 9_007_199_254_740_991.0;

pub fn is_safe_integer(number: f64) -> bool {
    number.abs() <= SAFE_MAX && number.trunc() == number
}

/// Lets `read` see the text that JavaScript gives a number.
fn with_usual_text<T>(number: f64, read: impl FnOnce(&str) -> T) -> T {
    if f64::from(number as i32) == number {
        read(itoa::Buffer::new().format(number as i32))
    } else if is_safe_integer(number) {
        read(itoa::Buffer::new().format(number as i64))
    } else if (1e-5..1e15).contains(&number.abs()) {
        // This is faster than QuickJS, and has no exponent in this range.
        read(zmij::Buffer::new().format_finite(number))
    } else {
        read(&Value::from(number).to_text().unwrap_or_default())
    }
}

//! `to_char` of numbers and `to_number`, with PostgreSQL's templates in the locale `C`.

use super::decimal_text::Digits;
use super::kernel::{Arguments, Kernel};
use crate::statement::unsupported;
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::Result;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&WRITE_NUMBER, &READ_NUMBER];

/// `write_number(number, template)` takes a float, or the text of an exact number.
pub(crate) static WRITE_NUMBER: Kernel = Kernel {
    name: "write_number",
    body: write_numbers,
};

/// `read_number(text, template)` returns the plain text of the number.
pub(crate) static READ_NUMBER: Kernel = Kernel {
    name: "read_number",
    body: |args| {
        let texts = args.column(0)?;
        let texts = texts.as_string::<i32>();
        let mut templates = args.parsed(1, Template::parse)?;
        let numbers: Vec<_> = args.strict(|row| templates.get(row)?.read(texts.value(row)))?;
        let numbers = numbers.into_iter().map(Option::flatten);
        Ok(Arc::new(StringArray::from_iter(numbers)))
    },
};

/// A word can also be in lower case. `None` marks those that are refused.
const WORDS: [(&str, Option<Part>); 20] = [
    ("9", Some(Part::Nine)),
    ("0", Some(Part::Zero)),
    (".", Some(Part::Point)),
    ("D", Some(Part::Point)),
    (",", Some(Part::Separator)),
    ("G", Some(Part::Separator)),
    ("L", Some(Part::Currency)),
    ("FM", Some(Part::Compact)),
    ("MI", Some(Part::Minus)),
    ("PL", Some(Part::Plus)),
    ("PR", Some(Part::Brackets)),
    ("SG", Some(Part::PlusOrMinus)),
    ("SP", None),
    ("S", Some(Part::Sign)),
    ("B", None),
    ("C", None),
    ("EEEE", None),
    ("RN", None),
    ("TH", None),
    ("V", None),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Nine,
    Zero,
    Point,
    Separator,
    Currency,
    Compact,
    Minus,
    Plus,
    PlusOrMinus,
    Brackets,
    /// A sign that touches the digits. The other signs have fixed positions.
    Sign,
    Plain(char),
}

/// A *slot* of a template is a digit or the point.
#[derive(Default)]
struct Template {
    parts: Vec<Part>,
    whole: usize,
    places: usize,
    /// The slot from which zeros before the number are written.
    first_zero: Option<usize>,
    /// The number of digits up to the last `0`.
    zeros_end: usize,
    /// The number of digits before `S`, if that is before the point.
    digits_before_sign: Option<usize>,
    has_point: bool,
    has_sign: bool,
    has_minus: bool,
    has_plus: bool,
    has_brackets: bool,
    is_compact: bool,
}

/// Writes one number, slot by slot.
struct Writer<'a> {
    template: &'a Template,
    /// The rounded number without its sign.
    digits: &'a [u8],
    is_negative: bool,
    /// The number of slots before the first digit.
    padding: usize,
    /// The index of the last digit that `FM` keeps.
    last_kept: Option<usize>,
    has_brackets: bool,
    needs_sign: bool,
    /// The number of slots after which a closing sign stands.
    sign_end: usize,
    slot: usize,
    is_after_digit: bool,
    text: String,
}

/// Reads one number, slot by slot.
#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    sign: Option<char>,
    whole: String,
    places: Option<String>,
}

fn write_numbers(args: &Arguments<'_>) -> Result<ArrayRef> {
    let numbers = args.column(0)?;
    let mut templates = args.parsed(1, Template::parse)?;
    if let Some(numbers) = numbers.as_string_opt::<i32>() {
        let texts = args.strict(|row| templates.get(row)?.write_exact(numbers.value(row)));
        return Ok(Arc::<StringArray>::new(texts?));
    }
    let precision = match numbers.data_type() {
        DataType::Float32 => f32::DIGITS,
        _ => f64::DIGITS,
    };
    let numbers = cast(&numbers, &DataType::Float64)?;
    let numbers = numbers.as_primitive::<Float64Type>();
    let texts: StringArray = args.strict(|row| {
        let template = templates.get(row)?;
        let number = numbers.value(row);
        let whole = format!("{:.0}", number.abs()).replace("inf", "Infinity");
        let left = (precision as usize).saturating_sub(whole.len());
        let places = template.places.min(left);
        let rounded = format!("{number:.places$}").replace("inf", "Infinity");
        Ok(template.write(&rounded, places))
    })?;
    Ok(Arc::new(texts))
}

impl Template {
    fn parse(text: &str) -> Result<Self, Error> {
        let mut template = Self::default();
        let mut rest = text;
        let mut is_quoted = false;
        while let Some(first) = rest.chars().next() {
            let starts =
                |word: &str| rest.starts_with(word) || rest.starts_with(&word.to_lowercase());
            let word = WORDS.iter().find(|(word, _)| !is_quoted && starts(word));
            rest = &rest[word.map_or(first.len_utf8(), |(word, _)| word.len())..];
            let part = match (word, first, rest.chars().next()) {
                (Some((_, Some(part))), ..) => *part,
                (Some((word, None)), ..) => {
                    let what = format!("{word} in the template {text:?} of a number");
                    return Err(unsupported(&what, "put plain text in double quotes"));
                }
                (_, '"', _) => {
                    is_quoted = !is_quoted;
                    continue;
                }
                (_, '\\', Some(next)) if is_quoted || next == '"' => {
                    rest = &rest[next.len_utf8()..];
                    Part::Plain(next)
                }
                _ => Part::Plain(first),
            };
            if let Some(rule) = template.broken_rule(part) {
                let reason = format!("the template {text:?} is not valid: {rule}");
                return Err(SqlState::Syntax.error(reason));
            }
            template.push(part);
        }
        Ok(template)
    }

    const fn broken_rule(&self, next: Part) -> Option<&'static str> {
        let has_fixed_sign = self.has_minus || self.has_plus;
        let has_two_signs = match next {
            Part::Nine | Part::Zero if self.has_brackets => {
                return Some("PR must follow all digits");
            }
            Part::Point if self.has_point => return Some("it has two decimal points"),
            Part::Sign => self.has_sign || has_fixed_sign || self.has_brackets,
            Part::Brackets => self.has_sign || has_fixed_sign,
            Part::Minus | Part::Plus | Part::PlusOrMinus => self.has_sign,
            _ => false,
        };
        if has_two_signs {
            return Some("S and PR allow no other sign");
        }
        None
    }

    fn push(&mut self, part: Part) {
        match part {
            Part::Nine | Part::Zero if self.has_point => self.places += 1,
            Part::Nine => self.whole += 1,
            Part::Zero => {
                self.first_zero.get_or_insert(self.whole);
                self.whole += 1;
            }
            Part::Sign if !self.has_point => self.digits_before_sign = Some(self.whole),
            _ => {}
        }
        if part == Part::Zero {
            self.zeros_end = self.whole + self.places;
        }
        self.has_point |= part == Part::Point;
        self.has_sign |= part == Part::Sign;
        self.has_minus |= matches!(part, Part::Minus | Part::PlusOrMinus);
        self.has_plus |= matches!(part, Part::Plus | Part::PlusOrMinus);
        self.has_brackets |= part == Part::Brackets;
        self.is_compact |= part == Part::Compact;
        self.parts.push(part);
    }

    fn write_exact(&self, number: &str) -> Result<String, Error> {
        let places = self.places;
        let unscaled = Digits::parse(number).and_then(|digits| digits.unscaled(places as i64));
        let Some(unscaled) = unscaled.filter(|_| places <= u8::MAX.into()) else {
            let what = format!("to_char of {number} with {places} decimal places");
            return Err(unsupported(&what, "it writes at most 76 digits"));
        };
        let sign = if unscaled.is_negative() { "-" } else { "" };
        let digits = unscaled.wrapping_abs().to_string();
        let mut rounded = format!("{sign}{digits:0>width$}", width = places + 1);
        if places > 0 {
            rounded.insert(rounded.len() - places, '.');
        }
        Ok(self.write(&rounded, places))
    }

    /// Writes a number that is rounded to `places`. One that is too long becomes `#` in each slot.
    fn write(&self, rounded: &str, places: usize) -> String {
        let is_negative = rounded.starts_with('-');
        let mut digits = rounded.trim_start_matches('-').to_owned();
        let whole = digits.find('.').unwrap_or(digits.len());
        if whole > self.whole {
            digits = format!("{}.{}", "#".repeat(self.whole), "#".repeat(places));
        }
        let padding = self.whole.saturating_sub(whole);
        let last_kept = (self.is_compact && self.has_point && digits.contains('.')).then(|| {
            let last_zero = self.zeros_end.saturating_sub(padding);
            (digits.trim_end_matches('0').len() - 1).max(last_zero.min(digits.len() - 1))
        });
        let omits_plus = self.is_compact && !is_negative && !self.has_plus && !self.has_minus;
        let needs_sign = !self.has_minus && (self.has_sign || !omits_plus);
        let slots = self.whole + places + usize::from(self.has_point);
        let mut writer = Writer {
            template: self,
            digits: digits.as_bytes(),
            is_negative,
            padding,
            last_kept,
            has_brackets: self.has_brackets && !omits_plus,
            needs_sign,
            sign_end: slots.saturating_sub(usize::from(!needs_sign && padding == 0)),
            slot: 0,
            is_after_digit: false,
            text: String::new(),
        };
        self.parts.iter().for_each(|part| writer.write(*part));
        // PostgreSQL ends the text at a slot for which a float has no digit.
        let end = writer.text.find('\0').unwrap_or(writer.text.len());
        writer.text.truncate(end);
        writer.text
    }

    fn read(&self, text: &str) -> Result<Option<String>, Error> {
        if self.parts.is_empty() {
            return Ok(None);
        }
        let mut reader = Reader {
            rest: text,
            ..Reader::default()
        };
        self.parts.iter().for_each(|part| reader.read(self, *part));
        if !reader.has_digits() {
            let reason =
                format!("to_number finds no digits in {text:?} where its template has them");
            return Err(SqlState::InvalidText.error(reason));
        }
        if reader.whole.trim_start_matches('0').len() > self.whole {
            let reason = format!("{text:?} has more whole digits than its template in to_number");
            return Err(SqlState::OutOfRange.error(reason));
        }
        let sign = if reader.sign == Some('-') { "-" } else { "" };
        let places = reader.places.unwrap_or_default();
        Ok(Some(format!("{sign}0{}.{places}", reader.whole)))
    }
}

impl Writer<'_> {
    fn write(&mut self, part: Part) {
        match part {
            Part::Nine | Part::Zero | Part::Point => self.write_slot(part),
            Part::Separator if self.is_after_digit => self.text.push(','),
            Part::Minus if self.is_negative => self.text.push('-'),
            Part::Plus if !self.is_negative => self.text.push('+'),
            Part::Separator | Part::Minus | Part::Plus => self.pad(),
            Part::PlusOrMinus => self.sign('-', '+'),
            Part::Currency => self.text.push(' '),
            Part::Plain(character) => self.text.push(character),
            Part::Compact | Part::Brackets | Part::Sign => {}
        }
    }

    fn write_slot(&mut self, part: Part) {
        let template = self.template;
        let index = self.slot.checked_sub(self.padding);
        let is_zero_filled = template.first_zero.is_some_and(|first| first <= self.slot);
        // `0.5` is written as `.5`, but `FM` writes `0.0` as `0.`.
        let is_lone_zero = template.first_zero.is_none()
            && index.unwrap_or(0) == 0
            && self.digits.starts_with(b"0.");
        let keeps_no_places = self.last_kept.is_some_and(|last| self.digits[last] == b'.');
        let is_blank = is_lone_zero && !keeps_no_places;
        let is_sign_first = (template.digits_before_sign).is_some_and(|it| it != template.whole);
        if self.needs_sign && (index.is_some() || is_zero_filled) && !is_blank {
            match (template.has_sign, self.has_brackets) {
                (true, _) if is_sign_first => self.sign('-', '+'),
                (true, _) => {}
                (_, true) => self.sign('<', ' '),
                _ if self.is_negative => self.text.push('-'),
                _ => self.pad(),
            }
            self.needs_sign = false;
        }
        self.is_after_digit = false;
        let is_dropped = self.last_kept.is_some() && index > self.last_kept && part != Part::Zero;
        match index.map(|index| self.digits.get(index).copied().unwrap_or(0)) {
            None if is_zero_filled => self.digit(b'0'),
            None => self.pad(),
            Some(b'.') => self.text.push('.'),
            Some(_) if is_dropped => {}
            Some(_) if is_blank => self.pad(),
            Some(_) if is_lone_zero => self.text.push('0'),
            Some(digit) => self.digit(digit),
        }
        self.slot += 1;
        let next = self.slot.saturating_sub(self.padding);
        if self.slot == self.sign_end && self.last_kept != Some(next) {
            if self.has_brackets && !self.needs_sign {
                self.sign('>', ' ');
            } else if template.has_sign && !is_sign_first {
                self.sign('-', '+');
            }
        }
    }

    fn digit(&mut self, digit: u8) {
        self.text.push(digit.into());
        self.is_after_digit = true;
    }

    fn sign(&mut self, negative: char, positive: char) {
        let sign = if self.is_negative { negative } else { positive };
        self.text.push(sign);
    }

    fn pad(&mut self) {
        if !self.template.is_compact {
            self.text.push(' ');
        }
    }
}

impl Reader<'_> {
    fn read(&mut self, template: &Template, part: Part) {
        let signs = match part {
            Part::Nine | Part::Zero | Part::Point => return self.read_slot(template, part),
            Part::Minus => "-",
            Part::Plus => "+",
            Part::PlusOrMinus => "+-",
            Part::Currency => "",
            _ => {
                self.take(|next| match part {
                    Part::Separator => next == ',' && !template.is_compact,
                    _ => matches!(part, Part::Plain(_)),
                });
                return;
            }
        };
        match self.take(|next| signs.contains(next)) {
            Some(sign) => self.sign = Some(sign),
            None => _ = self.take(|next| !"0123456789.,+-".contains(next)),
        }
    }

    /// A slot takes one character, whatever it is, and a space and a sign beside it.
    fn read_slot(&mut self, template: &Template, part: Part) {
        let is_sign = |next: char| matches!(next, '+' | '-');
        self.take(|next| next == ' ');
        if self.sign.is_none() && part != Part::Point && !self.has_digits() {
            let sign = self.take(|next| is_sign(next) || (template.has_brackets && next == '<'));
            self.sign = sign.map(|sign| if sign == '+' { sign } else { '-' });
        }
        let Some(next) = self.take(|_| true) else {
            return;
        };
        let mut is_read = true;
        match (next, &mut self.places) {
            ('0'..='9', Some(places)) if places.len() == template.places => return,
            ('0'..='9', Some(places)) => places.push(next),
            ('0'..='9', None) => self.whole.push(next),
            ('.', None) if template.has_point => self.places = Some(String::new()),
            _ => is_read = false,
        }
        if self.sign.is_none() && self.has_digits() {
            if template.has_sign && is_read {
                self.sign = self.take(is_sign);
            } else if (template.has_plus || template.has_minus) && is_sign(next) {
                self.sign = Some(next);
            }
        }
    }

    fn has_digits(&self) -> bool {
        !self.whole.is_empty() || self.places.as_ref().is_some_and(|it| !it.is_empty())
    }

    fn take(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|next| is_wanted(*next))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }
}

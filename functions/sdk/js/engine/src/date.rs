//! Reads the text of a date as Node.js does in UTC. The standard defines only the ISO format. For the
//! rest, each number goes to the time or the offset if that is incomplete, and otherwise to the date.

use Token::{End, Number, Sign, Word};

const MONTHS: &str = "jan feb mar apr may jun jul aug sep oct nov dec";
const TIME_MAX_MS: f64 = 8.64e15;

/// Returns milliseconds since 1970.
pub fn parse(text: &str) -> Option<f64> {
    let text = text.split('\0').next()?.to_ascii_lowercase();
    let mut reader = Reader {
        rest: &text,
        ..Reader::default()
    };
    reader.iso_prefix()?;
    loop {
        match reader.next() {
            Number(digits) => reader.number(value(digits))?,
            Word(word) => reader.word(word)?,
            Sign(sign @ ('+' | '-')) if reader.offset == [0, 0] || !reader.time.is_empty() => {
                reader.offset(sign)?
            }
            Sign('+' | '-' | ')') if reader.has_number => return None,
            Sign(_) => {}
            End => break,
        }
    }
    let time = reader.days()? as f64 * 864e5 + reader.time_ms()? as f64;
    (time.abs() <= TIME_MAX_MS).then_some(time)
}

enum Token<'a> {
    Number(&'a str),
    Word(&'a str),
    /// Any other character. A whole comment in parentheses is `(`.
    Sign(char),
    End,
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    /// Up to three numbers, in the order of the text.
    date: Vec<i64>,
    named_month: Option<i64>,
    /// Hour, minute, second and millisecond, as far as they are known.
    time: Vec<i64>,
    is_afternoon: Option<bool>,
    /// Hours and minutes, as far as they are known.
    offset: Vec<i64>,
    is_west: bool,
    is_iso: bool,
    has_number: bool,
}

impl<'a> Reader<'a> {
    /// Reads as much as has the ISO format. After a `T`, the whole text must have it.
    fn iso_prefix(&mut self) -> Option<()> {
        let sign = self.skip("+-");
        let Some(year) = self.fixed(if sign.is_some() { 6 } else { 4 }, 0..=999_999) else {
            return Some(());
        };
        if sign == Some('-') && year == 0 {
            return Some(());
        }
        self.date.push(if sign == Some('-') { -year } else { year });
        self.has_number = true;
        for max in [12, 31] {
            match self.skip("-").map(|_| self.fixed(2, 1..=max)) {
                Some(Some(number)) => self.date.push(number),
                Some(None) => return Some(()),
                None => break,
            }
        }
        if self.skip("t").is_some() {
            self.iso_time()?;
        }
        self.is_iso = self.rest.is_empty();
        Some(())
    }

    fn iso_time(&mut self) -> Option<()> {
        let hour = self.fixed(2, 0..=24)?;
        self.skip(":")?;
        self.time = vec![hour, self.fixed(2, 0..=59)?, 0, 0];
        if self.skip(":").is_some() {
            self.time[2] = self.fixed(2, 0..=59)?;
            if self.skip(".").is_some() {
                self.time[3] = self.fraction_ms()?;
            }
        }
        if let Some(sign @ ('+' | '-')) = self.skip("+-z") {
            self.is_west = sign == '-';
            self.offset = match self.fixed(4, 0..=2359) {
                Some(both) => (both % 100 < 60).then(|| vec![both / 100, both % 100])?,
                None => vec![
                    self.fixed(2, 0..=23)?,
                    self.skip(":").and(self.fixed(2, 0..=59))?,
                ],
            };
        }
        self.rest.is_empty().then_some(())
    }

    fn number(&mut self, number: i64) -> Option<()> {
        self.has_number = true;
        let fits_time = matches!((self.time.len(), number), (1 | 2, ..60) | (3, ..1000));
        if self.skip(":").is_some() {
            self.time.push(number);
            if self.skip(":.") == Some(':') {
                (self.time.len() == 1).then(|| self.time.push(0))?;
            }
        } else if self.skip(".").is_some() && fits_time {
            let fraction = self.fraction_ms()?;
            self.time.extend([number, fraction]);
            self.time.resize(4, 0);
        } else if self.offset.len() == 1 && number < 60 {
            self.offset.push(number);
        } else if fits_time {
            self.time.push(number);
            self.time.resize(4, 0);
            let next = self.rest.chars().next().unwrap_or(' ');
            return (is_space(next) || "z+-".contains(next)).then_some(());
        } else {
            self.date.push(number);
            self.skip("-");
        }
        (self.time.len() <= 4 && self.date.len() <= 3).then_some(())
    }

    fn word(&mut self, word: &str) -> Option<()> {
        if matches!(word, "am" | "pm") && !self.time.is_empty() {
            self.is_afternoon = Some(word == "pm");
        } else if let Some(month) = MONTHS.split(' ').position(|name| word.starts_with(name)) {
            self.named_month = Some(month as i64 + 1);
            self.skip("-");
        } else if self.has_number {
            let hours = match word {
                "z" | "ut" | "utc" | "gmt" => 0,
                "edt" => 4,
                "est" | "cdt" => 5,
                "cst" | "mdt" => 6,
                "mst" | "pdt" => 7,
                "pst" => 8,
                _ => return None,
            };
            self.offset = vec![hours, 0];
            self.is_west = true;
        } else if !self.digits().is_empty() {
            return None;
        }
        Some(())
    }

    fn offset(&mut self, sign: char) -> Option<()> {
        let digits = self.digits();
        let number = value(digits);
        self.is_west = sign == '-';
        self.offset = match digits.len() {
            _ if self.rest.starts_with(':') => vec![number],
            1 | 2 => vec![number, 0],
            3 | 4 => vec![number / 100, number % 100],
            _ => return None,
        };
        Some(())
    }

    fn days(&self) -> Option<i64> {
        let first = *self.date.first()?;
        let [second, third] = [1, 2].map(|at| self.date.get(at).copied().unwrap_or(1));
        let starts_with_year = self.is_iso || !(1..=31).contains(&first);
        let [year, month, day] = match (self.named_month, starts_with_year) {
            (None, true) => [first, second, third],
            (None, false) => [third, first, second],
            (Some(month), true) => [first, month, second],
            (Some(month), false) => [second, month, first],
        };
        let century = match year {
            0..50 if !self.is_iso => 2000,
            50..100 if !self.is_iso => 1900,
            _ => 0,
        };
        // A year that starts in March has its leap day at the end.
        let year = century + year - i64::from(month < 3);
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        let days = year * 365 + leap_days + ((month + 9) % 12 * 153 + 2) / 5 + day - 719_469;
        matches!((month, day), (1..=12, 1..=31)).then_some(days)
    }

    /// Returns the time of day less the offset.
    fn time_ms(&self) -> Option<i64> {
        let mut time = [0, 1, 2, 3].map(|at| self.time.get(at).copied().unwrap_or(0));
        if let Some(is_afternoon) = self.is_afternoon {
            time[0] = (time[0] <= 12).then_some(time[0] % 12 + 12 * i64::from(is_afternoon))?;
        }
        let offset = self.offset.first().unwrap_or(&0) * 60 + self.offset.get(1).unwrap_or(&0);
        let minutes = time[0] * 60 + time[1] + if self.is_west { offset } else { -offset };
        matches!(time, [0..24, 0..60, 0..60, 0..1000] | [24, 0, 0, 0])
            .then_some((minutes * 60 + time[2]) * 1000 + time[3])
    }

    fn next(&mut self) -> Token<'a> {
        let is_letter = |next| next >= 'A' && !is_space(next);
        match self.rest.chars().next() {
            None => End,
            Some('0'..='9') => Number(self.digits()),
            Some(first) if is_letter(first) => Word(self.take(is_letter)),
            Some(first) => {
                self.rest = &self.rest[first.len_utf8()..];
                let mut depth = i32::from(first == '(');
                self.take(|next| {
                    let is_inside = depth > 0;
                    depth += i32::from(next == '(') - i32::from(next == ')');
                    is_inside
                });
                Sign(first)
            }
        }
    }

    fn fraction_ms(&mut self) -> Option<i64> {
        let digits = self.digits();
        let length = digits.len().min(3);
        (length > 0).then(|| value(&digits[..length]) * 10_i64.pow(3 - length as u32))
    }

    /// Reads a number only if it has this length and range.
    fn fixed(&mut self, length: usize, range: std::ops::RangeInclusive<i64>) -> Option<i64> {
        let before = self.rest;
        let digits = self.digits();
        if digits.len() == length && range.contains(&value(digits)) {
            return Some(value(digits));
        }
        self.rest = before;
        None
    }

    /// Reads the next character if it is one of these.
    fn skip(&mut self, ascii: &str) -> Option<char> {
        let next = self
            .rest
            .chars()
            .next()
            .filter(|next| ascii.contains(*next))?;
        self.rest = &self.rest[1..];
        Some(next)
    }

    fn digits(&mut self) -> &'a str {
        self.take(|next| next.is_ascii_digit())
    }

    fn take(&mut self, is_wanted: impl FnMut(char) -> bool) -> &'a str {
        let before = self.rest;
        self.rest = before.trim_start_matches(is_wanted);
        &before[..before.len() - self.rest.len()]
    }
}

/// Returns the value of the first nine significant digits.
fn value(digits: &str) -> i64 {
    let significant = digits.trim_start_matches('0').bytes().take(9);
    significant.fold(0, |value, digit| value * 10 + i64::from(digit - b'0'))
}

fn is_space(character: char) -> bool {
    character.is_whitespace() || character == '\u{feff}'
}

//! Converts the rows of one CSV file, below its header, to records.

use crate::dialect::{Dialect, Scanner};
use crate::encoding::NOT_TEXT;
use crate::guess::{Guess, SAMPLE_ROWS};
use crate::header::Header;
use crate::layout::{drop_empty_columns, is_data, other_role};
use crate::locale::Locale;
use crate::settings::RowSettings;
use crate::target::Target;
use crate::timestamp;
use arrow::datatypes::{DataType, Field};
use millstream_record::Columns;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

pub(crate) struct Sheet {
    target: Arc<Target>,
    header: Header,
    /// `None` for a source that reads [as in 0.4](Target::is_literal), without a setting for it.
    locale: Option<Locale>,
    /// Names as the file has them.
    written: Vec<String>,
    /// Number of values that a row may have. Those after the last column must be empty.
    width: usize,
}

/// The start of a CSV file.
pub(crate) struct Head<'a> {
    pub path: &'a str,
    pub dialect: Dialect,
    pub names: Vec<String>,
    /// The first whole rows after the header.
    pub body: &'a [u8],
}

impl Sheet {
    pub fn new(settings: &RowSettings, target: &Arc<Target>, head: Head) -> Result<Self, String> {
        let mut written = head.names;
        let mut width = written.len();
        if !target.is_literal {
            if settings.trim {
                written = Vec::from_iter(written.iter().map(|it| it.trim().to_owned()));
            }
            width = drop_empty_columns(&mut written, head.body, head.dialect);
        }
        let mut names = written.clone();
        if !target.is_untyped || HashSet::<&String>::from_iter(&names).len() < names.len() {
            number(&mut names);
        }
        let known = target.column_names();
        let named = settings.record_columns().map(|it| it.1);
        let spellings = known.iter().chain(named).chain(settings.types.keys());
        respell(&mut names, spellings.filter(|_| !target.is_untyped));
        if settings.header && !target.is_untyped {
            let places = HashSet::<&String>::from_iter(&known);
            let new = Vec::from_iter(names.iter().filter(|it| !places.contains(it)));
            let is_foreign = new.len() == names.len() && known.len() >= names.len();
            let has_data = !target.is_literal && new.iter().any(|it| is_data(it));
            if let Some(lines) = settings.skip_lines {
                if is_foreign && (has_data || lines > 0) {
                    return Err(format!(
                        "{} has none of the topic's columns below its first {lines} lines, but {:?}: give each file a header with `skip_lines` lines above it, or remove that setting. A file with other columns needs another topic",
                        head.path,
                        written.join(", ")
                    ));
                }
            } else if is_foreign || has_data {
                return Err(format!(
                    "{} seems to have no header, because it starts with {:?}: add a header, or set `header` to false and name the `columns`. If that row is the header, set `skip_lines` to the number of lines above it, such as 0",
                    head.path,
                    written.join(", ")
                ));
            } else if !target.is_literal
                && !new.is_empty()
                && let Some(role) = other_role(&written, head.body, head.dialect)
            {
                return Err(format!(
                    "{} starts with {:?}, which can be the header or {role}: set `skip_lines` to the number of lines above the header, such as 0 or 1. If there is none, set `header` to false and name the `columns`",
                    head.path,
                    written.join(", ")
                ));
            }
        }
        let layout = if settings.infer {
            DataType::Null
        } else {
            DataType::Utf8
        };
        let field = |name: String| Field::new(name, layout.clone(), true);
        let fields = names.into_iter().map(field).collect();
        let has_locale =
            !target.is_literal || settings.decimal_mark.is_some() || settings.date_order.is_some();
        let header = Header::new(settings, target, head.path, fields)?;
        Ok(Self {
            locale: has_locale
                .then(|| Locale::new(settings, head.dialect, head.body, width, header.habits())),
            header,
            target: target.clone(),
            written,
            width,
        })
    }

    /// Decides the types of the columns that have had no value before these rows, of which it takes
    /// those that `is_valid` accepts. Returns the offset of the first row that contradicts such a
    /// type.
    pub fn sample(
        &self,
        settings: &RowSettings,
        mut scanner: Scanner,
        is_valid: impl Fn(std::ops::Range<usize>) -> bool,
    ) -> Option<usize> {
        let mut guesses = Vec::from_iter(self.header.untyped().into_iter().map(Guess::new));
        let mut json = Vec::new();
        let mut count = 0;
        while count < SAMPLE_ROWS
            && !guesses.is_empty()
            && let Some(place) = scanner.advance()
        {
            count += 1;
            // A row that fails anyway must not decide a type.
            let Ok(values) = str::from_utf8(scanner.row.as_slice()) else {
                continue;
            };
            if scanner.has_stray_quote
                || !is_valid(place.clone())
                || self.has_record(settings, &scanner) != Ok(true)
            {
                continue;
            }
            for guess in &mut guesses {
                let text = scanner.row.range(guess.at).and_then(|it| values.get(it));
                if let Some(text) = text.filter(|it| is_value(settings, it.as_bytes())) {
                    guess.add(text, place.start, self.locale.as_ref(), &mut json);
                }
            }
        }
        let decide = |guess: Guess| {
            let at = guess.at;
            let has_only_placeholders = guess.has_only_placeholders();
            let (kind, failure) = guess.finish()?;
            self.header.decide(at, &kind, has_only_placeholders);
            failure
        };
        guesses.into_iter().filter_map(decide).min()
    }

    /// Keeps the spellings of this file for the later ones, and for a restart.
    pub fn remember(&self) {
        if let Some(locale) = &self.locale {
            self.header.remember(locale);
        }
    }

    /// Adds the record of the scanner's row, if it has one. The error says why the row is invalid.
    pub fn push(
        &self,
        settings: &RowSettings,
        scanner: &Scanner,
        json: &mut Vec<u8>,
        records: &mut Columns,
    ) -> Result<(), String> {
        if !self.has_record(settings, scanner)? {
            return Ok(());
        }
        json.clear();
        let header = &self.header;
        let mut key: Option<Cow<str>> = None;
        let mut time = -1;
        let constants = (header.constants.iter()).map(|it| it.as_deref().map(str::as_bytes));
        let values = scanner.row.iter().take(self.written.len());
        let values = values.map(|it| Some(it).filter(|it| is_value(settings, it)));
        let mut table = self.target.table.lock();
        for (at, bytes) in values.chain(constants).enumerate() {
            let name = &header.names[at];
            let text = bytes.map(str::from_utf8).transpose().map_err(|_| {
                let shown = bytes.unwrap_or_default().escape_ascii();
                format!("column {name:?} is \"{shown}\", which {NOT_TEXT}")
            })?;
            let mut respelled = None;
            match text.zip(self.locale.as_ref().filter(|_| at < self.written.len())) {
                Some(cell) => respelled = header.push_cell(&mut table, at, cell, json)?,
                None => header.push_value(&mut table, at, text, json)?,
            }
            if let Some((text, setting)) = text.zip(settings.timestamp.as_ref())
                && setting.column == *name
            {
                time = timestamp::parse(respelled.as_deref().unwrap_or(text), setting.format)
                    .map_err(|expected| {
                        format!("column {name:?} is {text:?}, expected {expected}")
                    })?;
            }
            if settings.key.as_ref() == Some(name) {
                key = respelled.map(Cow::from).or(text.map(Cow::from));
            }
        }
        json.push(b'}');
        records.push(time, key.as_deref().map(str::as_bytes), Some(json), []);
        Ok(())
    }

    /// Returns false for a row that only belongs to the layout: a blank one, the header once more, a
    /// total or a note.
    fn has_record(&self, settings: &RowSettings, scanner: &Scanner) -> Result<bool, String> {
        let row = &scanner.row;
        let count = self.written.len();
        if count > 1 && row.len() == 1 && row[0].trim_ascii().is_empty() {
            return Ok(false);
        }
        if !self.target.is_literal {
            let is_name =
                |(name, value): (&String, &[u8])| name.as_bytes().eq_ignore_ascii_case(value);
            let is_header = row.len() >= count && self.written.iter().zip(row).all(is_name);
            // In a single column, `""` is how programs write null.
            if count > 1 && (is_header || scanner.is_blank()) || scanner.is_spaces {
                return Ok(false);
            }
        }
        if settings.skip_total != Some(false)
            && let Some(reason) = self.locale.as_ref().and_then(|it| it.summary_reason(row))
        {
            return (settings.skip_total.map(|_| false)).ok_or_else(|| reason.to_owned());
        }
        let is_padded = || row.len() <= self.width && row.iter().skip(count).all(<[u8]>::is_empty);
        if row.len() < count || row.len() > count && !is_padded() {
            let names = self.header.names[..count].join(", ");
            return Err(format!(
                "it has {} values, expected {count} ({names})",
                row.len()
            ));
        }
        Ok(true)
    }
}

fn is_value(settings: &RowSettings, bytes: &[u8]) -> bool {
    settings.null_values.iter().all(|it| it.as_bytes() != bytes)
}

/// Adds the number of its column to each empty or repeated name: `column_3`, `name_4`.
fn number(names: &mut [String]) {
    let mut taken = HashSet::from([String::new()]);
    for (number, name) in (1..).zip(names) {
        while !taken.insert(name.clone()) {
            let stem = if name.is_empty() {
                "column"
            } else {
                name.as_str()
            };
            *name = format!("{stem}_{number}");
        }
    }
}

/// Replaces each new name by a known one that differs only in case, spaces and underscores, unless
/// the file has that one too.
fn respell<'a>(names: &mut [String], known: impl Iterator<Item = &'a String>) {
    let fold = |name: &str| {
        let words = name.split(|it: char| it.is_whitespace() || it == '_');
        String::from_iter(words).to_lowercase()
    };
    let known = Vec::from_iter(known);
    let own = HashSet::<String>::from_iter(names.iter().cloned());
    let unused = known.iter().rev().filter(|it| !own.contains(**it));
    let mut unused = HashMap::<_, _>::from_iter(unused.map(|it| (fold(it), *it)));
    let known = HashSet::<&String>::from_iter(known);
    for name in names {
        if !known.contains(&*name)
            && let Some(other) = unused.remove(&fold(name))
        {
            name.clone_from(other);
        }
    }
}

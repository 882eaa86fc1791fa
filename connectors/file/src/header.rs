//! The header of one file: its columns, each bound to a column of the [`Target`].

use crate::cell;
use crate::guess::is_placeholder;
use crate::habit::Habit;
use crate::locale::Locale;
use crate::settings::{RowSettings, parse_type};
use crate::spelling::is_value;
use crate::target::{Table, Target};
use arrow::datatypes::{DataType, Field};
use millstream_schema::{ColumnType, JSON_TEXT, folder_columns};
use std::sync::Arc;

/// Writer of the rows of a file as JSON objects.
pub struct Header {
    target: Arc<Target>,
    /// Names of the file's own columns, followed by those of its path.
    pub(crate) names: Vec<String>,
    /// Values of the columns of the path.
    pub(crate) constants: Vec<Option<String>>,
    /// JSON text before each value: `{"name":` or `,"name":`.
    prefixes: Vec<Vec<u8>>,
    places: Vec<usize>,
    /// Set for each column whose JSON needs no conversion.
    is_ready: Vec<bool>,
    /// Set for each nested column with exact numbers where the topic has floats.
    may_round: Vec<bool>,
}

impl Header {
    /// Binds the columns of the file at `path`. Those of the type `Null` get the type of their
    /// values.
    ///
    /// # Errors
    /// The columns do not fit the settings or the topic.
    pub fn new(
        settings: &RowSettings,
        target: &Arc<Target>,
        path: &str,
        mut fields: Vec<Field>,
    ) -> Result<Self, String> {
        let mut constants = Vec::new();
        for (name, value) in path_columns(settings, target, path) {
            if fields.iter().all(|field| *field.name() != name) {
                fields.push(ColumnType::Text.field(&name));
                constants.push(value);
            } else if settings.path_column.as_ref() == Some(&name) {
                return Err(format!(
                    "{path} already has the column {name:?}: change `path_column`"
                ));
            }
        }
        let names = Vec::from_iter(fields.iter().map(|field| field.name().clone()));
        // Another object of a bucket can have the column.
        let mut named = (settings.types.keys().map(|name| ("types", name)))
            .filter(|_| !target.is_untyped && !path.contains("://"))
            .chain(settings.record_columns());
        if let Some((setting, name)) = named.find(|(_, name)| !names.contains(name)) {
            let names = names.join(", ");
            return Err(format!(
                "settings.{setting} names the column {name:?}, but {path} has {names}"
            ));
        }
        let mut header = Self {
            target: target.clone(),
            names,
            constants,
            prefixes: Vec::new(),
            places: Vec::new(),
            is_ready: Vec::new(),
            may_round: Vec::new(),
        };
        for field in &fields {
            let declared = settings.types.get(field.name());
            header.bind(field, declared.and_then(|name| parse_type(name)))?;
        }
        let mut table = target.table.lock();
        for (name, kind) in &settings.types {
            let place = table.place(name);
            if let Some(kind) = parse_type(kind).filter(|_| table.columns[place].kind.is_none()) {
                table.set(kind.field(name));
            }
        }
        Ok(header)
    }

    /// Appends a row from the JSON of its values.
    ///
    /// # Errors
    /// A value does not fit its column.
    pub fn push_json(&self, values: &[Vec<u8>], out: &mut Vec<u8>) -> Result<(), String> {
        let mut table = self.target.table.lock();
        for (at, json) in values.iter().enumerate() {
            if self.may_round[at] && cell::is_long(&ColumnType::Json, json) {
                return Err(format!(
                    "column {:?} is {}, which the topic's floats would round ({})",
                    self.names[at],
                    String::from_utf8_lossy(json),
                    self.remedy(&table, self.places[at])
                ));
            }
            if self.is_ready[at] || json == b"null" {
                out.extend_from_slice(&self.prefixes[at]);
                out.extend_from_slice(json);
                table.columns[self.places[at]].note(json);
            } else {
                let text = serde_json::from_slice::<String>(json);
                let text = text.unwrap_or_else(|_| String::from_utf8_lossy(json).into_owned());
                self.push_value(&mut table, at, Some(&text), out)?;
            }
        }
        for (at, text) in (values.len()..).zip(&self.constants) {
            self.push_value(&mut table, at, text.as_deref(), out)?;
        }
        out.push(b'}');
        Ok(())
    }

    /// Returns the indexes of the file's own columns that have no type yet.
    pub(crate) fn untyped(&self) -> Vec<usize> {
        let table = self.target.table.lock();
        let own = 0..self.names.len() - self.constants.len();
        own.filter(|at| !self.target.is_untyped && table.columns[self.places[*at]].kind.is_none())
            .collect()
    }

    pub(crate) fn decide(&self, at: usize, kind: &ColumnType, has_only_placeholders: bool) {
        let mut table = self.target.table.lock();
        table.set(kind.field(&self.names[at])).habit = Habit {
            has_only_placeholders,
            ..Habit::default()
        };
    }

    /// Returns the habit of each column.
    pub(crate) fn habits(&self) -> Vec<Habit> {
        let table = self.target.table.lock();
        Vec::from_iter(
            self.places
                .iter()
                .map(|it| table.columns[*it].habit.clone()),
        )
    }

    /// Adds what the file has shown so far to the habits of its columns.
    pub(crate) fn remember(&self, locale: &Locale) {
        let mut table = self.target.table.lock();
        for (at, place) in self.places.iter().enumerate() {
            let column = &mut table.columns[*place];
            if column.kind.as_ref().is_some_and(cell::has_spellings) {
                locale.extend_habit(at, &mut column.habit);
            }
        }
    }

    /// Like [`Self::push_value`], for a text that may be a number or a date in the spelling of a
    /// locale. Returns the text in our spelling if it was one.
    pub(crate) fn push_cell(
        &self,
        table: &mut Table,
        at: usize,
        (text, locale): (&str, &Locale),
        out: &mut Vec<u8>,
    ) -> Result<Option<String>, String> {
        let column = &mut table.columns[self.places[at]];
        let start = out.len();
        match &column.kind {
            Some(kind) if !cell::has_spellings(kind) => {
                if column.habit.has_only_placeholders && !is_placeholder(text) {
                    if is_value(text) && !column.is_declared && !column.is_foreign {
                        let name = &self.names[at];
                        return Err(format!(
                            "column {name:?} is {text:?}, but it has become text because its earlier values were all like \"n/a\": set `types.{name}=text`, or add those to `null_values` and {}",
                            self.target.remedy
                        ));
                    }
                    column.habit.has_only_placeholders = false;
                }
                return self.push_value(table, at, Some(text), out).map(|()| None);
            }
            Some(kind) if !locale.may_differ(at, text) => {
                out.extend_from_slice(&self.prefixes[at]);
                if cell::push(out, text, kind, column.is_declared).is_some() {
                    column.note(text.as_bytes());
                    return Ok(None);
                }
                out.truncate(start);
            }
            _ => {}
        }
        let respelled = locale.respell(at, text);
        let respelled = respelled.filter(|it| column.kind.is_some() || !it.may_be_code);
        if let Some(doubt) = respelled.as_ref().and_then(|it| it.doubt) {
            let name = &self.names[at];
            let remedy = self.remedy(table, self.places[at]);
            return Err(format!(
                "column {name:?} is {text:?}, which {doubt} ({remedy})"
            ));
        }
        let respelled = respelled.map(|it| it.text);
        self.push_value(table, at, respelled.as_deref().or(Some(text)), out)?;
        Ok(respelled)
    }

    /// Appends the member of a column, which is widened if it must and may be.
    pub(crate) fn push_value(
        &self,
        table: &mut Table,
        at: usize,
        text: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        out.extend_from_slice(&self.prefixes[at]);
        let column = &table.columns[self.places[at]];
        let name = &self.names[at];
        match (text, &column.kind) {
            (None, _) => out.extend_from_slice(b"null"),
            (Some(text), None) if self.target.is_untyped => cell::push_untyped(out, text),
            (Some(text), Some(ColumnType::Json)) if is_embedded(&column.field) => {
                if cell::is_json(text) {
                    out.extend_from_slice(text.as_bytes())
                } else {
                    cell::push_string(out, text)
                }
            }
            (Some(text), Some(kind))
                if cell::push(out, text, kind, column.is_declared).is_some() => {}
            (Some(text), Some(kind)) if cell::push_round(out, text, kind).is_some() => {}
            (Some(text), known) => {
                let new = cell::type_of(text);
                let known = known.as_ref().unwrap_or(&new);
                let wider = cell::widened(known, &new, column.has_long)
                    .filter(|_| !column.is_declared && !column.is_foreign);
                let Some(wider) = wider.filter(|kind| cell::push(out, text, kind, false).is_some())
                else {
                    let remedy = self.remedy(table, self.places[at]);
                    let null = if new == ColumnType::Text {
                        "; if it means null in a CSV file, add it to `null_values`"
                    } else {
                        ""
                    };
                    return Err(format!(
                        "column {name:?} is {text:?}, expected {known} ({remedy}{null})"
                    ));
                };
                table.set(wider.field(name));
            }
        }
        table.columns[self.places[at]].note(text.unwrap_or_default().as_bytes());
        Ok(())
    }

    fn bind(&mut self, field: &Field, declared: Option<ColumnType>) -> Result<(), String> {
        let mut table = self.target.table.lock();
        let name = field.name();
        let place = table.place(name);
        let column = &table.columns[place];
        let misfit = |what: String| {
            let known = ColumnType::of(&column.field);
            let remedy = self.remedy(&table, place);
            Err(format!(
                "column {name:?} is {what}, but the topic has {known} ({remedy})"
            ))
        };
        match declared {
            _ if column.is_foreign => {}
            Some(kind) => {
                let is_wider =
                    |known: &ColumnType| cell::widened(known, &kind, false).as_ref() == Some(&kind);
                if !table.is_private
                    && table.schema.is_some()
                    && !column.kind.as_ref().is_none_or(is_wider)
                {
                    return misfit(format!("{kind} in `types`"));
                }
                table.set(kind.field(name)).is_declared = true;
            }
            None if self.target.is_untyped => _ = table.set(field.clone()),
            None => match merged(&column.field, field, column.has_long) {
                Some(merged) => _ = table.set(merged),
                None if is_embedded(field) || is_embedded(&column.field) => {
                    return misfit(field.data_type().to_string());
                }
                // Each value may still fit.
                None => {}
            },
        }
        let column = &table.columns[place];
        self.may_round.push(
            field.data_type().is_nested()
                && column.field.data_type().is_nested()
                && !column.is_foreign
                && merged(&column.field, field, true).is_none(),
        );
        let is_same = column.kind == Some(ColumnType::of(field)) && !is_embedded(field);
        self.is_ready
            .push(is_same || is_embedded(&column.field) || self.target.is_untyped);
        let mut prefix = vec![if self.places.is_empty() { b'{' } else { b',' }];
        cell::push_string(&mut prefix, name);
        prefix.push(b':');
        self.prefixes.push(prefix);
        self.places.push(place);
        table.is_used = true;
        Ok(())
    }

    fn remedy(&self, table: &Table, place: usize) -> String {
        let column = &table.columns[place];
        let set = format!("for another type, set `types.{}`", column.field.name());
        if column.is_foreign {
            "the topic's schema says so, and wins over `types`".to_owned()
        } else if table.is_private || table.is_sampling {
            set
        } else {
            format!(
                "{set}; for more than a wider number, also {}",
                self.target.remedy
            )
        }
    }
}

/// Returns the columns that the path of a file adds to its rows.
pub(crate) fn path_columns(
    settings: &RowSettings,
    target: &Target,
    path: &str,
) -> Vec<(String, Option<String>)> {
    let mut columns = folder_columns(if target.is_untyped { "" } else { path });
    let name = settings.path_column.clone();
    columns.extend(name.map(|name| (name, Some(path.to_owned()))));
    columns
}

/// Returns whether records have the values of a column as objects, arrays or any JSON.
fn is_embedded(field: &Field) -> bool {
    field.data_type().is_nested() || field.metadata().contains_key(JSON_TEXT)
}

/// Returns a column for the values of both, in which the JSON of both stays valid.
fn merged(known: &Field, new: &Field, has_long: bool) -> Option<Field> {
    use DataType as D;
    let layout = match (known.data_type(), new.data_type()) {
        (D::Null, _) => return Some(new.clone()),
        (layout, other) if other.is_null() || known.metadata().contains_key(JSON_TEXT) => {
            layout.clone()
        }
        (D::List(item), D::List(other)) => D::List(merged(item, other, has_long)?.into()),
        (D::Map(pair, _), D::Map(other, _)) => D::Map(merged(pair, other, has_long)?.into(), false),
        (D::Struct(members), D::Struct(others)) => {
            let mut all = members.to_vec();
            for other in others {
                match members.find(other.name()) {
                    // Only the keys of a map are not nullable, and JSON has them as text.
                    Some((_, member)) if !member.is_nullable() => {}
                    Some((at, member)) => all[at] = merged(member, other, has_long)?.into(),
                    None => all.push(other.clone()),
                }
            }
            D::Struct(all.into())
        }
        _ if is_embedded(known) || is_embedded(new) => return None,
        (layout, _) => match cell::widened(&ColumnType::of(known), &ColumnType::of(new), has_long)?
        {
            same if same == ColumnType::of(known) => layout.clone(),
            wider => return Some(wider.field(known.name())),
        },
    };
    Some(if layout == *known.data_type() {
        known.clone()
    } else {
        Field::new(known.name(), layout, known.is_nullable())
    })
}

//! Runs the statements about the session: transactions and settings.

use super::Session;
use super::cursor::Cursor;
use super::statement::{Argument, Control, Modes};
use crate::error::{Error, code};
use crate::settings::boolean;
use crate::values::Column;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use futures::StreamExt;
use millstream_sql::{Parameter, Rows};
use pgwire::messages::response::TransactionStatus;
use std::sync::Arc;

const ALL: &str = "all";

impl Session<'_> {
    /// Runs a statement and returns its command tag.
    pub(super) async fn control(&mut self, control: &Control) -> Result<&'static str, Error> {
        match control {
            Control::Begin(modes) => {
                self.transaction = TransactionStatus::Transaction;
                self.set_modes(modes, false).map(|()| "BEGIN")
            }
            Control::Commit if self.transaction != TransactionStatus::Error => {
                self.commit().await.map(|()| "COMMIT")
            }
            Control::Commit | Control::Rollback => self.roll_back().map(|()| "ROLLBACK"),
            Control::Savepoint(name) => self.add_savepoint(name).map(|()| "SAVEPOINT"),
            Control::Release(name) => self.release(name).map(|()| "RELEASE"),
            Control::RollbackTo(name) => self.roll_back_to(name).map(|()| "ROLLBACK"),
            Control::SetModes { modes, is_default } => {
                self.set_modes(modes, *is_default).map(|()| "SET")
            }
            Control::Set {
                name,
                value,
                is_local,
            } => self
                .settings
                .set(name, value.as_deref(), *is_local)
                .map(|()| "SET"),
            Control::Reset(name) if name == ALL => {
                self.settings.reset();
                Ok("RESET")
            }
            Control::Reset(name) => self.settings.set(name, None, false).map(|()| "RESET"),
            Control::Deallocate(name) if name == ALL => {
                self.prepared.clear();
                Ok("DEALLOCATE ALL")
            }
            Control::Deallocate(name) => {
                self.prepared.get(name)?;
                self.prepared.remove(name);
                Ok("DEALLOCATE")
            }
            Control::Close(name) => {
                self.cursors.get(name)?;
                self.cursors.remove(name);
                Ok("CLOSE CURSOR")
            }
            Control::CloseAll => {
                self.cursors.clear();
                self.portals.clear();
                Ok("CLOSE CURSOR ALL")
            }
            Control::DiscardAll => {
                self.cursors.clear();
                self.prepared.clear();
                self.settings.reset();
                Ok("DISCARD ALL")
            }
            Control::Ignored(tag) => Ok(tag),
        }
    }

    pub(super) fn show(&self, name: &str) -> Result<Cursor, Error> {
        let columns = if name == ALL {
            let (names, values) = self.settings.all().unzip();
            vec![("name", names), ("setting", values)]
        } else {
            let (name, value) = self.settings.get(name)?;
            vec![(name, vec![value])]
        };
        texts(columns)
    }

    pub(super) fn set_config(
        &mut self,
        arguments: &[Argument; 3],
        parameters: &[Parameter],
    ) -> Result<Cursor, Error> {
        let [name, value, is_local] = arguments.each_ref().map(|argument| match argument {
            Argument::Constant(text) => Some(text.as_deref()),
            Argument::Parameter(index) => parameters.get(*index).map(|one| one.value.as_str()),
        });
        let (Some(Some(name)), Some(value), Some(is_local)) =
            (name, value, is_local.flatten().and_then(boolean))
        else {
            let message = "set_config takes a name, a value, and true or false";
            return Err(Error::new(code::INVALID_PARAMETER_VALUE, message));
        };
        self.settings.set(name, value, is_local)?;
        set_config_result(self.settings.get(name)?.1)
    }

    fn set_modes(&mut self, modes: &Modes, is_default: bool) -> Result<(), Error> {
        let read_only = modes
            .is_read_only
            .map(|is_on| if is_on { "on" } else { "off" });
        let prefix = if is_default { "default_" } else { "" };
        for (name, value) in [("isolation", modes.isolation), ("read_only", read_only)] {
            if value.is_some() {
                self.settings
                    .set(&format!("{prefix}transaction_{name}"), value, false)?;
            }
        }
        Ok(())
    }
}

pub(super) fn set_config_result(value: &str) -> Result<Cursor, Error> {
    texts(vec![("set_config", vec![value])])
}

fn texts(columns: Vec<(&str, Vec<&str>)>) -> Result<Cursor, Error> {
    let columns = columns
        .into_iter()
        .map(|(name, texts)| (name, Arc::new(StringArray::from(texts)) as ArrayRef));
    let batch = RecordBatch::try_from_iter(columns)
        .map_err(|error| Error::new(code::INTERNAL, error.to_string()))?;
    let rows = Rows {
        schema: batch.schema(),
        batches: futures::stream::iter([Ok(batch)]).boxed(),
        left_out: Box::new(Vec::new),
    };
    Ok(Cursor::new(Column::all(&rows.schema), rows, None))
}

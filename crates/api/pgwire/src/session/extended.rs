//! The extended query protocol: prepared statements, parameters and portals. The engine gets the
//! text of a statement at every use, with the values of its parameters.

use super::control::set_config_result;
use super::cursor::description;
use super::statement::Statement;
use super::{Response, Session};
use crate::error::{Error, code};
use crate::message::{Formats, Target};
use crate::values::parameter::ParameterType;
use crate::values::{Column, types};
use bytes::Bytes;
use millstream_sql::{Parameter, parameter_count, split_statements};
use parking_lot::Mutex;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{Bind, BindComplete, CloseComplete, ParseComplete};
use postgres_types::Type;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub(super) struct Prepared {
    statement: Statement,
    types: Vec<ParameterType>,
    bytes: usize,
    /// Hash of the column types that were last described to the client, which uses those types to
    /// decode later rows.
    described: Mutex<Option<u64>>,
}

pub(super) struct Portal {
    prepared: Arc<Prepared>,
    value_formats: Formats,
    values: Vec<Option<Bytes>>,
    result_formats: Formats,
    /// `None` until the statement starts.
    response: Option<Response>,
}

impl Session<'_> {
    pub(super) async fn parse(
        &mut self,
        name: String,
        text: &str,
        declared: &[u32],
    ) -> Result<(), Error> {
        let equivalent = super::asyncpg::equivalent(text);
        let (text, declared) = equivalent
            .as_ref()
            .map_or((text, declared), |(sql, types)| (*sql, types.as_slice()));
        let mut statements = split_statements(text)?;
        if statements.len() > 1 {
            return Err(millstream_sql::Error::MultipleStatements {
                count: statements.len(),
            }
            .into());
        }
        let sql = statements.pop().unwrap_or_default();
        let statement = Statement::parse(sql.clone())?;
        let query = match &statement {
            Statement::Declare(declare) => &declare.query,
            _ => &sql,
        };
        let types = self.parameter_types(query, declared).await?;
        let bytes = sql.len() + size_of_val(types.as_slice());
        let prepared = Prepared {
            statement,
            types,
            bytes,
            described: Mutex::default(),
        };
        self.prepared.insert(name, Arc::new(prepared), bytes)?;
        self.writer.send(&ParseComplete::new())
    }

    pub(super) fn bind(&mut self, bind: Bind) -> Result<(), Error> {
        let value_formats = Formats::new(&bind.parameter_format_codes)?;
        let result_formats = Formats::new(&bind.result_column_format_codes)?;
        let values = bind.parameters;
        let statement = bind.statement_name.unwrap_or_default();
        let prepared = self.prepared.get(&statement)?.clone();
        if values.len() != prepared.types.len() {
            let message = format!(
                "Bind has {} values, and the statement has {} parameters",
                values.len(),
                prepared.types.len()
            );
            return Err(Error::new(code::PROTOCOL_VIOLATION, message));
        }
        value_formats.check(values.len())?;
        // Slices would keep the whole read buffer alive.
        let values: Vec<_> = values
            .iter()
            .map(|value| value.as_deref().map(Bytes::copy_from_slice))
            .collect();
        let bytes = prepared.bytes + values.iter().flatten().map(Bytes::len).sum::<usize>();
        self.portals.insert(
            bind.portal_name.unwrap_or_default(),
            Portal {
                prepared,
                value_formats,
                values,
                result_formats,
                response: None,
            },
            bytes,
        )?;
        self.writer.send(&BindComplete::new())
    }

    pub(super) async fn describe(&mut self, target: Target) -> Result<(), Error> {
        let (prepared, columns, formats) = match target {
            Target::Statement(name) => {
                let prepared = self.prepared.get(&name)?.clone();
                let columns = self.statement_columns(&prepared).await?;
                self.writer.send(&ParameterDescription::new(
                    prepared
                        .types
                        .iter()
                        .map(|one| one.data_type.oid())
                        .collect(),
                ))?;
                (prepared, columns, Formats::default())
            }
            Target::Portal(name) => {
                if let Ok(declared) = self.cursors.get(&name) {
                    return self
                        .writer
                        .send(&description(&declared.cursor.columns, &Formats::default())?);
                }
                let columns = self.portal_columns(&name).await?;
                let portal = self.portals.get(&name)?;
                (
                    portal.prepared.clone(),
                    columns,
                    portal.result_formats.clone(),
                )
            }
        };
        let Some(mut columns) = columns else {
            return self.writer.send(&NoData::new());
        };
        // The scale of a result can depend on the values, and JDBC rounds all later rows to the
        // described scale.
        if prepared
            .types
            .iter()
            .any(|one| one.data_type == Type::NUMERIC)
        {
            columns.iter_mut().for_each(|column| column.modifier = -1);
        }
        *prepared.described.lock() = Some(fingerprint(&columns));
        self.writer.send(&description(&columns, &formats)?)
    }

    pub(super) async fn execute(&mut self, name: String, rows_max: u64) -> Result<(), Error> {
        let portal = self.portals.get(&name)?;
        let formats = portal.result_formats.clone();
        let described = portal
            .prepared
            .described
            .lock()
            .filter(|_| portal.response.is_none());
        let mut response = self.take_response(&name).await?;
        if let Response::Rows(cursor) = &response
            && described.is_some_and(|described| described != fingerprint(&cursor.columns))
        {
            // Drivers match on the exact text of this PostgreSQL error and prepare the statement
            // again.
            return Err(Error::new(
                code::NOT_SUPPORTED,
                "cached plan must not change result type",
            ));
        }
        self.respond(&mut response, &formats, rows_max).await?;
        // COMMIT and ROLLBACK close all portals, including their own.
        if let Ok(portal) = self.portals.get(&name) {
            portal.response = Some(response);
        }
        Ok(())
    }

    pub(super) fn close(&mut self, target: &Target) -> Result<(), Error> {
        match target {
            Target::Statement(name) => self.prepared.remove(name),
            Target::Portal(name) => self.portals.remove(name),
        }
        self.writer.send(&CloseComplete::new())
    }

    /// Infers undeclared parameter types from the parameters' uses. A type that cannot be inferred
    /// defaults to text.
    async fn parameter_types(
        &mut self,
        sql: &str,
        declared: &[u32],
    ) -> Result<Vec<ParameterType>, Error> {
        let mut oids = declared.to_vec();
        oids.resize(parameter_count(sql)?.max(declared.len()), 0);
        let mut types = Vec::from_iter(oids.into_iter().map(ParameterType::declared));
        if types.iter().any(|one| !one.is_declared) {
            let nulls = types.iter().map(ParameterType::null).collect();
            let (request, _) = self.request(sql, nulls).await?;
            let inferred = self.connection.session().parameter_types(request).await?;
            for (one, inferred) in types.iter_mut().zip(&inferred) {
                if !one.is_declared {
                    one.data_type = types::of_field(inferred);
                }
            }
        }
        Ok(types)
    }

    async fn statement_columns(
        &mut self,
        prepared: &Prepared,
    ) -> Result<Option<Vec<Column>>, Error> {
        match &prepared.statement {
            Statement::Query(sql) | Statement::Returning(sql, _) => {
                let nulls = prepared.types.iter().map(ParameterType::null).collect();
                let (request, frontend) = self.request(sql, nulls).await?;
                let schema = self.connection.session().columns(request).await?;
                Ok(Some(frontend.columns(&schema)))
            }
            Statement::Show(name) => Ok(Some(self.show(name)?.columns)),
            Statement::SetConfig(_) => Ok(Some(set_config_result("")?.columns)),
            Statement::Fetch(fetch) => self.columns(&Response::Fetch(fetch.clone())),
            Statement::Empty
            | Statement::Change(_)
            | Statement::Copy(..)
            | Statement::Declare(_)
            | Statement::Control(_) => Ok(None),
        }
    }

    /// Starts the query of a portal, so that it is planned only once.
    async fn portal_columns(&mut self, name: &str) -> Result<Option<Vec<Column>>, Error> {
        let prepared = self.portals.get(name)?.prepared.clone();
        if !matches!(
            prepared.statement,
            Statement::Query(_) | Statement::Show(_) | Statement::Fetch(_)
        ) {
            return self.statement_columns(&prepared).await;
        }
        let response = self.take_response(name).await?;
        let columns = self.columns(&response)?;
        self.portals.get(name)?.response = Some(response);
        Ok(columns)
    }

    /// Takes the response of a portal, and starts its statement first if necessary.
    async fn take_response(&mut self, name: &str) -> Result<Response, Error> {
        let portal = self.portals.get(name)?;
        if let Some(response) = portal.response.take() {
            return Ok(response);
        }
        let prepared = portal.prepared.clone();
        let parameters = portal.parameters()?;
        self.run(&prepared.statement, parameters).await
    }
}

impl Portal {
    fn parameters(&self) -> Result<Vec<Parameter>, Error> {
        let decode = |(index, (value, kind)): (usize, (&Option<Bytes>, &ParameterType))| {
            let Some(value) = value else {
                return Ok(kind.null());
            };
            let is_binary = self.value_formats.is_binary(index);
            kind.decode(value, is_binary).ok_or_else(|| {
                let (code, format) = if is_binary {
                    (code::INVALID_BINARY, "binary")
                } else {
                    (code::INVALID_TEXT, "text")
                };
                let name = types::sql_name(&kind.data_type, -1);
                Error::new(
                    code,
                    format!(
                        "the parameter ${} is not a supported {format} value of the type {name}",
                        index + 1
                    ),
                )
            })
        };
        self.values
            .iter()
            .zip(&self.prepared.types)
            .enumerate()
            .map(decode)
            .collect()
    }
}

fn fingerprint(columns: &[Column]) -> u64 {
    let mut hasher = DefaultHasher::new();
    columns
        .iter()
        .for_each(|column| column.data_type.oid().hash(&mut hasher));
    hasher.finish()
}

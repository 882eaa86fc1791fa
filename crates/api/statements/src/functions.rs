//! `CREATE FUNCTION` and `DROP FUNCTION`. The metadata log stores the signatures, and ACLs cover
//! their names like those of topics.

use crate::Statements;
use crate::dispatch::done;
use crate::permissions::Client;
use millstream_access::{Intent, Right, Target};
use millstream_metadata::DeploymentRecord;
use millstream_metadata::deployments::{Delete, Put, SQL_FUNCTION};
use millstream_quorum::Handle as Quorum;
use millstream_sql::system_rows::SqlFunctionRow;
use millstream_sql::{Error, OnExisting, Outcome, SqlFunction, SqlFunctions};
use millstream_task::DeploymentSpec;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::object::ObjectId;
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::json;

const FUNCTIONS_MAX: usize = 1_000;
/// Limit of a signature with its body. Each kept generation of a stream that calls it has a copy.
const SIGNATURE_BYTES_MAX: usize = 64 << 10;

pub(crate) struct QuorumFunctions(pub(crate) Quorum);

impl QuorumFunctions {
    pub(crate) fn rows(&self) -> Vec<SqlFunctionRow> {
        let image = self.0.image();
        let all = image.deployments().iter();
        all.filter(|(key, _)| key.kind == SQL_FUNCTION)
            .filter_map(|(_, stored)| SqlFunction::deserialize(&*stored.value).ok())
            .map(row)
            .collect()
    }

    fn put(&self, function: &SqlFunction, generation: u32) -> Result<Put, Error> {
        if generation == 1 && self.rows().len() >= FUNCTIONS_MAX {
            let message = format!(
                "the cluster has {FUNCTIONS_MAX} SQL functions, which is the limit; drop one first"
            );
            return Err(Error::Service {
                kind: ErrorKind::Exhausted,
                message,
            });
        }
        let record = DeploymentRecord {
            kind: SQL_FUNCTION.to_owned(),
            name: function.name.clone(),
            generation,
            value: json!(function).into(),
        };
        Ok(Put(record))
    }
}

impl SqlFunctions for QuorumFunctions {
    fn get(&self, name: &str) -> Option<SqlFunction> {
        SqlFunction::deserialize(&*self.0.image().deployment(SQL_FUNCTION, name)?.value).ok()
    }
}

/// Checks the caller's rights for the name and the code of a new function, and its size.
pub(crate) fn check_new_function(client: &Client, function: &SqlFunction) -> Result<(), Error> {
    let name = &function.name;
    crate::tables::check_new_name(client, name)?;
    if let Some(deployed) = function.deployed() {
        client.require_function(deployed)?;
    } else {
        // A body gets its callers' rows, like a deployed function without inputs.
        let spec = json!(FunctionSpec::default());
        client
            .caller
            .require_for(Intent::Store(&spec), &FunctionSpec::key(name))?;
        client.caller.require_upload()?;
    }
    let bytes = json!(function).to_string().len();
    if bytes > SIGNATURE_BYTES_MAX {
        let reason = format!(
            "function {name} has {bytes} bytes, expected at most {SIGNATURE_BYTES_MAX}: deploy longer code with `millstream function deploy`, and write AS 'its name'"
        );
        return Err(Error::Invalid { reason });
    }
    Ok(())
}

impl Statements {
    pub(crate) async fn create_function(
        &self,
        client: &Client,
        function: &SqlFunction,
        on_existing: OnExisting,
    ) -> Result<Outcome, Error> {
        const TAG: &str = "CREATE FUNCTION";
        let name = &function.name;
        check_new_function(client, function)?;
        if let Some(deployed) = function.deployed()
            && self
                .streams
                .host
                .deployment(&FunctionSpec::key(deployed))
                .is_none()
        {
            return Err(Error::Service {
                kind: ErrorKind::NotFound,
                message: format!(
                    "function {deployed:?} is not deployed; first run `millstream function deploy`"
                ),
            });
        }
        self.require_called(client, function).await?;
        self.engine.check_function(function.clone()).await?;
        let _guard = self.streams.ddl_lock.lock().await;
        let image = self.functions.0.image();
        let generation = image
            .deployment(SQL_FUNCTION, name)
            .map(|stored| stored.generation);
        match generation.map(|_| on_existing) {
            None => {}
            Some(OnExisting::Replace) => client.caller.require(Right::Delete(name))?,
            Some(OnExisting::Keep) => {
                return Ok(done(TAG, format!("function {name} already exists")));
            }
            Some(OnExisting::Fail) => {
                let reason =
                    format!("function {name} already exists; use CREATE OR REPLACE FUNCTION");
                return Err(Error::AlreadyExists { reason });
            }
        }
        let old = self.functions.get(name);
        let function = function.replacing(old.as_ref(), self.engine.newest_meaning());
        let put = self.functions.put(&function, generation.unwrap_or(0) + 1)?;
        client
            .caller
            .command(TAG, Target::new(SQL_FUNCTION, name), put)
            .await?;
        let statement = function.statement();
        Ok(
            self.created(client, (TAG, &format!("function {name}")), |spec| {
                (spec.functions.iter())
                    .any(|copy| copy.name == *name && copy.statement() != statement)
            }),
        )
    }

    pub(crate) async fn drop_function(
        &self,
        client: &Client,
        name: &str,
        if_exists: bool,
    ) -> Result<Outcome, Error> {
        const TAG: &str = "DROP FUNCTION";
        client.caller.require(Right::Delete(name))?;
        let _guard = self.streams.ddl_lock.lock().await;
        if self.functions.get(name).is_some() {
            self.check_function_unused(client, name)?;
            let delete = Delete {
                kind: SQL_FUNCTION.to_owned(),
                name: name.to_owned(),
            };
            client
                .caller
                .command(TAG, Target::new(SQL_FUNCTION, name), delete)
                .await?;
        } else if !if_exists {
            return Err(SqlFunction::not_found(name));
        }
        Ok(done(TAG, format!("function {name} dropped")))
    }

    /// Requires the right to call the functions that a body names, because its check binds them.
    pub(crate) async fn require_called(
        &self,
        client: &Client,
        function: &SqlFunction,
    ) -> Result<(), Error> {
        if let Some(query) = function.query() {
            for name in self.engine.query_names(query.to_owned()).await?.functions {
                client.caller.require(Right::Read(&name))?;
            }
        }
        Ok(())
    }

    fn check_function_unused(&self, client: &Client, name: &str) -> Result<(), Error> {
        let graph = client.caller.graph();
        let mut users = graph.users(&ObjectId::new(SQL_FUNCTION, name)).into_iter();
        let Some(user) = users.find(|one| client.caller.must_respect(one)) else {
            return Ok(());
        };
        let user = client.caller.mention(user);
        Err(Error::Service {
            kind: ErrorKind::Conflict,
            message: format!("function {name} is used by the {user}; drop that first"),
        })
    }
}

fn row(stored: SqlFunction) -> SqlFunctionRow {
    SqlFunctionRow {
        sql: stored.statement(),
        arguments: stored.arguments(),
        returns: stored.returns(),
        function: stored.deployed().map(str::to_owned),
        name: stored.name,
    }
}

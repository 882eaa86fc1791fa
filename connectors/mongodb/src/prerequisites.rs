//! Checks the settings, the kind of the server, the user's roles and the collections.

use crate::oplog::Entry;
use crate::server::Server;
use crate::session::Session;
use crate::{catalog, stream};
use millstream_connect::{Error, Finding, OperatorError, Problem};
use millstream_connector_database::source::{Database, Format, Settings, check_table_count};
use millstream_types::ErrorKind;
use mongodb::bson::{RawDocumentBuf, doc, rawdoc};

/// MongoDB 6.0, whose events have the time of their write.
const WIRE_VERSION_MIN: i32 = 17;

/// Refuses the settings of other database sources that a change stream cannot fulfil.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), Error> {
    let mut problems = Vec::new();
    let mut refuse = |setting: &str, value: &str, expected: &str| {
        problems.push(Problem {
            field: format!("settings.{setting}"),
            value: Some(format!("{value:?}")),
            expected: expected.to_owned(),
        });
    };
    if settings.format == Format::Debezium {
        let expected =
            "row, because the change stream lacks the versions before and after an update";
        refuse("format", "debezium", expected);
    }
    let scope = settings.scope::<Session>();
    let database = Session::default_schema(settings);
    // The database is unknown while the URL refers to a secret.
    let is_other = |name: &String| !database.is_empty() && *name != database;
    let named = scope.names.iter().map(|it| &it.schema);
    for other in named
        .chain(scope.wildcards.iter().flatten())
        .filter(|it| is_other(it))
    {
        let expected = format!(
            "collections of the URL's database {database}; give another database its own connector, and put a name with a dot in double quotes"
        );
        refuse("tables", other, &expected);
    }
    for (table, field) in &scope.excluded_columns {
        let is_nested =
            field.contains('.') || table.as_ref().is_some_and(|it| is_other(&it.schema));
        if is_nested || field.eq_ignore_ascii_case("_id") {
            let expected = "COLLECTION.FIELD or *.FIELD with a top-level field other than _id; a function can remove a nested field";
            refuse("exclude_columns", field, expected);
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(Error::Spec(problems))
}

/// Refuses what the source cannot follow without a loss.
pub(crate) async fn require(server: &Server, settings: &Settings) -> Result<(), OperatorError> {
    let invalid = |message: String| OperatorError::new(ErrorKind::Invalid, message);
    check_settings(settings).map_err(|error| invalid(error.to_string()))?;
    let hello = server.database.run_command(doc! { "hello": 1 });
    let hello = server.within("connect", hello.into_future()).await?;
    let reason = if hello.get_i32("maxWireVersion").unwrap_or(0) < WIRE_VERSION_MIN {
        "is too old: expected MongoDB 6.0 or later"
    } else if matches!(hello.get_str("msg"), Ok("isdbgrid")) || is_shard(server).await? {
        "is part of a sharded cluster, whose ids need not be unique and which has no single oplog: expected a replica set. Debezium in Kafka Connect can capture it"
    } else if !hello.contains_key("setName") {
        "is a standalone server, which has no change stream: expected a replica set. Start it with `--replSet rs0` and run `rs.initiate()`; one member is enough"
    } else {
        return Ok(());
    };
    Err(invalid(format!("{} {reason}", server.origin)))
}

pub(crate) async fn probe(
    server: &Server,
    settings: &Settings,
) -> Result<Vec<Finding>, OperatorError> {
    require(server, settings).await?;
    let scope = settings.scope::<Session>();
    let now = Entry::last_written(server).await?.time;
    let command = stream::command(&stream::filter(&scope), now, now);
    server
        .first(stream::ACTION, &server.database, command)
        .await?;
    let mut missing = scope.names.clone();
    let mut findings = Vec::new();
    let collections = catalog::list(server, &scope, &[]).await?;
    check_table_count(collections.len())?;
    for found in collections {
        let name = found.as_ref().map_or_else(|it| &it.name, |it| &it.name);
        missing.retain(|other| other != name);
        match found {
            Err(refused) if scope.names.contains(&refused.name) => {
                findings.push(Finding::error(refused.reason));
            }
            Err(refused) => findings.push(Finding::warning(refused.reason)),
            Ok(_) => {}
        }
    }
    findings.extend(missing.iter().map(|name| {
        Finding::error(format!(
            "collection {name} does not exist: create it, or correct `tables` (names are case-sensitive)"
        ))
    }));
    Ok(findings)
}

/// Returns whether the server was started as a part of a sharded cluster. The change stream of a
/// shard omits the documents that move between shards. The free and Flex clusters of Atlas have no
/// shards, and refuse the query with an error of their own.
async fn is_shard(server: &Server) -> Result<bool, OperatorError> {
    let command = rawdoc! {
        "find": "startup_log",
        "sort": { "$natural": -1 },
        "limit": 1,
        "projection": { "role": "$cmdLine.sharding.clusterRole" },
    };
    let start = server.first("read the server's options", &server.local, command);
    let has_role = |start: RawDocumentBuf| start.get_str("role").is_ok();
    match start.await {
        Err(error) if error.kind == ErrorKind::Unauthorized => Ok(false),
        Err(error) if error.message.contains("Error code 8000 ") => Ok(false),
        start => Ok(start?.is_some_and(has_role)),
    }
}

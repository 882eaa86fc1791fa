//! A *script* is one `.slt` file: a list of *records*, which are its statements, queries and
//! comments. To *bless* a script is to replace its expected rows with those that a server returns.

use crate::also::Also;
use crate::column::Column;
use crate::connection::Connection;
use crate::{from_root, is_only_for_millstream, layout, root};
use futures::executor::block_on;
use millstream_connector_database::testing::Database;
use millstream_e2e::{Node, binary};
use sqllogictest::{
    Condition, MakeConnection, QueryExpect, Record, RecordOutput, Runner, TestError,
};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// The servers' names after `onlyif` and `skipif`.
const MILLSTREAM: &str = "millstream";
const POSTGRES: &str = "postgres";

#[derive(Clone, Copy)]
pub enum Server<'a> {
    Node(&'a Node),
    /// A server, and the name of an empty database.
    Postgres(&'a Database, &'a str),
}

pub struct Script {
    path: PathBuf,
    records: Vec<Record<Column>>,
    bless: bool,
    /// See [`Connection::runs`].
    pub runs: usize,
}

impl Script {
    /// # Errors
    /// The file is missing or malformed.
    pub fn read(path: &Path, bless: bool) -> Result<Self, String> {
        let name = from_root(path).display().to_string();
        let text = std::fs::read_to_string(path).map_err(|error| format!("{name}: {error}"))?;
        layout::check(&text, is_only_for_millstream(path))
            .map_err(|fault| format!("{name}:{fault}"))?;
        let records = sqllogictest::parse_with_name(&text, name.as_str());
        Ok(Self {
            path: path.to_owned(),
            records: records.map_err(|error| error.to_string())?,
            bless,
            runs: 1,
        })
    }

    /// Runs all records, and returns a message for each that fails.
    pub fn run(mut self, server: Server<'_>) -> Vec<String> {
        let runs = self.runs;
        let mut runner = Runner::new(|| {
            let mut connection = server.connect();
            connection.runs = runs;
            std::future::ready(Ok(connection))
        });
        runner.add_label(server.label());
        // The default would ignore differences in white space.
        runner.with_normalizer(String::clone);
        runner.with_column_validator(Column::all_match);
        let mut failures = Vec::new();
        let mut also = Vec::new();
        for record in &mut self.records {
            match record {
                Record::Comment(lines) => also.extend(lines.iter().flat_map(|it| Also::parse(it))),
                Record::Newline | Record::Condition(_) | Record::Connection(_) => {}
                _ => {
                    let also = std::mem::take(&mut also);
                    let outcome = if self.bless && server.decides(&self.path, record) {
                        bless(&mut runner, record).and_then(|()| match also[..] {
                            // A query can write, so only one with a mark runs twice.
                            [] => Ok(()),
                            _ => check(&mut runner, server, record, &also),
                        })
                    } else {
                        check(&mut runner, server, record, &also)
                    };
                    failures.extend(outcome.err());
                }
            }
        }
        // After a failed statement, the rows of later queries are wrong too.
        if self.bless && failures.is_empty() {
            let text = String::from_iter(self.records.iter().map(|record| format!("{record}\n")));
            std::fs::write(&self.path, text.trim_end().to_owned() + "\n").unwrap();
        }
        failures
    }
}

impl Server<'_> {
    fn label(self) -> &'static str {
        match self {
            Self::Node(_) => MILLSTREAM,
            Self::Postgres(..) => POSTGRES,
        }
    }

    fn connect(self) -> Connection {
        match self {
            Self::Node(node) => {
                Connection::open(TcpStream::connect(&node.postgres).unwrap(), MILLSTREAM)
            }
            // Only the Unix socket needs no password.
            Self::Postgres(postgres, database) => {
                let name = format!(".s.PGSQL.{}", postgres.port());
                let socket = UnixStream::connect(postgres.folder().join(name)).unwrap();
                Connection::open(socket, database)
            }
        }
    }

    /// Returns whether a record is a query whose expected rows come from this server. A node decides
    /// only those that PostgreSQL does not run.
    fn decides(self, path: &Path, record: &Record<Column>) -> bool {
        let Record::Query {
            conditions,
            expected: QueryExpect::Results { .. },
            ..
        } = record
        else {
            return false;
        };
        let skips_postgres = |condition: &Condition| match condition {
            Condition::OnlyIf { label } => label != POSTGRES,
            Condition::SkipIf { label } => label == POSTGRES,
        };
        matches!(self, Self::Postgres(..))
            || is_only_for_millstream(path)
            || conditions.iter().any(skips_postgres)
    }
}

/// Runs a record, and on a node also the objects of its mark.
fn check(
    runner: &mut Runner<Connection, impl MakeConnection<Conn = Connection>>,
    server: Server<'_>,
    record: &Record<Column>,
    also: &[Also],
) -> Result<(), String> {
    let mut run = |record| runner.run(record).map_err(|error| describe(&error));
    let Server::Node(node) = server else {
        return run(record.clone()).map(drop);
    };
    let columns = match run(with_command_line(record.clone(), node))? {
        RecordOutput::Nothing => return Ok(()),
        RecordOutput::Query { types, .. } => types,
        _ => Vec::new(),
    };
    let mut records = also.iter().flat_map(|it| it.records(record, &columns));
    records.try_for_each(|record| run(with_command_line(record, node)).map(drop))
}

/// Replaces the expected rows of a query, and its letters unless they match.
fn bless(
    runner: &mut Runner<Connection, impl MakeConnection<Conn = Connection>>,
    query: &mut Record<Column>,
) -> Result<(), String> {
    // Rows that need time have arrived when all attempts are over.
    if matches!(query, Record::Query { retry: Some(_), .. }) && runner.run(query.clone()).is_ok() {
        return Ok(());
    }
    let output = block_on(runner.apply_record(query.clone()));
    let Record::Query {
        loc,
        expected: QueryExpect::Results { types, results, .. },
        ..
    } = query
    else {
        unreachable!("only queries with rows are blessed");
    };
    match output {
        RecordOutput::Query {
            error: Some(error), ..
        } => return Err(format!("{loc}\nquery failed: {error}")),
        RecordOutput::Query {
            types: found, rows, ..
        } => {
            *results = rows.concat();
            if !Column::all_match(&found, types) {
                *types = found;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Lets a `system` record run in the root of the repository, and call `millstream` for the node.
fn with_command_line(mut record: Record<Column>, node: &Node) -> Record<Column> {
    if let Record::System { command, .. } = &mut record {
        let binary = std::path::absolute(binary()).unwrap();
        *command = format!(
            "set -eo pipefail; cd '{}'; millstream() {{ MILLSTREAM_HTTP={} '{}' \"$@\"; }}\n{command}",
            root().display(),
            node.http,
            binary.display(),
        );
    }
    record
}

fn describe(error: &TestError) -> String {
    format!("{}\n{}", error.location(), error.kind())
}

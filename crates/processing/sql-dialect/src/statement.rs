//! Classifies and parses statements. A statement that is not supported is rejected with an
//! explanation.

use crate::grammar::Postgres;
use crate::limits::PARSER_DEPTH_MAX;
use crate::syntax::{schemas, standard_sql, system_time, table_calls, time_windows};
use crate::tokens::{PositionedToken, first_tokens, parser_tokens, split_statements, tokens};
use crate::{Error, chains, set_returning};
use datafusion::sql::parser::{DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::Statement as Sql;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_upgrade::Meaning;

/// Kind of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementKind {
    /// Any other statement.
    Query,
    /// `CREATE STREAM` or `CREATE MATERIALIZED VIEW`.
    CreateStream,
    /// `DROP STREAM` or `DROP MATERIALIZED VIEW`.
    DropStream,
}

/// Classifies a statement by its first words.
///
/// # Errors
/// The statement is too large, or a string in it is not terminated.
pub fn statement_kind(sql: &str) -> Result<StatementKind, Error> {
    let words = first_words(&first_tokens(sql, 4)?);
    Ok(
        match words
            .iter()
            .take(4)
            .map(String::as_str)
            .collect::<Vec<_>>()
            .as_slice()
        {
            ["create", "stream", ..] | ["create", "or", "replace", "stream"] => {
                StatementKind::CreateStream
            }
            ["create", "materialized", ..] | ["create", "or", "replace", "materialized"] => {
                StatementKind::CreateStream
            }
            ["drop", "stream" | "materialized", ..] => StatementKind::DropStream,
            _ => StatementKind::Query,
        },
    )
}

/// Returns the first words of a statement in lower case.
pub fn first_words(tokens: &[PositionedToken]) -> Vec<String> {
    let significant = tokens
        .iter()
        .map(|positioned| &positioned.token)
        .filter(|token| !matches!(token, Token::Whitespace(_)));
    significant
        .map_while(|token| match token {
            Token::Word(word) if word.quote_style.is_none() => {
                Some(word.value.to_ascii_lowercase())
            }
            _ => None,
        })
        .take(4)
        .collect()
}

/// Normalizes an identifier as in PostgreSQL: quoted ones stay unchanged, others become lower case.
pub fn identifier(value: &str, quoted: bool) -> String {
    if quoted {
        value.replace("\"\"", "\"")
    } else {
        value.to_ascii_lowercase()
    }
}

/// Parses one statement that returns rows. Call this on a thread with a large stack.
pub fn parse_query(sql: &str, meaning: Meaning) -> Result<Statement, Error> {
    let statements = split_statements(sql)?;
    let statement = match statements.as_slice() {
        [] => return Err(Error::Empty),
        [one] => one,
        several => {
            return Err(Error::MultipleStatements {
                count: several.len(),
            });
        }
    };
    let tokens = tokens(statement)?;
    if statement_kind(statement)? != StatementKind::Query {
        return Err(unsupported(
            &first_words(&tokens).join(" ").to_ascii_uppercase(),
            "it changes deployments: send it as a separate statement",
        ));
    }
    if first_words(&tokens)
        .first()
        .is_some_and(|word| word == "refresh")
    {
        return Err(unsupported(
            "REFRESH",
            "a materialized view follows its inputs by itself; leave the statement out",
        ));
    }
    if matches!(&first_words(&tokens)[..], [verb, noun, ..]
        if noun == "sequence" && ["create", "alter", "drop"].contains(&verb.as_str()))
    {
        return Err(no_sequences());
    }
    if matches!(&first_words(&tokens)[..], [verb, ..] if verb == "do") {
        return Err(unsupported(
            "DO",
            "Millstream has no PL/pgSQL; send the statements one by one",
        ));
    }
    check_set_operations(&tokens)?;
    let mut statement = parse(statement, meaning)?;
    check(&statement)?;
    check_show(&statement, &tokens)?;
    set_returning::rewrite(&mut statement)?;
    Ok(statement)
}

/// Parses the text after `AS` of a stream or materialized view. Call this on a thread with a large
/// stack.
pub fn parse_continuous_query(sql: &str, meaning: Meaning) -> Result<Statement, Error> {
    let tokens = tokens(sql)?;
    check_set_operations(&tokens)?;
    let mut statement = parse(sql, meaning)?;
    set_returning::rewrite(&mut statement)?;
    Ok(statement)
}

/// Returns the keyword of each token that is no white space.
pub(crate) fn keywords(tokens: &[PositionedToken]) -> Vec<Keyword> {
    let significant = tokens
        .iter()
        .map(|positioned| &positioned.token)
        .filter(|token| !matches!(token, Token::Whitespace(_)));
    significant
        .map(|token| {
            if let Token::Word(word) = token {
                word.keyword
            } else {
                Keyword::NoKeyword
            }
        })
        .collect()
}

/// Rejects `EXCEPT ALL` and `INTERSECT ALL`, for which DataFusion returns too few or too many
/// copies of a row.
fn check_set_operations(tokens: &[PositionedToken]) -> Result<(), Error> {
    let name = keywords(tokens).windows(2).find_map(|pair| match pair {
        [Keyword::EXCEPT, Keyword::ALL] => Some("EXCEPT"),
        [Keyword::INTERSECT, Keyword::ALL] => Some("INTERSECT"),
        _ => None,
    });
    name.map_or(Ok(()), |name| {
        let instead = format!(
            "use {name} for distinct rows, and add row_number() to both sides to keep repeated ones"
        );
        Err(unsupported(&format!("{name} ALL"), &instead))
    })
}

fn parse(sql: &str, meaning: Meaning) -> Result<Statement, Error> {
    let parsed = DFParserBuilder::new(parser_tokens(sql)?)
        .with_dialect(&Postgres)
        .with_recursion_limit(PARSER_DEPTH_MAX)
        .build()
        .and_then(|mut parser| parser.parse_statements());
    if let Err(error) = &parsed {
        let tokens = tokens(sql)?;
        crate::as_of::check_spelling(&tokens)?;
        // The parser has got that clause as a hint.
        if keywords(&tokens).contains(&Keyword::SYSTEM_TIME)
            && error.to_string().contains("found: WITH")
        {
            return Err(system_time::misplaced_system_time());
        }
    }
    if parsed.is_err() {
        crate::foreign::refuse_phrases(sql)?;
    }
    let mut statements = parsed.map_err(|error| crate::error_messages::syntax_error(&error))?;
    let mut statement = statements.pop_front().ok_or(Error::Empty)?;
    if meaning >= Meaning::SHARED_PLANS {
        standard_sql(&mut statement).map_or(Ok(()), chains::limit)?;
    }
    system_time::rewrite(&mut statement)?;
    time_windows::rewrite(&mut statement);
    schemas::rewrite(&mut statement);
    table_calls::rewrite(&mut statement)?;
    Ok(statement)
}

/// DataFusion pastes the names and patterns of `SHOW` into a query without escaping them. SQL after
/// a quote would become part of that query.
fn check_show(statement: &Statement, tokens: &[PositionedToken]) -> Result<(), Error> {
    let is_plain = |positioned: &PositionedToken| match &positioned.token {
        Token::Whitespace(_) => true,
        Token::SingleQuotedString(text) => !text.contains('\''),
        other => !other.to_string().contains('\''),
    };
    match statement {
        Statement::Explain(explain) => check_show(&explain.statement, tokens),
        Statement::Statement(sql)
            if !matches!(sql.as_ref(), Sql::Query(_)) && !tokens.iter().all(is_plain) =>
        {
            Err(unsupported(
                "a quote within a name or pattern of SHOW or DESCRIBE",
                "query information_schema",
            ))
        }
        _ => Ok(()),
    }
}

fn check(statement: &Statement) -> Result<(), Error> {
    let sql = match statement {
        Statement::Explain(explain) => return check(&explain.statement),
        Statement::CopyTo(_) => {
            return Err(unsupported(
                "COPY TO",
                "ask for the rows with --output csv, or use an object-store connector",
            ));
        }
        Statement::CreateExternalTable(_) => {
            return Err(unsupported(
                "CREATE EXTERNAL TABLE",
                "query Parquet files with read_parquet, or bring the data into a topic with a file connector",
            ));
        }
        Statement::Reset(_) => {
            return Err(unsupported(
                "RESET",
                "settings are the node's: see millstream config",
            ));
        }
        Statement::Statement(sql) => sql.as_ref(),
    };
    match sql {
        Sql::Query(_)
        | Sql::ExplainTable { .. }
        | Sql::ShowTables { .. }
        | Sql::ShowColumns { .. }
        | Sql::ShowFunctions { .. }
        | Sql::ShowVariable { .. } => Ok(()),
        Sql::Explain { statement, .. } => check(&Statement::Statement(statement.clone())),
        Sql::Insert(_) | Sql::Copy { .. } => Err(unsupported(
            "writing into a topic in this form",
            "use INSERT INTO topic (columns) VALUES ..., or produce with a Kafka client",
        )),
        Sql::Update(_) | Sql::Delete(_) | Sql::Merge(_) | Sql::Truncate(_) => Err(unsupported(
            "changing rows in this form",
            "write UPDATE, DELETE, TRUNCATE or INSERT ... ON CONFLICT as a statement of its own",
        )),
        Sql::CreateTable(_) => Err(unsupported(
            "CREATE TABLE in this form",
            "a topic is a table: CREATE TABLE name AS SELECT ... creates one",
        )),
        Sql::CreateView(_) => Err(unsupported(
            "CREATE VIEW in this form",
            "use CREATE VIEW name AS SELECT ..., or CREATE STREAM",
        )),
        Sql::CreateIndex(_) => Err(oltp_feature(
            "a unique index",
            "only the PRIMARY KEY of CREATE TABLE is unique; leave the statement out",
        )),
        Sql::Drop { .. } => Err(unsupported(
            "DROP",
            "use DROP STREAM, DROP [MATERIALIZED] VIEW, DROP FUNCTION, DROP INDEX, DROP TABLE or DROP TOPIC",
        )),
        Sql::Set(_) | Sql::Reset(_) | Sql::Use(_) => Err(unsupported(
            "a session setting",
            "settings are the node's: see millstream config",
        )),
        other => {
            let text = other.to_string();
            let first: Vec<&str> = text.split_whitespace().take(2).collect();
            Err(unsupported(
                &first.join(" "),
                "docs/reference/sql.md lists the statements",
            ))
        }
    }
}

/// Creates the error for an unsupported feature, with its alternative.
pub fn unsupported(what: &str, instead: &str) -> Error {
    Error::Unsupported {
        what: what.to_owned(),
        instead: instead.to_owned(),
    }
}

/// Creates the error for a feature of transactional databases that is left out on purpose.
pub fn oltp_feature(what: &str, instead: &str) -> Error {
    unsupported(
        what,
        &format!("Millstream is not an OLTP database; {instead}"),
    )
}

pub(crate) fn no_sequences() -> Error {
    oltp_feature(
        "a sequence or serial column",
        "make ids in the client or with gen_random_uuid()",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_query(sql: &str) -> Result<Statement, Error> {
        super::parse_query(sql, Meaning::CURRENT)
    }

    #[test]
    fn streams_are_distinguished_from_queries() {
        for (sql, kind) in [
            ("create  stream s as select 1", StatementKind::CreateStream),
            (
                "-- note\nCREATE OR REPLACE STREAM s AS SELECT 1",
                StatementKind::CreateStream,
            ),
            ("drop stream s", StatementKind::DropStream),
            ("SELECT 'create stream'", StatementKind::Query),
            ("create table t(a int)", StatementKind::Query),
            ("", StatementKind::Query),
        ] {
            assert_eq!(statement_kind(sql), Ok(kind), "{sql}");
        }
    }

    #[test]
    fn write_statements_are_refused_with_a_reason() {
        for (sql, words) in [
            ("INSERT INTO t VALUES (1)", "produce"),
            ("UPDATE t SET a = 1", "a statement of its own"),
            ("DELETE FROM t", "a statement of its own"),
            ("CREATE TABLE t (a int)", "a topic is a table"),
            ("CREATE VIEW v AS SELECT 1", "CREATE STREAM"),
            ("DROP TABLE t", "DROP STREAM"),
            ("COPY t TO 'file.csv'", "--output csv"),
            (
                "CREATE EXTERNAL TABLE t STORED AS CSV LOCATION '/etc/passwd'",
                "file connector",
            ),
            ("EXPLAIN INSERT INTO t VALUES (1)", "produce"),
            ("SHOW FUNCTIONS LIKE 'a'' OR ''a'' = ''a'", "a quote within"),
            (
                "SHOW COLUMNS FROM \"a' OR 'a' = 'a\".information_schema.tables",
                "a quote within",
            ),
            (
                "SHOW datafusion.runtime.\"a' OR 'a' = 'a\"",
                "a quote within",
            ),
            ("SET a = 1", "settings are the node's"),
            ("REFRESH MATERIALIZED VIEW v", "by itself"),
            ("CREATE UNIQUE INDEX ON t (a)", "PRIMARY KEY"),
            ("GRANT SELECT ON t TO u", "GRANT"),
            (
                "SELECT 1 EXCEPT ALL SELECT 1",
                "use EXCEPT for distinct rows",
            ),
            ("SELECT 1 INTERSECT /* */ ALL SELECT 1", "row_number()"),
            ("CREATE STREAM s AS SELECT 1", "a separate statement"),
        ] {
            let error = parse_query(sql).expect_err(sql);
            assert!(error.to_string().contains(words), "{sql}: {error}");
            assert!(
                matches!(error, Error::Unsupported { .. }),
                "{sql}: {error:?}"
            );
        }
    }

    #[test]
    fn read_statements_are_accepted() {
        for sql in [
            "SELECT 1",
            "WITH a AS (SELECT 1) SELECT * FROM a;",
            "EXPLAIN SELECT 1",
            "EXPLAIN ANALYZE SELECT 1",
            "SHOW TABLES",
            "SHOW FUNCTIONS LIKE 'a%'",
            "EXPLAIN SELECT 'it''s'",
            "DESCRIBE t",
            "VALUES (1)",
        ] {
            assert!(parse_query(sql).is_ok(), "{sql}: {:?}", parse_query(sql));
        }
        assert_eq!(parse_query(" ; "), Err(Error::Empty));
        assert_eq!(
            parse_query("SELECT 1; SELECT 2"),
            Err(Error::MultipleStatements { count: 2 })
        );
        assert!(matches!(parse_query("SELEC 1"), Err(Error::Syntax { .. })));
    }
}

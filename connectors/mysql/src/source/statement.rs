//! Classifies the SQL statements in a binlog: which tables they touch, and how. Columns are not
//! parsed, because each row event describes its table.

use super::tokens::{Token, Tokens};

/// A table as the binlog names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Name {
    pub database: String,
    pub table: String,
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

/// The effect of a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Statement {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    RollbackTo(String),
    XaStart,
    /// Ends the changes of the XA transaction with this id.
    XaEnd(String),
    XaCommit(String),
    XaRollback(String),
    Truncate(Name),
    /// Changes the definition of a table, and keeps the values of its remaining columns.
    Alter(Name, Columns),
    /// Gives the rows of a table other columns, and keeps all rows.
    Reshape(Name),
    /// May change or replace any row of these tables, without row events.
    Replace(Vec<Name>),
    /// Removes the rows of a partition from the first table. An exchange also replaces rows of both.
    Detach(Vec<Name>),
    DropDatabase(String),
    /// Changes rows, and is logged instead of them. The names include all direct targets.
    Write(Vec<Name>),
    Other,
}

/// The columns that `ALTER TABLE` drops and adds, in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Columns {
    pub dropped: Vec<String>,
    /// Has other words of the definitions too.
    pub added: Vec<String>,
}

/// Words between the verb of a statement and its table.
const MODIFIERS: &[&str] = &[
    "LOW_PRIORITY",
    "HIGH_PRIORITY",
    "DELAYED",
    "QUICK",
    "IGNORE",
    "INTO",
    "OR",
    "REPLACE",
];

/// First words of the clauses of `ALTER TABLE` that change no value. `ADD`, `DROP` and `RENAME`
/// depend on the next word.
const HARMLESS_CLAUSES: &[&str] = &[
    "ALGORITHM",
    "ALTER",
    "ANALYZE",
    "AUTO_INCREMENT",
    "CHARACTER",
    "CHARSET",
    "CHECK",
    "COALESCE",
    "COLLATE",
    "COMMENT",
    "DEFAULT",
    "DISABLE",
    "ENABLE",
    "ENGINE",
    "FORCE",
    "KEY_BLOCK_SIZE",
    "LOCK",
    "OPTIMIZE",
    "PARTITION",
    "REBUILD",
    "REMOVE",
    "REORGANIZE",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
];

/// Words after `ADD`, `DROP` and `RENAME` that name something other than a column or rows.
const INDEX_WORDS: &[&str] = &[
    "INDEX",
    "KEY",
    "UNIQUE",
    "FULLTEXT",
    "SPATIAL",
    "CONSTRAINT",
    "FOREIGN",
    "CHECK",
];

/// Words before the name of a column.
const CLAUSE_WORDS: &[&str] = &["ADD", "DROP", "COLUMN", "IF", "NOT", "EXISTS"];

/// Words in the definition of a new column that give existing rows a value other than NULL.
/// `TIMESTAMP` does so without `explicit_defaults_for_timestamp`.
const FILLING_WORDS: &[&str] = &[
    "NOT",
    "AS",
    "AUTO_INCREMENT",
    "SERIAL",
    "PRIMARY",
    "TIMESTAMP",
];

/// Classifies `sql`, which ran with `database` as its default.
pub(super) fn classify(sql: &str, database: &str, has_backslash_escapes: bool) -> Statement {
    let mut parser = Parser {
        tokens: Tokens::new(sql, has_backslash_escapes).peekable(),
        database,
    };
    parser.statement(sql).unwrap_or(Statement::Other)
}

struct Parser<'a> {
    tokens: std::iter::Peekable<Tokens<'a>>,
    database: &'a str,
}

impl<'a> Parser<'a> {
    fn statement(&mut self, sql: &str) -> Option<Statement> {
        let Token::Word(verb) = self.tokens.next()? else {
            return None;
        };
        Some(match verb.to_ascii_uppercase().as_str() {
            "BEGIN" => Statement::Begin,
            "COMMIT" => Statement::Commit,
            "ROLLBACK" if self.eat(&["TO"]) => Statement::RollbackTo(self.savepoint()?),
            "ROLLBACK" => Statement::Rollback,
            "SAVEPOINT" => Statement::Savepoint(self.savepoint()?),
            "XA" => xa(sql)?,
            "TRUNCATE" => {
                self.eat(&["TABLE"]);
                Statement::Truncate(self.name()?)
            }
            "ALTER" => self.alter()?,
            "CREATE" => {
                self.skip_modifiers();
                self.eat(&["TABLE"]).then_some(())?;
                // `IF NOT EXISTS` is logged also if the table exists.
                let is_conditional = self.skip_condition();
                let name = self.name()?;
                if is_conditional {
                    Statement::Alter(name, Columns::default())
                } else {
                    Statement::Replace(vec![name])
                }
            }
            "DROP" if self.eat(&["DATABASE", "SCHEMA"]) => {
                self.skip_condition();
                Statement::DropDatabase(self.identifier()?)
            }
            "DROP" | "RENAME" if self.eat(&["TABLE", "TABLES"]) => {
                self.skip_condition();
                Statement::Replace(self.names_until(&[]))
            }
            // MariaDB's `SET STATEMENT option = value FOR statement`.
            "SET" if self.eat(&["STATEMENT"]) => {
                self.tokens.find(|token| token.is(&["FOR"]))?;
                self.statement(sql)?
            }
            verb => Statement::Write(self.targets(verb)?),
        })
    }

    fn targets(&mut self, verb: &str) -> Option<Vec<Name>> {
        self.skip_modifiers();
        Some(match verb {
            "INSERT" | "REPLACE" => vec![self.name()?],
            "UPDATE" => self.names_until(&["SET"]),
            "DELETE" => self.names_until(&["WHERE"]),
            "LOAD" => {
                self.tokens.find(|token| token.is(&["TABLE"]))?;
                vec![self.name()?]
            }
            "WITH" => self.names_until(&[]),
            // These are logged only if they call a function that writes.
            "SELECT" | "DO" => Vec::new(),
            _ => return None,
        })
    }

    fn alter(&mut self) -> Option<Statement> {
        self.eat(&["ONLINE"]);
        // `ALTER IGNORE` deletes the rows that violate a new unique key.
        let drops_duplicates = self.eat(&["IGNORE"]);
        self.eat(&["TABLE"]).then_some(())?;
        self.skip_condition();
        let mut names = vec![self.name()?];
        if self.eat(&["WAIT"]) {
            self.tokens.next();
        }
        self.eat(&["NOWAIT"]);
        let mut keeps_rows = !drops_duplicates;
        let mut keeps_values = true;
        let mut detaches = false;
        let mut columns = Columns::default();
        while self.tokens.peek().is_some() {
            let clause = self.clause();
            names.extend(other_table(&clause, self.database));
            detaches |= matches!(&clause[..], [verb, noun, ..]
                if verb.is(&["DROP", "EXCHANGE", "CONVERT"]) && noun.is(&["PARTITION"]));
            let effect = effect(&clause);
            let words = clause.into_iter().filter(|token| !token.is(CLAUSE_WORDS));
            let words = words.filter_map(|token| Some(token.into_identifier()?.to_lowercase()));
            match effect {
                Effect::None => {}
                Effect::AddsNulls => columns.added.extend(words),
                Effect::DropsColumn => columns.dropped.extend(words.take(1)),
                Effect::ChangesValues => keeps_values = false,
                Effect::ChangesRows => keeps_rows = false,
            }
        }
        Some(match (keeps_rows, keeps_values) {
            (true, true) => Statement::Alter(names.pop()?, columns),
            (true, false) => Statement::Reshape(names.pop()?),
            (false, _) if detaches => Statement::Detach(names),
            (false, _) => Statement::Replace(names),
        })
    }

    /// Returns the tokens up to the next comma outside of parentheses.
    fn clause(&mut self) -> Vec<Token<'a>> {
        let mut depth = 0;
        let tokens = self.tokens.by_ref().take_while(|token| {
            depth += i32::from(*token == Token::Symbol('('));
            depth -= i32::from(*token == Token::Symbol(')'));
            depth > 0 || *token != Token::Symbol(',')
        });
        tokens.collect()
    }

    /// Returns everything that could be the name of a table, up to one of these words outside of
    /// parentheses.
    fn names_until(&mut self, end: &[&str]) -> Vec<Name> {
        let mut names = Vec::new();
        let mut depth = 0;
        while let Some(token) = self.tokens.peek() {
            match token {
                token if depth == 0 && token.is(end) => break,
                Token::Word(_) | Token::Quoted(_) => {
                    names.extend(self.name());
                    continue;
                }
                Token::Symbol('(') => depth += 1,
                Token::Symbol(')') => depth -= 1,
                Token::Symbol(_) | Token::Text => {}
            }
            self.tokens.next();
        }
        names
    }

    fn name(&mut self) -> Option<Name> {
        read_name(&mut self.tokens, self.database)
    }

    fn identifier(&mut self) -> Option<String> {
        self.tokens.next()?.into_identifier()
    }

    fn savepoint(&mut self) -> Option<String> {
        Some(
            self.tokens
                .by_ref()
                .last()?
                .into_identifier()?
                .to_lowercase(),
        )
    }

    fn eat(&mut self, words: &[&str]) -> bool {
        self.tokens.next_if(|token| token.is(words)).is_some()
    }

    fn skip_modifiers(&mut self) {
        while self.eat(MODIFIERS) {}
    }

    /// Skips `IF [NOT] EXISTS`, and returns whether it was there.
    fn skip_condition(&mut self) -> bool {
        let is_present = self.eat(&["IF"]);
        self.eat(&["NOT"]);
        self.eat(&["EXISTS"]);
        is_present
    }
}

/// The effect of one clause of `ALTER TABLE` on existing rows.
enum Effect {
    None,
    AddsNulls,
    DropsColumn,
    ChangesValues,
    ChangesRows,
}

fn effect(clause: &[Token<'_>]) -> Effect {
    let word = |index: usize, words: &[&str]| clause.get(index).is_some_and(|it| it.is(words));
    let is_about_index = word(0, &["ADD", "DROP", "RENAME"]) && word(1, INDEX_WORDS);
    if word(0, HARMLESS_CLAUSES) || is_about_index || word(0, &["ADD"]) && word(1, &["PARTITION"]) {
        return Effect::None;
    }
    if word(0, &["DROP"]) && !word(1, &["PARTITION", "PRIMARY", "SYSTEM"]) {
        return Effect::DropsColumn;
    }
    let fills = (1..clause.len()).any(|index| {
        word(index, FILLING_WORDS) && !word(index + 1, &["EXISTS"])
            || word(index, &["DEFAULT"]) && !word(index + 1, &["NULL"])
    });
    if word(0, &["ADD"]) && !fills {
        Effect::AddsNulls
    } else if word(0, &["ADD", "MODIFY", "CHANGE"]) || word(1, &["COLUMN", "PRIMARY"]) {
        Effect::ChangesValues
    } else {
        Effect::ChangesRows
    }
}

/// Returns the second table of a clause that renames the table or exchanges a partition.
fn other_table(clause: &[Token<'_>], database: &str) -> Option<Name> {
    let mut tokens = clause.iter().cloned().peekable();
    let verb = tokens.next()?;
    if verb.is(&["EXCHANGE", "CONVERT"]) {
        tokens.find(|token| token.is(&["TABLE"]))?;
    } else if verb.is(&["RENAME"]) && !tokens.peek()?.is(&["COLUMN", "INDEX", "KEY"]) {
        tokens.next_if(|token| token.is(&["TO", "AS"]));
    } else {
        return None;
    }
    read_name(&mut tokens, database)
}

pub(super) fn read_name<'a>(
    tokens: &mut std::iter::Peekable<impl Iterator<Item = Token<'a>>>,
    database: &str,
) -> Option<Name> {
    let first = tokens.next()?.into_identifier()?;
    Some(match tokens.next_if_eq(&Token::Symbol('.')) {
        Some(_) => Name {
            database: first,
            table: tokens.next()?.into_identifier()?,
        },
        None => Name {
            database: database.to_owned(),
            table: first,
        },
    })
}

/// The server writes these statements itself, as `XA VERB X'..',X'..',1`.
fn xa(sql: &str) -> Option<Statement> {
    let mut words = sql.split_ascii_whitespace().skip(1);
    let verb = words.next()?;
    let id = words.next()?.to_owned();
    match verb {
        "START" => Some(Statement::XaStart),
        "END" => Some(Statement::XaEnd(id)),
        "COMMIT" => Some(Statement::XaCommit(id)),
        "ROLLBACK" => Some(Statement::XaRollback(id)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the kind of a statement and those of its names that start with `t`.
    fn summary(sql: &str) -> String {
        let (kind, names) = match classify(sql, "d", true) {
            Statement::Truncate(name) => ("truncate", vec![name]),
            Statement::Alter(name, _) => ("alter", vec![name]),
            Statement::Reshape(name) => ("reshape", vec![name]),
            Statement::Replace(names) => ("replace", names),
            Statement::Detach(names) => ("detach", names),
            Statement::Write(names) => ("write", names),
            other => return format!("{other:?}"),
        };
        let names = names.iter().filter(|name| name.table.starts_with('t'));
        names.fold(kind.to_owned(), |text, name| format!("{text} {name}"))
    }

    #[test]
    fn statements_name_their_tables() {
        for (sql, expected) in [
            ("/* x */ truncate `e`.`t``1`", "truncate e.t`1"),
            ("TRUNCATE TABLE \"t\" -- why", "truncate d.t"),
            (
                "RENAME TABLE t TO t_old, e.t2 TO t",
                "replace d.t d.t_old e.t2 d.t",
            ),
            (
                "DROP TABLE IF EXISTS `t`,`t2` /* by server */",
                "replace d.t d.t2",
            ),
            ("DROP /*!40005 TEMPORARY */ TABLE t", "Other"),
            ("CREATE OR REPLACE TABLE t (a int)", "replace d.t"),
            ("CREATE TABLE IF NOT EXISTS t (a int)", "alter d.t"),
            ("CREATE INDEX i ON t (a)", "Other"),
            ("DROP SCHEMA IF EXISTS d", "DropDatabase(\"d\")"),
            ("INSERT IGNORE INTO t2 SELECT * FROM t", "write d.t2"),
            (
                "update t a join t2 b using (id) set t3 = 1",
                "write d.t d.t2",
            ),
            ("DELETE FROM e.t WHERE a IN (SELECT a FROM t2)", "write e.t"),
            ("LOAD DATA INFILE 'table' INTO TABLE t", "write d.t"),
            ("SET STATEMENT a = 1 FOR DELETE FROM t", "write d.t"),
            ("ROLLBACK TO `A`", "RollbackTo(\"a\")"),
            ("XA COMMIT X'61',X'',1", "XaCommit(\"X'61',X'',1\")"),
        ] {
            assert_eq!(summary(sql), expected, "{sql}");
        }
    }

    #[test]
    fn alter_replaces_rows_only_if_values_can_change() {
        for (clauses, expected) in [
            ("ADD INDEX i (a, b), ALGORITHM=INPLACE", "alter d.t"),
            (
                "ADD c decimal(5,2) DEFAULT NULL COMMENT 'it\\'s NOT'",
                "alter d.t",
            ),
            ("ADD COLUMN IF NOT EXISTS c int", "alter d.t"),
            ("DROP COLUMN c", "alter d.t"),
            ("ADD c int DEFAULT 5", "reshape d.t"),
            ("ADD c int NOT NULL", "reshape d.t"),
            ("MODIFY c varchar(3)", "reshape d.t"),
            ("RENAME COLUMN a TO t5", "reshape d.t"),
            ("TRUNCATE PARTITION p0", "replace d.t"),
            ("DROP PARTITION p0, p1", "detach d.t"),
            ("EXCHANGE PARTITION p WITH TABLE e.t2", "detach d.t e.t2"),
            ("RENAME TO t2", "replace d.t d.t2"),
        ] {
            let sql = format!("ALTER TABLE t {clauses}");
            assert_eq!(summary(&sql), expected, "{sql}");
        }
        assert_eq!(
            summary("ALTER IGNORE TABLE t ADD UNIQUE (a)"),
            "replace d.t"
        );
    }
}

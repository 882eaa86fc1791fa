//! Finds the names of tables, views and streams in the tokens of a statement. The node does this
//! itself, so nothing here is recursive.

use super::Object;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_sql::{Error, Words};
use std::ops::Range;

/// Limit of the names in one statement, each of which costs lookups.
const NAMES_MAX: usize = 2_000;

/// Starts of statements that a name follows. A longer one precedes its own start.
const HEADS: [(&str, Object); 25] = [
    ("INSERT INTO", Object::Table),
    ("UPDATE", Object::Table),
    ("TRUNCATE TABLE", Object::Table),
    ("TRUNCATE", Object::Table),
    ("COPY", Object::Table),
    ("DESCRIBE TABLE", Object::Table),
    ("DESCRIBE", Object::Table),
    ("DESC", Object::Table),
    ("ALTER TABLE", Object::Table),
    ("DROP TABLE", Object::Table),
    ("DROP TOPIC", Object::Table),
    ("DROP VIEW", Object::Table),
    ("DROP INDEX CONCURRENTLY", Object::Index),
    ("DROP INDEX", Object::Index),
    ("DROP STREAM", Object::Stream),
    ("DROP MATERIALIZED VIEW", Object::Stream),
    ("SHOW COLUMNS IN", Object::Table),
    ("SHOW CREATE VIEW", Object::Table),
    ("SHOW CREATE STREAM", Object::Stream),
    ("SHOW CREATE MATERIALIZED VIEW", Object::Stream),
    // These follow CREATE [OR REPLACE].
    ("TABLE", Object::New),
    ("VIEW", Object::New),
    ("STREAM", Object::New),
    ("MATERIALIZED VIEW", Object::New),
    ("ON", Object::Table),
];

pub(super) struct Name {
    pub(super) text: String,
    pub(super) object: Object,
    /// Place in the statement, with the white space after the name.
    pub(super) bytes: Range<usize>,
}

/// The meaning of commas and of `FROM` at one level of brackets.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Clause {
    Tables,
    With,
    /// Arguments of a function such as `extract`, in which `FROM` precedes a value.
    Arguments,
    #[default]
    Other,
}

#[derive(Default)]
struct Level {
    clause: Clause,
    /// Length of [`Scanner::shadowed`] at the opening bracket.
    shadowed: usize,
    is_recursive: bool,
    /// Name of the `WITH` query in these brackets, which hides a table only after them.
    defines: Option<String>,
}

struct Scanner<'a> {
    words: Words<'a>,
    level: Level,
    outer: Vec<Level>,
    /// Names of the visible `WITH` queries.
    shadowed: Vec<String>,
    found: Vec<Name>,
}

/// Returns the names in their order.
pub(super) fn without_schema(sql: &str) -> Result<Vec<Name>, Error> {
    let mut scanner = Scanner {
        words: Words::new(sql)?,
        level: Level::default(),
        outer: Vec::new(),
        shadowed: Vec::new(),
        found: Vec::new(),
    };
    scanner.head()?;
    while let Some(token) = scanner.words.next() {
        scanner.step(&token);
        let value = scanner.found.len() + scanner.shadowed.len();
        if value > NAMES_MAX {
            return Err(Error::TooComplex {
                what: "a count of names without a schema of",
                value,
                limit: NAMES_MAX,
            });
        }
    }
    Ok(scanner.found)
}

impl Scanner<'_> {
    fn head(&mut self) -> Result<(), Error> {
        if self.words.follows("TRUNCATE") {
            self.level.clause = Clause::Tables;
        } else if self.words.follows("CREATE INDEX") {
            self.words.text_until(&["ON"])?;
        }
        self.skip(&["CREATE OR REPLACE", "CREATE"]);
        let head = HEADS.iter().find(|(head, _)| self.words.skip_over(head));
        if let Some((_, object)) = head {
            self.skip(&["IF NOT EXISTS", "IF EXISTS"]);
            self.skip(&["ONLY"]);
            let name = self.name(*object);
            self.found.extend(name);
            while *object == Object::Index && self.words.skip_over(",") {
                let name = self.name(Object::Index);
                self.found.extend(name);
            }
        }
        Ok(())
    }

    fn step(&mut self, token: &Token) {
        match token {
            Token::LParen | Token::LBracket => self.open(Clause::Other),
            Token::RParen | Token::RBracket => {
                let outer = self.outer.pop().unwrap_or_default();
                let inner = std::mem::replace(&mut self.level, outer);
                self.shadowed.truncate(inner.shadowed);
                self.shadowed.extend(inner.defines);
            }
            Token::Comma if self.level.clause == Clause::Tables => self.table(),
            Token::Comma if self.level.clause == Clause::With => self.with_query(),
            Token::Period => drop(self.words.name()),
            Token::Word(word) if word.quote_style.is_none() => {
                self.keyword(&word.value.to_ascii_uppercase());
            }
            _ => {}
        }
    }

    fn keyword(&mut self, word: &str) {
        match word {
            "IS" => drop(self.skip(&["DISTINCT FROM", "NOT DISTINCT FROM"])),
            "AS" => drop(self.skip(&["FROM", "JOIN", "INTO"])),
            "EXTRACT" | "SUBSTRING" | "SUBSTR" | "TRIM" | "OVERLAY" if self.skip(&["("]) => {
                self.open(Clause::Arguments);
            }
            "FROM" | "JOIN" if self.level.clause != Clause::Arguments => {
                self.level.clause = Clause::Tables;
                self.table();
            }
            "INTO" if !self.skip(&["TEMP", "TEMPORARY"]) => {
                self.skip(&["TABLE"]);
                let name = self.name(Object::New);
                self.found.extend(name);
            }
            "WITH" => {
                self.level.is_recursive = self.skip(&["RECURSIVE"]);
                self.with_query();
            }
            "SELECT" => self.level.clause = Clause::Other,
            "WINDOW" if self.words.follows_after_one("AS (") => self.level.clause = Clause::Other,
            "VALUES" if self.words.follows("(") => self.level.clause = Clause::Other,
            "GROUP" | "ORDER" | "PARTITION" if self.words.follows("BY") => {
                self.level.clause = Clause::Other;
            }
            // These end the query of an INSERT.
            "DO" if !self.words.follows("UPDATE") => {}
            "DO" | "RETURNING" if self.outer.is_empty() => {
                self.level.clause = Clause::Other;
                self.shadowed.clear();
            }
            _ => {}
        }
    }

    /// Reads the start of an item of `FROM`.
    fn table(&mut self) {
        self.skip(&["LATERAL", "ONLY"]);
        while self.skip(&["("]) {
            self.open(Clause::Tables);
        }
        // The first argument of these functions is a table.
        if self.skip(&["HOP (", "SESSION ("]) {
            self.open(Clause::Other);
        }
        let is_topic = self.skip(&["LATEST ("]);
        if is_topic {
            self.open(Clause::Other);
        }
        if !self.words.follows("VALUES (")
            && let Some(name) = self.name(Object::Table)
            && !self.words.follows("(")
            && (is_topic || !self.shadowed.contains(&name.text))
        {
            self.found.push(name);
        }
    }

    /// Reads `name [(columns)] AS (`, if it follows.
    fn with_query(&mut self) {
        let Ok(name) = self.words.name() else { return };
        if self.words.follows("(") && self.words.list(Words::name).is_err() {
            return;
        }
        if self.skip(&["AS (", "AS MATERIALIZED (", "AS NOT MATERIALIZED ("]) {
            self.level.clause = Clause::With;
            if self.level.is_recursive {
                self.shadowed.push(name.clone());
            }
            self.open(Clause::Other);
            self.level.defines = Some(name);
        }
    }

    /// Reads a name, and returns it unless it is a schema.
    fn name(&mut self, object: Object) -> Option<Name> {
        if self.words.follows("SELECT") || self.words.follows("WITH") {
            return None;
        }
        let start = self.words.offset();
        let text = self.words.value().ok()?;
        (!self.words.follows(".")).then(|| Name {
            text,
            object,
            bytes: start..self.words.offset(),
        })
    }

    fn open(&mut self, clause: Clause) {
        let inner = Level {
            clause,
            shadowed: self.shadowed.len(),
            ..Level::default()
        };
        self.outer.push(std::mem::replace(&mut self.level, inner));
    }

    /// Skips the first of these phrases that follows, and returns whether there was one.
    fn skip(&mut self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.words.skip_over(phrase))
    }
}

//! `RETURNING`. The records that the statement has made become the table `"name$excluded"`, and a
//! query over it gives the rows as later statements read them.

use super::command::{Command, Insert, Write};
use super::modify::Modify;
use super::records;
use super::words::{Words, quoted};
use crate::Error;
use crate::both::uncommitted::EXCLUDED_SUFFIX;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_schema::SchemaLookup;
use millstream_schema::layout::{KEY, OFFSET, PARTITION};
use millstream_sql_dialect::unsupported;

/// `INSERT`, `UPDATE` or `DELETE` with `RETURNING`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Returning {
    pub write: Write,
    /// Text of `write`.
    pub(crate) statement: String,
    /// Name and alias of the table.
    target: Modify,
    /// `None` stands for `*`.
    items: Vec<Option<String>>,
}

impl Returning {
    /// Returns `None` for other statements, and leaves `words` at their start.
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Option<Self>, Error> {
        if !["INSERT INTO", "UPDATE", "DELETE FROM"]
            .iter()
            .any(|verb| words.follows(verb))
        {
            return Ok(None);
        }
        let statement = words.text_until(&["RETURNING", "AS RETURNING", ". RETURNING"])?;
        let mut items = Vec::new();
        while words.skip_over(if items.is_empty() { "RETURNING" } else { "," }) {
            items.push(item(words.text_until(&[","])?)?);
        }
        let end = words.end();
        words.rewind();
        if items.is_empty() {
            return Ok(None);
        }
        end?;
        let Command::Write(write) = Command::parse(statement)? else {
            return Ok(None);
        };
        let target = match &write {
            Write::Modify(modify) => modify.clone(),
            _ => words
                .require("INSERT INTO")
                .and_then(|()| Modify::insert_target(words))?,
        };
        Ok(Some(Self {
            write,
            statement: statement.to_owned(),
            target,
            items,
        }))
    }

    /// Returns the query for the rows. It must not see the changes of the statement in the table.
    ///
    /// # Errors
    /// The schema of the table is not usable.
    pub fn query(&self, schemas: &dyn SchemaLookup) -> Result<String, Error> {
        let Modify {
            table,
            source,
            qualifier,
            ..
        } = &self.target;
        let whole = Insert {
            topic: table.clone(),
            columns: Vec::new(),
            query: String::new(),
        };
        let fields = records::target_columns(&whole, schemas)?;
        let all = Vec::from_iter(fields.iter().map(|field| quoted(field.name()))).join(", ");
        let items = self
            .items
            .iter()
            .map(|item| item.as_deref().unwrap_or(&all));
        // A line break ends a comment.
        let items = Vec::from_iter(items).join("\n, ");
        let written = quoted(&format!("{table}{EXCLUDED_SUFFIX}"));
        let rows = match &self.write {
            Write::Modify(delete) if delete.assignments.is_empty() => {
                format!("{source} WHERE {KEY} IN (SELECT {KEY} FROM {written})")
            }
            _ => format!("{written} AS {qualifier}"),
        };
        Ok(format!(
            "SELECT {items}\n FROM {rows} ORDER BY {qualifier}.{PARTITION}, {qualifier}.{OFFSET}"
        ))
    }
}

fn item(text: &str) -> Result<Option<String>, Error> {
    let tokens = Vec::from_iter(Words::new(text)?);
    let is_offset = |token: &Token| matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case(OFFSET));
    if tokens.iter().any(is_offset) {
        let instead = "a row gets its offset at COMMIT; read it with a query afterwards";
        return Err(unsupported("RETURNING _offset", instead));
    }
    let is_wildcard = matches!(
        tokens[..],
        [Token::Mul] | [Token::Word(_), Token::Period, Token::Mul]
    );
    Ok((!is_wildcard).then(|| text.to_owned()))
}

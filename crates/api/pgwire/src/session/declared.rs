//! Cursors of `DECLARE`, `FETCH` and `MOVE`. Each is a running query, so it only moves forward.

use super::cursor::Cursor;
use super::{Response, Session};
use crate::error::{Error, code};
use crate::message::Formats;
use millstream_sql::{Parameter, Words};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::CommandComplete;

pub(super) struct Declare {
    name: String,
    is_held: bool,
    pub(super) query: String,
}

pub(super) struct Declared {
    pub(super) cursor: Cursor,
    /// Set if the cursor outlives its transaction.
    pub(super) is_held: bool,
}

#[derive(Clone)]
pub(super) struct Fetch {
    pub(super) name: String,
    count: u64,
    /// Set for `MOVE`, which skips the rows.
    pub(super) is_move: bool,
}

impl Declare {
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Self, Error> {
        let name = words.name()?;
        while ["INSENSITIVE", "ASENSITIVE", "NO SCROLL"]
            .iter()
            .any(|phrase| words.skip_over(phrase))
        {}
        if words.follows("SCROLL") {
            return Err(only_forward());
        }
        words.require("CURSOR")?;
        let is_held = !words.skip_over("WITHOUT HOLD") && words.skip_over("WITH HOLD");
        words.require("FOR")?;
        Ok(Self {
            name,
            is_held,
            query: words.query()?,
        })
    }
}

impl Fetch {
    pub(super) fn parse(words: &mut Words<'_>, is_move: bool) -> Result<Self, Error> {
        if ["PRIOR", "FIRST", "LAST", "ABSOLUTE", "RELATIVE", "BACKWARD"]
            .iter()
            .any(|word| words.follows(word))
        {
            return Err(only_forward());
        }
        let skip_preposition =
            |words: &mut Words<'_>| words.skip_over("FROM") || words.skip_over("IN");
        if !words.skip_over("NEXT") {
            words.skip_over("FORWARD");
        }
        skip_preposition(words);
        let first = words.value()?;
        if words.end().is_ok() {
            return Ok(Self {
                name: first,
                count: 1,
                is_move,
            });
        }
        let count = match first.as_str() {
            "all" => u64::MAX,
            digits => digits
                .parse()
                .ok()
                .filter(|count| *count > 0)
                .ok_or_else(only_forward)?,
        };
        skip_preposition(words);
        Ok(Self {
            name: words.name()?,
            count,
            is_move,
        })
    }
}

impl Session<'_> {
    pub(super) async fn declare(
        &mut self,
        declare: &Declare,
        parameters: Vec<Parameter>,
    ) -> Result<Response, Error> {
        let Declare {
            name,
            is_held,
            query,
        } = declare;
        let cursor = self.open(query, parameters).await?;
        self.cursors.insert(
            name.clone(),
            Declared {
                cursor,
                is_held: *is_held,
            },
            query.len(),
        )?;
        Ok(Response::Done("DECLARE CURSOR".to_owned()))
    }

    pub(super) async fn fetch(
        &mut self,
        fetch: &mut Fetch,
        formats: &Formats,
        rows_max: u64,
    ) -> Result<(), Error> {
        let cursor = &mut self.cursors.get(&fetch.name)?.cursor;
        if fetch.is_move {
            let count = cursor
                .skip(self.writer, std::mem::take(&mut fetch.count))
                .await?;
            return self
                .writer
                .send(&CommandComplete::new(format!("MOVE {count}")));
        }
        let count = cursor
            .send(self.writer, formats, fetch.count.min(rows_max))
            .await?;
        fetch.count -= count;
        if count == rows_max {
            return self.writer.send(&PortalSuspended::new());
        }
        self.writer
            .send(&CommandComplete::new(format!("FETCH {count}")))
    }
}

fn only_forward() -> Error {
    Error::new(
        code::NOT_SUPPORTED,
        "a cursor only moves forward; use NEXT, ALL or a positive count, or declare it again",
    )
}

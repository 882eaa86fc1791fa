//! The change stream of one database, and the stored position in it.
//!
//! The server holds a request until it has an event, and only then tells how far it has read. An
//! idle stream lets it wait for seconds. A *mark* is a time that the reader waits for, after a
//! chunk or for a barrier. If the stream has not passed it, the stream is opened again as a
//! *hurried* one with short waits, until the marks end.

use crate::oplog::{self, Entry, Time};
use crate::server::{Server, error_code};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use millstream_connect::OperatorError;
use millstream_connector_database::source::Scope;
use millstream_runtime::Lease;
use mongodb::bson::{RawArrayBuf, RawDocument, RawDocumentBuf, rawdoc};
use mongodb::error::Error;
use mongodb::raw_batch_cursor::RawBatch;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::time::Duration;

pub(crate) const ACTION: &str = "read the change stream";

const IDLE_WAIT: Duration = Duration::from_secs(5);
const HURRIED_WAIT: Duration = Duration::from_millis(10);
/// Time after a mark in which the next one is likely.
const HURRIED_TIME: Duration = Duration::from_millis(500);
/// Time without an answer after which the stream looks for a new primary. It is no error, because
/// the server gives none while it skips the writes to other collections.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const EVENTS_PER_ANSWER_MAX: i32 = 4096;

/// `CappedPositionLost` and `ChangeStreamHistoryLost`.
const OVERWRITTEN: [i32; 2] = [136, 286];
/// `ChangeStreamFatalError` and `BSONObjectTooLarge`.
const FATAL: [i32; 2] = [280, 10334];

/// A point between two events. Stored: never rename a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    token: Token,
    /// See [`crate::oplog`].
    pub witness: Entry,
    /// Hash of the database and the filter of collections, on which the next event depends.
    selection: [u8; 4],
}

/// A resume token, whose order is that of the events. The stream is opened at its time and skips
/// the events up to it, because the server finds a token only with the filter that produced it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Token(Time, String);

impl Token {
    /// Returns the point after all events of a time.
    const fn after(time: Time) -> Self {
        Self(Time(time.0, time.1 + 1), String::new())
    }

    /// Parses hexadecimal digits that start with the type and the bytes of a timestamp.
    fn parse(token: &RawDocument) -> Option<Self> {
        let digits = token.get_str("_data").ok()?.strip_prefix("82")?;
        let number = |at: usize| u32::from_str_radix(digits.get(at..at + 8)?, 16).ok();
        let rest = digits.get(16..)?.to_owned();
        Some(Self(Time(number(0)?, number(8)?), rest))
    }
}

pub(crate) struct Stream {
    /// The point after the last event that was taken.
    pub position: Position,
    /// Condition for the name of a selected collection.
    filter: RawDocumentBuf,
    /// `None` until the next request opens one.
    cursor: Option<Cursor>,
    /// The rest of the last answer, and its memory.
    events: VecDeque<(Token, RawDocumentBuf)>,
    lease: Option<Lease>,
    /// Time up to which an empty answer has shown that no event remains.
    drained: Time,
    hurried_until: Duration,
}

struct Cursor {
    /// The lock only makes the session `Sync`.
    answers: Mutex<BoxStream<'static, Result<RawBatch, Error>>>,
    is_hurried: bool,
    /// See [`Entry::term`]. After an election the cursor's server can lag, or be cut off.
    term: i64,
    request: Option<Request>,
}

/// A request that waits for its answer.
#[derive(Clone, Copy)]
struct Request {
    /// Time of the witness when the request was sent. The answer says nothing about later writes.
    known: Time,
    silent_since: Duration,
}

impl Stream {
    /// Continues at a stored position, or starts at the present end. Returns also whether the next
    /// event is the one that an earlier session has seen at that position.
    pub async fn open(
        server: &Server,
        scope: &Scope,
        stored: Option<Position>,
    ) -> Result<(Self, bool), OperatorError> {
        let filter = filter(scope);
        let digest =
            Sha256::digest([filter.as_bytes(), server.database.name().as_bytes()].concat());
        let selection: [u8; 4] = std::array::from_fn(|at| digest[at]);
        let mut position = if let Some(stored) = stored {
            stored.witness.confirm(server).await?;
            stored
        } else {
            let written = Entry::last_written(server).await?;
            let witness = Entry::newest(server, written.time).await?;
            Position {
                token: Token::after(witness.time),
                witness,
                selection,
            }
        };
        let is_same = std::mem::replace(&mut position.selection, selection) == selection;
        let stream = Self {
            position,
            filter,
            cursor: None,
            events: VecDeque::new(),
            lease: None,
            drained: Time::default(),
            hurried_until: Duration::ZERO,
        };
        Ok((stream, is_same))
    }

    /// Moves the witness past all that was read, and past `seen`. Returns its time.
    pub async fn renew_witness(
        &mut self,
        server: &Server,
        seen: Time,
    ) -> Result<Time, OperatorError> {
        let witness = self.position.witness;
        let newest = Entry::newest(server, seen.max(witness.time)).await?;
        // The driver connects again by itself, possibly to a server that was restored.
        if newest != witness {
            witness.confirm(server).await?;
            self.position.witness = newest;
        }
        Ok(newest.time)
    }

    /// Returns whether all events up to a time were taken.
    pub fn has_passed(&self, time: Time) -> bool {
        let next = (self.events.front()).map_or(&self.position.token, |(token, _)| token);
        time < next.0 || time <= self.drained
    }

    /// Takes the next event that has arrived, and moves the position past it.
    pub fn take(&mut self) -> Option<RawDocumentBuf> {
        let (token, event) = self.events.pop_front()?;
        self.position.token = token;
        // The server closes the stream after the drop of its database.
        if matches!(event.get_str("operationType"), Ok("invalidate")) {
            self.position.token = Token::after(self.position.token.0);
            self.cursor = None;
        }
        Some(event)
    }

    /// Waits for an answer, after all events were taken. Returns whether events have arrived.
    pub async fn receive(
        &mut self,
        server: &Server,
        wait: Duration,
        has_mark: bool,
    ) -> Result<bool, OperatorError> {
        self.lease = None;
        let clock = &server.runtime.clock;
        let now = clock.elapsed();
        if has_mark {
            self.hurried_until = now + HURRIED_TIME;
        }
        let known = self.position.witness.time;
        let cursor = self.cursor(server, now < self.hurried_until);
        let request = *cursor.request.get_or_insert(Request {
            known,
            silent_since: now,
        });
        let answer = tokio::select! {
            biased;
            answer = cursor.answers.get_mut().next() => Some(answer),
            () = clock.sleep(wait), if !wait.is_zero() => None,
            () = std::future::ready(()), if wait.is_zero() => None,
        };
        match answer {
            Some(Some(Ok(answer))) => {
                cursor.request = None;
                self.accept(server, &answer, request.known).await?;
            }
            Some(Some(Err(error))) => return Err(self.error(server, &error)),
            Some(None) => return Err(server.unexpected("the end of the change stream")),
            None if now > request.silent_since + SILENCE_MAX => {
                cursor.request = Some(Request {
                    silent_since: now,
                    ..request
                });
                self.renew_witness(server, known).await?;
            }
            None => {}
        }
        Ok(!self.events.is_empty())
    }

    /// Returns the cursor, which is replaced if it does not fit.
    fn cursor(&mut self, server: &Server, is_hurried: bool) -> &mut Cursor {
        let Position { token, witness, .. } = &self.position;
        // To cancel a request costs its connection, so a short one is awaited.
        let fits = |cursor: &Cursor| {
            let is_short = cursor.is_hurried && cursor.request.is_some();
            cursor.term == witness.term && (cursor.is_hurried == is_hurried || is_short)
        };
        self.cursor.take_if(|cursor| !fits(cursor));
        self.cursor.get_or_insert_with(|| {
            let database = server.database.clone();
            let command = command(&self.filter, token.0, witness.time);
            let opening = async move {
                let call = database.run_raw_cursor_command(command);
                let call = call.batch_size(EVENTS_PER_ANSWER_MAX.unsigned_abs());
                let wait = if is_hurried { HURRIED_WAIT } else { IDLE_WAIT };
                call.max_time(wait).batch().await
            };
            Cursor {
                answers: Mutex::new(stream::once(opening).try_flatten().boxed()),
                is_hurried,
                term: witness.term,
                request: None,
            }
        })
    }

    async fn accept(
        &mut self,
        server: &Server,
        answer: &RawBatch,
        known: Time,
    ) -> Result<(), OperatorError> {
        let token = |parent: &RawDocument, field: &str| {
            let token = parent.get_document(field).ok().and_then(Token::parse);
            token.ok_or_else(|| server.unexpected("a resume token of an unknown form"))
        };
        self.lease = server.lease(answer).await?;
        let events = server.documents(answer)?;
        if events.is_empty() {
            let body = answer.as_raw_document();
            let end = token(
                body.get_document("cursor").unwrap_or(body),
                "postBatchResumeToken",
            )?;
            self.drained = self.drained.max(end.0.min(known));
            if end.0 > self.position.token.0 {
                if end.0 > self.position.witness.time {
                    self.renew_witness(server, known).await?;
                }
                self.position.token = end;
            }
            return Ok(());
        }
        for event in events {
            let token = token(event, "_id")?;
            if token > self.position.token {
                self.events.push_back((token, event.to_owned()));
            }
        }
        // The document of an update can be newer than its event.
        if let Some(last) = self.events.back().map(|(token, _)| token.0) {
            self.renew_witness(server, last).await?;
        }
        Ok(())
    }

    fn error(&self, server: &Server, error: &Error) -> OperatorError {
        match error_code(error) {
            Some(code) if OVERWRITTEN.contains(&code) => {
                oplog::overwritten(server, self.position.token.0)
            }
            Some(code) if FATAL.contains(&code) => {
                server.lost(&server.error(ACTION, error).message)
            }
            _ => server.error(ACTION, error),
        }
    }
}

/// Returns the condition for the name of a selected collection.
pub(crate) fn filter(scope: &Scope) -> RawDocumentBuf {
    if scope.wildcards.is_empty() {
        let names = scope.names.iter().map(|it| it.name.as_str());
        return rawdoc! { "$in": RawArrayBuf::from_iter(names) };
    }
    let excluded = scope
        .excluded_tables
        .iter()
        .filter(|it| !scope.contains(it));
    let names = excluded.map(|it| it.name.as_str());
    rawdoc! { "$exists": true, "$nin": RawArrayBuf::from_iter(names) }
}

/// Returns the command that opens the stream at `start`, on a server that has all up to `seen`.
pub(crate) fn command(filter: &RawDocumentBuf, start: Time, seen: Time) -> RawDocumentBuf {
    let selected = rawdoc! { "$or": [
        { "ns.coll": filter.clone() },
        { "to.coll": filter.clone() },
        { "operationType": "invalidate" },
    ] };
    // An event above 16 MiB ends the stream, so it must not have a value twice.
    let is_delete = rawdoc! { "$eq": ["$operationType", "delete"] };
    let fields = rawdoc! {
        "operationType": 1,
        "wallTime": 1,
        "ns": 1,
        "to": 1,
        "fullDocument": 1,
        "removed": "$updateDescription.removedFields",
        "set": { "$map": { "input": { "$objectToArray": "$updateDescription.updatedFields" }, "in": "$$this.k" } },
        "documentKey": { "$cond": [is_delete, "$documentKey", "$$REMOVE"] },
    };
    let source = rawdoc! {
        "startAtOperationTime": start.timestamp(),
        "fullDocument": "updateLookup",
    };
    rawdoc! {
        "aggregate": 1,
        "pipeline": [{ "$changeStream": source }, { "$match": selected }, { "$project": fields }],
        "cursor": { "batchSize": EVENTS_PER_ANSWER_MAX },
        "readConcern": oplog::majority(seen),
    }
}

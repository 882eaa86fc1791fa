//! Answers the request of a page: checks its rights, and finds its snapshot or its changes.

use crate::body::{Body, net_changes};
use crate::budget::Budget;
use crate::change::Change;
use crate::claims::{Grant, grant};
use crate::error::Error;
use crate::log::Read;
use crate::quota::{Admitted, Connection, Quota};
use crate::request::{Position, Request};
use crate::shape::Shape;
use crate::tail::{Lookup, Shared, Tail};
use crate::tails::Tails;
use futures::TryStreamExt;
use millstream_runtime::{Deadline, Runtime};
use millstream_sasl::jwt::{self, Claims, Verifier};
use millstream_sql::{Audience, Engine};
use millstream_task::Topics;
use millstream_telemetry::{Metrics, catalogue};
use millstream_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Time after which a poll is answered without a change.
const POLL_TIME: Duration = Duration::from_secs(20);
/// Time limit of a request. Clients give up after 45 s.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(35);
/// Number of snapshots and reads of the log at once, and the longest wait for a turn.
const READS_MAX: usize = 8;
const READ_WAIT_MAX: Duration = Duration::from_secs(10);

/// Services and settings of the listener.
pub struct Config {
    /// Waiting polls end when its tasks are stopped.
    pub runtime: Runtime,
    pub metrics: Metrics,
    pub engine: Arc<Engine>,
    pub topics: Arc<dyn Topics>,
    /// Returns an id that changes at the latest when all nodes have restarted. It is a part of each
    /// handle, because nodes that start on copies of their data folders give the offsets and epochs
    /// of lost records to new ones, and keep no trace of that.
    pub incarnation: Box<dyn Fn() -> Option<u128> + Send + Sync>,
    /// Validates the tokens of pages. Without it, only public views are served.
    pub verifier: Option<Arc<dyn Verifier>>,
    /// Origins whose pages may read the answers, or `*`.
    pub origins: Vec<String>,
    /// The limit that the server has for its connections.
    pub connections_max: usize,
}

pub(crate) struct Service {
    pub(crate) config: Config,
    tails: Tails,
    quota: Arc<Quota>,
    answers: Arc<Budget>,
    reads: Semaphore,
}

pub(crate) struct Answer {
    pub(crate) shape: Arc<Shape>,
    /// The messages and the position after them; `None` if the page must fetch a new snapshot.
    pub(crate) rows: Option<(Body, Position)>,
}

/// The result of one attempt at an answer.
enum Step {
    Rows(Body, Position),
    MustRefetch,
    /// The page has no changes before this position, and the next attempt starts there.
    Continue(Position),
}

/// The claims of a request, or the refusal for a view that needs them.
type Token = Result<Claims, Error>;

impl Service {
    /// Divides an eighth of the node's memory among connections, tails and answers.
    pub(crate) fn new(config: Config) -> Self {
        let Config {
            runtime, metrics, ..
        } = &config;
        let budget = |what, parts: usize| {
            let gauge = metrics.gauge(&catalogue::LIVE_MEMORY, &[]);
            Budget::new(
                what,
                runtime.memory.size().0 / parts,
                &runtime.memory,
                gauge,
            )
        };
        let connections = budget("memory for connections of web pages", 16);
        let shared = Shared {
            clock: runtime.clock.clone(),
            memory: budget("memory for changes of live views", 32),
            running: Default::default(),
            polls: metrics.gauge(&catalogue::LIVE_POLLS, &[]),
            wakeups: metrics.counter(&catalogue::LIVE_WAKEUPS, &[]),
        };
        Self {
            tails: Tails {
                runtime: runtime.clone(),
                engine: config.engine.clone(),
                topics: config.topics.clone(),
                shared: Arc::new(shared),
                starts: Default::default(),
            },
            quota: Quota::new(
                config.connections_max,
                config.verifier.is_some(),
                connections,
            ),
            answers: budget("memory for answers to web pages", 32),
            reads: Semaphore::new(READS_MAX),
            config,
        }
    }

    /// The caller keeps the [`Admitted`] until it has sent the answer.
    pub(crate) async fn serve(
        &self,
        request: &Request,
        bearer: Option<&str>,
        connection: Arc<dyn Connection>,
    ) -> Result<(Answer, Admitted), Error> {
        let runtime = &self.config.runtime;
        let token = self.verify(bearer);
        self.authorize(request, &token)?;
        let user = self.claims(&token).ok().map(|claims| claims.user.clone());
        let admitted = self.quota.admit(user, connection)?;
        let shutdown = runtime.tasks.shutdown();
        let answer = tokio::select! {
            biased;
            answer = self.answer(request, &token) => answer,
            () = shutdown.requested() => Err(Error::unavailable("the node stops")),
            () = runtime.clock.sleep(REQUEST_TIME_MAX) => {
                Err(Error::unavailable("its index or its topic takes too long to read"))
            }
        };
        Ok((answer?, admitted))
    }

    async fn answer(&self, request: &Request, token: &Token) -> Result<Answer, Error> {
        let wait = if request.is_live {
            POLL_TIME
        } else {
            Duration::ZERO
        };
        let wait_end = Deadline::at_elapsed(self.config.runtime.clock.elapsed() + wait);
        let handle = request.handle.as_deref().unwrap_or_default();
        let mut position = request.position;
        loop {
            let (audience, grant) = self.authorize(request, token)?;
            let tail = self.tails.get(&request.view).await?;
            let view = &tail.log.view;
            if audience.as_ref() != Some(&view.audience) {
                continue;
            }
            let incarnation = (self.config.incarnation)();
            let shape = Arc::new(Shape::new(view.clone(), incarnation, request, &grant)?);
            let mut deadline = wait_end;
            if view.audience != Audience::Public {
                deadline.wall = Some(TimestampMs(self.claims(token)?.expires_ms));
            }
            let step = match position {
                None => self.snapshot(&shape).await?,
                Some(_) if !shape.has_handle(handle) => Step::MustRefetch,
                Some(from) => self.changes(&tail, &shape, from, deadline).await?,
            };
            let rows = match step {
                Step::Rows(body, end) => Some((body.finish(), end)),
                Step::MustRefetch => None,
                Step::Continue(next) => {
                    position = Some(next);
                    continue;
                }
            };
            // A node that is cut off would miss both new rows and the end of `live`.
            if let Some(warning) = self.config.topics.staleness_warning() {
                return Err(Error::unavailable(warning));
            }
            let has_expired = deadline.wall.is_some() && self.claims(token).is_err();
            if view.is_current() && !has_expired {
                return Ok(Answer { shape, rows });
            }
        }
    }

    fn verify(&self, bearer: Option<&str>) -> Token {
        let refusal = |reason: &str| Error::NoToken {
            reason: reason.to_owned(),
        };
        let bearer = bearer.ok_or_else(|| refusal("the request has none"))?;
        let verifier = self.config.verifier.as_ref();
        let verifier =
            verifier.ok_or_else(|| refusal("the node lacks the option live.jwks.url"))?;
        let claims = verifier.verify(bearer);
        claims.map_err(|error| refusal(&error.to_string()))
    }

    /// Returns the claims unless the token has expired by now.
    fn claims<'a>(&self, token: &'a Token) -> Result<&'a Claims, Error> {
        let claims = token.as_ref().map_err(Error::clone)?;
        if claims.expires_ms <= self.config.runtime.clock.now().0 {
            let reason = jwt::Error::Expired.to_string();
            return Err(Error::NoToken { reason });
        }
        Ok(claims)
    }

    fn authorize(
        &self,
        request: &Request,
        token: &Token,
    ) -> Result<(Option<Audience>, Grant), Error> {
        let audience = self.config.engine.live_audience(&request.view);
        let claims = self.claims(token).map(|claims| &claims.all);
        grant(audience.as_ref(), claims).map(|grant| (audience, grant))
    }

    async fn snapshot(&self, shape: &Arc<Shape>) -> Result<Step, Error> {
        let _turn = self.turn().await?;
        let body = Body::new(self.answers.reserve());
        let read = read_snapshot(shape.clone(), body);
        let read = self.config.runtime.compute.run(read);
        read.await.map_err(Error::unavailable)?
    }

    async fn changes(
        &self,
        tail: &Tail,
        shape: &Shape,
        from: Position,
        deadline: Deadline,
    ) -> Result<Step, Error> {
        if from.epoch < tail.epoch {
            return self.enter_epoch(tail, from).await;
        }
        let may_wait = deadline.remaining(&*self.config.runtime.clock) != Some(Duration::ZERO);
        match tail.lookup(from, &shape.filter, may_wait) {
            Lookup::Changes(changes, end) => self.rows(shape, &changes, end),
            Lookup::Wait(wait) => Ok(Step::Continue(wait.finish(deadline).await)),
            Lookup::Log => self.older_changes(tail, shape, from).await,
            Lookup::Gone => Ok(Step::MustRefetch),
            Lookup::Closed => Ok(Step::Continue(from)),
        }
    }

    /// Moves a position to the epoch of the tail, unless the page has records that the log has lost.
    async fn enter_epoch(&self, tail: &Tail, from: Position) -> Result<Step, Error> {
        let partition = tail.log.view.partition;
        match self.config.topics.epoch_end(partition, from.epoch).await? {
            Some(end) if end < from.offset => Ok(Step::MustRefetch),
            Some(_) => Ok(Step::Continue(tail.at(from.offset))),
            None => Err(Error::unavailable("its topic is getting a new leader")),
        }
    }

    async fn older_changes(
        &self,
        tail: &Tail,
        shape: &Shape,
        from: Position,
    ) -> Result<Step, Error> {
        let _turn = self.turn().await?;
        // Another page can have found meanwhile that the read is in vain.
        if !matches!(tail.lookup(from, &shape.filter, false), Lookup::Log) {
            return Ok(Step::Continue(from));
        }
        let read = tail
            .log
            .read(from, shape.filter.clone(), self.answers.reserve());
        match read.await? {
            Read::Changes { changes, end, .. } if changes.is_empty() => {
                Ok(Step::Continue(tail.at(end)))
            }
            Read::Changes {
                changes,
                end,
                memory,
            } => {
                drop(memory);
                self.rows(shape, &changes, tail.at(end))
            }
            Read::Gone => {
                tail.refuse_up_to(from.offset);
                Ok(Step::MustRefetch)
            }
            Read::Elected => {
                tail.close();
                Ok(Step::Continue(from))
            }
        }
    }

    fn rows(&self, shape: &Shape, changes: &[Arc<Change>], end: Position) -> Result<Step, Error> {
        let mut body = Body::new(self.answers.reserve());
        let mut net = net_changes(changes).into_iter();
        match net.try_for_each(|change| body.push(change, &shape.columns)) {
            Ok(()) => Ok(Step::Rows(body, end)),
            Err(Error::TooLarge { .. }) => Ok(Step::MustRefetch),
            Err(error) => Err(error),
        }
    }

    async fn turn(&self) -> Result<SemaphorePermit<'_>, Error> {
        tokio::select! {
            biased;
            Ok(turn) = self.reads.acquire() => Ok(turn),
            () = self.config.runtime.clock.sleep(READ_WAIT_MAX) => Err(Error::Busy { what: "snapshots at once" }),
        }
    }
}

async fn read_snapshot(shape: Arc<Shape>, mut body: Body) -> Result<Step, Error> {
    let mut snapshot = shape.view.snapshot(shape.filter.prefixes()).await?;
    while let Some(records) = snapshot.records.try_next().await? {
        for row in Change::all(&shape.view, &records, &shape.filter)? {
            body.push(&row, &shape.columns)?;
        }
    }
    let end = Position {
        epoch: snapshot.leader_epoch,
        offset: snapshot.end,
    };
    Ok(Step::Rows(body, end))
}

//! Runs one statement for a caller, whatever its protocol.

use super::access::{CallerAccess, Client};
use super::measured::Meter;
use super::queries::Queries;
use super::saved_views::QuorumViews;
use super::streams::{Created, Streams};
use super::writes::Writes;
use futures::future::BoxFuture;
use millstream_access::Caller;
use millstream_sql::{Command, Engine, Error, Outcome, Request, Rows, Session, drop_stream_name, drops_view};
use std::sync::Arc;

pub struct Statements {
    pub(super) engine: Arc<Engine>,
    pub(super) streams: Streams,
    pub(super) views: Arc<QuorumViews>,
    pub(super) writes: Arc<Writes>,
    pub(super) queries: Arc<Queries>,
    pub(super) meter: Meter,
}

impl Statements {
    pub(super) fn client(&self, caller: Caller) -> Client {
        let access = Arc::new(CallerAccess { caller: caller.clone(), host: self.streams.host.clone() });
        Client { caller, session: Session { engine: self.engine.clone(), access, views: self.views.clone() } }
    }

    /// Runs one statement. If it creates a stream and is not the last statement, it waits so that the next statement sees the stream's results.
    pub(super) fn run<'a>(
        &'a self,
        client: &'a Client,
        request: Request,
        is_last: bool,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            match Command::parse(&request.sql)? {
                Command::Query => self.rows(client, &request, &request.sql).await.map(Outcome::Rows),
                Command::Insert(insert) => self.insert(client, &request, &insert).await,
                Command::CreateTable(table) => self.create_table(client, &request, &table).await,
                Command::CreateView(view) => self.create_view(client, &view).await,
                Command::DropView { name, if_exists } => self.drop_view(client, &name, if_exists).await,
                Command::CreateStream => {
                    let created = self.deploy(client, &request.sql).await?;
                    if !is_last || created.is_view {
                        self.streams.wait_for_results(&created.name, created.generation).await?;
                    }
                    Ok(done(&stream_tag("CREATE", created.is_view), created.message()))
                }
                Command::DropStream => {
                    let (tag, (name, _)) =
                        (stream_tag("DROP", drops_view(&request.sql)?), drop_stream_name(&request.sql)?);
                    let message = self.streams.drop(client, &request.sql).await?;
                    client.caller.changed(&tag, &format!("stream:{name}"));
                    Ok(done(&tag, message))
                }
                Command::Cancel(id) => {
                    self.queries.cancel(&client.caller, id).map(|()| done("CANCEL", format!("query {id} cancelled")))
                }
            }
        })
    }

    /// Creates a stream or a materialized view.
    pub(super) async fn deploy(&self, client: &Client, sql: &str) -> Result<Created, Error> {
        let spec = client.session.create_stream_spec(sql).await?;
        let created = self.streams.create(client, sql, spec).await?;
        if !created.existed {
            client.caller.changed(&stream_tag("CREATE", created.is_view), &format!("stream:{}", created.name));
        }
        Ok(created)
    }

    /// Starts `query`, which is the statement of the request or its last part.
    pub(super) async fn rows(&self, client: &Client, request: &Request, query: &str) -> Result<Rows, Error> {
        let mut measured = self.meter.begin();
        let listed = self.queries.add(&client.caller, &request.sql, self.streams.clock.now());
        let planned =
            listed.unless_cancelled(client.session.query(Request { sql: query.to_owned(), ..request.clone() }));
        let query = planned.await.map_err(|error| measured.failed(error))?;
        measured.count(query.watch_stats());
        let rows = listed.rows(query);
        Ok(Rows { batches: measured.follow(rows.batches), ..rows })
    }
}

pub(super) fn done(tag: &str, message: String) -> Outcome {
    Outcome::Done { tag: tag.to_owned(), message, left_out: Vec::new() }
}

fn stream_tag(verb: &str, is_view: bool) -> String {
    format!("{verb} {}", if is_view { "MATERIALIZED VIEW" } else { "STREAM" })
}

//! `CREATE VIEW` and `DROP VIEW`. The metadata log stores the views, and ACLs cover their names
//! like those of topics.

use crate::Statements;
use crate::dispatch::done;
use crate::permissions::Client;
use millstream_access::{Right, Target};
use millstream_metadata::DeploymentRecord;
use millstream_metadata::deployments::{Delete, Put, SAVED_VIEW};
use millstream_quorum::Handle as Quorum;
use millstream_sql::objects::PlainViewSpec;
use millstream_sql::system_rows::ViewRow;
use millstream_sql::{
    CreateView, Error, Meaning, OnExisting, Outcome, PendingTables, SavedViews, has_same_tokens,
};
use millstream_task::Author;
use millstream_task::object::parse_spec;
use millstream_types::ErrorKind;
use serde_json::json;

const VIEWS_MAX: usize = 1_000;
const QUERY_BYTES_MAX: usize = 64 << 10;

pub(crate) struct QuorumViews(pub(crate) Quorum);

impl QuorumViews {
    pub(crate) fn rows(&self) -> impl Iterator<Item = ViewRow> {
        self.names().into_iter().filter_map(|name| {
            let query = self.query(&name)?;
            Some(ViewRow {
                sql: format!("CREATE VIEW \"{name}\" AS {query}"),
                name,
                query,
            })
        })
    }

    fn put(
        &self,
        CreateView { name, query, .. }: &CreateView,
        author: Option<Author>,
    ) -> Result<Put, Error> {
        let generation = self
            .0
            .image()
            .deployment(SAVED_VIEW, name)
            .map_or(1, |stored| stored.generation + 1);
        if query.len() > QUERY_BYTES_MAX {
            return Err(Error::TooComplex {
                what: "a size in bytes of",
                value: query.len(),
                limit: QUERY_BYTES_MAX,
            });
        }
        if generation == 1 && self.names().len() >= VIEWS_MAX {
            let message =
                format!("the cluster has {VIEWS_MAX} views, which is the limit; drop one first");
            return Err(Error::Service {
                kind: ErrorKind::Exhausted,
                message,
            });
        }
        let repeated = self
            .get(name)
            .filter(|(old, _)| has_same_tokens(old, query));
        let newest = Meaning::at_level(self.0.image().feature_level());
        let meaning = repeated.map_or(newest, |(_, meaning)| meaning);
        let query = query.clone();
        let record = DeploymentRecord {
            kind: SAVED_VIEW.to_owned(),
            name: name.clone(),
            generation,
            value: json!(PlainViewSpec {
                query,
                author,
                meaning
            })
            .into(),
        };
        Ok(Put(record))
    }
}

impl SavedViews for QuorumViews {
    fn names(&self) -> Vec<String> {
        let image = self.0.image();
        image
            .deployments()
            .iter()
            .filter(|(key, _)| key.kind == SAVED_VIEW)
            .map(|(key, _)| key.name.clone())
            .collect()
    }

    fn get(&self, name: &str) -> Option<(String, Meaning)> {
        let image = self.0.image();
        let stored = image.deployment(SAVED_VIEW, name)?;
        let spec: PlainViewSpec = parse_spec(&stored.value).ok()?;
        Some((spec.query, spec.meaning))
    }
}

impl Statements {
    pub(crate) async fn create_view(
        &self,
        client: &Client,
        view: &CreateView,
        pending: &PendingTables,
    ) -> Result<Outcome, Error> {
        const TAG: &str = "CREATE VIEW";
        let name = &view.name;
        crate::tables::check_new_name(client, name)?;
        client.session.check_view(view, pending).await?;
        let _guard = self.streams.ddl_lock.lock().await;
        if self.streams.topics.topic(name).is_some() {
            return Err(Error::AlreadyExists {
                reason: format!("a topic has the name {name:?}; give the view another name"),
            });
        }
        match self.views.query(name).map(|_| view.on_existing) {
            None => {}
            Some(OnExisting::Replace) => client.caller.require(Right::Delete(name))?,
            Some(OnExisting::Keep) => return Ok(done(TAG, format!("view {name} already exists"))),
            Some(OnExisting::Fail) => {
                return Err(Error::AlreadyExists {
                    reason: format!("view {name:?} already exists; use CREATE OR REPLACE VIEW"),
                });
            }
        }
        let put = self.views.put(view, client.caller.author())?;
        client
            .caller
            .command(TAG, Target::new("view", name), put)
            .await?;
        Ok(
            self.created(client, (TAG, &format!("view {name}")), |spec| {
                spec.copied_views()
                    .any(|(other, copy)| other == name && *copy != view.query)
            }),
        )
    }

    pub(crate) async fn drop_view(
        &self,
        client: &Client,
        name: &str,
        if_exists: bool,
    ) -> Result<Outcome, Error> {
        const TAG: &str = "DROP VIEW";
        client.caller.require(Right::Delete(name))?;
        let _guard = self.streams.ddl_lock.lock().await;
        if self.views.query(name).is_some() {
            let delete = Delete {
                kind: SAVED_VIEW.to_owned(),
                name: name.to_owned(),
            };
            client
                .caller
                .command(TAG, Target::new("view", name), delete)
                .await?;
        } else if self.streams.topics.topic(name).is_some() {
            let reason = format!(
                "{name:?} is not a plain view; use DROP MATERIALIZED VIEW, DROP TABLE or DROP TOPIC"
            );
            return Err(Error::Invalid { reason });
        } else if !if_exists {
            return Err(Error::UnknownTable {
                table: name.to_owned(),
                hint: "SHOW VIEWS lists the views".to_owned(),
            });
        }
        Ok(done(TAG, format!("view {name} dropped")))
    }
}

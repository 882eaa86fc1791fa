//! An engine that keeps what statements create, and plans it again as a start does.

use crate::harness::Harness;
use crate::streams::deployment;
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::{Claimant, Publish};
use millstream_schema::{SchemaType, value_subject};
use millstream_sql::{
    Access, Command, CreateTable, Error, Meaning, OnExisting, Purpose, Request, Right, SavedViews,
    Session, SqlFunction, SqlFunctions, StreamKind, SystemTable, table_schema,
};
use millstream_task::{
    CallSite, Deployment, Error as TaskError, FunctionReference, FunctionRunner, FunctionUse, Kind,
    OpenFunction, OperatorError, Outcome, StatefulPlan, Topics, Work,
};
use millstream_types::TimestampMs;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Plain views and SQL functions, for a caller who has all rights.
#[derive(Default)]
pub struct Saved {
    pub views: Mutex<BTreeMap<String, (String, Meaning)>>,
    pub functions: Mutex<BTreeMap<String, Value>>,
}

impl SavedViews for Saved {
    fn names(&self) -> Vec<String> {
        self.views.lock().keys().cloned().collect()
    }

    fn get(&self, name: &str) -> Option<(String, Meaning)> {
        self.views.lock().get(name).cloned()
    }
}

impl SqlFunctions for Saved {
    fn get(&self, name: &str) -> Option<SqlFunction> {
        let stored = self.functions.lock().get(name).cloned()?;
        Some(serde_json::from_value(stored).unwrap())
    }
}

impl Access for Saved {
    fn may(&self, _: Right, _: &str) -> bool {
        true
    }

    fn require(&self, _: Right, _: &str) -> Result<(), Error> {
        Ok(())
    }

    fn claimant(&self) -> Option<Claimant> {
        None
    }

    fn visible(&self, _: SystemTable, row: Map<String, Value>) -> Option<Map<String, Value>> {
        Some(row)
    }
}

/// Deployed functions that can be planned, but not called.
struct Guests;

#[async_trait]
impl FunctionRunner for Guests {
    fn component(&self, name: &str) -> Result<String, TaskError> {
        Ok(name.to_owned())
    }

    async fn open(
        &self,
        _: &FunctionReference,
        _: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, TaskError> {
        Ok(Arc::new(Self))
    }
}

#[async_trait]
impl OpenFunction for Guests {
    async fn call(&self, _: CallSite<'_>, _: &Columns) -> Result<Outcome, OperatorError> {
        panic!("planning has called a function")
    }

    fn call_blocking(
        &self,
        _: CallSite<'_>,
        _: &Columns,
        _: &dyn Fn() -> bool,
    ) -> Result<Outcome, OperatorError> {
        panic!("planning has called a function")
    }
}

pub struct Catalog {
    pub harness: Harness,
    deployments: watch::Sender<Vec<Deployment>>,
    meaning: Meaning,
    time_zone: Option<String>,
    pub saved: Arc<Saved>,
    pub session: Session,
    pub kind: StreamKind,
}

impl Catalog {
    /// Its statements have this version of meaning.
    pub fn new(meaning: Meaning) -> Self {
        let harness = Harness::new();
        let saved = Arc::new(Saved::default());
        let (deployments, receiver) = watch::channel(Vec::new());
        let engine = harness.engine.clone();
        engine.watch_views(receiver);
        engine.use_functions(saved.clone(), Arc::new(Guests));
        let session = Session {
            engine: engine.clone(),
            access: saved.clone(),
            views: saved.clone(),
            uncommitted: None,
        };
        Self {
            harness,
            deployments,
            meaning,
            time_zone: None,
            saved,
            session,
            kind: StreamKind::new(engine),
        }
    }

    /// Runs a statement that creates a table, a plain view or a function, or sets the time zone.
    /// Other statements have no effect on a plan.
    pub async fn declare(&mut self, sql: &str) -> Result<(), Error> {
        if let Some(zone) = sql.strip_prefix("SET TIME ZONE ") {
            self.time_zone = Some(zone.trim_matches('\'').to_owned());
            return Ok(());
        }
        match Command::parse(sql)? {
            Command::CreateTable(table) => self.create_table(&table).await?,
            Command::CreateView(view) => {
                let mut views = self.saved.views.lock();
                views.insert(view.name, (view.query, self.meaning));
            }
            Command::CreateFunction(function, OnExisting::Keep)
                if self.saved.functions.lock().contains_key(&function.name) => {}
            Command::CreateFunction(function, _) => {
                let mut stored = json!(function);
                if let Some(body) = stored.get_mut("sql") {
                    body["meaning"] = json!(self.meaning);
                }
                self.saved.functions.lock().insert(function.name, stored);
            }
            _ => {}
        }
        Ok(())
    }

    /// Stores a stream or a materialized view, with its topic and schemas.
    pub async fn deploy(&self, sql: &str) -> Result<Deployment, Error> {
        let mut spec = self.session.create_stream_spec(&self.request(sql)).await?;
        spec.number_state(None, TimestampMs(1));
        let output = spec.output_topic();
        self.create_topic(&output.topic, output.partitions, &output.configs)
            .await;
        for owned in spec.owned_schemas() {
            let schemas = &self.harness.schemas;
            let registered = schemas.register(&owned.subject, owned.schema_type, &owned.text, &[]);
            let id = registered.unwrap().id;
            if let Some(view) = &mut spec.view {
                view.schema_ids.insert(owned.subject, id);
            }
        }
        let stored = deployment(&spec);
        let mut all = self.deployments.borrow().clone();
        all.retain(|other| other.key != stored.key);
        all.push(stored.clone());
        self.deployments.publish(all);
        Ok(stored)
    }

    /// Plans a stored spec. Returns `None` for a stream without state.
    pub async fn start(&self, stored: &Deployment) -> Result<Option<StatefulPlan>, TaskError> {
        Ok(match self.kind.work(stored).await? {
            Work::Stateful(plan) => Some(plan),
            _ => None,
        })
    }

    fn request(&self, sql: &str) -> Request {
        Request {
            meaning: Some(self.meaning),
            time_zone: self.time_zone.clone(),
            ..Request::new(sql)
        }
    }

    async fn create_table(&self, table: &CreateTable) -> Result<(), Error> {
        let request = Request {
            purpose: Purpose::NewTable,
            is_stored: true,
            ..self.request(&table.query)
        };
        let columns = self.session.query(request).await?.schema();
        if let Some(text) = table_schema(table, &columns)? {
            let subject = value_subject(&table.name);
            let schemas = &self.harness.schemas;
            schemas
                .register(&subject, SchemaType::Json, &text, &[])
                .unwrap();
        }
        self.create_topic(&table.name, table.partitions, &table.configs)
            .await;
        Ok(())
    }

    async fn create_topic(&self, name: &str, partitions: i32, configs: &BTreeMap<String, String>) {
        let topics = &self.harness.topics;
        if topics.topic(name).is_none() {
            topics.create(name, partitions, configs).await.unwrap();
        }
    }
}

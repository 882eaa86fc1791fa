//! Topics in memory, as the tables of a session.

use super::harness::{Record, columns};
use crate::Table;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{SchemaProvider, Session, TableProvider};
use datafusion::common::Result;
use datafusion::config::Dialect;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{Layout, Rows};
use millstream_schema::rows::RowBuilder;
use millstream_schema::{MemorySchemas, SchemaLookup, SchemaType, UTC, value_subject};
use millstream_sql_dialect::windows::WindowPlanner;
use millstream_sql_dialect::{LATEST_SUFFIX, Semantics, build_session};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

/// DataFusion's physical rules that only save time, and are wrong for some plans.
const SKIPPED_RULES: [&str; 6] = [
    "FilterPushdown",
    "FilterPushdown(Post)",
    "LimitAggregation",
    "ProjectionPushdown",
    "aggregate_statistics",
    "join_selection",
];

#[derive(Default)]
pub(super) struct Topics {
    pub(super) schemas: Arc<MemorySchemas>,
    /// The records of each topic, by partition.
    records: Mutex<BTreeMap<String, BTreeMap<i32, Vec<Record>>>>,
}

#[derive(Debug)]
struct Catalog(Arc<Topics>);

#[derive(Debug)]
struct Topic {
    topics: Arc<Topics>,
    layout: Arc<Layout>,
    is_latest: bool,
}

impl Topics {
    pub(super) fn create(&self, name: &str, fields: Map<String, Value>) {
        self.records.lock().insert(name.to_owned(), BTreeMap::new());
        if !fields.is_empty() {
            let schema = json!({"type": "object", "properties": fields}).to_string();
            let subject = value_subject(name);
            let registered = self
                .schemas
                .register(&subject, SchemaType::Json, &schema, &[]);
            registered.unwrap();
        }
    }

    pub(super) fn append(&self, records: &[Record]) {
        let mut topics = self.records.lock();
        for record in records {
            let partition = topics
                .get_mut(record.topic)
                .unwrap()
                .entry(record.partition);
            partition.or_default().push(record.clone());
        }
    }

    pub(super) fn session(self: &Arc<Self>) -> SessionState {
        let mut config = SessionConfig::new().with_target_partitions(1);
        let options = config.options_mut();
        options.sql_parser.dialect = Dialect::PostgreSQL;
        options.sql_parser.enable_subquery_sort_elimination = false;
        options.execution.time_zone = Some(UTC.to_owned());
        options.execution.skip_physical_aggregate_schema_check = true;
        let mut rules = PhysicalOptimizer::new().rules;
        rules.retain(|rule| !SKIPPED_RULES.contains(&rule.name()));
        let builder = SessionStateBuilder::new_with_default_features()
            .with_config(config)
            .with_relation_planners(vec![Arc::new(WindowPlanner)])
            .with_physical_optimizer_rules(rules);
        let mut state = build_session(builder).unwrap();
        Semantics::default().configure(&mut state);
        let catalog = state.catalog_list().catalog("datafusion").unwrap();
        let schema = Arc::new(Catalog(self.clone()));
        catalog.register_schema("public", schema).unwrap();
        state
    }
}

impl std::fmt::Debug for Topics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Topics")
    }
}

pub(super) fn find_table(provider: &dyn Any) -> Option<Table> {
    let topic = provider.downcast_ref::<Topic>()?;
    let schemas: Arc<dyn SchemaLookup> = topic.topics.schemas.clone();
    Some(Table {
        topic: topic.layout.topic.clone(),
        layout: topic.layout.clone(),
        is_latest: topic.is_latest,
        identity: KeyIdentity::new(&topic.layout, &schemas),
        view_key: None,
        declared_key: Vec::new(),
    })
}

#[async_trait]
impl SchemaProvider for Catalog {
    fn table_names(&self) -> Vec<String> {
        self.0.records.lock().keys().cloned().collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        if !self.table_exist(name) {
            return Ok(None);
        }
        let topic = name.trim_end_matches(LATEST_SUFFIX);
        Ok(Some(Arc::new(Topic {
            topics: self.0.clone(),
            layout: Arc::new(Layout::of(topic, Rows::Valid, self.0.schemas.as_ref()).unwrap()),
            is_latest: topic != name,
        })))
    }

    fn table_exist(&self, name: &str) -> bool {
        let topic = name.trim_end_matches(LATEST_SUFFIX);
        self.0.records.lock().contains_key(topic)
    }
}

#[async_trait]
impl TableProvider for Topic {
    fn schema(&self) -> SchemaRef {
        self.layout.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let all = Vec::from_iter(0..self.layout.parts.len());
        let projection = projection.unwrap_or(&all);
        let mut builder = RowBuilder::new(&self.layout, projection, self.topics.schemas.clone());
        let partitions = &self.topics.records.lock()[&self.layout.topic];
        let newest = newest(partitions);
        let mut batches = Vec::new();
        for (partition, records) in partitions {
            let is_row = |(offset, record): &(i64, &Record)| {
                let place = newest.get(&record.key).map(|it| (it.1, it.2));
                !self.is_latest || (!record.value.is_null() && place == Some((*partition, *offset)))
            };
            let rows = (0..).zip(records).filter(is_row);
            let (offsets, rows): (_, Vec<_>) = rows.map(|(at, it)| (at, it.clone())).unzip();
            let mut columns = columns(&rows);
            columns.offsets = offsets;
            batches.push(builder.build(&columns, *partition).unwrap().batch);
        }
        Ok(MemorySourceConfig::try_new_exec(
            &[batches],
            builder.schema(),
            None,
        )?)
    }
}

/// Returns the time, partition and offset of the newest record of each key. Of its last records in
/// the partitions, that is the one with the highest time, and then the highest partition.
fn newest(partitions: &BTreeMap<i32, Vec<Record>>) -> BTreeMap<&Option<String>, (i64, i32, i64)> {
    let mut newest = BTreeMap::new();
    for (partition, records) in partitions {
        let keyed = (0..).zip(records).filter(|(_, it)| it.key.is_some());
        let last =
            BTreeMap::from_iter(keyed.map(|(at, it)| (&it.key, (it.time_ms, *partition, at))));
        for (key, place) in last {
            let known = newest.entry(key).or_insert(place);
            *known = place.max(*known);
        }
    }
    newest
}

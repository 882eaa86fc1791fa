//! Compiles a continuous query with state: to the spec that is stored, and from that spec to the
//! plan of its task.

use super::operator::DataflowOperator;
use crate::both::query::Context;
use crate::both::stream::header::Header;
use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::both::view::encoding::{key_rows, schema_text};
use crate::both::view::spec::{PinnedSchemas, StateSpec, ViewSpec};
use crate::both::view::table::ViewTable;
use crate::worker::stream::compile::{Target, logical, typed_columns};
use crate::{Engine, Error, Meaning, StreamSpec};
use arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::source_as_provider;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use millstream_dataflow::{self as dataflow, Changes, ColumnTimes, Emit, Key, Options, Program};
use millstream_schema::{key_subject, keyword, value_subject};
use millstream_sql_dialect::{
    CHANGES_SUFFIX, apply_with_shared, as_of_versions, check_distinct, unsupported,
};
use millstream_task::{StateLayout, StatefulInput, StatefulMode, StatefulOutput, StatefulPlan};
use millstream_upgrade::state::digest;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Counts of the plan operations that determine how a stream runs.
#[derive(Default)]
pub(crate) struct PlanCounts {
    joins: usize,
    unions: usize,
    subqueries: usize,
    /// Groupings, DISTINCT and window functions.
    groupings: usize,
    /// Scans of `latest(...)` and of views with a key.
    tables: usize,
    /// Other scans.
    topics: usize,
    /// Names of all scanned tables.
    names: Vec<String>,
    /// Names of the tables on the right side of an ASOF JOIN.
    versions: Vec<String>,
}

impl PlanCounts {
    pub(crate) fn of(plan: &LogicalPlan) -> Result<Self, Error> {
        let mut counts = Self::default();
        let visited = apply_with_shared(plan, |node| {
            counts.joins += usize::from(matches!(node, LogicalPlan::Join(_)));
            counts.unions += usize::from(matches!(node, LogicalPlan::Union(_)));
            counts.subqueries += usize::from(matches!(node, LogicalPlan::Subquery(_)));
            counts.groupings += usize::from(matches!(
                node,
                LogicalPlan::Aggregate(_) | LogicalPlan::Distinct(_) | LogicalPlan::Window(_)
            ));
            if let Some(versions) = as_of_versions(node) {
                counts.joins += 1;
                counts.versions.extend(Self::of(versions)?.names);
            }
            if let LogicalPlan::TableScan(scan) = node {
                let name = scan.table_name.table().trim_end_matches(CHANGES_SUFFIX);
                counts.names.push(name.to_owned());
                let provider = source_as_provider(&scan.source)?;
                let provider: &dyn Any = provider.as_ref();
                let is_table = provider.is::<LatestTable>()
                    || provider.downcast_ref().is_some_and(ViewTable::has_key);
                *(if is_table {
                    &mut counts.tables
                } else {
                    &mut counts.topics
                }) += 1;
            }
            Ok(TreeNodeRecursion::Continue)
        });
        visited.map(|_| counts).map_err(|error| Error::Internal {
            reason: error.strip_backtrace(),
        })
    }

    pub(crate) const fn needs_state(&self, has_lateness: bool) -> bool {
        self.joins > 0
            || (has_lateness && self.groupings > 0)
            || (self.tables > 0 && self.topics > 0)
            || (self.subqueries > 0 && self.topics == 1)
            || self.only_merges()
    }

    /// Returns the event times that the writers of the inputs publish, if the query can use them.
    fn input_times(&self, header: &Header, context: &Context) -> BTreeMap<String, ColumnTimes> {
        let names = self
            .names
            .iter()
            .filter(|_| header.state.lateness_ms.is_some());
        let times_of =
            |name: &String| Some((name.clone(), context.materialized.column_times(name)?));
        names.filter_map(times_of).collect()
    }

    /// Returns whether the plan has `UNION ALL` of topics, and each row comes from one record.
    const fn only_merges(&self) -> bool {
        self.unions > 0 && self.joins + self.subqueries + self.groupings + self.tables == 0
    }
}

/// Returns the spec of a view, or of a stream with a join.
pub(crate) fn spec(
    state: &SessionState,
    plan: &LogicalPlan,
    header: &Header,
    context: &Context,
) -> Result<StreamSpec, Error> {
    let counts = PlanCounts::of(plan)?;
    let input_times = counts.input_times(header, context);
    let options = header.state.dataflow_options(&header.name, &input_times);
    let program = program(state, plan, options, header.is_view, context)?;
    let inputs: BTreeSet<String> = program
        .sources
        .iter()
        .map(|source| source.topic.clone())
        .collect();
    let first = program.sources.iter().min_by_key(|source| source.is_latest);
    let first = first.ok_or_else(|| {
        unsupported(
            "a continuous query without a topic",
            "name a topic after FROM",
        )
    })?;
    let columns = typed_columns(&program.schema);
    let mut spec = header.spec(&first.topic, &columns)?;
    let records = program.sources.iter().filter(|source| !source.is_latest);
    let tables = program.sources.iter().filter(|source| source.is_latest);
    let followed = program.sources.iter().filter(|one| one.follows_writer);
    let mut times = program.times.clone();
    if !header.is_view {
        crate::worker::stream::record_time::rename(&mut times);
    }
    let plain_views = context.bindings.queries.lock().clone();
    let is_materialized = |name: &&String| context.materialized.spec(name).is_some();
    let inlined = plain_views
        .keys()
        .filter(is_materialized)
        .cloned()
        .collect();
    spec.state = Some(StateSpec {
        options: header.state.clone(),
        schema_ids: program
            .sources
            .iter()
            .flat_map(|source| schema_ids(&source.topic, context))
            .collect(),
        plain_views,
        view_meanings: context.bindings.meanings.lock().clone(),
        inlined,
        record_inputs: records.map(|source| source.topic.clone()).collect(),
        table_inputs: tables.map(|source| source.topic.clone()).collect(),
        version_inputs: counts.versions,
        times,
        input_times,
        followed: followed.map(|source| source.topic.clone()).collect(),
        origin: None,
    });
    for source in &program.sources {
        spec.add_read_columns(&source.topic, &source.layout, &source.projection);
    }
    spec.late_topic = header
        .state
        .lateness_ms
        .map(|_| format!("{}-late", spec.name));
    spec.inputs = inputs.into_iter().collect();
    if header.is_view {
        let rows = RecordBatch::new_empty(columns);
        let text = schema_text(header.format, "Row", &rows)?;
        spec.schema = keyword::with_layouts(&text, &program.schema);
        spec.view = Some(view_spec(&program.key, rows, header)?);
        spec.check_live_inputs(context)?;
    } else if spec.partitions.is_none() {
        spec.partitions = context.log.topic(&spec.input).map(|topic| topic.partitions);
    }
    Ok(spec)
}

/// Returns the subjects of an input with the ids of their current schemas.
fn schema_ids(topic: &str, context: &Context) -> [(String, Option<i32>); 2] {
    let view = context.materialized.spec(topic).and_then(|spec| spec.view);
    [key_subject(topic), value_subject(topic)].map(|subject| {
        let of_view = view
            .as_ref()
            .and_then(|view| view.schema_ids.get(&subject).copied());
        let id = of_view.or_else(|| context.schemas.latest(&subject).map(|one| one.id));
        (subject, id)
    })
}

fn view_spec(key: &Key, rows: RecordBatch, header: &Header) -> Result<ViewSpec, Error> {
    let format = header.format;
    let key = key_rows(
        key,
        &Changes {
            rows,
            deleted: Vec::new(),
            copies: Vec::new(),
        },
    )?;
    if let Some(audience) = &header.live {
        audience.check_key(key.as_ref().map(|key| key.schema_ref().as_ref()))?;
    }
    let key_columns = key
        .iter()
        .flat_map(|key| key.schema_ref().fields())
        .map(|field| field.name().clone())
        .collect();
    let key_schema = key
        .map(|key| schema_text(format, "Key", &key))
        .transpose()?;
    Ok(ViewSpec {
        format,
        key_columns,
        key_schema,
        schema_ids: BTreeMap::new(),
        replaces_complete_rows: false,
        is_renamed: false,
        outdated_topic: None,
        starts: BTreeMap::new(),
        is_replacement: false,
        live: header.live.clone(),
    })
}

fn program(
    state: &SessionState,
    plan: &LogicalPlan,
    mut options: Options,
    is_view: bool,
    context: &Context,
) -> Result<Program, Error> {
    let counts = PlanCounts::of(plan)?;
    if !is_view && counts.groupings > 0 && options.lateness_ms.is_some() {
        options.emit = Emit::Final;
        options.appends = true;
    } else if !is_view && !counts.versions.is_empty() {
        return Err(unsupported(
            "ASOF JOIN in a stream without lateness",
            "say how long a record waits for its version, as in WITH (lateness = '1 minute'), or use CREATE MATERIALIZED VIEW",
        ));
    } else if !is_view && (counts.topics == 1 || counts.only_merges()) {
        options.emit = Emit::Stream;
    }
    let program = dataflow::compile(state, plan, options, find_table)
        .map_err(|error| context.explain(error))?;
    if !is_view && program.has_unbounded_join() {
        let reason = "this join would keep every record of both sides for ever; use CREATE MATERIALIZED VIEW, or JOIN latest(topic), \
            or limit it in time: AND b._timestamp BETWEEN a._timestamp AND a._timestamp + INTERVAL '1 hour', WITH (lateness = '1 minute')";
        return Err(Error::Invalid {
            reason: reason.to_owned(),
        });
    }
    if !is_view && !matches!(program.key, Key::Append) {
        return Err(unsupported(
            "a stream whose rows can change",
            "use CREATE MATERIALIZED VIEW",
        ));
    }
    check_distinct(program.schema.fields().iter().map(|field| field.name()))?;
    Ok(program)
}

fn find_table(provider: &dyn Any) -> Option<dataflow::Table> {
    let latest = provider.downcast_ref::<LatestTable>();
    let view = provider.downcast_ref::<ViewTable>();
    let table = match (latest, view) {
        (Some(latest), _) => &latest.table,
        (_, Some(view)) => view.table.as_ref(),
        _ => provider.downcast_ref::<TopicTable>()?,
    };
    let keyed_view = view.filter(|view| view.has_key());
    Some(dataflow::Table {
        topic: table.topic.name.clone(),
        layout: table.layout.clone(),
        is_latest: latest.is_some() || keyed_view.is_some(),
        identity: table.key_identity(),
        view_key: keyed_view.map(|view| view.key_columns().to_vec()),
        declared_key: table.declared_key(),
    })
}

impl Engine {
    /// Compiles a stored query with the schemas that its inputs had when its statement ran.
    pub(crate) async fn stored_program(
        &self,
        spec: &StreamSpec,
        stored: &StateSpec,
        is_replaced: bool,
    ) -> Result<Program, Error> {
        let mut context = self.stored_context(spec);
        if let Some(context) = Arc::get_mut(&mut context) {
            context.bindings.is_replaced = is_replaced;
            context.schemas = Arc::new(PinnedSchemas {
                registry: self.schemas(),
                ids: stored.schema_ids.clone(),
            });
        }
        let state = self.session(&context)?;
        let query = spec.query.clone();
        let is_view = spec.view.is_some();
        let target = Target::stored(is_view, &stored.options);
        let options = stored
            .options
            .dataflow_options(&spec.name, &stored.input_times);
        let compiled = self.runtime().compute.run(async move {
            program(
                &state,
                &logical(&state, &query, &context, target).await?,
                options,
                is_view,
                &context,
            )
        });
        let program = compiled.await.map_err(|error| Error::Aborted {
            reason: error.to_string(),
        })??;
        spec.check_earlier_result(&program.schema, Some(&program.key), self.schemas().as_ref())?;
        Ok(program)
    }

    /// Returns the plan of the task of a stored query.
    pub(crate) async fn stateful_plan(
        &self,
        spec: &StreamSpec,
        stored: &StateSpec,
    ) -> Result<StatefulPlan, Error> {
        let program = Arc::new(self.stored_program(spec, stored, false).await?);
        let is_view = spec.view.is_some();
        let input = |source: &dataflow::Source| StatefulInput {
            topic: source.topic.clone(),
            is_table: source.is_latest,
            time: source.time(),
        };
        let late = spec.late_topic.clone().map(|topic| StatefulOutput {
            topic,
            partitions: 1,
            configs: BTreeMap::from([("cleanup.policy".to_owned(), "delete".to_owned())]),
        });
        let options = &stored.options;
        let origin = &stored.origin;
        let layout = program.layout();
        let id = |text: &str| digest(&serde_json::json!([origin, text]).to_string());
        let fingerprint = |hash: u64| serde_json::json!([origin, hash]).to_string();
        // The entries of 0.3 are those of 0.4, so its hash takes the place of ours.
        let earlier = spec.earlier_fingerprint(&program);
        let is_of_0_3 = spec.semantics.meaning == Meaning::OF_0_3;
        let own = earlier.filter(|_| is_of_0_3);
        let owned = spec.clone();
        let schemas = self.schemas();
        Ok(StatefulPlan {
            inputs: program.sources.iter().map(input).collect(),
            outputs: std::iter::once(spec.output_topic()).chain(late).collect(),
            mode: if is_view {
                StatefulMode::View {
                    has_lateness: spec.late_topic.is_some(),
                }
            } else {
                StatefulMode::Stream(spec.start_at)
            },
            policy: spec.on_error,
            dead_letter_topic: spec.dead_letter_topic(),
            commit_interval: spec.commit_interval_ms.map(Duration::from_millis),
            idle_timeout: Duration::from_millis(options.idle_timeout_ms.unsigned_abs()),
            follows_clock: options.follows_clock,
            fingerprint: fingerprint(own.unwrap_or_else(|| program.fingerprint())),
            definition: serde_json::json!([origin, stored.schema_ids]).to_string(),
            layout: Some(StateLayout {
                id: id(&layout.text),
                id_with_failed_rows: id(&[layout.text.as_str(), &layout.nodes].concat()),
                text: layout.text,
                of_format_2: earlier.filter(|_| !is_of_0_3).map(fingerprint),
            }),
            names: spec.column_names(&program),
            operator: Box::new(move || {
                Ok(Box::new(DataflowOperator::new(
                    owned.clone(),
                    program.clone(),
                    schemas.clone(),
                )?))
            }),
        })
    }
}

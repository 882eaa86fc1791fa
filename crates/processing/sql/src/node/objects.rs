//! Streams, views and SQL functions as kinds of objects.

use crate::both::stream::header::Header;
use crate::{SqlFunction, StreamSpec};
use millstream_dataflow::{late_share, late_versions};
use millstream_schema::keyword::view_types;
use millstream_task::object::TopicNeed::{
    self, Compacted, Complete, LargeBatches, NotCompacted, Unchecked,
};
use millstream_task::object::{
    About, Finding, FindingKind, Flow, Footprint, ObjectId, ObjectKind, Registry, Repeats,
};
use millstream_task::{Author, DeploymentSpec, DeploymentStatus};
use millstream_upgrade::Meaning;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const VIEW: &str = "view";
const SQL_FUNCTION: &str = "sql-function";
const KEYED_ROWS: &[TopicNeed] = &[Compacted, LargeBatches, Unchecked];
const ADDED_ROWS: &[TopicNeed] = &[NotCompacted, Complete, LargeBatches, Unchecked];
const LATE_ROWS: &[TopicNeed] = &[NotCompacted, LargeBatches, Unchecked];

/// Adds the kinds that statements create.
#[must_use]
pub fn register(kinds: Registry) -> Registry {
    kinds
        .with(Continuous { is_view: false })
        .with(Continuous { is_view: true })
        .with(PlainViews)
        .with(Signatures)
}

fn add_late_rows(footprint: &mut Footprint, spec: &StreamSpec) {
    if let Some(late) = &spec.late_topic {
        footprint.outputs.push(late.clone());
        let inputs = spec.inputs().iter();
        footprint.copies = inputs.map(|input| (late.clone(), input.clone())).collect();
    }
}

/// Returns the footprint of a stream or a materialized view.
pub(crate) fn footprint(name: &str, spec: &StreamSpec) -> Footprint {
    let repeats = if spec.state.is_none() {
        Repeats::Pass
    } else {
        Repeats::Skip
    };
    let repeats = repeats.unless_processed(spec.repeats);
    let mut footprint = Footprint {
        inputs: spec.inputs().to_vec(),
        outputs: vec![spec.output.clone()],
        changes_keys: !spec.partition_by.is_empty(),
        keys: spec.keys(),
        sets_timestamps: spec.sets_timestamps,
        repeats,
        dead_letters: Vec::from_iter(spec.dead_letter_topic()),
        ..Footprint::named(name)
    };
    add_late_rows(&mut footprint, spec);
    if let Some(view) = &spec.view {
        footprint.owned = footprint.outputs.clone();
        let rows = view.key_schema.as_ref().map_or(ADDED_ROWS, |_| KEYED_ROWS);
        footprint.needs.push((spec.output.clone(), rows));
        let late = spec.late_topic.clone().map(|topic| (topic, LATE_ROWS));
        footprint.needs.extend(late);
        // Web pages get its rows without any ACL, which only an administrator may allow.
        let live = view.live.iter().map(|_| "/view/live".to_owned());
        footprint.addresses.extend(live);
    } else if Header::parse(&spec.sql).is_ok_and(|header| header.start_at.is_none()) {
        footprint.unstated_start = Some(
            "WITH (start = 'earliest') processes all rows again, and start = 'latest' only new ones",
        );
    }
    if let Some(state) = &spec.state {
        footprint.by_key = footprint.inputs.clone();
        (footprint.by_key).retain(|topic| !state.record_inputs.contains(topic));
        footprint.also_by_key.clone_from(&state.table_inputs);
        (footprint.also_by_key).retain(|topic| state.record_inputs.contains(topic));
        if state.options.lateness_ms.is_some() {
            footprint.timed_inputs = if state.record_inputs.is_empty() {
                footprint.inputs.clone()
            } else {
                state.record_inputs.clone()
            };
        } else if spec.view.is_none() {
            footprint.origin_inputs.extend(state.record_inputs.clone());
        }
        let views = state.plain_views.keys();
        footprint.uses = views.map(|view| ObjectId::new(VIEW, view)).collect();
    } else {
        footprint.origin_inputs.clone_from(&footprint.inputs);
    }
    for one in &spec.functions {
        footprint.uses.push(ObjectId::new(SQL_FUNCTION, &one.name));
        if let Some(deployed) = one.deployed() {
            footprint.add_function(deployed, one.component.clone());
        }
    }
    footprint.behavior = behavior(spec, &footprint.uses);
    footprint
}

fn behavior(spec: &StreamSpec, uses: &[ObjectId]) -> Flow {
    Flow {
        columns: spec.columns(),
        types: if spec.view.is_some() {
            view_types(&spec.schema)
        } else {
            BTreeMap::new()
        },
        history: spec.history.clone(),
        read_columns: spec.read_columns.clone(),
        partial_columns: spec.partial_columns.keys().cloned().collect(),
        key: (spec.view.iter().flat_map(|view| view.key_columns.clone())).collect(),
        copies: uses.iter().map(ToString::to_string).collect(),
        reads_stored: spec.start_at == millstream_task::StartAt::Earliest,
        replaces: spec.view.is_some(),
        is_pure: spec.state.is_none(),
        ..Flow::default()
    }
}

/// Streams or materialized views, which are the same kind of deployment.
struct Continuous {
    is_view: bool,
}

impl ObjectKind for Continuous {
    type Spec = StreamSpec;

    fn about(&self) -> About {
        let about = About::of_tasks(StreamSpec::KIND, "streams", &[]);
        let noun = if self.is_view { VIEW } else { about.noun };
        About { noun, ..about }
    }

    fn footprint(&self, name: &str, spec: &StreamSpec) -> Footprint {
        footprint(name, spec)
    }

    fn has(&self, spec: &StreamSpec) -> bool {
        spec.view.is_some() == self.is_view
    }

    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding> {
        let failing = status.query.iter().filter(|query| query.failed_rows > 0);
        let failed = failing.map(|query| {
            FindingKind::FailedRows.with(format!(
                ": its query fails on {} of its rows: {}",
                query.failed_rows,
                query.row_error.as_deref().unwrap_or("see its log")
            ))
        });
        let late = status.query.iter().filter_map(late_share::finding);
        Finding::blocked(status)
            .into_iter()
            .chain(failed)
            .chain(late)
            .chain(status.query.iter().filter_map(late_versions::finding))
            .collect()
    }
}

/// Stored form of a `CREATE VIEW` statement.
#[derive(Serialize, Deserialize)]
pub struct PlainViewSpec {
    /// Query after `AS`.
    pub query: String,
    pub author: Option<Author>,
    #[serde(default, skip_serializing_if = "Meaning::is_first")]
    pub meaning: Meaning,
}

struct PlainViews;

impl ObjectKind for PlainViews {
    type Spec = PlainViewSpec;

    fn about(&self) -> About {
        About::of_settings(VIEW, "sql-view", "")
    }

    fn footprint(&self, name: &str, spec: &PlainViewSpec) -> Footprint {
        Footprint {
            query: Some(spec.query.clone()),
            ..Footprint::named(name)
        }
    }
}

struct Signatures;

impl ObjectKind for Signatures {
    type Spec = SqlFunction;

    fn about(&self) -> About {
        About {
            is_referenced: true,
            ..About::of_settings(SQL_FUNCTION, SQL_FUNCTION, "")
        }
    }

    fn footprint(&self, name: &str, spec: &SqlFunction) -> Footprint {
        let mut footprint = Footprint::named(name);
        if let Some(deployed) = spec.deployed() {
            footprint.add_function(deployed, None);
        }
        footprint
    }
}

//! The *kept plans* of a worker. A statement that reads [few rows](super::few_rows) is planned once
//! more at its second run, with [slots](millstream_sql_dialect::slots) for its values. Later runs of
//! its *shape*, the text without the literals, need no planning.
//!
//! A kept plan is only a short cut. A run that meets anything unusual before its first row, such as
//! an error or an index without an answer, gives way to a fresh plan, which has the right to decide.
//! The types of a statement's parameters and columns, for which drivers ask before each run, are kept too.
//! All plans end with the [version of the catalog](crate::both::calls::catalog_version).

mod plan;
pub(crate) mod short_run;
mod statement;
mod terms;

pub(crate) use plan::KeptPlan;
pub(crate) use statement::Shape;
pub(crate) use terms::{Terms, findings};

use crate::Error;
use crate::both::session::Goal;
use arrow::datatypes::SchemaRef;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Numbers of plans, and of shapes and variants without one. A further one replaces an arbitrary one.
const PLANS_MAX: usize = 128;
const SEEN_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct KeptPlans(Mutex<State>);

/// A *variant* is a shape with the types of its slots, and the values that are in no slot.
#[derive(Default)]
struct State {
    /// For each shape, whether each of its values may be in a slot.
    places: HashMap<String, Arc<[bool]>>,
    /// The variants without a plan, each with a flag that is set if it can have none.
    seen: HashMap<String, bool>,
    plans: HashMap<String, Arc<KeptPlan>>,
    /// The answers to the goals without rows, by [`description_key`].
    descriptions: HashMap<String, Arc<(SchemaRef, Terms)>>,
}

impl KeptPlans {
    pub(crate) fn find(&self, shape: &Shape) -> Option<Arc<KeptPlan>> {
        let state = self.0.lock();
        let places = state.places.get(&shape.text)?;
        state.plans.get(&shape.variant(places)).cloned()
    }

    pub(crate) fn description(
        &self,
        shape: &Shape,
        goal: &Goal,
    ) -> Option<Arc<(SchemaRef, Terms)>> {
        let key = description_key(shape, goal)?;
        self.0.lock().descriptions.get(&key).cloned()
    }

    pub(crate) fn keep_description(&self, shape: &Shape, goal: &Goal, answer: (SchemaRef, Terms)) {
        if let Some(key) = description_key(shape, goal) {
            insert(
                &mut self.0.lock().descriptions,
                key,
                Arc::new(answer),
                SEEN_MAX,
            );
        }
    }

    /// Notes a run with a fresh plan, and calls `plan` at the second one of a variant.
    pub(crate) async fn learn(
        &self,
        shape: &Shape,
        plan: impl AsyncFnOnce(&[bool]) -> Option<KeptPlan>,
    ) {
        let known = self.0.lock().places.get(&shape.text).cloned();
        let places = known.unwrap_or_else(|| shape.places().into());
        let variant = shape.variant(&places);
        {
            let mut state = self.0.lock();
            insert(
                &mut state.places,
                shape.text.clone(),
                places.clone(),
                SEEN_MAX,
            );
            if state.plans.contains_key(&variant) {
                return;
            }
            let is_refused = state.seen.get(&variant).copied();
            insert(
                &mut state.seen,
                variant.clone(),
                is_refused.is_some(),
                SEEN_MAX,
            );
            if is_refused != Some(false) {
                return;
            }
        }
        if let Some(plan) = plan(&places).await {
            let mut state = self.0.lock();
            state.seen.remove(&variant);
            insert(&mut state.plans, variant, Arc::new(plan), PLANS_MAX);
        }
    }
}

fn description_key(shape: &Shape, goal: &Goal) -> Option<String> {
    let kind = match goal {
        Goal::Columns => "columns",
        Goal::ParameterTypes => "parameters",
        _ => return None,
    };
    Some(shape.variant(&vec![false; shape.values.len()]) + kind)
}

fn unfit(reason: &str) -> Error {
    let reason = format!("the statement has no kept plan, because it {reason}");
    Error::Internal { reason }
}

fn insert<T>(map: &mut HashMap<String, T>, key: String, value: T, count_max: usize) {
    if map.len() >= count_max && !map.contains_key(&key) {
        map.extract_if(|_, _| true).next();
    }
    map.insert(key, value);
}

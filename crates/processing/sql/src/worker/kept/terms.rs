//! The effects of planning that a run must have without it: the checks of rights, and the
//! [findings](crate::Frontend::findings) of the frontend.

use crate::both::query::Context;
use crate::worker::planner::Planner;
use crate::{Error, Request, Right};
use serde_json::Value;

pub(crate) struct Terms {
    topics: Vec<String>,
    views: Vec<String>,
    findings: Option<Value>,
}

impl Terms {
    /// Returns `None` if the planned statement depends on more than the catalog.
    pub(crate) fn of(planner: &Planner, findings: Option<Value>) -> Option<Self> {
        let context = &planner.context;
        let is_general = !planner.is_personal()
            && context.functions.bound.lock().is_empty()
            && context.log.past_reads.lock().is_empty()
            && context.counters.warnings().is_empty();
        is_general.then(|| Self {
            topics: context.log.readable.lock().iter().cloned().collect(),
            views: planner.view_names(),
            findings,
        })
    }

    /// # Errors
    /// The caller lacks a right.
    pub(crate) fn apply(&self, request: &Request, context: &Context) -> Result<(), Error> {
        let log = &context.log;
        let is_visible = |name: &String| log.may_describe(name) && log.topic(name).is_some();
        if !(self.views.iter().all(|name| log.may_describe(name))
            && self.topics.iter().all(is_visible))
        {
            return Err(super::unfit("has a hidden name"));
        }
        log.require_on_referenced(Right::Read)?;
        restore_findings(request, self.findings.as_ref());
        Ok(())
    }
}

pub(crate) fn findings(request: &Request) -> Option<Value> {
    request.frontend.as_ref().map(|it| it.findings())
}

pub(super) fn restore_findings(request: &Request, findings: Option<&Value>) {
    if let Some((frontend, findings)) = request.frontend.as_ref().zip(findings) {
        frontend.set_findings(findings.clone());
    }
}

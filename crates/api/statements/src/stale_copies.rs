//! A stream or materialized view runs copies of the plain views and functions that it uses. So after
//! `CREATE OR REPLACE` of one of these, it answers differently from a query.

use crate::Statements;
use crate::permissions::Client;
use millstream_sql::{Outcome, StreamSpec};
use millstream_task::DeploymentSpec;

impl Statements {
    /// Returns the outcome of a `CREATE`, with a warning that names the streams and views for which
    /// `is_stale` is true. `object` is the kind and the name of what was created.
    pub(crate) fn created(
        &self,
        client: &Client,
        (tag, object): (&str, &str),
        is_stale: impl Fn(&StreamSpec) -> bool,
    ) -> Outcome {
        let graph = client.caller.graph();
        let stale = self.streams.specs().into_iter().filter(is_stale);
        let keys = Vec::from_iter(stale.map(|spec| StreamSpec::key(&spec.name)));
        let users = graph
            .objects()
            .filter(|it| it.key.as_ref().is_some_and(|key| keys.contains(key)));
        let names = Vec::from_iter(users.map(|user| client.caller.mention(user)));
        Outcome::Done {
            tag: tag.to_owned(),
            message: format!("{object} created"),
            left_out: Vec::new(),
            warning: (!names.is_empty()).then(|| {
                format!(
                    "the old {object} stays in use by: {}. To use the new one, run their statements again with OR REPLACE",
                    names.join(", ")
                )
            }),
        }
    }
}

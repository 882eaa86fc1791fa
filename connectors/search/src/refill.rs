//! Empties indexes, so that their topics fill them again.

use crate::mapping;
use crate::writer::Server;
use millstream_connect::http::Method;
use millstream_connect::{OperatorError, Refill, RowField};
use millstream_types::ErrorKind;

pub(crate) async fn empty(mut server: Server, refill: &Refill) -> Result<(), OperatorError> {
    for topic in &refill.topics {
        let name = topic.target.name.as_str();
        let Some(index) = server.index(name).await? else {
            continue;
        };
        let mut target = topic.target.clone();
        for other in index.names {
            target.name = other;
            refill.check_unshared(&target)?;
        }
        let known = &index.description["mappings"];
        let fields = Vec::from_iter(topic.fields().map(|it| RowField::declared(it, false)));
        let fields = mapping::with_nested(known, &fields, &mapping::leaves(known, &[]));
        let misfits = Vec::from_iter(fields.iter().filter_map(|it| mapping::misfit(known, it)));
        let lost = "the aliases, mappings and settings that were added to it";
        let is_own = mapping::is_own(known) && !index.is_alias;
        let drops = is_own && refill.drops(&format!("index {name}"), &misfits, lost)?;
        if refill.is_dry_run {
            continue;
        }
        if drops {
            server.run(Method::DELETE, &[name], "").await?;
            continue;
        }
        // A query sees only the documents from before the last refresh.
        let all = r#"{"query":{"match_all":{}}}"#;
        for (action, body) in [
            ("_refresh", ""),
            ("_delete_by_query", all),
            ("_refresh", ""),
        ] {
            server.run(Method::POST, &[name, action], body).await?;
        }
        if server.count(name).await? > 0 {
            let message = format!(
                "index {name} still has documents; stop its other writers, and run the snapshot again"
            );
            return Err(OperatorError::new(ErrorKind::Conflict, message));
        }
    }
    Ok(())
}

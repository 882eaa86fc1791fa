//! Checks what a plan needs of topics and tables: options for their writers, and keys.

use super::plan::{Plan, Step, fills};
use super::survey::Survey;
use super::{Id, Kind};
use crate::error::Error;
use millstream_operations::ExportedObject;
use millstream_task::object::Refill;
use serde_json::json;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// Adds the options that their writers need to the declared topics.
pub async fn add_options(
    survey: &Survey<'_>,
    steps: &mut [Step],
    stored: &[ExportedObject],
) -> Result<(), Error> {
    let mut writers = Vec::new();
    for step in steps.iter() {
        let Step {
            id, object, change, ..
        } = step;
        writers.extend(object.iter().map(|one| {
            (
                id.to_string(),
                one.spec.clone(),
                change.writes.clone(),
                change.flow.options.clone(),
            )
        }));
    }
    let foreign = stored.iter().filter(|one| {
        !one.flow.options.is_empty() && steps.iter().all(|step| step.id.to_string() != one.id())
    });
    writers.extend(foreign.map(|one| {
        (
            one.id(),
            one.spec.clone(),
            one.writes.clone(),
            one.flow.options.clone(),
        )
    }));
    writers.retain(|(.., options)| !options.is_empty());
    // The topic of a table is PREFIX.SCHEMA.TABLE.
    let may_be_table = |id: &Id| id.kind == Kind::Topic && id.name.matches('.').count() > 1;
    for step in steps.iter_mut().filter(|one| may_be_table(&one.id)) {
        let name = &step.id.name;
        let writer = writers
            .iter()
            .find(|(_, spec, writes, _)| fills(spec, writes, &step.id.to_string()));
        let (Some(topic), Some((writer, .., options))) = (&mut step.object, writer) else {
            continue;
        };
        let has_key = survey
            .latest_schema(&format!("{name}-key"))
            .await?
            .is_some();
        if step.change.error.is_some()
            || !has_key
                && survey
                    .latest_schema(&format!("{name}-value"))
                    .await?
                    .is_some()
        {
            continue;
        }
        let stated = topic.spec["configs"][CLEANUP_POLICY].as_str();
        if let Some((stated, needed)) = stated
            .zip(options.get(CLEANUP_POLICY))
            .filter(|(a, b)| *a != b.as_str())
        {
            let text = format!(
                "it has {CLEANUP_POLICY} = {stated}, but {writer} needs {needed} for a table with a primary key, whose rows would expire: remove the option, or keep every change with retention.ms = -1"
            );
            // Only the source's first run shows whether the table has a key.
            match has_key {
                _ if topic.spec["configs"]["retention.ms"]
                    .to_string()
                    .contains("-1") => {}
                true => step.change.error = Some(text),
                false => step.change.effects.push(format!("warning: {text}")),
            }
            continue;
        }
        for (option, value) in options {
            if topic.spec["configs"][option].is_null() {
                topic.spec["configs"][option] = json!(value);
            }
        }
        step.change = survey.change(topic).await?;
        if step.is_change() {
            step.change
                .effects
                .push(format!("with the options that {writer} needs"));
        }
    }
    Ok(())
}

/// Adds a problem for each table that can't be emptied, or whose key does not fit its new topic.
pub async fn check_refills(
    survey: &Survey<'_>,
    plan: &mut Plan,
    refills: &[Refill],
) -> Result<(), Error> {
    for refill in refills {
        let declared = || plan.steps.iter().filter(|one| !one.is_deletion());
        let sink = declared().find(|one| one.id.to_string() == refill.sink);
        let (Some(sink), Some((stored, table))) = (sink, &refill.stored) else {
            continue;
        };
        let writer = declared().find(|one| one.change.flow.outputs.first() == Some(&refill.topic));
        let key = writer
            .map(|one| one.change.flow.key.clone())
            .unwrap_or_default();
        let name = Id::parse(stored).map(|id| id.name);
        let proposal =
            json!({"kind": "refill", "name": name, "spec": {"tables": [table], "key": key}});
        let error = survey.dry_run(&proposal).await?.error;
        let problem = error
            .map(|error| sink.problem(&format!("its table must be filled again, but {error}")));
        plan.problems.extend(problem);
    }
    Ok(())
}

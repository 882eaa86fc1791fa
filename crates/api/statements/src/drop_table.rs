//! `DROP TABLE` and `DROP TOPIC`.

use crate::Statements;
use crate::dispatch::done;
use crate::permissions::Client;
use crate::tables::require_sql_table;
use millstream_access::{Caller, Right};
use millstream_sql::{DropTable, Error, Outcome, StreamSpec};
use millstream_task::{DeploymentKind, DeploymentSpec, check_not_internal, matches_pattern};

impl Statements {
    /// Deletes a topic with its schemas. All checks precede the first deletion.
    pub(crate) async fn drop_table(
        &self,
        client: &Client,
        table: &DropTable,
    ) -> Result<Outcome, Error> {
        let name = &table.name;
        let tag = if table.is_topic {
            "DROP TOPIC"
        } else {
            "DROP TABLE"
        };
        client.caller.require(Right::Delete(name))?;
        check_not_internal(name)?;
        let guard = self.streams.ddl_lock.clone().lock_owned().await;
        let Some(topic) = self.streams.topics.topic(name) else {
            let error = Error::UnknownTable {
                table: name.clone(),
                hint: "SHOW TOPICS lists the tables, and DROP VIEW drops a view".to_owned(),
            };
            return table
                .if_exists
                .then(|| done(tag, format!("topic {name} does not exist")))
                .ok_or(error);
        };
        if !table.is_topic {
            require_sql_table(
                &topic,
                tag,
                "write DROP TOPIC, or DROP MATERIALIZED VIEW for a view",
            )?;
        }
        let mut views = Vec::new();
        if table.cascades {
            // A hidden view counts like any other reader, and no error names it.
            let mut listed = self.streams.specs();
            listed.retain(|one| client.caller.may(Right::Describe(&one.name)));
            take_readers(name, &mut listed, &mut views);
        }
        self.check_unused(client, name, &views)?;
        for view in &views {
            view.check_cascade(name, self.streams.topics.as_ref())
                .await?;
        }
        let names: Vec<String> = views.iter().map(|view| view.name.clone()).collect();
        let streams = self.streams.clone();
        let caller = client.caller.clone();
        let dropped = client.caller.perform_steps(|steps| async move {
            let _guard = guard;
            streams.host.commit_before_deletion(&topic.name).await;
            let mut change = streams.change();
            change.delete_topic(topic.id);
            change.delete_schemas(&topic.name);
            streams.drop_views(&caller, &views, change).await?;
            for view in &views {
                steps.done("DROP MATERIALIZED VIEW", &format!("stream:{}", view.name));
            }
            steps.done(tag, &format!("topic:{}", topic.name));
            Ok(())
        });
        dropped.await?;
        Ok(Outcome::Done {
            tag: tag.to_owned(),
            message: format!("topic {name} deleted"),
            left_out: Vec::new(),
            warning: (!names.is_empty()).then(|| {
                format!(
                    "CASCADE has dropped the materialized views {}",
                    names.join(", ")
                )
            }),
        })
    }

    /// Checks that the caller may drop `views`, and that nothing else uses them or the table.
    fn check_unused(&self, client: &Client, name: &str, views: &[StreamSpec]) -> Result<(), Error> {
        for view in views {
            if let Some(stored) = self.streams.host.deployment(&StreamSpec::key(&view.name)) {
                client.require_stored_stream(&stored)?;
            }
        }
        let Some(user) = dependent(&client.caller, name, views) else {
            return Ok(());
        };
        let reason = format!(
            "{name:?} can't be dropped, because {user} depends on it; drop that first. CASCADE drops only the materialized views that read a table"
        );
        Err(Error::Invalid { reason })
    }
}

/// Describes an object outside of `views` that uses them or the table.
pub(crate) fn dependent(caller: &Caller, name: &str, views: &[StreamSpec]) -> Option<String> {
    let mut deleted = vec![name];
    for view in views {
        deleted.push(&view.output);
        deleted.extend(view.late_topic.as_deref());
    }
    let is_deleted = |used: &String| deleted.iter().any(|topic| matches_pattern(used, topic));
    let graph = caller.graph();
    let user = graph.dependents().find(|one| {
        let reads = one.footprint.inputs.iter().any(is_deleted);
        let is_user = match one.kind.about.deployment {
            Some(kind) if kind.is_part_of_topic() => false,
            Some(DeploymentKind::Stream) => {
                (reads || one.footprint.outputs.iter().any(is_deleted))
                    && views.iter().all(|view| view.name != one.id.name)
            }
            _ => reads,
        };
        is_user && caller.must_respect(one)
    })?;
    Some(caller.mention(user))
}

/// Moves the materialized views that depend on a topic to `found`, each after its own readers.
pub(crate) fn take_readers(topic: &str, all: &mut Vec<StreamSpec>, found: &mut Vec<StreamSpec>) {
    let reads = |spec: &StreamSpec| {
        let mut inputs = spec.inputs().iter().chain(spec.inlined());
        spec.view.is_some() && inputs.any(|input| input == topic)
    };
    while let Some(index) = all.iter().position(reads) {
        let view = all.swap_remove(index);
        take_readers(&view.output, all, found);
        found.push(view);
    }
}

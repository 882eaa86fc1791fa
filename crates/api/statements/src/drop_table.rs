//! `DROP TABLE` and `DROP TOPIC`, which take effect when their transaction commits.

use crate::commits::{Checked, unknown_outcome};
use crate::dispatch::done;
use crate::permissions::Client;
use crate::replacement::{Replacement, Replacer, unfinished};
use crate::tables::require_sql_table;
use crate::transaction::{Changes, Definition, Dropped};
use crate::{Statements, Transaction};
use millstream_access::{Caller, Right};
use millstream_sql::{DropTable, Error, NewTable, Outcome, StreamSpec, is_sql_table};
use millstream_task::{DeploymentKind, DeploymentSpec, check_not_internal, matches_pattern};
use std::sync::atomic::Ordering;

/// The effects of a transaction that has dropped tables.
pub(crate) struct Drops {
    pub(crate) dropped: Vec<Dropped>,
    pub(crate) created: Vec<NewTable>,
    /// Actions and resources of the audit events for its rows.
    pub(crate) events: Vec<(&'static str, String)>,
}

impl Statements {
    /// Checks that a topic can be dropped, and hides it from the transaction.
    pub(crate) async fn drop_table(
        &self,
        client: &Client,
        table: &DropTable,
        transaction: &mut Transaction,
    ) -> Result<Outcome, Error> {
        let name = &table.name;
        let tag = if table.is_topic {
            "DROP TOPIC"
        } else {
            "DROP TABLE"
        };
        client.caller.require(Right::Delete(name))?;
        check_not_internal(name)?;
        let pending = transaction.pending_tables();
        let Some(topic) = pending.topic(name, self.streams.topics.as_ref()) else {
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
        let gone = Vec::from_iter(transaction.drops().flat_map(|one| one.views.clone()));
        let mut views = Vec::new();
        if table.cascades {
            // A hidden view counts like any other reader, and no error names it.
            let mut listed = self.streams.specs();
            listed.retain(|one| client.caller.may(Right::Describe(&one.name)));
            listed.retain(|one| gone.iter().all(|view| view.name != one.name));
            take_readers(name, &mut listed, &mut views);
        }
        self.check_unused(client, name, &[gone, views.clone()].concat())?;
        for view in &views {
            view.check_cascade(name, self.streams.topics.as_ref())
                .await?;
        }
        let names: Vec<String> = views.iter().map(|view| view.name.clone()).collect();
        transaction.define(Definition::Drop(Dropped {
            tag,
            is_new: pending.is_new(topic.id),
            topic,
            views,
        }));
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

    /// Notes the ends of a table before its `DROP`. One that cannot be read can still be dropped.
    pub(crate) async fn note_ends(&self, name: &str, transaction: &mut Transaction) {
        let topics = &self.streams.topics;
        let Some(table) = topics.topic(name).filter(is_sql_table) else {
            return;
        };
        if transaction.pending_tables().0.contains_key(name) {
            return;
        }
        for partition in table.topic_partitions() {
            let Ok(end) = topics.log_end(partition).await else {
                return;
            };
            transaction.ends_at_drop.insert(partition, end);
        }
    }

    /// Commits a transaction that has dropped tables. All checks precede the first change.
    pub(crate) async fn commit_drops(
        &self,
        client: &Client,
        drops: Drops,
        changes: Changes,
        checked: Checked,
    ) -> Result<(), Error> {
        let Drops {
            dropped,
            created,
            mut events,
        } = drops;
        let guard = self.streams.ddl_lock.clone().lock_owned().await;
        let views = self.check_drops(client, &dropped).await?;
        let resources = views.iter().map(|name| format!("stream:{name}"));
        events.extend(resources.map(|resource| ("DROP MATERIALIZED VIEW", resource)));
        let resource = |name: &str| format!("topic:{name}");
        events.extend(dropped.iter().map(|it| (it.tag, resource(&it.topic.name))));
        events.extend((created.iter()).map(|it| ("CREATE TABLE", resource(&it.topic.name))));
        let dropped = dropped.into_iter().map(|it| (it.topic.name, it.topic.id));
        let plan = Replacement {
            dropped: dropped.collect(),
            views,
            created,
            ..Replacement::default()
        };
        let replacer = self.replacer();
        let node = self.streams.remainders.quorum.node_id();
        client.has_begun_commit.store(true, Ordering::Relaxed);
        let committed = client.caller.perform_steps(|steps| async move {
            let fills = match replacer.commit(plan, changes, &checked).await {
                Ok(fills) => fills,
                Err(error) => return Ok(Err(error)),
            };
            drop(guard);
            for (action, resource) in &events {
                steps.done(action, resource);
            }
            for (table, _remainder) in fills {
                let id = table.id.to_string();
                if let Err(error) = replacer.fill(node, &id, (&table.name, table.id)).await {
                    return Ok(Err(unfinished(error)));
                }
            }
            Ok(Ok(()))
        });
        committed
            .await
            .map_err(|_| unknown_outcome("the node stops"))?
    }

    pub(crate) fn replacer(&self) -> Replacer {
        Replacer {
            streams: self.streams.clone(),
            commits: self.commits.clone(),
        }
    }

    /// Repeats the checks of the statements, and returns the views that go with their tables.
    async fn check_drops(&self, client: &Client, drops: &[Dropped]) -> Result<Vec<String>, Error> {
        let streams = &self.streams;
        let stored = |view: &StreamSpec| streams.host.deployment(&StreamSpec::key(&view.name));
        let views = drops.iter().flat_map(|one| &one.views).filter_map(stored);
        let views = Vec::from_iter(views.filter_map(|view| StreamSpec::of(&view)));
        client.caller.require_not_revoked()?;
        for Dropped { topic, .. } in drops {
            let name = &topic.name;
            client.caller.require(Right::Delete(name))?;
            if streams
                .topics
                .topic(name)
                .is_none_or(|it| it.id != topic.id)
            {
                let table = name.clone();
                return Err(Error::ConcurrentUpdate { table });
            }
            self.check_unused(client, name, &views)?;
        }
        streams.check_droppable(&client.caller, &views).await?;
        Ok(views.into_iter().map(|view| view.name).collect())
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

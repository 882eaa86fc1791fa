//! Computes the materialized views above a view again after that view got a new topic.

use crate::Statements;
use crate::catalog::CatalogChange;
use crate::drop_table::take_readers;
use crate::permissions::Client;
use crate::remainders::{Remainder, Work};
use crate::streams::{Created, Streams};
use millstream_access::{Access, Steps};
use millstream_sql::{Request, StreamSpec};
use millstream_task::{Deployment, DeploymentSpec, DeploymentState, Error, between_steps};
use millstream_types::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;

impl Streams {
    /// Returns the views above `old`, each before its own readers. `change` says why `spec` needs a
    /// new topic.
    ///
    /// # Errors
    /// A reader cannot be computed again, or would lose history.
    pub(crate) async fn readers_to_rebuild(
        &self,
        client: &Client,
        (old, spec): (&StreamSpec, &StreamSpec),
        change: &str,
    ) -> Result<Vec<StreamSpec>, Error> {
        let mut own = self.own_running_specs(client);
        let mut readers = Vec::new();
        take_readers(&old.output, &mut own, &mut readers);
        readers.reverse();
        let action = format!(
            "be created again ({change}, and only your own running materialized views can follow that)"
        );
        for view in std::iter::once(old).chain(&readers) {
            self.check_no_readers(&client.caller, view, &action, &readers)
                .await?;
        }
        for reader in &readers {
            spec.check_history(reader, &self.host).await?;
        }
        Ok(readers)
    }

    /// Returns the queries that read a column which `spec` removes or retypes, each with that change.
    pub(crate) async fn broken_readers(
        &self,
        client: &Client,
        (old, spec): (&StreamSpec, &StreamSpec),
    ) -> Vec<(Deployment, String)> {
        let with_change = |reader: Deployment| {
            let query = StreamSpec::of(&reader)?;
            let change = spec.changed_column(old, query.read_columns.get(&old.output))?;
            Some((reader, change))
        };
        let readers = self.readers(&client.caller, old, &[]).await;
        readers.into_iter().filter_map(with_change).collect()
    }

    /// Returns the readers for which the change of `old` to `spec` would be refused.
    pub(crate) async fn blockers(
        &self,
        client: &Client,
        (old, spec): (&StreamSpec, &StreamSpec),
    ) -> Vec<Deployment> {
        let broken = self.broken_readers(client, (old, spec)).await;
        let mut blockers = Vec::from_iter(broken.into_iter().map(|(reader, _)| reader));
        if spec.needs_new_topic(old).is_some() {
            let mut rebuilt = Vec::new();
            take_readers(
                &old.output,
                &mut self.own_running_specs(client),
                &mut rebuilt,
            );
            for view in std::iter::once(old).chain(&rebuilt) {
                blockers.extend(self.readers(&client.caller, view, &rebuilt).await);
            }
        }
        blockers
    }

    /// Returns the streams and views whose statements may run again with the caller's rights.
    pub(crate) fn own_running_specs(&self, client: &Client) -> Vec<StreamSpec> {
        let user = client.caller.author().map(|author| author.user);
        let mut own = self.host.deployments();
        own.retain(|one| {
            one.state == DeploymentState::Running
                && one.author.as_ref().map(|author| &author.user) == user.as_ref()
                && client.caller.may_change(one)
                && client.require_stored_stream(one).is_ok()
        });
        own.iter().filter_map(StreamSpec::of).collect()
    }

    /// Stores with the replacement of a view that its `readers` must follow.
    pub(crate) fn note_readers(
        &self,
        change: &mut CatalogChange,
        view: &str,
        readers: &[StreamSpec],
    ) -> Option<Remainder> {
        let stored = readers
            .iter()
            .filter_map(|it| self.host.deployment(&StreamSpec::key(&it.name)));
        let work = Work::Readers(stored.map(|it| (it.key.name, it.generation)).collect());
        let id = self.runtime.random.next_u64().to_string();
        (!readers.is_empty()).then(|| self.remainders.add(change, id, view, work))
    }

    /// Runs the statements of the readers again, each when its inputs have caught up.
    pub(crate) async fn rebuild_readers(
        &self,
        client: &Client,
        view: &mut Created,
        steps: &Steps,
    ) -> Result<(), Error> {
        let Some(remainder) = view.remainder.take() else {
            return Ok(());
        };
        // The readers also follow a view that is slow or has failed.
        let mut result = self.wait_for_results(&view.name, view.generation).await;
        for reader in &view.readers {
            between_steps(&view.name)?;
            result = result.and(match self.rebuild(client, reader).await {
                Ok(new) => {
                    steps.done("CREATE MATERIALIZED VIEW", &format!("stream:{}", new.name));
                    self.wait_for_results(&new.name, new.generation).await
                }
                Err(error) if is_outage(&error) => {
                    let message = format!("{:?} was replaced, and its readers follow as soon as they can: {error}", view.name);
                    return Err(Error::new(error.kind, message));
                }
                Err(error) => {
                    let message = format!(
                        "{:?} was replaced, but its reader {:?} has stopped until you correct it with OR REPLACE: {error}",
                        view.name, reader.name
                    );
                    Err(Error::new(ErrorKind::Invalid, message))
                }
            });
        }
        result.and(remainder.end().await)
    }

    async fn rebuild(&self, client: &Client, old: &StreamSpec) -> Result<Created, Error> {
        let request = Request {
            time_zone: old.semantics.time_zone.clone(),
            ..Request::new(old.sql.clone())
        };
        let spec = client.session.create_stream_spec(&request).await?;
        let (mut spec, diamond) = self.without_diamond(client, spec).await?;
        if spec.inlined() != old.inlined() {
            client.warnings.lock().extend(diamond);
        }
        spec.partitions = old.partitions;
        spec.inherit_starts(Some(old));
        spec.choose_starts(Some(old), &self.host).await?;
        let _guard = self.ddl_lock.lock().await;
        let key = StreamSpec::key(&old.name);
        let stored = self.host.deployment(&key);
        if stored.as_ref().and_then(StreamSpec::of).as_ref() != Some(old) {
            let message = "another statement has changed it".to_owned();
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        client.require_new_stream(&spec, stored.as_ref())?;
        self.check(&spec, Some(old)).await?;
        let mut rollout = self.rollout(&spec);
        rollout.starts_over = true;
        if spec.needs_new_topic(old).is_some() {
            self.warn_of_lost_table(client, &old.output);
            rollout.deleted_topics.push(old.output.clone());
        }
        self.deploy(&client.caller, spec, rollout).await
    }

    /// Waits until a view has caught up, has failed or is slow.
    async fn settle(&self, name: &str) -> Result<(), Error> {
        let key = StreamSpec::key(name);
        self.host.finish(&key).await?;
        if let Some(stored) = self.host.deployment(&key) {
            // Its readers follow in each of these cases.
            let _ = self.wait_for_results(name, stored.generation).await;
        }
        Ok(())
    }
}

impl Statements {
    /// Continues an interrupted [`Streams::rebuild_readers`] with the rights of the readers' author.
    pub(crate) async fn resume_readers(
        &self,
        access: &Arc<Access>,
        view: &str,
        readers: &[(String, u32)],
    ) -> Result<(), Error> {
        let host = &self.streams.host;
        let mut input = view;
        for (name, generation) in readers {
            self.streams.settle(input).await?;
            input = name;
            let stored = host.deployment(&StreamSpec::key(name));
            let Some(stored) = stored.filter(|it| it.generation == *generation) else {
                continue;
            };
            let rebuilt = async {
                let caller = match &stored.author {
                    Some(author) => access.on_behalf_of(author)?,
                    None => access.anonymous(Ipv4Addr::LOCALHOST.into()),
                };
                let old = StreamSpec::from_value(&stored.spec)?;
                self.streams.rebuild(&self.client(caller), &old).await
            };
            match rebuilt.await {
                Ok(_) => {}
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => {
                    let message = format!(
                        "it can't follow the replacement of {view:?}, so correct it with OR REPLACE: {error}"
                    );
                    host.fail(&stored, message).await?;
                }
            }
        }
        Ok(())
    }
}

fn is_outage(error: &Error) -> bool {
    error.kind.is_retriable() && error.kind != ErrorKind::Exhausted
}

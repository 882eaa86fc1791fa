//! Operations for a sink whose target no longer matches its topics. A refill deletes the target's
//! rows and writes the topics again. Accepting ends the warnings and stops, and leaves the target as
//! it is.

use super::Host;
use crate::deployment::pending::{Action, Command, Refill};
use crate::input::start;
use crate::notes::{Note, Notes};
use crate::{Deployment, DeploymentKey, Emptying, Error, Report, ResetTo, between_steps};
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};

impl Host {
    /// Empties these tables of a sink, or all its tables, and writes their topics again.
    ///
    /// # Errors
    /// `NotFound`, `Invalid` if the topics cannot fill the tables, or an error of the target.
    pub async fn refill(
        &self,
        key: &DeploymentKey,
        tables: &[String],
        may_drop: bool,
    ) -> Result<Deployment, Error> {
        let current = self.existing(key)?;
        let request = Emptying {
            tables,
            may_drop,
            is_dry_run: true,
            key: &[],
            deployments: &self.deployments(),
        };
        let steps = vec![Action::Refill(Refill {
            generation: current.generation,
            topics: self.kind(key.kind)?.empty_target(&current, request).await?,
            tables: tables.to_vec(),
            may_drop,
        })];
        self.run_command(&current, Command::Rebuild, async { Ok(steps) })
            .await
    }

    /// Runs a refill. After a deploy, or if the target refuses for good, the command ends with a
    /// lasting warning for each topic, because some tables may be empty.
    pub(super) async fn refill_now(&self, sink: &Deployment, refill: &Refill) -> Result<(), Error> {
        let key = &sink.key;
        let entry = self.entry(sink)?;
        let topics = entry.context.topics.as_ref();
        let request = Emptying {
            tables: &refill.tables,
            may_drop: refill.may_drop,
            is_dry_run: false,
            key: &[],
            deployments: &self.deployments(),
        };
        let emptied = if sink.generation == refill.generation {
            self.kind(key.kind)?.empty_target(sink, request).await
        } else {
            let message = format!("{:?} was changed meanwhile: try again", key.name);
            Err(Error::new(ErrorKind::Invalid, message))
        };
        if emptied.as_ref().is_err_and(|it| !it.kind.is_retriable()) {
            let warning = format!(
                "a snapshot did not finish, so the target may lack rows; run `millstream connector snapshot {}` again",
                key.name
            );
            for topic in Vec::from_iter(refill.topics.iter().filter_map(|name| topics.topic(name)))
            {
                let first = TopicPartition::new(topic.id, PartitionIndex(0));
                let name = Note::Warnings(first).name(&topic.name);
                entry.notes().add_warning(&name, &warning).await?;
            }
            self.store_as_owner(&entry, Some(self.existing(key)?.with_pending(None)))
                .await?;
        }
        let names = emptied?;
        between_steps(&key.name)?;
        let inputs = start::inputs(topics, &names)?;
        let offsets = start::reset(&entry.context, &inputs, ResetTo::Earliest).await?;
        if !offsets.is_empty() {
            topics.commit(&key.group(), &offsets).await?;
        }
        let is_refilled = |note: &str| {
            !note.contains(Report::PERMANENT) && names.iter().any(|name| name == Note::topic(note))
        };
        entry.notes().forget(is_refilled).await
    }

    /// Checks that [`Self::refill`] could fill these tables with rows that have these key columns.
    ///
    /// # Errors
    /// Those that it would have with `may_drop`, or the sink has stopped at another writer's rows.
    pub async fn check_refill(
        &self,
        sink: &DeploymentKey,
        tables: &[String],
        key: &[String],
    ) -> Result<(), Error> {
        let deployments = &self.deployments();
        let request = Emptying {
            tables,
            may_drop: true,
            is_dry_run: true,
            key,
            deployments,
        };
        let current = self.existing(sink)?;
        let notes = Notes::new(&self.inner.context, &self.inner.positions, sink);
        for topic in self
            .kind(sink.kind)?
            .empty_target(&current, request)
            .await?
        {
            let stop = Note::Proposal(Report::OWN_TARGET).name(&topic);
            if notes.load::<[String; 1]>(&stop).await?.is_some() {
                let message = format!(
                    "that would delete the rows of another writer: see `millstream connector describe {}`",
                    sink.name
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        Ok(())
    }

    /// Ends the stored warnings and the stops of a sink, and restarts its tasks unless it is paused.
    ///
    /// # Errors
    /// `NotFound`, or an error of the log or the store.
    pub async fn accept_warnings(&self, key: &DeploymentKey) -> Result<Deployment, Error> {
        let current = self.existing(key)?;
        let notes = self.entry(&current)?.notes();
        let steps = async {
            notes.accept_proposals().await?;
            Ok(vec![Action::ForgetNotes(
                notes.names(Note::is_warnings).await?,
            )])
        };
        self.run_command(&current, Command::Move, steps).await
    }
}

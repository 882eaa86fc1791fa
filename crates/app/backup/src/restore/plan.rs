//! Reads and checks what a restore needs, without changing anything.

use super::holds;
use crate::tables::revived_schema;
use crate::{Backup, TableEnd};
use futures::{StreamExt, TryStreamExt};
use millstream_metadata::restore::{Begin, Fork, Restore};
use millstream_metadata::topics::{Create, Layout, Recover};
use millstream_metadata::{AUTOMATIC, Command, DeploymentRecord, Image, Record};
use millstream_offload::description;
use millstream_operations::{RestorePlan, RestoreRequest, RestoredTopic};
use millstream_router::tier_error;
use millstream_task::Error;
use millstream_task::object::Registry;
use millstream_tier::{
    Checkpoint, Error as TierError, FORMAT, Manifest, TopicDescription, UnsavedTopic,
};
use millstream_types::internal_topics::TRANSACTIONS_TOPIC;
use millstream_types::{
    ErrorKind, LAKE_ENABLE, LeaderEpoch, PartitionIndex, TimestampMs, TopicPartition,
};
use millstream_upgrade::LEVEL_OF_SHARED_PLANS;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// Leader epochs that a restore skips, because the old cluster may have used them.
const LEADER_EPOCH_GAP: i32 = 1000;
/// Topics, and partitions of each, whose manifests are read at the same time.
const PARALLEL: usize = 8;

pub(crate) struct Plan {
    pub summary: RestorePlan,
    /// `None` if an interrupted restore has created the topics.
    pub(super) begin: Option<Begin>,
    /// Deployments of this cluster to store with a hold, before their topics return.
    pub(super) held: Vec<DeploymentRecord>,
    /// Checkpoint that makes this cluster the owner of the prefix.
    pub(super) takeover: Option<Checkpoint>,
    pub(super) topics: Vec<PlannedTopic>,
}

pub(super) struct PlannedTopic {
    pub create: Create,
    pub manifests: Vec<Manifest>,
    row: RestoredTopic,
    /// Set if the topic has a table, and no checkpoint has the topic.
    table: Option<TableEnd>,
    warnings: Vec<String>,
}

/// The chosen checkpoint.
struct Source {
    checkpoint: Option<Checkpoint>,
    records: Vec<Record>,
    image: Image,
    /// Next number of a checkpoint, if another cluster owns the prefix.
    takeover: Option<u64>,
    /// Leader epochs in the newest checkpoint, which an older one must not use again.
    epochs: BTreeMap<TopicPartition, LeaderEpoch>,
    warnings: Vec<String>,
}

impl Source {
    fn is_whole(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|one| one.is_whole)
    }

    /// Keeps the deployments paused whose topics are old or left out.
    fn hold_deployments(&mut self, kinds: &Registry, without: &[String]) {
        // Topics get new writers for their tables. An old one could repeat a rebuild.
        let lake = millstream_task::DeploymentKind::Lake.as_str();
        self.records
            .retain(|record| !matches!(record, Record::Deployment(one) if one.kind == lake));
        let old = self.checkpoint.iter().flat_map(|one| &one.old);
        let old = old.map(|topic| &topic.name).chain(without);
        let old: Vec<&str> = old.map(String::as_str).collect();
        self.warnings
            .extend(holds::hold(kinds, &mut self.records, &old));
        let paused = self.deployments("paused");
        if !paused.is_empty() {
            self.warnings.push(format!(
                "paused in the checkpoint, by a user or an earlier restore: {}; to resume them, follow docs/guides/disaster-recovery.md",
                paused.join(", ")
            ));
        }
    }

    /// Returns the deployments of `own` that the undoing of a deletion must pause.
    fn hold_users(
        &mut self,
        kinds: &Registry,
        own: &Image,
        topics: &[PlannedTopic],
    ) -> Vec<DeploymentRecord> {
        let adopts = topics.iter().any(|topic| topic.table.is_some());
        if !(self.is_whole() || adopts) || self.takeover.is_some() {
            return Vec::new();
        }
        let names: Vec<&str> = topics.iter().map(|one| one.row.topic.as_str()).collect();
        let (held, reasons): (Vec<_>, Vec<_>) =
            holds::hold_users(kinds, own, &names).into_iter().unzip();
        self.warnings.extend(reasons);
        held
    }

    /// Adds the earlier restore and the schemas on which the table of a topic depends.
    fn add_records_of_table(&mut self, own: &Image, planned: &PlannedTopic) {
        let Some(table) = &planned.table else { return };
        let topic = planned.create.id;
        let fork = table.fork.clone();
        self.records
            .extend(fork.map(|fork| Record::Fork { topic, fork }));
        for part in ["key", "value"].into_iter().filter(|_| table.has_schema) {
            let subject = format!("{}-{part}", planned.create.name);
            let mut images = [own, &self.image].into_iter();
            match images.find(|image| image.subject(&subject).is_some()) {
                Some(image) => self.records.extend(revived_schema(image, subject)),
                None if part == "value" => self.warnings.push(format!(
                    "the schema {subject} is lost; register it again to query the columns of its table"
                )),
                None => {}
            }
        }
    }

    /// Returns the kind and name of each deployment that has this state and is not held.
    fn deployments(&self, state: &str) -> Vec<String> {
        let found = self.records.iter().filter_map(|record| {
            let Record::Deployment(one) = record else {
                return None;
            };
            let value = one.value.to_value();
            let is_wanted = value["state"] == state && value["restore_hold"].is_null();
            is_wanted.then(|| format!("{} {}", one.kind, one.name))
        });
        found.collect()
    }

    /// Removes the topics that the request leaves out or that an earlier restore has brought back.
    fn choose(
        &self,
        url: &str,
        image: &Image,
        request: &RestoreRequest,
        topics: &mut Vec<TopicDescription>,
    ) -> Result<(), Error> {
        if topics.is_empty() && !self.is_whole() {
            return Err(refused(format!(
                "there is no backup in {url}, and no topic beside it; set tier.url to the bucket and prefix of the old cluster"
            )));
        }
        for name in &request.without {
            let index = topics.iter().position(|topic| topic.name == *name);
            topics.remove(index.ok_or_else(|| {
                refused(format!(
                    "topic {name:?} is not part of the restore, so it can't be left out"
                ))
            })?);
        }
        if !request.topics.is_empty() {
            let taken = topics
                .iter()
                .find(|one| image.topic_named(&one.name).is_some());
            return taken.map_or(Ok(()), |TopicDescription { name, .. }| Err(refused(format!(
                "topic {name:?} already exists; to restore an earlier topic of this name, copy the records that you need from the present one, and delete it"
            ))));
        }
        if let Some(name) = self.outdated_topic(image) {
            return Err(refused(format!(
                "another cluster has taken over {url}, and this cluster's older copy of topic {name:?} would replace its backup; restore on empty nodes"
            )));
        }
        topics.retain(|topic| image.topic(topic.id).is_none());
        let is_done = if self.is_whole() {
            self.takeover.is_none() || image.restore().is_some_and(|last| last.is_whole)
        } else {
            topics.is_empty()
        };
        if is_done {
            return Err(refused(format!(
                "this cluster has written or restored {url} itself, so nothing is left to restore; to go back to a checkpoint, restore on empty nodes"
            )));
        }
        Ok(())
    }

    /// Returns a topic of `own` that another cluster has restored since. A restore skips the topics
    /// that exist, which is right only for those that an earlier restore has brought back.
    fn outdated_topic(&self, own: &Image) -> Option<&str> {
        let foreign = self.takeover.and(self.checkpoint.as_ref())?;
        let outdated = foreign.partitions.iter().find(|saved| {
            own.partition(saved.cut.partition).is_some_and(|state| {
                own.restore().is_none() || state.leader_epoch < saved.cut.leader_epoch
            })
        });
        outdated.map(|saved| saved.topic.as_str())
    }
}

impl Backup {
    pub(crate) async fn plan(&self, request: &RestoreRequest) -> Result<Plan, Error> {
        let image = self.quorum.image();
        let restoring = image.topics().filter(|topic| topic.is_restoring);
        let pending: Vec<String> = restoring.map(|topic| topic.name.to_string()).collect();
        let interrupted = image.restore().filter(|_| !pending.is_empty());
        check_mode(&image, interrupted, request)?;
        check_pending(&image, &pending, request)?;
        let number = interrupted.map_or(request.checkpoint, |restore| restore.checkpoint);
        let mut source = self.source(&image, number).await?;
        let restore = interrupted.unwrap_or(Restore {
            checkpoint: source.checkpoint.as_ref().map(|one| one.number),
            is_whole: source.is_whole() && request.topics.is_empty(),
            is_rehearsal: request.rehearsal,
        });
        let names = if pending.is_empty() {
            &request.topics
        } else {
            &pending
        };
        let mut found = self.stored_topics(&source, names).await?;
        let known = found.iter().map(|topic| topic.id).collect();
        if interrupted.is_none() {
            let url = self.tier.checkpoints_url();
            source.choose(&url, &image, request, &mut found)?;
        }
        let mut reads = Vec::new();
        for topic in found {
            reads.push(self.plan_topic(&source, topic));
        }
        let reads = futures::stream::iter(reads).buffered(PARALLEL);
        let mut topics: Vec<PlannedTopic> = reads.try_collect().await?;
        let mut held = Vec::new();
        if restore.is_whole {
            source.hold_deployments(&self.kinds, &request.without);
        } else if interrupted.is_none() {
            held = source.hold_users(&self.kinds, &image, &topics);
        }
        for topic in &topics {
            source.add_records_of_table(&image, topic);
            let fork = fork(&source.image, topic, self.runtime.clock.now());
            source.records.push(fork);
        }
        let summary = self.summary(&source, &topics, restore);
        topics.sort_by_key(|topic| topic.row.download_bytes);
        // The backup of the other topics must outlast the restore of some.
        let takes_over = !restore.is_rehearsal && restore.is_whole == source.is_whole();
        let takeover = source
            .checkpoint
            .zip(source.takeover)
            .filter(|_| takes_over);
        let begin = Begin {
            restore,
            records: source.records,
            topics: topics.iter().map(recover).collect(),
            known,
        };
        let begin = interrupted.is_none().then_some(begin);
        if let Some(begin) = &begin {
            begin.decide(&image).map_err(refused)?;
        }
        Ok(Plan {
            summary,
            begin,
            held,
            takeover: takeover.map(|(checkpoint, number)| Checkpoint {
                number,
                owner: self.tier.owner(),
                format: Checkpoint::format_at(image.feature_level()),
                ..checkpoint
            }),
            topics,
        })
    }

    async fn source(&self, own: &Image, number: Option<u64>) -> Result<Source, Error> {
        let tier = &self.tier;
        tier.await_store().await.map_err(tier_error)?;
        let newest = tier.patiently(|| tier.newest_checkpoint()).await;
        let newest = newest.map_err(tier_error)?;
        let cuts = newest.checkpoint.iter().flat_map(|one| &one.partitions);
        let epochs = cuts.map(|saved| (saved.cut.partition, saved.cut.leader_epoch));
        let epochs = epochs.collect();
        let is_foreign = newest
            .checkpoint
            .as_ref()
            .is_some_and(|one| !self.tier.owns(one));
        let mut checkpoint = newest.checkpoint;
        if let Some(number) = number {
            let numbers = tier.patiently(|| tier.checkpoint_numbers()).await;
            let numbers = numbers.map_err(tier_error)?;
            if !numbers.contains(&number) {
                let url = self.tier.checkpoints_url();
                let message =
                    format!("{url} has no checkpoint {number}; expected one of {numbers:?}");
                return Err(Error::new(ErrorKind::NotFound, message));
            }
            let chosen = tier.patiently(|| tier.checkpoint(number)).await;
            checkpoint = Some(chosen.map_err(tier_error)?);
        }
        let level = own.feature_level();
        // The nodes of a lower level can't read what a restore takes over from a release before 0.4.
        let is_too_old = |one: &Checkpoint| one.format < FORMAT && level < LEVEL_OF_SHARED_PLANS;
        if checkpoint
            .iter()
            .any(|one| one.format > Checkpoint::format_at(level) || is_too_old(one))
        {
            return Err(refused(format!(
                "the checkpoint needs a higher feature level than this cluster's level {level}; upgrade all nodes first"
            )));
        }
        let records = checkpoint
            .as_ref()
            .map(|one| Vec::<Record>::deserialize(&one.records));
        // The error of the parser could quote a secret.
        let records = records.transpose().map_err(|_| {
            refused(
                "the checkpoint has metadata of a newer version of Millstream; upgrade the nodes",
            )
        })?;
        let records = records.unwrap_or_default();
        let mut image = Image::default()
            .on_node(None, own.static_configs().clone())
            .map_err(refused)?;
        image.replay_all(&records).map_err(refused)?;
        let skipped = newest.damaged.iter();
        Ok(Source {
            checkpoint,
            records,
            image,
            takeover: is_foreign.then_some(newest.highest + 1),
            epochs,
            warnings: skipped
                .map(|error| format!("an older checkpoint is used: {error}"))
                .collect(),
        })
    }

    /// Returns the topics with these names, or all topics without names.
    async fn stored_topics(
        &self,
        source: &Source,
        names: &[String],
    ) -> Result<Vec<TopicDescription>, Error> {
        let tier = &self.tier;
        let deleted = tier.patiently(|| tier.deleted_topics()).await;
        let deleted = deleted.map_err(tier_error)?;
        let mut wanted: BTreeSet<String> = names.iter().cloned().collect();
        if names.is_empty() && source.is_whole() {
            wanted.extend(source.image.topics().map(|topic| topic.name.to_string()));
            wanted.remove(TRANSACTIONS_TOPIC);
        } else if names.is_empty() {
            wanted.extend(tier.patiently(|| tier.topics()).await.map_err(tier_error)?);
        }
        let mut found = Vec::new();
        for name in wanted {
            // A later deletion does not change a checkpoint.
            let own = self.quorum.image();
            let begun = own
                .topic_named(&name)
                .filter(|topic| topic.is_restoring)
                .map(|topic| topic.id);
            let saved = source.image.topic_named(&name);
            if let Some(topic) = saved.filter(|topic| begun.is_none_or(|id| id == topic.id)) {
                found.push(description(topic));
                continue;
            }
            let error = match tier.patiently(|| tier.stored_topic(&name)).await {
                Ok(topic)
                    if begun.map_or(!deleted.contains_key(&topic.id), |id| id == topic.id) =>
                {
                    found.push(topic);
                    continue;
                }
                Ok(_) => {
                    let message = format!("topic {name:?} was deleted, and no checkpoint has it");
                    Error::new(ErrorKind::NotFound, message)
                }
                Err(error @ TierError::UnknownTopic { .. }) => tier_error(error),
                Err(error) => return Err(tier_error(error)),
            };
            if names.is_empty() {
                // A restore can have brought back an older topic of this name.
                let tables = tier.patiently(|| tier.tables_named(&name)).await;
                let mut ids = tables.map_err(tier_error)?;
                ids.retain(|id| !deleted.contains_key(id));
                for id in ids {
                    let stored = tier.patiently(|| tier.description(&name, id)).await;
                    found.extend(stored.map_err(tier_error)?);
                }
                continue;
            }
            // A checkpoint has the log too, so the table alone must be asked for by its id.
            if begun.is_none()
                && let Some(error) = self.find_elsewhere(&name).await
            {
                return Err(error);
            }
            let topic = self.orphan(&name).await?.ok_or(error)?;
            let saved = source.image.topic(topic.id);
            found.push(saved.map_or(topic, |saved| description(saved)));
        }
        Ok(found)
    }

    /// Returns an error that names the newest checkpoint with records of a topic, if there is one.
    async fn find_elsewhere(&self, name: &str) -> Option<Error> {
        for number in self.tier.checkpoint_numbers().await.ok()?.into_iter().rev() {
            let checkpoint = self.tier.checkpoint(number).await;
            if checkpoint.is_ok_and(|one| one.partitions.iter().any(|saved| saved.topic == name)) {
                let message = format!(
                    "topic {name:?} is not in this checkpoint; the newest one that has it is restored by `millstream tier restore --checkpoint {number} {name}`"
                );
                return Some(Error::new(ErrorKind::NotFound, message));
            }
        }
        None
    }

    async fn manifests(
        &self,
        source: &Source,
        topic: &TopicDescription,
    ) -> Result<Vec<Manifest>, Error> {
        let tier = &self.tier;
        let name = topic.name.as_str();
        let saved = source.image.topic(topic.id);
        let checkpoint = saved.and(source.checkpoint.as_ref());
        let mut reads = Vec::new();
        for index in 0..topic.partitions {
            let id = TopicPartition::new(topic.id, PartitionIndex(index));
            reads.push(tier.patiently(move || tier.restorable(name, id, checkpoint)));
        }
        let reads = futures::stream::iter(reads).buffered(PARALLEL);
        let manifests: Result<Vec<Manifest>, TierError> = reads.try_collect().await;
        let mut manifests = manifests.map_err(|error| unusable(name, error))?;
        for manifest in &mut manifests {
            if let Some(epoch) = source.epochs.get(&manifest.id()) {
                manifest.leader_epoch = manifest.leader_epoch.max(*epoch);
            }
        }
        Ok(manifests)
    }

    async fn plan_topic(
        &self,
        source: &Source,
        mut topic: TopicDescription,
    ) -> Result<PlannedTopic, Error> {
        let tier = &self.tier;
        let saved = source.image.topic(topic.id);
        let table = match saved {
            Some(_) => None,
            None => self.table_end(&topic).await?,
        };
        let copied = table.as_ref().map_or(0, |table| table.offsets.len());
        topic.partitions = topic.partitions.max(i32::try_from(copied).unwrap_or(0));
        let mut manifests = self.manifests(source, &topic).await?;
        let mut warnings = Vec::new();
        warnings.extend(self.missing_table(&topic).await?);
        if let Some(table) = &table {
            let deleted = tier.patiently(|| tier.deleted_topics()).await;
            if deleted.map_err(tier_error)?.contains_key(&topic.id) {
                // The nodes may be deleting these segments now.
                manifests.iter_mut().for_each(Manifest::clear);
            }
            warnings.extend(table.adopt(&topic.name, &mut manifests)?);
        }
        let bytes: u64 = manifests.iter().map(Manifest::bytes).sum();
        let (configs, stays_remote) = match saved {
            None if bytes == 0 && topic.configs.contains_key(LAKE_ENABLE) => {
                (topic.configs.clone(), false)
            }
            _ => options(&source.image, &topic),
        };
        for manifest in &manifests {
            match tier.patiently(|| tier.check_objects(manifest)).await {
                Err(error) if stays_remote && error.kind() == ErrorKind::Corrupt => {
                    warnings.push(format!(
                        "some records of {} will be unreadable: {error}",
                        topic.name
                    ));
                }
                checked => checked.map_err(|error| unusable(&topic.name, error))?,
            }
        }
        let nodes = self.quorum.image().brokers().count();
        let fixed =
            saved.filter(|topic| topic.fixed_replication && topic.replication_factor() <= nodes);
        let factor = fixed.and_then(|topic| i16::try_from(topic.replication_factor()).ok());
        Ok(PlannedTopic {
            row: RestoredTopic {
                topic: topic.name.clone(),
                partitions: topic.partitions,
                bytes,
                download_bytes: if stays_remote { 0 } else { bytes },
            },
            create: Create {
                name: topic.name.clone(),
                id: topic.id,
                layout: Layout::Counts {
                    partitions: topic.partitions,
                    replication_factor: factor.unwrap_or(AUTOMATIC),
                    draw: self.runtime.random.next_u64(),
                },
                configs: configs
                    .into_iter()
                    .map(|(name, value)| (name, Some(value)))
                    .collect(),
                validate_only: false,
            },
            table,
            manifests,
            warnings,
        })
    }

    fn summary(&self, source: &Source, topics: &[PlannedTopic], restore: Restore) -> RestorePlan {
        let now = self.runtime.clock.now();
        let whole = source.checkpoint.as_ref().filter(|one| one.is_whole);
        let users: BTreeSet<&String> = source
            .image
            .scram_credentials()
            .keys()
            .map(|(user, _)| user)
            .collect();
        let mut warnings = Vec::new();
        if let Some(checkpoint) = whole {
            let old = checkpoint.old.iter().filter(|old| {
                restore.is_whole || topics.iter().any(|topic| topic.row.topic == old.name)
            });
            warnings.extend(old.map(|old| old_warning(old, checkpoint.time)));
        }
        warnings.extend(source.warnings.clone());
        warnings.extend(topics.iter().flat_map(|topic| topic.warnings.clone()));
        RestorePlan {
            checkpoint: restore.checkpoint,
            age_seconds: whole.map(|one| (now.0 - one.time.0).max(0) / 1000),
            whole: restore.is_whole,
            topics: topics.iter().map(|topic| topic.row.clone()).collect(),
            subjects: source.image.subjects().len(),
            users: if restore.is_whole { users.len() } else { 0 },
            paused: if restore.is_whole {
                source.deployments("running")
            } else {
                Vec::new()
            },
            warnings,
        }
    }
}

fn check_mode(
    image: &Image,
    interrupted: Option<Restore>,
    request: &RestoreRequest,
) -> Result<(), Error> {
    if image.is_rehearsal() && !request.rehearsal {
        return Err(refused(
            "this cluster is a rehearsal and stays one; add --rehearsal, or restore on empty nodes",
        ));
    }
    let differs = |begun: Restore| {
        begun.is_rehearsal != request.rehearsal
            || request.checkpoint.or(begun.checkpoint) != begun.checkpoint
    };
    if interrupted.is_some_and(differs) {
        return Err(refused(
            "a restore with other options was interrupted; repeat that command, or restore on empty nodes",
        ));
    }
    Ok(())
}

/// Refuses the names that the continuation of a restore would ignore. It fills `pending` only.
fn check_pending(image: &Image, pending: &[String], request: &RestoreRequest) -> Result<(), Error> {
    if let Some(name) = request.without.iter().find(|name| pending.contains(name)) {
        return Err(refused(format!(
            "the restore of topic {name:?} has begun, so it can't be left out; give it up with `millstream topic delete {name}`, or begin again on empty nodes"
        )));
    }
    let is_absent = |name: &&String| image.topic_named(name).is_none();
    match pending.first().zip(request.topics.iter().find(is_absent)) {
        Some((begun, name)) => Err(refused(format!(
            "the restore of topic {begun:?} has not ended, and topic {name:?} is not part of it; run `millstream tier restore {begun}` first"
        ))),
        None => Ok(()),
    }
}

/// Returns the options of a restored topic, and whether its records stay in the store. They do if
/// it has remote storage.
fn options(image: &Image, topic: &TopicDescription) -> (BTreeMap<String, String>, bool) {
    let mut configs = topic.configs.clone();
    let saved = image.topic(topic.id);
    let is_remote = saved.is_none_or(|saved| saved.config.remote_storage_enable);
    if is_remote {
        configs.insert("remote.storage.enable".to_owned(), "true".to_owned());
    }
    (configs, is_remote)
}

/// Returns the record of this restore of a topic. Its time is after that of all earlier ones.
fn fork(image: &Image, topic: &PlannedTopic, now: TimestampMs) -> Record {
    let saved = image.topic(topic.create.id);
    let last = saved.and_then(|saved| saved.forks.last());
    let last = last.or(topic.table.as_ref().and_then(|table| table.fork.as_ref()));
    let fork = Fork {
        time: last.map_or(now, |last| now.max(TimestampMs(last.time.0 + 1))),
        ends: topic.manifests.iter().map(|one| one.vacant_to).collect(),
    };
    Record::Fork {
        topic: topic.create.id,
        fork,
    }
}

fn old_warning(topic: &UnsavedTopic, checkpoint: TimestampMs) -> String {
    let age = match topic.time {
        Some(time) => format!("{} seconds older than", (checkpoint.0 - time.0) / 1000),
        None => "missing in".to_owned(),
    };
    format!(
        "partitions of {} are {age} the checkpoint ({}); they may lack parts of transactions, and groups that read them need `millstream group reset`",
        topic.name, topic.reason
    )
}

fn recover(topic: &PlannedTopic) -> Recover {
    let epochs = topic.manifests.iter().map(|manifest| {
        let epoch = manifest.leader_epoch.0.saturating_add(LEADER_EPOCH_GAP);
        (manifest.partition, LeaderEpoch(epoch))
    });
    Recover {
        create: topic.create.clone(),
        leader_epochs: epochs.collect(),
    }
}

fn unusable(topic: &str, error: TierError) -> Error {
    let mut error = tier_error(error);
    if error.kind == ErrorKind::Corrupt {
        error.message = format!(
            "{}, choose an older --checkpoint, or add `--without {topic}`",
            error.message
        );
    }
    error
}

fn refused(reason: impl ToString) -> Error {
    Error::new(ErrorKind::Invalid, reason.to_string())
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;

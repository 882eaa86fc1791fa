//! Administration: describe, list and delete groups, and handle deleted topics.

use super::Shard;
use crate::context::{Context, Continuation, write_error};
use crate::effects::{Effects, Reply, WriteError};
use crate::group::{Group, Membership, MembershipEvent};
use crate::layout::Change;
use crate::request::{DescribedMember, Description, GroupType, ListFilter, Listed};
use crate::state::ClassicState;
use crate::subscription::CONSUMER;
use crate::{Error, GroupState};
use millstream_types::{Now, Waiter};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Shard {
    /// DescribeGroups for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound`. Older versions of the request show such a group as dead.
    pub fn describe(&self, group: &str) -> Result<Description, Error> {
        let found = self
            .groups
            .get(group)
            .ok_or_else(|| Error::GroupIdNotFound {
                group: group.to_owned(),
            })?;
        let Membership::Classic(classic) = &found.membership else {
            return Err(Error::OtherProtocol {
                group: group.to_owned(),
                wanted: GroupType::Classic.name(),
            });
        };
        let is_stable = classic.state() == ClassicState::Stable;
        let protocol = classic.protocol().filter(|_| is_stable);
        Ok(Description {
            group: group.to_owned(),
            state: classic.state().into(),
            protocol_type: classic.protocol_type().unwrap_or_default().to_owned(),
            protocol: protocol.unwrap_or_default().to_owned(),
            generation: classic.generation(),
            members: classic
                .members()
                .map(|member| DescribedMember {
                    member: member.id.to_string(),
                    instance: member.instance.clone(),
                    client_id: member.client_id.clone(),
                    client_host: member.client_host.clone(),
                    metadata: member.metadata(protocol),
                    assignment: member.assignment.clone(),
                })
                .collect(),
        })
    }

    /// ListGroups, sorted by id.
    #[must_use]
    pub fn list(&self, filter: &ListFilter) -> Vec<Listed> {
        let passes = |allowed: &[String], name: &str| {
            allowed.is_empty()
                || allowed
                    .iter()
                    .any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        self.groups
            .values()
            .filter(|group| passes(&filter.types, group.group_type().name()))
            .map(|group| Listed {
                group: group.id.to_string(),
                protocol_type: match &group.membership {
                    Membership::Classic(classic) => {
                        classic.protocol_type().unwrap_or_default().to_owned()
                    }
                    Membership::Consumer(_) => CONSUMER.to_owned(),
                    Membership::Share(_) => GroupType::Share.name().to_owned(),
                },
                state: group.state(),
                group_type: group.group_type(),
            })
            .filter(|listed| passes(&filter.states, listed.state.name()))
            .collect()
    }

    /// Number of groups.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// DeleteGroups for groups of this shard.
    pub fn delete(&mut self, groups: &[String], waiter: Waiter, now: Now) -> Effects {
        self.with_context(now, |known, context| {
            let answers = groups
                .iter()
                .map(|id| {
                    let result = match known.get_mut(id.as_str()) {
                        Some(group) => group.delete(context),
                        None => Err(Error::GroupIdNotFound { group: id.clone() }),
                    };
                    (id.clone(), result)
                })
                .collect();
            context.reply_when_written(waiter, Reply::Deleted(answers));
        })
    }

    /// Removes all offsets of deleted topics.
    pub fn topics_deleted(
        &mut self,
        topics: &Arc<BTreeSet<Arc<str>>>,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        self.with_context(now, |known, context| {
            let mut answers = Vec::new();
            for group in known.values_mut() {
                if group.share_mut().is_some() {
                    group.handle_event(MembershipEvent::TopicsDeleted(topics.clone()), context);
                }
                // One write per tombstone: the shell batches them, and a single write could exceed
                // the maximum batch size.
                for changes in group.offsets.tombstones_of(&group.id, topics) {
                    answers.push((
                        group.id.to_string(),
                        group.try_write_offsets(changes, context),
                    ));
                }
            }
            context.reply_when_written(waiter, Reply::Deleted(answers));
        })
    }
}

impl Group {
    /// Deletes the group with all its offsets. Until the deletion is written, nobody can join it or
    /// commit to it.
    pub(super) fn delete(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        let id = self.id.clone();
        let state = self.state();
        match state {
            GroupState::Dead => {
                return Err(Error::GroupIdNotFound {
                    group: id.to_string(),
                });
            }
            GroupState::Empty => {}
            active => {
                return Err(Error::NonEmptyGroup {
                    group: id.to_string(),
                    state: active,
                });
            }
        }
        if self.awaits_write() {
            return Err(Error::CoordinatorNotAvailable {
                group: id.to_string(),
            });
        }
        let names = self.offsets.tombstones(&id);
        let mut changes = names.clone();
        match &mut self.membership {
            // A deletion now would leave behind the share state that is being initialized.
            Membership::Share(share) if share.awaits_persister() => {
                return Err(Error::CoordinatorNotAvailable {
                    group: id.to_string(),
                });
            }
            Membership::Consumer(consumer) | Membership::Share(consumer) => {
                consumer.delete(changes);
                consumer.flush(context);
                if !consumer.awaits_write() {
                    return Err(write_error(&id, WriteError::TooLarge));
                }
            }
            Membership::Classic(classic) => {
                changes.push(Change::Group {
                    group: id.to_string(),
                    stored: None,
                });
                context
                    .write(changes, Continuation::Nothing)
                    .map_err(|_| write_error(&id, WriteError::TooLarge))?;
                classic.kill(context.now);
            }
        }
        for change in names {
            if let Change::Offset {
                topic, partition, ..
            } = change
            {
                self.offsets.begin(&topic, partition);
            }
        }
        Ok(())
    }
}

//! Rebalance: wait for all members to join, then start the next generation.

use super::{Classic, InitialDelay};
use crate::Error;
use crate::context::{Context, Continuation};
use crate::effects::Reply;
use crate::layout::Change;
use crate::state::ClassicState;
use crate::timers::Timer;
use std::sync::Arc;

impl Classic {
    /// Starts a rebalance, or completes the current one if every member has joined.
    pub(super) fn rebalance_or_complete(&mut self, context: &mut Context<'_>) {
        match self.state {
            ClassicState::Empty | ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.prepare_rebalance(context)
            }
            ClassicState::PreparingRebalance => self.maybe_complete_join(context),
            ClassicState::Dead => {}
        }
    }

    /// Starts a rebalance. An empty group waits for more members first.
    pub(crate) fn prepare_rebalance(&mut self, context: &mut Context<'_>) {
        if self.state == ClassicState::CompletingRebalance {
            self.abandon_assignment(&self.rebalancing(), context);
        }
        self.pending_sync.clear();
        context.timers.cancel(&self.id, Timer::Sync);
        let is_initial = self.state == ClassicState::Empty;
        self.transition(ClassicState::PreparingRebalance, context.now);
        if is_initial {
            let delay_ms = context.config.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.new_member_added = false;
            self.initial_delay = Some(InitialDelay {
                delay_ms,
                remaining_ms,
            });
            context.timers.set(
                &self.id,
                Timer::Join,
                context.now.elapsed_ms.saturating_add(delay_ms),
            );
        } else if self.has_all_joined() {
            self.complete_join(context);
        } else {
            self.initial_delay = None;
            self.start_join_timer(context);
        }
    }

    fn start_join_timer(&self, context: &mut Context<'_>) {
        let deadline = context
            .now
            .elapsed_ms
            .saturating_add(self.rebalance_timeout_ms());
        context.timers.set(&self.id, Timer::Join, deadline);
    }

    /// Completes the join phase when every member has joined. Only the timer ends the first
    /// rebalance of a group.
    pub(super) fn maybe_complete_join(&mut self, context: &mut Context<'_>) {
        if self.state == ClassicState::PreparingRebalance
            && self.previous != ClassicState::Empty
            && self.has_all_joined()
        {
            self.complete_join(context);
        }
    }

    /// Handles the join timer. An empty group extends its initial delay while members arrive, up to
    /// the rebalance timeout.
    pub(crate) fn join_expired(&mut self, context: &mut Context<'_>) {
        if self.state != ClassicState::PreparingRebalance {
            return;
        }
        match self.initial_delay {
            Some(InitialDelay {
                delay_ms,
                remaining_ms,
            }) if self.new_member_added && remaining_ms > 0 => {
                self.new_member_added = false;
                let next_ms = context.config.initial_rebalance_delay_ms.min(remaining_ms);
                let left_ms = remaining_ms.saturating_sub(delay_ms);
                self.initial_delay = Some(InitialDelay {
                    delay_ms: next_ms,
                    remaining_ms: left_ms,
                });
                context.timers.set(
                    &self.id,
                    Timer::Join,
                    context.now.elapsed_ms.saturating_add(next_ms),
                );
            }
            _ => self.complete_join(context),
        }
    }

    /// Completes the join phase. Members that have not joined again are removed, except static
    /// members with a valid session.
    pub(super) fn complete_join(&mut self, context: &mut Context<'_>) {
        context.timers.cancel(&self.id, Timer::Join);
        let absent: Vec<Arc<str>> = self
            .members
            .values()
            .filter(|member| member.joining.is_none() && member.instance.is_none())
            .map(|member| member.id.clone())
            .collect();
        for id in absent {
            self.remove(&id, context);
        }
        if !self.elect_leader() && !self.members.is_empty() {
            // Only static members are left, and none has joined again: their session timers decide.
            self.initial_delay = None;
            self.start_join_timer(context);
            return;
        }
        self.initial_delay = None;
        self.next_generation(context);
        if self.state == ClassicState::Empty {
            let stored = Some(self.to_stored(|member| member.assignment.clone()));
            // No request waits for this write. If it is lost, a restart loads the previous
            // generation, whose members then expire.
            let _ = context.write(
                vec![Change::Group {
                    group: self.id.to_string(),
                    stored,
                }],
                Continuation::Nothing,
            );
        } else {
            self.answer_joins(context);
        }
    }

    /// If the leader has not rejoined, elects the first member that has rejoined.
    fn elect_leader(&mut self) -> bool {
        let Some(leader) = self.leader.as_ref() else {
            return false;
        };
        if self
            .members
            .get(leader)
            .is_some_and(|member| member.joining.is_some())
        {
            return true;
        }
        let Some(next) = self
            .members
            .values()
            .find(|member| member.joining.is_some())
        else {
            return false;
        };
        self.leader = Some(next.id.clone());
        true
    }

    fn next_generation(&mut self, context: &Context<'_>) {
        self.generation = if self.generation == i32::MAX {
            1
        } else {
            self.generation + 1
        };
        self.protocol = if self.members.is_empty() {
            None
        } else {
            self.select_protocol()
        };
        self.subscribed = self.compute_subscribed();
        let next = if self.members.is_empty() {
            ClassicState::Empty
        } else {
            ClassicState::CompletingRebalance
        };
        self.transition(next, context.now);
        self.pending_sync.clear();
    }

    fn answer_joins(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.join_response(&id, self.is_leader(&id));
            if let Some(waiter) = self.set_joining(&id, None) {
                context.reply(waiter, Reply::Join(Ok(joined)));
            }
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.renew_session(&id, context);
            self.pending_sync.insert(id);
        }
        let deadline = context
            .now
            .elapsed_ms
            .saturating_add(self.rebalance_timeout_ms());
        context.timers.set(&self.id, Timer::Sync, deadline);
    }

    /// Handles the sync timer: members that have not synced are removed.
    pub(crate) fn sync_expired(&mut self, context: &mut Context<'_>) {
        if !matches!(
            self.state,
            ClassicState::CompletingRebalance | ClassicState::Stable
        ) || self.pending_sync.is_empty()
        {
            return;
        }
        for id in std::mem::take(&mut self.pending_sync) {
            self.fence_member(&id, context);
        }
        self.prepare_rebalance(context);
    }

    /// Stops coordinating the group. Waiting requests get NOT_COORDINATOR.
    pub(crate) fn unload(&mut self, context: &mut Context<'_>) {
        self.transition(ClassicState::Dead, context.now);
        let error = Error::NotCoordinator {
            group: self.id.to_string(),
        };
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            if let Some(waiter) = self.set_joining(&id, None) {
                context.refuse_join(waiter, &id, error.clone());
            }
            if let Some(waiter) = self
                .members
                .get_mut(&id)
                .and_then(|member| member.syncing.take())
            {
                context.reply(waiter, Reply::Sync(Err(error.clone())));
            }
        }
    }

    /// Converts the group to the consumer protocol. Waiting members are told to join again, and all
    /// timers stop.
    pub(crate) fn prepare_upgrade(&mut self, context: &mut Context<'_>) {
        let error = self.rebalancing();
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            if let Some(waiter) = self.set_joining(id, None) {
                context.refuse_join(waiter, id, error.clone());
            }
            if let Some(waiter) = self
                .members
                .get_mut(id)
                .and_then(|member| member.syncing.take())
            {
                context.reply(waiter, Reply::Sync(Err(error.clone())));
            }
        }
        let pending_ids = std::mem::take(&mut self.pending);
        for id in ids.into_iter().chain(pending_ids) {
            context.timers.cancel(&self.id, Timer::Session(id));
        }
        context.timers.cancel(&self.id, Timer::Join);
        context.timers.cancel(&self.id, Timer::Sync);
    }

    /// Converts the group back to the classic protocol. Session timers start, and all members must
    /// join again.
    pub(crate) fn resume_after_downgrade(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(id, context);
        }
        if !ids.is_empty() {
            self.prepare_rebalance(context);
        }
    }
}

//! A *run* is a reprocessing that has begun. Its phase and stage are stored in the metadata, and
//! whichever node is the controller advances it. An *attempt* does the work of one stage, and then
//! stores the next. All that work can be repeated, and a stored change ends every older attempt.

use super::plan::{self, Request, is_paused};
use super::scope::{Member, Scope};
use crate::Node;
use futures::future::{BoxFuture, join_all, try_join_all};
use millstream_metadata::deployments::Put;
use millstream_metadata::{DeploymentKey as StoredKey, DeploymentRecord};
use millstream_task::{
    CommittedOffset, Deployment, DeploymentKey, Error, ReplayStep, Step, between_steps,
};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const KIND: &str = "document:reprocess";
/// Pause between two looks at members that work.
const WORK_PAUSE: Duration = Duration::from_millis(50);
/// Pause after an error, and while a run waits for a user.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Each stage reads the rest of the old results, and stops.
    #[default]
    Drain,
    /// The topics are replaced, and the members are reset. There is no way back from here.
    Cut,
    /// Each stage runs up to the positions that it had before.
    Replay,
    /// The other members and the kept groups move past the replay.
    Release,
    /// All members go on with new records.
    Resume,
    Done,
    Abandoned,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Run {
    /// The named step, as `KIND/NAME`.
    pub name: String,
    pub keep: Vec<String>,
    pub scope: Scope,
    /// Members that the drain does not wait for, because their loss is accepted.
    pub stopped: BTreeSet<String>,
    pub phase: Phase,
    pub stage: usize,
    /// Set while members of a stage that has stopped run up to their bounds. Otherwise only the
    /// replay would close their last windows, and rules would skip these results.
    pub is_closing: bool,
    /// Id of the last cut, or zero.
    pub cut: u64,
    pub is_abandoned: bool,
    /// Error of the last attempt.
    pub error: Option<String>,
    /// Number of times that a run with this name was stored.
    pub generation: u32,
    pub modified_ms: i64,
    /// Members that run only for the replay, because they were paused in the plan. A later pause,
    /// such as that of a restore, makes the run wait.
    pub paused: BTreeSet<String>,
    /// Generations of the members at the cut.
    pub generations: BTreeMap<String, u32>,
    /// Ends of the replay in the replaced topics, if groups are kept.
    pub ends: BTreeMap<String, Vec<Offset>>,
}

/// The reason why a stage is not done.
pub struct Left {
    pub text: String,
    /// Set if only a user can end the wait.
    pub is_blocked: bool,
}

/// Makes one attempt at each run. Returns the time until the next call, unless there is no run.
pub fn advance_reprocessing(node: &Node) -> BoxFuture<'_, Option<Duration>> {
    Box::pin(advance_all(node))
}

async fn advance_all(node: &Node) -> Option<Duration> {
    let members = Vec::from_iter(
        node.host
            .watch()
            .borrow()
            .iter()
            .filter_map(|one| Some((one.key.clone(), one.replay.as_ref()?.run.clone()))),
    );
    let mut runs = Run::all(node);
    runs.retain(Run::is_active);
    let mut pauses = Vec::new();
    for (key, name) in members {
        // A replaced controller can make a deployment join after the end of the run.
        if !runs
            .iter()
            .any(|run| run.name == name && run.scope.members.iter().any(|it| it.key == key))
        {
            drop(node.host.replay(&key, ReplayStep::Leave).await);
            pauses.push(RETRY_PAUSE);
        }
    }
    pauses.extend(join_all(runs.into_iter().map(|run| run.attempt(node))).await);
    pauses.into_iter().min()
}

impl Run {
    /// Returns the runs, also those that have ended lately.
    pub fn all(node: &Node) -> Vec<Self> {
        let image = node.access.image();
        let first = StoredKey {
            kind: KIND.to_owned(),
            name: String::new(),
        };
        let stored = image.deployments().iter_from(&first);
        let stored = stored.take_while(|(key, _)| key.kind == KIND);
        Vec::from_iter(stored.filter_map(|(_, one)| Self::deserialize(&one.value["spec"]).ok()))
    }

    pub fn is_active(&self) -> bool {
        !matches!(self.phase, Phase::Done | Phase::Abandoned)
    }

    pub fn request(&self) -> Request<'_> {
        Request {
            root: &self.name,
            keep: &self.keep,
            is_cut: self.cut > 0,
        }
    }

    /// Returns the command that stores it, unless it has changed since it was read.
    pub fn put(mut self, node: &Node) -> Put {
        self.generation += 1;
        self.modified_ms = node.access.now_ms();
        Put(DeploymentRecord {
            kind: KIND.to_owned(),
            name: self.name.clone(),
            generation: self.generation,
            // Without a `spec`, the controller would accept a second write of one generation.
            value: serde_json::json!({"spec": self}).into(),
        })
    }

    /// Makes the next phase a new cut.
    pub fn begin_cut(&mut self, node: &Node) {
        let topics = self
            .scope
            .replaced
            .iter()
            .filter_map(|name| node.topics.topic(name));
        let last = topics
            .map(|topic| topic.beginning.cut)
            .fold(self.cut, u64::max);
        self.cut = node.access.now_ms().unsigned_abs().max(last + 1);
        self.enter(Phase::Cut);
    }

    /// Looks for the work that the present stage has left, and changes nothing.
    pub async fn left(&self, node: &Node) -> Result<Option<Left>, Error> {
        match self.phase {
            _ if self.is_abandoned => Ok(None),
            Phase::Drain if self.current().next().is_none() => self.obstacle(node).await,
            Phase::Drain => self.left_of_drain(node).await,
            Phase::Replay => self.left_of_replay(node).await,
            _ => Ok(None),
        }
    }

    async fn attempt(self, node: &Node) -> Duration {
        let mut next = Self {
            error: None,
            ..self.clone()
        };
        let pause = match next.advance(node).await {
            Ok(None) => Duration::ZERO,
            Ok(Some(left)) if left.is_blocked => RETRY_PAUSE,
            Ok(Some(_)) => WORK_PAUSE,
            Err(error) => {
                next = Self {
                    error: Some(error.message),
                    ..self.clone()
                };
                RETRY_PAUSE
            }
        };
        let is_changed = pause.is_zero() || next.error != self.error;
        if is_changed && node.access.ask(next.put(node)).await.is_err() {
            return RETRY_PAUSE;
        }
        pause
    }

    /// Does the work of the present stage, and moves on if that is done.
    async fn advance(&mut self, node: &Node) -> Result<Option<Left>, Error> {
        match self.phase {
            Phase::Drain if self.is_abandoned => self.enter(Phase::Resume),
            Phase::Drain => return self.drain(node).await,
            Phase::Cut => self.make_cut(node).await?,
            Phase::Replay => return self.replay(node).await,
            Phase::Release if self.stage == 0 => self.skip(node).await?,
            Phase::Release => self.release(node).await?,
            Phase::Resume => self.resume(node).await?,
            Phase::Done | Phase::Abandoned => {}
        }
        Ok(None)
    }

    async fn drain(&mut self, node: &Node) -> Result<Option<Left>, Error> {
        if let Some(left) = self.taken(node) {
            return Ok(Some(left));
        }
        for Member { key, .. } in self.scope.members.iter().filter(|_| self.stage == 0) {
            let run = self.name.clone();
            node.host.replay(key, ReplayStep::Join { run }).await?;
        }
        for member in self.closers() {
            if self.is_closing && is_held(node, &member.key) {
                node.host.replay(&member.key, ReplayStep::Start).await?;
            }
        }
        if let Some(left) = self.left(node).await? {
            return Ok(Some(left));
        }
        for member in self.current() {
            node.host.replay(&member.key, ReplayStep::Hold).await?;
        }
        self.mark()?;
        self.is_closing = !self.is_closing && !self.closers().is_empty();
        if self.current().next().is_none() {
            let resumed = self.scope.reruns().filter(|it| !is_paused(node, &it.key));
            for member in resumed {
                self.paused.remove(&member.id);
            }
            self.begin_cut(node);
        } else if !self.is_closing {
            self.stage += 1;
        }
        Ok(None)
    }

    async fn make_cut(&mut self, node: &Node) -> Result<(), Error> {
        let host = &node.host;
        // Members run before a second cut.
        for member in &self.scope.members {
            host.replay(&member.key, ReplayStep::Hold).await?;
        }
        host.replace_topics(&self.scope.replaced, &self.name, self.cut)
            .await?;
        self.mark()?;
        for member in self.scope.members.iter().filter(|member| member.reruns) {
            let rewind = ReplayStep::Rewind {
                cut: self.cut,
                written: self.scope.written().cloned().collect(),
                kept: member.kept.clone(),
            };
            host.replay(&member.key, rewind).await?;
            if let Some(stored) = host.deployment(&member.key) {
                self.generations
                    .insert(member.id.clone(), stored.generation);
            }
        }
        self.mark()?;
        self.enter(Phase::Replay);
        Ok(())
    }

    async fn replay(&mut self, node: &Node) -> Result<Option<Left>, Error> {
        if !self.is_abandoned && self.current().next().is_some() {
            for Member { id, key, .. } in self.current().filter(|member| member.reruns) {
                if is_held(node, key) {
                    if self.paused.contains(id) {
                        node.host.resume(key).await?;
                    }
                    node.host.replay(key, ReplayStep::Start).await?;
                }
            }
            let left = self.left(node).await?;
            if left.is_none() {
                self.mark()?;
                self.stage += 1;
            }
            return Ok(left);
        }
        if let Some(left) = self.left(node).await? {
            return Ok(Some(left));
        }
        for member in self.scope.reruns().filter(|_| self.is_abandoned) {
            node.host.replay(&member.key, ReplayStep::Hold).await?;
        }
        if self.request().kept("group/").next().is_some() {
            for topic in Vec::from_iter(
                self.scope
                    .replaced
                    .iter()
                    .filter_map(|it| node.topics.topic(it)),
            ) {
                let ends = topic.topic_partitions().map(|one| node.topics.log_end(one));
                let ends = try_join_all(ends).await?;
                self.ends.insert(topic.name, ends);
            }
        }
        self.enter(Phase::Release);
        Ok(None)
    }

    /// This stage is stored before the release, after which it would skip the records of clients.
    async fn skip(&mut self, node: &Node) -> Result<(), Error> {
        for member in &self.scope.members {
            if !member.skipped.is_empty() {
                let topics = member.skipped.clone();
                node.host
                    .replay(&member.key, ReplayStep::Skip { topics })
                    .await?;
            }
        }
        if !self.ends.is_empty() {
            self.move_groups(node).await?;
        }
        self.stage += 1;
        Ok(())
    }

    async fn release(&mut self, node: &Node) -> Result<(), Error> {
        node.host.release_topics(&self.scope.replaced).await?;
        for member in &self.scope.members {
            if !member.refilled.is_empty() && is_paused(node, &member.key) {
                // After a restore, its table can belong to a cluster that still runs.
                let reason = format!(
                    "its topics were reprocessed while it was paused: run `millstream connector snapshot {}`, and resume it",
                    member.key.name
                );
                node.host.suspend(&member.key, reason).await?;
            } else if !member.refilled.is_empty() {
                node.host
                    .refill_member(&member.key, &member.refilled)
                    .await?;
            }
        }
        self.mark()?;
        self.enter(Phase::Resume);
        Ok(())
    }

    /// A group that has got members meanwhile has begun to read the replay, and stays where it is.
    async fn move_groups(&self, node: &Node) -> Result<(), Error> {
        for group in plan::groups_of(node, &self.scope).await? {
            let name = &group.row.group;
            if group.row.members > 0 || !self.keep.contains(&format!("group/{name}")) {
                continue;
            }
            let mut offsets = Vec::new();
            // The new code can write to a partition in which the group has no offset yet.
            let names = BTreeSet::from_iter(group.offsets.iter().map(|one| &one.topic));
            for topic in Vec::from_iter(names.into_iter().filter_map(|it| node.topics.topic(it))) {
                let ends = self.ends.get(&topic.name).into_iter().flatten();
                for (partition, end) in topic.topic_partitions().zip(ends) {
                    let has_passed = group.offsets.iter().any(|one| {
                        one.topic == topic.name
                            && one.partition == partition.partition.0
                            && one.offset >= Some(end.0)
                    });
                    offsets.extend((!has_passed).then(|| CommittedOffset {
                        partition,
                        offset: *end,
                        leader_epoch: LeaderEpoch::NONE,
                        metadata: String::new(),
                    }));
                }
            }
            if !offsets.is_empty() {
                node.topics.commit(name, &offsets).await?;
            }
        }
        Ok(())
    }

    async fn resume(&mut self, node: &Node) -> Result<(), Error> {
        for member in self.scope.members.iter().rev() {
            let Some(stored) = node.host.deployment(&member.key) else {
                continue;
            };
            // The rest of its replay would reach the effects as new records.
            let is_unfinished = self.is_abandoned
                && self.cut > 0
                && member.reruns
                && (member.has_effects || member.id == self.name);
            if stored.replay.is_some_and(|replay| replay.run == self.name) {
                if is_unfinished || self.cut > 0 && self.paused.contains(&member.id) {
                    node.host.pause(&member.key).await?;
                }
                node.host.replay(&member.key, ReplayStep::Leave).await?;
            }
            if is_unfinished {
                let (kind, name) = (member.key.kind.as_str(), &member.key.name);
                let reason = format!(
                    "the reprocessing of {0} was abandoned, so results are missing. `millstream reprocess {0}` writes them. `millstream {kind} restart {name}` and `resume` go on with the rest of the old records instead, which then fire their effects again",
                    self.name
                );
                node.host.suspend(&member.key, reason).await?;
            }
        }
        self.mark()?;
        self.enter(if self.is_abandoned {
            Phase::Abandoned
        } else {
            Phase::Done
        });
        Ok(())
    }

    async fn left_of_drain(&self, node: &Node) -> Result<Option<Left>, Error> {
        if let Some(left) = self.taken(node) {
            return Ok(Some(left));
        }
        if self.is_closing {
            for member in self.closers() {
                let left = left_of(node, member, &[]).await?;
                if left.as_ref().is_some_and(|left| !left.is_blocked) {
                    return Ok(left);
                }
            }
            return Ok(None);
        }
        let written = Vec::from_iter(self.scope.written().cloned());
        for member in self.current().filter(|member| member.stage > 0) {
            if !self.stopped.contains(&member.id)
                && !is_held(node, &member.key)
                && let Some(left) = left_of(node, member, &written).await?
                && (member.has_effects || !left.is_blocked)
            {
                return Ok(Some(left));
            }
        }
        Ok(None)
    }

    async fn left_of_replay(&self, node: &Node) -> Result<Option<Left>, Error> {
        for Member { id, key, .. } in self.scope.reruns() {
            let stored = node.host.deployment(key);
            if stored.map(|it| it.generation) != self.generations.get(id).copied() {
                return Ok(Some(Left {
                    text: format!("{id} was deployed again during the replay"),
                    is_blocked: true,
                }));
            }
        }
        for member in self.current().filter(|member| member.reruns) {
            let replay = node.host.deployment(&member.key).and_then(|it| it.replay);
            if replay.is_none_or(|replay| replay.is_held || replay.cut != self.cut) {
                return Ok(Some(Left {
                    text: format!("{} has not started yet", member.id),
                    is_blocked: false,
                }));
            }
            if let Some(left) = left_of(node, member, &[]).await? {
                return Ok(Some(left));
            }
        }
        Ok(None)
    }

    /// Finds a member that another command has taken between the plan and the start of the run.
    /// It reads the image, because the host can know less than the run, such as after a restore.
    fn taken(&self, node: &Node) -> Option<Left> {
        let image = node.access.image();
        let is_taken = |Member { key, .. }: &&Member| {
            let stored = image.deployment(key.kind.as_str(), &key.name);
            let stored = stored.and_then(|one| Deployment::deserialize(&*one.value).ok());
            stored.is_none_or(|one| {
                one.is_deleting() || one.replay.is_some_and(|it| it.run != self.name)
            })
        };
        let member = self.scope.members.iter().find(is_taken)?;
        Some(Left {
            text: format!("{} was deleted, or belongs to another run", member.id),
            is_blocked: true,
        })
    }

    /// Makes the plan again before the cut, because retention and other users have gone on.
    async fn obstacle(&self, node: &Node) -> Result<Option<Left>, Error> {
        let text = match plan::make(node, None, &self.request()).await {
            Ok(plan) if plan.scope == self.scope => return Ok(None),
            Ok(_) => "the pipeline has changed since the plan".to_owned(),
            Err(error) if error.kind == ErrorKind::Invalid => error.message,
            Err(error) => return Err(error),
        };
        Ok(Some(Left {
            text,
            is_blocked: true,
        }))
    }

    fn current(&self) -> impl Iterator<Item = &Member> {
        (self.scope.members.iter()).filter(|member| member.stage == self.stage)
    }

    fn closers(&self) -> Vec<&Member> {
        let closers = self
            .current()
            .filter(|it| it.has_open_windows && it.has_effects);
        Vec::from_iter(closers.filter(|it| !self.stopped.contains(&it.id)))
    }

    const fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.stage = 0;
    }

    fn mark(&self) -> Result<(), Error> {
        between_steps(&self.name)
    }
}

fn is_held(node: &Node, key: &DeploymentKey) -> bool {
    let replay = node.host.deployment(key).and_then(|stored| stored.replay);
    replay.is_some_and(|replay| replay.is_held)
}

async fn left_of(node: &Node, member: &Member, writers: &[String]) -> Result<Option<Left>, Error> {
    let Member { id, key, .. } = member;
    let graph = node.access.graph();
    let Some(object) = graph.find(key.kind.as_str(), &key.name) else {
        return Ok(None);
    };
    let step = Step {
        name: Some(id.clone()),
        ..Step::new(key.clone(), &object.footprint)
    };
    match node.host.replay_left(&step, writers).await {
        Ok(left) => Ok(left.map(|left| Left {
            text: format!("{id} {left}"),
            is_blocked: false,
        })),
        Err(error) if error.kind == ErrorKind::Conflict => Ok(Some(Left {
            text: error.message,
            is_blocked: true,
        })),
        Err(error) => Err(error),
    }
}

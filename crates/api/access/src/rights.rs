//! The rights that each action on an object needs.
//!
//! The ACLs on its name decide who owns an object. Work that runs later also needs the rights of
//! the footprint, which include those of an administrator for an address or a secret.

use crate::caller::Need;
use crate::{Caller, Right, Target};
use millstream_task::object::Footprint;
use millstream_task::{Deployment, DeploymentKey, Error};
use serde_json::Value;

/// A use of an object.
#[derive(Clone, Copy)]
pub enum Intent<'a> {
    /// See its name and its masked spec.
    List,
    /// See its errors and logs, which can quote the records of all its generations.
    Inspect,
    /// Pause, resume or restart it.
    Operate,
    Delete,
    /// Pass records to a function, as a rule or a connector does.
    Call,
    /// Change its progress or its author, read its state, or let others call it.
    Control,
    /// Create it with this spec, or replace its spec.
    Store(&'a Value),
}

impl Caller {
    /// Returns the object with this noun and name, and the rights that `intent` needs. The object
    /// need not exist, so a refusal does not tell whether it does.
    #[must_use]
    pub fn target(&self, intent: Intent<'_>, noun: &str, name: &str) -> Target {
        let kinds = self.access.kinds();
        let image = self.access.image();
        let exists = |topic: &str| image.topic_named(topic).is_some();
        let mut named = kinds.all().iter().filter(|one| one.about.noun == noun);
        let kind = named.find(|one| image.deployment(one.about.stored_as, name).is_some());
        let kind = kind.or_else(|| kinds.named(noun));
        let stored_as = kind.map_or(noun, |kind| kind.about.stored_as);
        let own = kind.map_or_else(|| name.to_owned(), |one| one.kind.acl_name(name));
        let of = |spec: &Value| kinds.footprint(stored_as, name, spec);
        let rights = [Right::Describe, Right::Create, Right::Alter, Right::Delete];
        let is_stranger = !rights.into_iter().any(|right| self.may(right(&own)));
        let stored = image
            .deployment(stored_as, name)
            .filter(|_| !is_stranger && !matches!(intent, Intent::List));
        let generations = stored.map_or_else(Vec::new, |one| {
            specs(&one.value.to_value()).map(of).collect()
        });
        let current = generations.first();
        let on_name =
            |right: Right<'_>| Need::new(right, current.is_some_and(|one| is_guarded(noun, one)));
        // A new generation pushes an old one out of the history, which `Inspect` checks.
        let read_before = generations
            .iter()
            .filter(|one| !one.inputs.is_empty() || noun == "alert")
            .flat_map(to_inspect);
        let mut target = Target::new(noun, name);
        let needs = &mut target.needs;
        match intent {
            Intent::List | Intent::Inspect => {
                needs.push(Right::Describe(&own).into());
                needs.extend(generations.iter().flat_map(to_inspect));
            }
            Intent::Operate => needs.push(on_name(Right::Alter(&own))),
            Intent::Delete => needs.push(on_name(Right::Delete(&own))),
            Intent::Call => needs.push(Need::new(Right::Write(&own), true)),
            Intent::Control => {
                needs.push(on_name(Right::Alter(&own)));
                needs.extend(current.into_iter().flat_map(|one| to_run(noun, one)));
                needs.extend(read_before);
            }
            Intent::Store(spec) => {
                let next = of(spec);
                let right = current.map_or(Right::Create(&own), |_| Right::Alter(&own));
                needs.push(right.into());
                needs.extend(
                    current
                        .filter(|one| one.needs_admin())
                        .map(|_| Need::from(Right::Admin)),
                );
                needs.extend(to_run(noun, &next));
                needs.extend([on_name(right), Need::new(right, is_guarded(noun, &next))]);
                let new = next
                    .writes()
                    .chain(next.own_input())
                    .filter(|topic| !exists(topic));
                needs.extend(new.map(|topic| Need::of_output(Right::Create(topic))));
                needs.extend(
                    next.own_input()
                        .map(|topic| Need::from(Right::Delete(topic))),
                );
                needs.extend(read_before);
                target.conflict = self.prefix_conflict(&next);
                target.is_unknown = next.is_unknown;
                target.parse_error = kind
                    .filter(|_| next.is_unknown)
                    .and_then(|one| one.kind.check(spec).err())
                    .map(|error| millstream_secret::inline_secrets(spec, &[]).mask_in(&error));
            }
        }
        // The needs lack those of the stored spec, and an ACL can arrive before they are checked.
        needs.extend(is_stranger.then(|| Need::from(Right::Admin)));
        target
    }

    /// Like [`Self::target`], for a deployment.
    #[must_use]
    pub fn target_of(&self, intent: Intent<'_>, key: &DeploymentKey) -> Target {
        self.target(intent, key.kind.as_str(), &key.name)
    }

    /// Checks the rights for a use of a deployment, and audits a refusal.
    ///
    /// # Errors
    /// `Unauthorized`, with the first missing right.
    pub fn require_for(&self, intent: Intent<'_>, key: &DeploymentKey) -> Result<(), Error> {
        self.check(&self.target_of(intent, key))
    }

    /// Returns whether the caller may see a deployment with its errors and logs.
    #[must_use]
    pub fn may_see(&self, deployment: &Deployment) -> bool {
        let DeploymentKey { kind, name } = &deployment.key;
        let earlier = deployment.history.iter().map(|(_, spec)| spec);
        self.may(Right::Describe(name))
            && earlier.chain([&deployment.spec]).all(|spec| {
                let footprint = self.access.kinds().footprint(kind.as_str(), name, spec);
                to_inspect(&footprint).iter().all(|need| self.meets(need))
            })
    }

    /// Returns whether the caller may change the progress and the spec of a deployment.
    #[must_use]
    pub fn may_change(&self, deployment: &Deployment) -> bool {
        self.allows(&self.target_of(Intent::Control, &deployment.key))
    }

    /// Adds the topics that a new object will own, for one that is not stored with
    /// [`Intent::Store`]. The target is refused if the prefix of a function matches one of them.
    #[must_use]
    pub fn owning(&self, mut target: Target, topics: &[String]) -> Target {
        target.conflict = self.prefix_conflict(&Footprint {
            owned: topics.to_vec(),
            ..Footprint::default()
        });
        target
    }

    /// Describes a topic that one object owns and another's prefix matches, if `next` is one of them.
    fn prefix_conflict(&self, next: &Footprint) -> Option<String> {
        self.graph().objects().find_map(|other| {
            if let Some((prefix, _)) = next.intrusion(&other.footprint) {
                let owner = self.mention(other);
                return Some(format!(
                    "its output {prefix:?} can match a topic that belongs to the {owner}: choose another prefix"
                ));
            }
            let (prefix, topic) = other.footprint.intrusion(next)?;
            let writer = self.mention(other);
            Some(format!(
                "it must own {topic:?}, where the {writer} can write by its output {prefix:?}: choose another name, or change that output first"
            ))
        })
    }
}

/// Returns the rights that the author needs for as long as the object works. They leave out the
/// name, whose ACLs only decide who may see and change the object.
pub(crate) fn to_run(noun: &str, footprint: &Footprint) -> Vec<Need> {
    let mut rights = Vec::from_iter(footprint.needs_admin().then_some(Right::Admin));
    rights.extend(footprint.inputs.iter().map(|topic| Right::Read(topic)));
    let mut needs = Vec::from_iter(rights.into_iter().map(Need::from));
    let writes = footprint.writes().map(|topic| Right::Write(topic));
    let creates = footprint.prefixes().map(|prefix| Right::Create(prefix));
    needs.extend(writes.chain(creates).map(Need::of_output));
    // SQL reaches a function through a signature, which a user with control over it has created.
    let is_sql = ["stream", "view", "sql-function"].contains(&noun);
    needs.extend(footprint.uses.iter().filter_map(|used| match used.kind {
        "sql-function" => Some(Need::from(Right::Read(&used.name))),
        "destination" | "function" if !is_sql => Some(Need::new(Right::Write(&used.name), true)),
        _ => None,
    }));
    needs
}

/// Returns the current spec of a stored object, and then the earlier ones.
fn specs(stored: &Value) -> impl Iterator<Item = &Value> {
    let earlier = stored["history"].as_array().into_iter().flatten();
    std::iter::once(stored.get("spec").unwrap_or(stored)).chain(earlier.map(|entry| &entry[1]))
}

/// The errors of a source quote its outputs.
fn to_inspect(footprint: &Footprint) -> Vec<Need> {
    let inputs = footprint.inputs.iter();
    let mut needs = Vec::from_iter(inputs.map(|topic| Need::from(Right::Read(topic))));
    if needs.is_empty() {
        let reads = footprint.writes().map(|topic| Right::Read(topic));
        needs.extend(reads.map(Need::of_output));
    }
    needs.extend(
        footprint
            .chosen
            .iter()
            .map(|pattern| Need::new(Right::Read(pattern), true)),
    );
    if needs.is_empty() {
        needs.push(Need::new(Right::Read(&footprint.acl_name), true));
    }
    needs
}

/// Returns whether a role is not enough to own the object: it reaches beyond topics, or it is a
/// function that gets the records of its callers.
fn is_guarded(noun: &str, footprint: &Footprint) -> bool {
    footprint.needs_admin()
        || (noun == "function" && footprint.inputs.len() == footprint.by_key.len())
        || to_run(noun, footprint).iter().any(|need| need.is_by_name)
}

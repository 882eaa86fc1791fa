//! The cluster's relation to its bucket: ownership, the wait for a restore, and the decision to keep
//! a backup.

use crate::restore::Restore;
use crate::{Decision, Error, Image, Record};
use millstream_types::BucketOwner;
use millstream_types::internal_topics::{AUDIT_TOPIC, is_internal};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    pub owner: BucketOwner,
    pub standing: Standing,
    /// The decision to keep a backup, or `None` before the first one.
    pub has_backup: Option<bool>,
    /// Highest number that the cluster has taken for a checkpoint, or that an operator has let it
    /// replace.
    pub claimed: u64,
}

impl Bucket {
    /// Returns whether the metadata are older than this checkpoint of their owner. The nodes then
    /// run on an old copy of their data folders.
    #[must_use]
    pub const fn predates(self, checkpoint: u64) -> bool {
        self.claimed < checkpoint
    }
}

/// Result of the cluster's checks of its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// No other cluster is known to have the bucket.
    Own,
    /// The cluster is empty, and can't read the bucket that may have its backup.
    Unchecked,
    /// The cluster was empty when it found the checkpoints of another one.
    Waiting,
    /// The cluster serves its clients, but another one has the bucket.
    Foreign,
}

impl Standing {
    /// Describes the state and its remedy, unless all is well.
    #[must_use]
    pub const fn problem(self) -> Option<&'static str> {
        match self {
            Self::Own => None,
            Self::Unchecked => Some(
                "the cluster is empty and takes no writes until it can read its bucket, which may have a backup to restore; correct tier.url and tier.store.*, or run `millstream tier new-cluster` to start empty",
            ),
            Self::Waiting => Some(
                "the cluster is waiting for a restore and takes no writes, because its bucket has the backup of another cluster; run `millstream tier restore`, or `millstream tier new-cluster` to start empty",
            ),
            Self::Foreign => Some(
                "the bucket belongs to another cluster, so this one writes no checkpoints and offloads nothing; give each cluster its own prefix in tier.url, or stop these nodes if the other cluster has replaced them",
            ),
        }
    }

    pub(crate) const fn waits(self) -> bool {
        matches!(self, Self::Unchecked | Self::Waiting)
    }
}

/// Author of the newest checkpoint in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// The bucket has no checkpoint.
    Nothing,
    Own,
    Foreign,
    /// The bucket has checkpoints, but none is readable.
    Damaged,
    /// The store does not answer, or refuses the request.
    Unreachable,
}

/// Request to change [`Bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The first check of a new cluster. Has no effect later.
    Open {
        /// A random id.
        owner: BucketOwner,
        found: Finding,
        /// `tier.backup.enable` of the node.
        wants_backup: bool,
    },
    /// A later check.
    Found(Finding),
    /// A node has `tier.backup.enable`. Has no effect after a decision.
    WantBackup,
    /// An operator starts or ends the backup.
    SetBackup(bool),
    /// An operator ends the wait without a restore.
    NewCluster,
    /// The cluster is about to publish or replace the checkpoint with this number.
    Claim(u64),
}

pub(crate) fn change(image: &Image, change: &Change) -> Result<Decision<()>, Error> {
    let mut bucket = match (image.bucket(), *change) {
        (Some(_), Change::Open { .. }) => return Ok(Decision::unchanged(())),
        (Some(bucket), _) => bucket,
        (None, Change::Open { owner, .. }) => Bucket {
            owner,
            standing: Standing::Own,
            has_backup: None,
            claimed: 0,
        },
        (None, _) => {
            let reason = "the cluster has not checked its bucket yet; try again".to_owned();
            return Err(Error::InvalidRequest { reason });
        }
    };
    match *change {
        Change::Open {
            found: Finding::Unreachable,
            wants_backup: true,
            ..
        } if is_new(image) => bucket.standing = Standing::Unchecked,
        Change::Open { found, .. } | Change::Found(found) => {
            bucket.standing = after_check(bucket.standing, found, is_new(image));
        }
        Change::WantBackup => bucket.has_backup = bucket.has_backup.or(Some(true)),
        Change::SetBackup(is_on) => bucket.has_backup = Some(is_on),
        Change::Claim(number) => bucket.claimed = bucket.claimed.max(number),
        Change::NewCluster => {
            bucket.standing = match bucket.standing {
                Standing::Waiting | Standing::Foreign => Standing::Foreign,
                Standing::Unchecked | Standing::Own => Standing::Own,
            }
        }
    }
    let record = (image.bucket() != Some(bucket)).then_some(Record::Bucket(bucket));
    Ok(Decision::new(Vec::from_iter(record), ()))
}

/// Returns the record that ends the wait. The cluster still waits after the restore of some topics,
/// so that clients can't create the others.
pub(crate) fn after_restore(image: &Image, restore: Restore) -> Option<Record> {
    let mut bucket = image
        .bucket()
        .filter(|_| restore.is_whole || restore.is_rehearsal)?;
    bucket.standing = Standing::Own;
    bucket.has_backup = Some(!restore.is_rehearsal);
    Some(Record::Bucket(bucket))
}

/// Refuses the records of a decision that a restore would conflict with, while the cluster waits.
pub(crate) fn check_not_waiting(image: &Image, records: &[Record]) -> Result<(), Error> {
    let is_restore = |record: &Record| matches!(record, Record::Restore(_));
    if image.waits_for_restore() && records.iter().any(is_write) && !records.iter().any(is_restore)
    {
        return Err(Error::WaitsForRestore(image.bucket_standing()));
    }
    Ok(())
}

/// Sessions and the audit log are no writes, because the operator has to log in for the restore.
fn is_write(record: &Record) -> bool {
    match record {
        Record::Topic(topic) => topic.name != AUDIT_TOPIC,
        // The backup has records with these ids.
        Record::ProducerIdBlock { .. }
        | Record::Deployment(_)
        | Record::Schema(_)
        | Record::SchemaMode { .. }
        | Record::SchemaCompatibility { .. }
        | Record::UserScramCredential(_)
        | Record::Role { .. }
        | Record::Acl(_)
        | Record::ClientQuota(_)
        | Record::GroupConfig(_) => true,
        _ => false,
    }
}

const fn after_check(standing: Standing, found: Finding, is_new: bool) -> Standing {
    match (standing, found) {
        (_, Finding::Own) => Standing::Own,
        // A start with a wrong tier.url does not end the wait.
        (Standing::Waiting, _) => Standing::Waiting,
        (_, Finding::Nothing) => Standing::Own,
        (Standing::Own | Standing::Unchecked, Finding::Foreign | Finding::Damaged) if is_new => {
            Standing::Waiting
        }
        (_, Finding::Foreign) => Standing::Foreign,
        (_, Finding::Damaged | Finding::Unreachable) => standing,
    }
}

/// Returns whether the cluster has no data of its own.
fn is_new(image: &Image) -> bool {
    image.restore().is_none()
        && image.topics().all(|topic| is_internal(&topic.name))
        && image.deployments().keys().next().is_none()
        && image.subjects().keys().next().is_none()
}

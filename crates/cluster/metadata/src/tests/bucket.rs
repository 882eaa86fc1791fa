//! Ownership of the bucket, the wait for a restore, and the decision to keep a backup.

use super::{commit, create, one_broker};
use crate::bucket::{Change, Finding, Standing};
use crate::producer_ids::AllocateBlock;
use crate::restore::saved_records;
use crate::{Command, Error, Image, Record};
use millstream_types::internal_topics::{AUDIT_TOPIC, OFFSETS_TOPIC};
use millstream_types::{BrokerId, BucketOwner};
use uuid::Uuid;

fn run<C: Command>(image: &mut Image, command: &C) -> C::Answer {
    let decision = command.decide(image);
    commit(image, decision)
}

fn open(owner: u128, found: Finding) -> Change {
    Change::Open {
        owner: BucketOwner(Uuid::from_u128(owner)),
        found,
        wants_backup: true,
    }
}

fn opened(found: Finding) -> Image {
    let mut image = one_broker();
    run(&mut image, &open(1, found));
    image
}

#[test]
fn checks_and_commands_decide_the_standing() {
    use Change::{Found, NewCluster};
    use Finding::{Damaged, Foreign, Nothing, Own, Unreachable};
    let table: [(Finding, &[Change], Standing); 13] = [
        (Nothing, &[], Standing::Own),
        (Foreign, &[], Standing::Waiting),
        (Damaged, &[], Standing::Waiting),
        (Unreachable, &[], Standing::Unchecked),
        (Unreachable, &[Found(Unreachable)], Standing::Unchecked),
        (Unreachable, &[Found(Nothing)], Standing::Own),
        (Unreachable, &[Found(Foreign)], Standing::Waiting),
        (Unreachable, &[NewCluster], Standing::Own),
        (Nothing, &[Found(Foreign)], Standing::Waiting),
        (Foreign, &[Found(Nothing)], Standing::Waiting),
        (Foreign, &[Found(Own)], Standing::Own),
        (Foreign, &[NewCluster, Found(Foreign)], Standing::Foreign),
        (Foreign, &[NewCluster, Found(Nothing)], Standing::Own),
    ];
    for (first, changes, expected) in table {
        let mut image = opened(first);
        changes.iter().for_each(|change| run(&mut image, change));
        assert_eq!(image.bucket_standing(), expected, "{first:?} {changes:?}");
    }
}

#[test]
fn a_cluster_with_data_never_waits() {
    let mut image = opened(Finding::Nothing);
    run(&mut image, &create("orders", 1));
    run(&mut image, &Change::Found(Finding::Damaged));
    assert_eq!(image.bucket_standing(), Standing::Own);
    run(&mut image, &Change::Found(Finding::Foreign));
    assert_eq!(image.bucket_standing(), Standing::Foreign);
}

#[test]
fn a_waiting_cluster_creates_only_its_audit_log() {
    let mut image = opened(Finding::Foreign);
    let refusal = Some(Error::WaitsForRestore(Standing::Waiting));
    for name in ["orders", OFFSETS_TOPIC] {
        assert_eq!(create(name, 1).decide(&image).err(), refusal);
    }
    let broker = BrokerId(1);
    let epoch = image.broker(broker).unwrap().epoch;
    let ids = AllocateBlock { broker, epoch };
    assert_eq!(ids.decide(&image).err(), refusal);
    run(&mut image, &create(AUDIT_TOPIC, 1));
}

#[test]
fn an_option_does_not_undo_the_end_of_the_backup() {
    let mut image = opened(Finding::Nothing);
    for (change, expected) in [
        (Change::WantBackup, true),
        (Change::SetBackup(false), false),
        (Change::WantBackup, false),
        (Change::SetBackup(true), true),
    ] {
        run(&mut image, &change);
        assert_eq!(image.has_backup(), expected, "{change:?}");
    }
}

#[test]
fn the_owner_is_chosen_once_and_is_in_snapshots_but_not_in_checkpoints() {
    let mut image = opened(Finding::Foreign);
    let first = image.bucket();
    run(&mut image, &open(2, Finding::Nothing));
    let mut snapshot = Image::default();
    let records = Vec::from_iter(image.records());
    snapshot.replay_all(&records).unwrap();
    assert_eq!(snapshot.bucket(), first);
    let saved = saved_records(&image, true);
    assert!(!saved.iter().any(|one| matches!(one, Record::Bucket(_))));
}

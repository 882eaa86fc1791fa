//! Replicas with full or failed disks.

use super::*;

pub(super) fn report_disk(image: &mut Image, id: i32, health: ReplicaHealth) {
    let broker = BrokerId(id);
    let broker_epoch = epoch(image, id);
    let decided = ReportOffline {
        broker,
        broker_epoch,
        replicas: vec![(first(), health)],
    }
    .decide(image);
    commit(image, decided);
}

#[test]
fn an_offline_replica_gives_up_leadership_and_rejoins_only_when_it_works() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    report_disk(&mut image, 1, ReplicaHealth::ReadOnly);
    assert_eq!(
        (leadership(&image), image.is_alive(ONE)),
        ((2, vec![2, 3], vec![]), true)
    );
    let rejoin = |image: &mut Image| alter_isr(image, &request(image, &[2, 3, 1]));
    assert_eq!(
        rejoin(&mut image),
        Err(IsrRefused::Ineligible { broker: ONE })
    );
    report_disk(&mut image, 1, ReplicaHealth::Online);
    assert_eq!(
        (rejoin(&mut image), state(&image).leader),
        (Ok(()), BrokerId(2))
    );
}

#[test]
fn full_disks_on_all_nodes_keep_the_minimum_in_sync_until_others_have_room() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    (1..=3).for_each(|id| report_disk(&mut image, id, ReplicaHealth::ReadOnly));
    assert_eq!(leadership(&image), (3, vec![2, 3], vec![]));
    report_disk(&mut image, 1, ReplicaHealth::Online);
    let joins = request(&image, &[2, 3, 1]);
    alter_isr(&mut image, &joins).unwrap();
    assert_eq!(leadership(&image), (1, vec![2, 3, 1], vec![]));
    report_disk(&mut image, 2, ReplicaHealth::Online);
    assert_eq!(leadership(&image), (1, vec![2, 1], vec![]));
}

#[test]
fn a_failed_replica_stays_eligible_only_if_no_other_is() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    [3, 2].into_iter().for_each(|id| stop(&mut image, id));
    unfence(&mut image, 2);
    report_disk(&mut image, 1, ReplicaHealth::ReadOnly);
    assert_eq!(leadership(&image), (1, vec![1], vec![2]));
    report_disk(&mut image, 1, ReplicaHealth::Failed);
    report_disk(&mut image, 2, ReplicaHealth::Failed);
    assert_eq!(leadership(&image), (2, vec![2], vec![]));
}

//! The effective `min.insync.replicas`.

use super::*;

fn min_isr(image: &Image) -> usize {
    image.topic(first().topic).unwrap().min_isr(state(image))
}

fn get_in_sync(image: &mut Image, isr: &[i32]) {
    alter_isr(image, &request(image, isr)).unwrap();
}

/// A topic of a single node, after two nodes have joined and got replicas.
fn growing(options: &[(&str, &str)]) -> Image {
    let mut image = cluster(1);
    topic(
        &mut image,
        Layout::Counts {
            partitions: 1,
            replication_factor: AUTOMATIC,
            draw: 1,
        },
        options,
    );
    [2, 3].into_iter().for_each(|id| add_node(&mut image, id));
    let grown = image.topic_named("t").unwrap();
    let (index, current) = grown.partitions().next().unwrap();
    let replicas = [1, 2, 3].map(BrokerId).to_vec();
    let next = crate::election::Election::new(&image).next(grown, current, replicas, vec![ONE]);
    let records = crate::election::changes(grown, index, current, next);
    image.replay_all(&records).unwrap();
    image
}

fn remove(image: &mut Image, id: i32) {
    stop(image, id);
    let removed = unregister(image, BrokerId(id));
    commit(image, removed);
}

#[test]
fn the_default_is_two_from_three_replicas_on() {
    for (replicas, expected) in [
        (&[1][..], 1),
        (&[1, 2], 1),
        (&[1, 2, 3], 2),
        (&[1, 2, 3, 4], 2),
    ] {
        let mut image = cluster(4);
        topic(&mut image, assigned(&[replicas]), &[]);
        assert_eq!(min_isr(&image), expected, "{replicas:?}");
    }
}

#[test]
fn a_setting_wins_up_to_the_number_of_replicas() {
    for (replicas, setting, expected) in [
        (&[1, 2, 3][..], "1", 1),
        (&[1, 2, 3], "3", 3),
        (&[1], "2", 1),
    ] {
        let mut image = cluster(3);
        topic(
            &mut image,
            assigned(&[replicas]),
            &[("min.insync.replicas", setting)],
        );
        assert_eq!(min_isr(&image), expected, "{replicas:?} {setting}");
    }
    let options = [("min.insync.replicas".to_owned(), "1".to_owned())];
    let mut image = cluster(3)
        .on_node(None, std::sync::Arc::new(options.into()))
        .unwrap();
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    assert_eq!(min_isr(&image), 1, "an option of the node");
}

#[test]
fn an_added_replica_counts_once_it_has_been_in_sync() {
    for (options, with_two) in [(&[][..], 1), (&[("min.insync.replicas", "2")], 2)] {
        let mut image = growing(options);
        assert_eq!((state(&image).replicas.len(), min_isr(&image)), (3, 1));
        let mut restored = Image::default();
        restored
            .replay_all(&image.records().collect::<Vec<_>>())
            .unwrap();
        assert_eq!(restored, image, "a snapshot keeps the added replicas");
        get_in_sync(&mut image, &[1, 2]);
        assert_eq!(min_isr(&image), with_two);
        get_in_sync(&mut image, &[1, 2, 3]);
        get_in_sync(&mut image, &[1]);
        assert_eq!(
            (min_isr(&image), leadership(&image)),
            (2, (1, vec![1], vec![2, 3]))
        );
    }
}

#[test]
fn a_replacement_keeps_the_minimum() {
    let mut image = cluster(4);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    remove(&mut image, 3);
    assert_eq!((state(&image).replicas.len(), min_isr(&image)), (3, 2));

    let mut image = growing(&[]);
    get_in_sync(&mut image, &[1, 2]);
    add_node(&mut image, 4);
    remove(&mut image, 3);
    assert_eq!(
        (&state(&image).adding[..], min_isr(&image)),
        (&[BrokerId(4)][..], 1)
    );
}

#[test]
fn a_cluster_that_shrinks_to_two_nodes_needs_one() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    stop(&mut image, 2);
    remove(&mut image, 3);
    assert_eq!(
        (min_isr(&image), leadership(&image)),
        (1, (1, vec![1], vec![]))
    );
}

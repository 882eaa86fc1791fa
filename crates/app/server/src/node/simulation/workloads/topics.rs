//! Changes of the metadata: two callers create the same topic at once, as the tasks of a deployment
//! do, and an earlier topic is deleted. Each acknowledged change must reach every node.

use super::Workload;
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::world::{self, Host, eventually};
use async_trait::async_trait;
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_task::{TopicView, Topics};
use millstream_types::ErrorKind;
use std::collections::BTreeMap;

const KEPT: usize = 2;

pub struct TopicChanges {
    cluster: &'static Cluster,
    /// All but the last [`KEPT`] are deleted.
    created: Vec<TopicView>,
}

impl TopicChanges {
    pub const fn new(cluster: &'static Cluster) -> Self {
        Self {
            cluster,
            created: Vec::new(),
        }
    }

    fn compare(&self, image: &Image) -> Result<(), String> {
        for (age, topic) in self.created.iter().rev().enumerate() {
            if image.topic(topic.id).is_some() != (age < KEPT) {
                return Err(format!("the last change of {} is missing", topic.name));
            }
        }
        Ok(())
    }

    async fn create_on(&self, host: Host) -> Option<TopicView> {
        let name = format!("topic-{}", self.created.len());
        let created = self.cluster.on_node(host, |router| async move {
            match router.create(&name, 1, &BTreeMap::new()).await {
                Err(error) if error.kind == ErrorKind::Conflict => Ok(router.topic(&name)),
                created => created.map(Some),
            }
        });
        Some(created.await?.expect("a topic that exists is visible"))
    }
}

#[async_trait(?Send)]
impl Workload for TopicChanges {
    async fn step(&mut self) {
        let cluster = self.cluster;
        let topic = eventually(async || {
            world::announce("creation of a topic", cluster.controller());
            let views = join_all([(); 2].map(|()| self.create_on(cluster.ready_host()))).await;
            let mut views = Vec::from_iter(views.into_iter().flatten());
            views.dedup_by_key(|view| view.id);
            assert!(views.len() < 2, "one name has two topics: {views:?}");
            views
                .pop()
                .ok_or("no node has created the topic".to_owned())
        })
        .await;
        self.created.push(topic);
        if let Some(old) = self.created.iter().nth_back(KEPT) {
            // A node with old metadata answers that there is no such topic.
            eventually(async || {
                cluster.delete(&format!("/v1/topics/{}", old.name)).await;
                self.compare(&cluster.image())
            })
            .await;
        }
    }

    async fn check(&mut self) {
        eventually(async || self.compare(&self.cluster.image())).await;
    }

    async fn check_history(&mut self) {
        for host in self.cluster.hosts() {
            let quorum = self.cluster.core(host).unwrap().quorum;
            eventually(async || self.compare(&quorum.image())).await;
        }
    }
}

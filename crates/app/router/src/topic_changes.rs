//! Waits for the change of one topic. A new image wakes only the waits for the topics that differ
//! from the image before.

use crate::Router;
use millstream_metadata::{Image, Topic};
use millstream_runtime::{Publish, next_change};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use tokio::sync::watch;

pub(crate) struct TopicChanges {
    started: Once,
    state: Mutex<State>,
    any: watch::Sender<()>,
}

struct State {
    /// Base of the next difference. A waiter must read this image and no newer one: otherwise it
    /// could see a topic that is created and deleted between two differences, and never wake.
    known: Arc<Image>,
    /// An entry is removed at the next change of its topic.
    waiters: BTreeMap<Box<str>, watch::Sender<()>>,
}

impl TopicChanges {
    pub fn new(image: Arc<Image>) -> Self {
        Self {
            started: Once::new(),
            state: Mutex::new(State {
                known: image,
                waiters: BTreeMap::new(),
            }),
            any: watch::Sender::new(()),
        }
    }
}

impl Router {
    /// Returns when `holds` is true for the topic with this name. It is cancel safe.
    pub(crate) async fn until_topic(
        &self,
        name: &str,
        holds: impl Fn(Option<&Arc<Topic>>) -> bool,
    ) {
        loop {
            let mut changes = {
                let mut state = self.topic_changes().state.lock();
                self.advance(&mut state);
                if holds(state.known.topic_named(name)) {
                    return;
                }
                match state.waiters.get(name) {
                    Some(waiters) => waiters.subscribe(),
                    None => state.waiters.entry(name.into()).or_default().subscribe(),
                }
            };
            next_change(&mut changes).await;
        }
    }

    pub(crate) fn watch_any_topic(&self) -> watch::Receiver<()> {
        self.topic_changes().any.subscribe()
    }

    fn topic_changes(&self) -> &TopicChanges {
        let changes = &self.0.topic_changes;
        changes.started.call_once(|| {
            let task = self.clone().follow_topics();
            self.links().spawn("changes of topics", task);
        });
        changes
    }

    async fn follow_topics(self) {
        let mut images = self.quorum.watch();
        loop {
            self.advance(&mut self.0.topic_changes.state.lock());
            next_change(&mut images).await;
        }
    }

    /// Wakes the waits for the topics that differ in the latest image.
    fn advance(&self, state: &mut State) {
        let image = self.quorum.image();
        if Arc::ptr_eq(&image, &state.known) {
            return;
        }
        let known = std::mem::replace(&mut state.known, image.clone());
        let changes = image.changed_topics(&known);
        for change in &changes {
            if let Some(waiters) = state.waiters.remove(&**change.name) {
                waiters.publish(());
            }
        }
        if !changes.is_empty() {
            self.0.topic_changes.any.publish(());
        }
    }
}

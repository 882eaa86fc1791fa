//! The rounds in which topics follow the source: new topics, partitions, options, leaders and log
//! starts. Promoted topics are only watched.

use crate::link::{CONCURRENCY, Link};
use crate::position::TOPICS_MAX;
use crate::selection::{choose_options, is_internal, selects_topic, stream_group};
use crate::state::{Presence, Refusal};
use futures::StreamExt;
use millstream_kafka_client::{ListedTopic, Options};
use millstream_router::SourceTopic;
use millstream_task::{Error, is_pattern};
use millstream_types::{Offset, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Least and longest time between two questions for the leaders of partitions that wait.
const LEADERS_PAUSE: Duration = Duration::from_millis(200);
const LEADERS_INTERVAL: Duration = Duration::from_secs(1);
/// Number of topics in one request for options.
const OPTIONS_PER_REQUEST: usize = 200;

type Listing = BTreeMap<String, ListedTopic>;

impl Link {
    /// Runs one round over all topics of the source.
    pub async fn follow_topics(self: &Arc<Self>) -> Result<(), Error> {
        let _round = self.signals.topics_round.lock().await;
        let listed = self.reach(self.source.list_topics(None).await)?;
        self.follow_objects(listed.keys().collect()).await;
        self.follow_image();
        let mut refusals = self.missing_topics(&listed);
        let mut wanted = self.followed_topics(&listed);
        wanted.extend(self.new_topics(&listed, &mut refusals).await?);
        for names in wanted.chunks(OPTIONS_PER_REQUEST) {
            let options = self.reach(self.source.topic_options(names).await)?;
            let calls: Vec<_> = (names.iter())
                .map(|name| self.follow_topic(name, &listed[name], options.get(name)))
                .collect();
            let outcomes = futures::stream::iter(calls).buffered(CONCURRENCY);
            refusals.extend(outcomes.collect::<Vec<_>>().await.into_iter().flatten());
        }
        let mut state = self.state.lock();
        let image = self.router.quorum.image();
        state.bookmarks.retain(|_, topics| {
            topics.retain(|name, _| listed.contains_key(name) || image.topic_named(name).is_some());
            !topics.is_empty()
        });
        state.refusals = refusals;
        state.has_topics = true;
        state.outage = None;
        Ok(())
    }

    /// Asks for the leaders of partitions that have an error.
    pub async fn follow_leaders(self: Arc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.signals.routes.notified() => {}
                () = self.sleep(LEADERS_INTERVAL) => {}
            }
            let names = self.state.lock().unrouted();
            // The status has the error.
            let _ = self.observe_topics(&names).await;
            self.sleep(LEADERS_PAUSE).await;
        }
    }

    /// Reads the ids and leaders of some topics.
    pub async fn observe_topics(self: &Arc<Self>, names: &[String]) -> Result<(), Error> {
        if names.is_empty() {
            return Ok(());
        }
        let listed = self.reach(self.source.list_topics(Some(names)).await)?;
        self.state.lock().outage = None;
        for name in names {
            self.observe(name, listed.get(name));
        }
        Ok(())
    }

    pub async fn raise_log_starts(&self) {
        let starts = self.state.lock().log_starts();
        let calls: Vec<_> = (starts.iter())
            .map(|(topic, partition, start)| self.raise_log_start(topic, *partition, *start))
            .collect();
        futures::stream::iter(calls)
            .buffer_unordered(CONCURRENCY)
            .count()
            .await;
    }

    /// Reads how far the source's topics have grown since their promotion.
    pub async fn watch_promoted(&self) {
        let mut partitions = Vec::new();
        for (name, copy) in &self.state.lock().topics {
            if let (false, Presence::Same(count)) = (copy.is_linked(), copy.presence) {
                partitions.extend(
                    (0..)
                        .take(count)
                        .map(|index: i32| (name.to_string(), index)),
                );
            }
        }
        let ends = self.source.ends(&partitions).await;
        let mut state = self.state.lock();
        for ((name, index), ends) in partitions.iter().zip(ends) {
            if let (Some(copy), Ok((_, end))) = (state.topics.get_mut(name.as_str()), ends) {
                copy.late_ends.insert(index.unsigned_abs() as usize, end);
            }
        }
    }

    async fn raise_log_start(&self, topic: &str, partition: TopicPartition, start: Offset) {
        // The next round tries again, and the appends report a partition that stays offline.
        let raised = self
            .router
            .raise_log_start(&self.name, partition, start)
            .await;
        if let (Ok(start), Some(one)) = (raised, self.state.lock().partition(topic, partition)) {
            one.log_start = start;
        }
    }

    /// Notes an error of a request that any broker could have answered.
    fn reach<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.inspect_err(|error| {
            let mut state = self.state.lock();
            let count = state.outage.as_ref().map_or(0, |(_, count)| *count);
            state.outage = Some((error.clone(), count.saturating_add(1)));
        })
    }

    fn observe(self: &Arc<Self>, name: &str, listed: Option<&ListedTopic>) {
        let brokers = self.state.lock().observe(name, listed, self.elapsed());
        for broker in brokers {
            self.spawn("link: fetch", |link| link.fetch_from(broker));
        }
        self.signals.work.notify_waiters();
    }

    /// Returns the topics that the settings name in full and the source does not list.
    fn missing_topics(&self, listed: &Listing) -> BTreeMap<String, Refusal> {
        let state = self.state.lock();
        let mut refusals = BTreeMap::new();
        for name in self.settings.topics.iter().filter(|name| !is_pattern(name)) {
            let cause = if is_internal(name) {
                "it is internal; remove it from the setting `topics`"
            } else if listed.contains_key(name) || state.topics.contains_key(name.as_str()) {
                continue;
            } else {
                "the source does not list it; check its name, and give the link's user the permission Describe"
            };
            refusals.insert(name.clone(), warning(cause.to_owned()));
        }
        refusals
    }

    /// Returns the copies that follow their topics, and notes the state of the others. The former
    /// get their options first, because these decide whether a gap stops them.
    fn followed_topics(self: &Arc<Self>, listed: &Listing) -> Vec<String> {
        let mut followed = Vec::new();
        let mut others = Vec::new();
        for (name, copy) in &self.state.lock().topics {
            let is_same = listed.get(&**name).is_some_and(|one| copy.is_of(one));
            if is_same && copy.is_linked() && copy.stop.is_none() {
                followed.push(name.to_string());
            } else {
                others.push(name.clone());
            }
        }
        for name in others {
            self.observe(&name, listed.get(&*name));
        }
        followed
    }

    /// Returns the topics that need a copy.
    async fn new_topics(
        &self,
        listed: &Listing,
        refusals: &mut BTreeMap<String, Refusal>,
    ) -> Result<Vec<String>, Error> {
        let image = self.router.quorum.image();
        let promoted = self.state.lock().promoted.clone();
        let mut new = Vec::new();
        for name in listed
            .keys()
            .filter(|name| selects_topic(&self.settings, name))
        {
            match image.topic_named(name).map(|topic| &topic.link) {
                Some(Some(link)) if link.name == self.name => {}
                _ if promoted.names.contains(name) => {
                    let refusal = Refusal {
                        cause:
                            "it was promoted, and then deleted here; another link can copy it again"
                                .to_owned(),
                        is_warning: false,
                    };
                    refusals.insert(name.clone(), refusal);
                }
                None => new.push(name.clone()),
                Some(_) => {
                    let cause = "a topic of this name exists here; delete that one, or add the name to the setting `exclude_topics`";
                    refusals.insert(name.clone(), warning(cause.to_owned()));
                }
            }
        }
        if new.is_empty() {
            return Ok(new);
        }
        let groups = self.reach(self.source.list_groups().await)?;
        let linked = self
            .state
            .lock()
            .topics
            .values()
            .filter(|one| one.is_linked())
            .count();
        let mut room = TOPICS_MAX.saturating_sub(linked);
        new.retain(|name| {
            let is_named = self.settings.topics.contains(name);
            let owner = self.state.lock().objects.owners.get(name).cloned();
            let refusal = if let Some(owner) = owner.filter(|_| !is_named) {
                Refusal {
                    cause: format!("it belongs to {owner} in the source; to have its records here, name it in full in the setting `topics`"),
                    is_warning: false,
                }
            } else if !is_named && groups.groups.contains_key(&stream_group(name)) {
                Refusal {
                    cause: "a stream or view of the source writes it; create that here, or name the topic in full in the setting `topics`".to_owned(),
                    is_warning: false,
                }
            } else if !is_named && promoted.is_complete {
                warning("the move has ended with the promotion of all topics; move its producers here, or name it in full in the setting `topics`".to_owned())
            } else if room == 0 {
                warning(format!("a link copies at most {TOPICS_MAX} topics; create another link"))
            } else {
                room -= 1;
                return true;
            };
            refusals.insert(name.clone(), refusal);
            false
        });
        Ok(new)
    }

    /// Creates or changes one copy. Returns the refusal of a topic that stays without one.
    async fn follow_topic(
        self: &Arc<Self>,
        name: &str,
        listed: &ListedTopic,
        options: Option<&Options>,
    ) -> Option<(String, Refusal)> {
        let outcome = self.apply_options(name, listed, options).await;
        {
            let mut state = self.state.lock();
            let image = self.router.quorum.image();
            let topic = image.topic_named(name);
            let is_ours = |link: &millstream_metadata::links::Link| link.name == self.name;
            let Some(topic) = topic.filter(|topic| topic.link.as_ref().is_some_and(is_ours)) else {
                return Some((name.to_owned(), warning(outcome.err()?)));
            };
            state.adopt(topic);
            state.refusals.remove(name);
            let copy = state.topics.get_mut(name)?;
            copy.options_error = outcome.as_ref().err().cloned();
            if let Ok(left_out) = outcome {
                copy.options_left_out = left_out;
            }
        }
        self.observe(name, Some(listed));
        None
    }

    /// Returns the options that are left out, or the cause of a refusal.
    async fn apply_options(
        &self,
        name: &str,
        listed: &ListedTopic,
        options: Option<&Options>,
    ) -> Result<Vec<String>, String> {
        let chosen = choose_options(options)?;
        let source = SourceTopic {
            name: name.to_owned(),
            id: listed.id,
            partitions: i32::try_from(listed.leaders.len()).unwrap_or(i32::MAX),
            configs: chosen.copied,
        };
        match self.router.follow_topic(&self.name, &source).await {
            Ok(_) => Ok(chosen.left_out),
            Err(error) => Err(format!("this cluster refuses it: {error}")),
        }
    }
}

const fn warning(cause: String) -> Refusal {
    Refusal {
        cause,
        is_warning: true,
    }
}

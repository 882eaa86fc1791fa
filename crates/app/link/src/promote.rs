//! The end of a move: waits for the last records, and makes linked topics writable.

use crate::NodeLinks;
use crate::drain::{Drain, Ends};
use crate::link::Link;
use crate::report::stop_reason;
use crate::state::Presence;
use millstream_metadata::links;
use millstream_operations::{
    LinkGroup, LinkGroupCause, LinkGroupState, LinkTopicState, PromotedTopic, Promotion,
    PromotionRequest,
};
use millstream_task::Error;
use millstream_types::{ErrorKind, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT_SECONDS: u64 = 60;
const TIMEOUT_SECONDS_MAX: u64 = 600;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time in which the source can tell a forced promotion what stays behind.
const FORCE_WAIT: Duration = Duration::from_secs(2);

/// Linked topics by name.
type Chosen = BTreeMap<String, TopicId>;

impl NodeLinks {
    pub(crate) async fn promote_topics(
        &self,
        name: &str,
        request: &PromotionRequest,
    ) -> Result<Promotion, Error> {
        let seconds = request.timeout_seconds.unwrap_or(TIMEOUT_SECONDS);
        if seconds > TIMEOUT_SECONDS_MAX {
            let message =
                format!("the timeout is {seconds} seconds, expected at most {TIMEOUT_SECONDS_MAX}");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let mut cause = "the source has not answered".to_owned();
        let chosen = if request.force {
            Some(self.choose(name, &request.topics)?)
        } else {
            tokio::select! {
                biased;
                drained = self.drain(name, &request.topics, &mut cause) => Some(drained?),
                () = self.router.runtime.clock.sleep(Duration::from_secs(seconds)) => None,
            }
        };
        let chosen = chosen.ok_or_else(|| {
            let message = format!(
                "nothing was promoted within {seconds} seconds: {cause}. With --force, the promotion does not wait, and the records that are not copied stay behind"
            );
            Error::new(ErrorKind::Conflict, message)
        })?;
        let link = self.running(name);
        let pause = match &link {
            Some(link) => Some(link.signals.appends.write().await),
            None => None,
        };
        let mut warnings = if request.force {
            losses(link.as_ref(), &chosen).await
        } else {
            Vec::new()
        };
        warnings.extend(self.promotion_warnings(name, request));
        let ids: Vec<TopicId> = chosen.values().copied().collect();
        let ends = self.router.promote(name, &ids).await?;
        drop(pause);
        if let Some(link) = self.running(name) {
            link.follow_image();
            link.signals.position.notify_one();
        }
        let promoted = chosen
            .into_keys()
            .zip(ends)
            .map(|(topic, ends)| PromotedTopic {
                topic,
                end_offsets: ends.iter().map(|end| end.0).collect(),
            });
        Ok(Promotion {
            name: name.to_owned(),
            promoted: promoted.collect(),
            warnings,
        })
    }

    /// Returns those of `topics` that are not promoted yet, or all such topics of the link.
    fn choose(&self, name: &str, topics: &[String]) -> Result<Chosen, Error> {
        let image = self.router.quorum.image();
        let mut chosen = Chosen::new();
        let mut unknown: Vec<&String> = topics.iter().collect();
        for (topic, link) in links::topics(&image, name) {
            let count = unknown.len();
            unknown.retain(|one| one.as_str() != &*topic.name);
            if link.is_copying() && (topics.is_empty() || unknown.len() < count) {
                chosen.insert(topic.name.to_string(), topic.id);
            }
        }
        match unknown.first() {
            None => Ok(chosen),
            Some(topic) => {
                let message = format!(
                    "the link {name:?} has no copy of the topic {topic:?}; `millstream link describe {name}` shows its topics"
                );
                Err(Error::new(ErrorKind::NotFound, message))
            }
        }
    }

    /// Returns once the topics have all records. `cause` always has the reason to wait.
    async fn drain(
        &self,
        name: &str,
        topics: &[String],
        cause: &mut String,
    ) -> Result<Chosen, Error> {
        // A topic that is new in the source must not stay behind.
        while let Err(error) = self.until_running(name).await?.follow_topics().await {
            *cause = error.message;
            self.router.runtime.clock.sleep(CHECK_INTERVAL).await;
        }
        let chosen = self.choose(name, topics)?;
        let names: Vec<String> = chosen.keys().cloned().collect();
        let mut drain = Drain::default();
        let mut has_rest = false;
        while !names.is_empty() {
            let link = self.until_running(name).await?;
            let mut outcome = match link.ends(&names).await {
                Ok(ends) => drain.observe(&ends, link.elapsed()),
                Err(error) => Err(error.message),
            };
            link.check_not_stopped(&names)?;
            if outcome.is_ok() && has_rest {
                break;
            }
            // The ends are compared once more afterwards, because this can take long.
            if outcome.is_ok() {
                "the last offsets and schemas are being copied".clone_into(cause);
                link.raise_log_starts().await;
                link.copy_groups().await;
                outcome = link.copy_schemas(true).await.map_err(|error| error.message);
            }
            has_rest = outcome.is_ok();
            if let Err(reason) = outcome {
                *cause = reason;
                link.sleep(CHECK_INTERVAL).await;
            }
        }
        Ok(chosen)
    }

    fn promotion_warnings(&self, name: &str, request: &PromotionRequest) -> Vec<String> {
        let report = self.describe(name);
        let mut warnings = Vec::new();
        let left_out = report
            .topics
            .iter()
            .filter(|one| one.state == LinkTopicState::NotCopied);
        warnings.extend(
            left_out
                .filter_map(|one| one.reason.clone())
                .filter(|_| request.topics.is_empty()),
        );
        warnings.extend(report.groups.iter().filter_map(group_warning));
        if let Some(link) = self.running(name) {
            let state = link.state.lock();
            warnings.extend(crate::objects::warnings(&state));
            warnings.extend(
                state
                    .schema_warnings
                    .iter()
                    .chain(&state.group_warning)
                    .cloned(),
            );
        } else {
            warnings.push("the link does not run, so the offsets of groups may be old; check them with `millstream group describe` before their consumers start".to_owned());
        }
        warnings
    }
}

/// Describes the records that a forced promotion leaves behind. It asks the source, because the lag
/// of the last fetch says nothing about a source that has been silent since.
async fn losses(link: Option<&Arc<Link>>, chosen: &Chosen) -> Vec<String> {
    let mut lags = BTreeMap::new();
    if let Some(link) = link {
        let mut names: Vec<String> = chosen.keys().cloned().collect();
        names.retain(|name| {
            (link.state.lock().topics.get(name.as_str())).is_some_and(|copy| copy.is_copying())
        });
        let ends = tokio::select! {
            biased;
            ends = link.ends(&names) => ends.unwrap_or_default(),
            () = link.sleep(FORCE_WAIT) => Vec::new(),
        };
        for one in ends {
            let behind = one.copied.map(|end| (one.high_watermark - end).max(0));
            let lag = lags.entry(one.topic).or_insert(Some(0_i64));
            *lag = lag.zip(behind).map(|(sum, more)| sum.saturating_add(more));
        }
    }
    let warnings = chosen.keys().filter_map(|topic| {
        let missing = match lags.get(topic).copied().flatten() {
            Some(0) => return None,
            Some(lag) => lag.to_string(),
            None => "an unknown number of".to_owned(),
        };
        Some(format!(
            "topic {topic:?} lacks {missing} offsets of the source"
        ))
    });
    warnings.collect()
}

fn group_warning(row: &LinkGroup) -> Option<String> {
    let fact = match (row.state, row.reason.as_deref()) {
        (LinkGroupState::Ready | LinkGroupState::Moved, None) => return None,
        _ if row.cause == Some(LinkGroupCause::Unrelated) => return None,
        (LinkGroupState::Ready, _) => "is ready",
        (LinkGroupState::Moved, _) => "counts as moved",
        (LinkGroupState::Active | LinkGroupState::Both, _) => {
            "still runs in the source, where it gets no records that are written here"
        }
        (LinkGroupState::Behind, _) => "does not have its last offsets yet",
        (LinkGroupState::NotCopied, _) => "is not copied",
    };
    let reason = (row.reason.as_ref()).map_or(String::new(), |reason| format!("; {reason}"));
    Some(format!("group {:?} {fact}{reason}", row.group))
}

impl Link {
    /// Reads the ends of all partitions that the topics have in the source now.
    async fn ends(self: &Arc<Self>, names: &[String]) -> Result<Vec<Ends>, Error> {
        self.observe_topics(names).await?;
        let mut partitions = Vec::new();
        for name in names {
            let presence = self
                .state
                .lock()
                .topics
                .get(name.as_str())
                .map(|one| one.presence);
            let Some(Presence::Same(count)) = presence else {
                let message = format!("topic {name:?} is missing in one of the clusters");
                return Err(Error::new(ErrorKind::Unavailable, message));
            };
            partitions.extend((0..).take(count).map(|index: i32| (name.clone(), index)));
        }
        let found = self.source.ends(&partitions).await;
        let state = self.state.lock();
        let mut all = Vec::new();
        for ((topic, partition), ends) in partitions.into_iter().zip(found) {
            let (last_stable, high_watermark) = ends?;
            let copy = state.topics.get(topic.as_str());
            let copy = copy.and_then(|copy| copy.partitions.get(partition.unsigned_abs() as usize));
            all.push(Ends {
                copied: copy.and_then(|one| one.verified_end()),
                topic,
                partition,
                last_stable,
                high_watermark,
            });
        }
        Ok(all)
    }

    fn check_not_stopped(&self, names: &[String]) -> Result<(), Error> {
        let state = self.state.lock();
        let reason = names
            .iter()
            .find_map(|name| stop_reason(&self.name, name, state.topics.get(name.as_str())?));
        reason.map_or(Ok(()), |reason| {
            let message = format!("nothing was promoted: {reason}");
            Err(Error::new(ErrorKind::Conflict, message))
        })
    }
}

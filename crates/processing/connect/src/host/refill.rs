//! Chooses the targets of a sink's snapshot, and refuses to delete rows that would not come back.

use super::ConnectorHost;
use crate::changes::Reader;
use crate::{OperatorError, Refill, SinkTarget, SinkTopic, Spec};
use millstream_schema::SchemaLookup;
use millstream_task::{Deployment, DeploymentSpec, Emptying, Error, TopicView, matches_pattern};
use millstream_types::Offset;
use serde_json::Value;
use std::sync::Arc;

impl ConnectorHost {
    /// Has no time limit of its own, because the time depends on the size of the targets.
    pub(super) async fn refill(
        &self,
        deployment: &Deployment,
        request: Emptying<'_>,
    ) -> Result<Vec<String>, Error> {
        let name = &deployment.key.name;
        let spec = self.types.check(&deployment.spec)?;
        let (settings, secrets) = self.resolve(name, &spec).await?;
        let context = self.setup_context(name, &spec);
        let known = self.types.get(&spec.kind)?;
        let emptied = async {
            let refill = self.choose_targets(deployment, request).await?;
            known.empty(&settings, &context, &refill).await?;
            Ok::<_, crate::Error>(Vec::from_iter(refill.topics.into_iter().map(|it| it.name)))
        };
        Ok(emptied.await.map_err(|it| it.mask_secrets(&secrets))?)
    }

    async fn choose_targets(
        &self,
        sink: &Deployment,
        request: Emptying<'_>,
    ) -> Result<Refill, OperatorError> {
        let Emptying { tables, .. } = request;
        // A project names the tables by their topics.
        let is_named =
            |it: &SinkTarget, topic: &str, name: &String| match name.strip_prefix("topic/") {
                Some(pattern) => matches_pattern(pattern, topic),
                None => it.name == *name || it.full_name() == *name,
            };
        let mut refill = Refill {
            topics: Vec::new(),
            is_dry_run: request.is_dry_run,
            key: request.key.to_vec(),
            may_drop: request.may_drop,
            others: Vec::new(),
        };
        let schemas: Arc<dyn SchemaLookup> = self.schemas.clone();
        let mut names = Vec::new();
        let type_of = |one: &Deployment| Spec::of(one).map(|spec| spec.kind);
        let own_type = type_of(sink);
        for one in request.deployments {
            if type_of(one) != own_type {
                continue;
            }
            let is_own = one.key == sink.key;
            for (topic, target) in self.targets(one).await.unwrap_or_default() {
                names.extend(is_own.then(|| target.full_name()));
                if is_own
                    && (tables.is_empty()
                        || tables.iter().any(|it| is_named(&target, &topic.name, it)))
                {
                    self.check_topic(&sink.key.name, &topic, &target).await?;
                    refill.topics.push(SinkTopic {
                        declared: Reader::new(&topic.name, &schemas).declared(),
                        name: topic.name,
                        target,
                    });
                } else {
                    let writer = format!("connector {} (topic {})", one.key.name, topic.name);
                    refill.others.push((target, writer));
                }
            }
        }
        for table in tables {
            if !refill
                .topics
                .iter()
                .any(|it| is_named(&it.target, &it.name, table))
            {
                let reason = format!("the sink can empty no table {table:?}, only {names:?}");
                return Err(Refill::refusal(&reason));
            }
        }
        for topic in &refill.topics {
            refill.check_unshared(&topic.target)?;
        }
        Ok(refill)
    }

    /// Returns the topics of a sink with their targets.
    pub(super) async fn targets(&self, sink: &Deployment) -> Option<Vec<(TopicView, SinkTarget)>> {
        let spec = Spec::of(sink)?;
        let resolved = self.resolve(&sink.key.name, &spec).await;
        let settings = resolved.map_or_else(|_| Value::Object(spec.settings.clone()), |it| it.0);
        let known = self.types.get(&spec.kind).ok()?;
        let dead_letters = spec.dead_letters(&sink.key.name);
        let with_target = |topic: TopicView| {
            let matches = |input: &&String| matches_pattern(input, &topic.name);
            spec.topics.iter().find(matches)?;
            let target = known.target(&settings, &topic.name)?;
            (dead_letters.as_ref() != Some(&topic.name)).then_some((topic, target))
        };
        let topics = self.topics.topics().into_iter();
        Some(topics.filter_map(with_target).collect())
    }

    /// Refuses to delete rows that only the target still has.
    async fn check_topic(
        &self,
        connector: &str,
        topic: &TopicView,
        target: &SinkTarget,
    ) -> Result<(), OperatorError> {
        let mut has_lost = self.topics.has_lost_start(topic).await?;
        for partition in topic.topic_partitions() {
            let compaction = self.topics.compaction(partition).await?;
            has_lost |= target.appends && compaction.is_some_and(|it| it.cleaned_to > Offset::ZERO);
        }
        if !has_lost {
            return Ok(());
        }
        Err(Refill::refusal(&format!(
            "topic {} no longer has all records that {:?} has got. Name other tables; or, to give up these rows, empty it yourself and run `millstream connector reset {connector} --to earliest`",
            topic.name,
            target.full_name()
        )))
    }
}

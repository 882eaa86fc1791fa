//! Outputs by a prefix, such as `events.*`. The guest names the topic of each record, and the topic
//! is created for its first record.
//!
//! The limit counts the topics that have one of the prefixes, whoever has created them. So it needs
//! no state of its own, and the controller can enforce it for all shards.

use crate::spec::{TOPIC_NAME, is_valid_topic_name};
use crate::{FunctionSpec, Start};
use millstream_record::{Outcome, Output};
use millstream_task::{Error, NewTopic, Topics, expand_pattern, is_pattern, matches_pattern};
use millstream_types::ErrorKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of topics with its prefixes at which a function creates no further one.
const TOPICS_MAX: usize = 100;

/// Checks and creates the topics that a function names.
pub(crate) struct Prefixes {
    topics: Arc<dyn Topics>,
    inputs: Vec<String>,
    outputs: Vec<String>,
    /// The prefixes among the outputs, without their `*`.
    prefixes: Vec<String>,
    /// Set if the inputs start in Iceberg tables, whose records can have any age.
    reads_history: bool,
    /// Set for a dry run, which creates no topic.
    pub is_preview: bool,
}

impl Prefixes {
    /// `outputs` is empty for a function that another feature calls.
    pub fn new(topics: &Arc<dyn Topics>, spec: &FunctionSpec, outputs: &[String]) -> Self {
        let prefixes = outputs.iter().filter_map(|name| name.strip_suffix('*'));
        Self {
            topics: topics.clone(),
            inputs: spec.inputs.clone(),
            outputs: outputs.to_vec(),
            prefixes: prefixes.map(str::to_owned).collect(),
            reads_history: spec.from == Some(Start::History),
            is_preview: false,
        }
    }

    /// Refuses prefixes that match the topic of a view or a link.
    pub fn check_writable(&self) -> Result<(), Error> {
        let existing = self.existing();
        (existing.iter()).try_for_each(|name| self.topics.check_writable(name))
    }

    /// Creates the missing topics of an outcome. Returns the inputs with an output that can have no
    /// topic, each with the reason. No record is the cause of an error.
    pub async fn admit(&self, outcome: &Outcome) -> Result<BTreeMap<u32, String>, Error> {
        let mut failed = BTreeMap::new();
        let mut existing = None;
        for output in &outcome.outputs {
            match self.admit_output(output, &mut existing).await {
                Ok(()) => {}
                Err(error) if error.kind == ErrorKind::Invalid => {
                    for input in &output.inputs {
                        failed
                            .entry(*input)
                            .or_insert_with(|| error.message.clone());
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(failed)
    }

    /// `existing` caches [`Self::existing`], because each record of a batch can have a new name.
    async fn admit_output(
        &self,
        output: &Output,
        existing: &mut Option<BTreeSet<String>>,
    ) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::new(ErrorKind::Invalid, message));
        let declared = self.outputs.get(output.topic).map_or("", String::as_str);
        let name = match &output.name {
            Some(name) => name,
            None if is_pattern(declared) => {
                return invalid(format!(
                    "its output names no topic, which the prefix {declared:?} needs: name one, and build a component again if its SDK has no prefixes"
                ));
            }
            None => return Ok(()),
        };
        if !is_valid_topic_name(name) || !matches_pattern(declared, name) {
            return invalid(format!(
                "the topic of its output is {name:?}; expected a match of {declared:?} that is {TOPIC_NAME}"
            ));
        }
        self.topics.check_writable(name)?;
        if self.topics.topic(name).is_some() {
            return Ok(());
        }
        let existing = existing.get_or_insert_with(|| self.existing());
        if existing.len() >= TOPICS_MAX && !existing.contains(name) {
            return invalid(format!(
                "its output needs the new topic {name:?}, but a function creates topics only until its prefixes have {TOPICS_MAX}: correct the name, or run `millstream topic create {name}`"
            ));
        }
        if !self.is_preview {
            self.create(name).await?;
        }
        existing.insert(name.clone());
        Ok(())
    }

    /// Creates a topic with the partitions and the retention of an output that the spec names.
    async fn create(&self, name: &str) -> Result<(), Error> {
        let inputs = Vec::from_iter(self.inputs.iter().filter_map(|it| self.topics.topic(it)));
        let mut topic = NewTopic {
            name,
            partitions: inputs.iter().map(|it| it.partitions).max().unwrap_or(1),
            configs: self.topics.output_configs(&inputs)?,
            prefixes: &self.prefixes,
            topics_max: TOPICS_MAX,
        };
        if self.reads_history {
            (topic.configs).insert("retention.ms".to_owned(), "-1".to_owned());
        }
        match self.topics.create_within(&topic).await {
            Err(error) if error.kind != ErrorKind::Conflict => Err(Error::new(
                error.kind,
                format!("could not create the output topic {name:?}: {error}"),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the topics that have one of the prefixes.
    fn existing(&self) -> BTreeSet<String> {
        let prefixes = self.outputs.iter().filter(|name| is_pattern(name));
        prefixes
            .flat_map(|prefix| expand_pattern(prefix, self.topics.as_ref()))
            .collect()
    }
}

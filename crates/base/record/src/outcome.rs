//! Result of the transformation of a batch: new records per output, and failed input records.

use crate::Columns;

/// Records for one output topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Output {
    /// Index of the output topic in the deployment.
    pub topic: usize,
    /// Name of the topic that a function has chosen, if that output is a prefix.
    pub name: Option<String>,
    /// Records in the order of the input.
    pub records: Columns,
    /// Index of the input record for each output record. The input record determines the partition
    /// of an output record without a key, and its timestamp if the transform set none.
    pub inputs: Vec<u32>,
}

impl Output {
    /// Returns the name of the topic, given the `outputs` of the deployment.
    #[must_use]
    pub fn topic_name<'a>(&'a self, outputs: &'a [String]) -> &'a str {
        self.name.as_ref().unwrap_or_else(|| &outputs[self.topic])
    }

    /// Returns an empty output for the same topic.
    #[must_use]
    pub fn without_records(&self) -> Self {
        Self {
            topic: self.topic,
            name: self.name.clone(),
            ..Self::default()
        }
    }
}

/// Input record that could not be processed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Index in the input.
    pub input: u32,
    /// Readable error message.
    pub message: String,
}

/// Result for one batch. An input record without output and without failure was dropped on purpose.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcome {
    /// Records to write. Outputs without records can be omitted.
    pub outputs: Vec<Output>,
    /// Failed records in the order of the input.
    pub failures: Vec<Failure>,
}

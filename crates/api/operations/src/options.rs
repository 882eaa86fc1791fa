//! Options with the value that is in effect.

use serde::Serialize;
use utoipa::ToSchema;

/// An option of a topic or of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct EffectiveOption {
    /// Name of the option.
    pub name: String,
    /// Value in effect; null if the option is unset or secret.
    pub value: Option<String>,
    /// Origin of the value.
    pub source: OptionSource,
    /// Option of the node that gives the value, such as `log.retention.hours`.
    pub set_by: Option<String>,
}

/// Origin of an option's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OptionSource {
    /// Set on the topic.
    Topic,
    /// Set for this node, at its start or later.
    Node,
    /// Set for all nodes while they run.
    Cluster,
    /// Not set.
    Default,
}

impl EffectiveOption {
    /// Creates an option whose `source` has the number of Kafka's DescribeConfigs. `set_by` is the
    /// name under which the value was set.
    #[must_use]
    pub fn from_kafka(name: &str, value: Option<&str>, source: i8, set_by: Option<&str>) -> Self {
        let source = match source {
            1 => OptionSource::Topic,
            2 | 4 => OptionSource::Node,
            3 => OptionSource::Cluster,
            _ => OptionSource::Default,
        };
        let is_inherited = matches!(source, OptionSource::Node | OptionSource::Cluster);
        Self {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source,
            set_by: set_by.filter(|_| is_inherited).map(str::to_owned),
        }
    }
}

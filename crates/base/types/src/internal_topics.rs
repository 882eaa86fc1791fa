//! Names of the topics that the nodes create and maintain themselves.

/// Kafka's name of the metadata log. Nobody can create a topic with this name.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// Groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// State of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// State of share partitions.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The audit log.
pub const AUDIT_TOPIC: &str = "__millstream_audit";
/// WebAssembly components of functions.
pub const COMPONENTS_TOPIC: &str = "__millstream_components";
/// Dead letters that were sent again.
pub const RESENDS_TOPIC: &str = "__millstream_resends";
/// Delivery attempts of rules.
pub const RULE_ATTEMPTS_TOPIC: &str = "__millstream_rule_attempts";
/// Positions of rules in their buses.
pub const RULE_OFFSETS_TOPIC: &str = "__millstream_rule_offsets";
/// Events that rules have to deliver again.
pub const RULE_RETRIES_TOPIC: &str = "__millstream_rule_retries";
/// Positions of sources. The key is "name/task"; the value is the position as JSON, the JSON `null`
/// before the task's first commit, or a tombstone after a reset.
pub const SOURCE_POSITIONS_TOPIC: &str = "__millstream_source_positions";

/// Returns the name of the changelog of a deployment with state.
#[must_use]
pub fn changelog_topic(kind: &str, name: &str) -> String {
    format!("__millstream_state_{kind}_{name}")
}

/// Returns whether one of Kafka's coordinators keeps its state in the topic. Kafka's responses mark
/// only these topics as internal.
#[must_use]
pub fn is_coordinator_topic(topic: &str) -> bool {
    [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC].contains(&topic)
}

/// Returns whether the name is reserved for Millstream's own state.
#[must_use]
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with("__millstream_")
}

/// Returns whether the nodes create and maintain the topic themselves.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    is_coordinator_topic(topic) || is_reserved(topic)
}

/// Returns whether lists and patterns leave the topic out. They do for the internal topics, and for
/// those of other tools that follow the same convention.
#[must_use]
pub fn is_hidden(topic: &str) -> bool {
    topic.starts_with("__")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_decide_the_class_of_a_topic() {
        let changelog = changelog_topic("stream", "totals");
        // Coordinator, reserved, internal, hidden.
        for (topic, expected) in [
            (OFFSETS_TOPIC, [true, false, true, true]),
            (TRANSACTIONS_TOPIC, [true, false, true, true]),
            (SHARE_STATE_TOPIC, [true, false, true, true]),
            (AUDIT_TOPIC, [false, true, true, true]),
            (changelog.as_str(), [false, true, true, true]),
            ("__debezium-heartbeat", [false, false, false, true]),
            ("_schemas", [false; 4]),
        ] {
            let classes = [is_coordinator_topic, is_reserved, is_internal, is_hidden];
            assert_eq!(classes.map(|is| is(topic)), expected, "{topic}");
        }
    }
}

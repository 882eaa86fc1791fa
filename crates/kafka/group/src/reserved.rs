//! Group ids and transactional ids that belong to the node's deployments.

const KINDS: [&str; 6] = ["function", "stream", "view", "connector", "rule", "delay"];

/// Returns the kind and the name of the deployment that owns an id of the form
/// `millstream-KIND-NAME`. Only the node changes such a group, and its offsets never expire.
#[must_use]
pub fn deployment_of(id: &str) -> Option<(&str, &str)> {
    id.strip_prefix("millstream-")?
        .split_once('-')
        .filter(|(kind, _)| KINDS.contains(kind))
}

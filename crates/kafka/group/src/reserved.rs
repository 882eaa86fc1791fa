//! Group ids and transactional ids that belong to the node's deployments.

/// A test of the server compares this list with its registry of kinds.
const KINDS: [&str; 9] = [
    "function",
    "stream",
    "view",
    "connector",
    "rule",
    "delay",
    "schedule",
    "alert",
    "lake",
];

/// Returns the kind and the name of the deployment that owns an id of the form
/// `millstream-KIND-NAME`. Only the node changes such a group, and its offsets never expire.
#[must_use]
pub fn deployment_of(id: &str) -> Option<(&str, &str)> {
    id.strip_prefix("millstream-")?
        .split_once('-')
        .filter(|(kind, _)| KINDS.contains(kind))
}

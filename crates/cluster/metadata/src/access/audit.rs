//! Port to the audit log.

use super::Caller;
use serde::Serialize;

/// Destination of audit events.
pub trait AuditLog: Send + Sync {
    /// Takes an event without waiting.
    fn record(&self, event: AuditEvent<'_>);
}

/// A change or a refusal.
#[derive(Debug, Clone, Copy)]
pub struct AuditEvent<'a> {
    pub caller: &'a Caller,
    /// Name of the API token or access key of the request.
    pub token: Option<&'a str>,
    pub outcome: Outcome,
    /// Request that made the change, or the operation that was denied.
    pub action: &'a str,
    pub resource: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Changed,
    Denied,
    LoginFailed,
}

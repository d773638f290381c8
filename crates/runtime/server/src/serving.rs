//! The settings that the listeners and the background workers share.

use std::num::NonZeroUsize;

use portcullis_decisions::Log;
use portcullis_pki::tls::Credentials;
use portcullis_service::{Backups, Callers, Webhooks};

use crate::detection::Detection;
use crate::monitoring::Monitoring;

/// Configuration of the listeners.
#[derive(Clone)]
pub struct Serving {
    /// The preshared key for `authzed.api.v1`, if any.
    pub authzed_key: Option<String>,
    /// The node's TLS credentials. If they are set, all listeners use TLS.
    pub credentials: Option<Credentials>,
    /// How callers are authenticated.
    pub callers: Callers,
    /// How the users of gateways are authenticated.
    pub gateway_users: Callers,
    pub webhooks: Webhooks,
    /// Maximum number of client connections per IPv4 address or IPv6 network.
    pub source_connections: NonZeroUsize,
    /// The host names under which the HTTP listener serves the APIs.
    pub http_api_hosts: Vec<String>,
    pub has_console: bool,
    pub backups: Backups,
    /// How long change records are kept once they are archived; `None` keeps them for ever.
    pub change_retention: Option<std::time::Duration>,
    pub decisions: Log,
    /// The decision logs of other shards than the root, if decisions are recorded.
    pub decision_logs: Option<crate::DecisionLogs>,
    /// The detection rules that raise alerts.
    pub signals: Detection,
    /// Access to health and metrics that needs no majority.
    pub monitoring: Monitoring,
}

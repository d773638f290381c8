//! The service layer: everything that a call means, independent of its protocol.
//!
//! This crate is internal to Portcullis and has no stable API. It authenticates and authorizes callers, calls the node,
//! meters and records. An adapter only converts a [`Request`], the result and the [`Error`].
//!
//! There is one module per feature. [`Service`] has a method for each RPC of `portcullis.v1`, which takes and returns
//! that API's messages. An API with other messages authorizes a [`Call`] and uses the functions on model types.
//!
//! INVARIANT: a result that can allow access is returned as [`Guarded`], and the node is never exposed, so an adapter
//! cannot send an allow without revalidating it.

pub mod audit_export;
mod auth;
mod background;
mod call;
mod check;
pub mod error;
mod meter;
mod paging;
pub mod reason;
mod relay;
mod request;
pub mod size;
pub mod spreadsheet;
pub mod warnings;

mod access_requests;
mod access_reviews;
mod audit;
mod authorization;
mod backups;
mod cluster;
mod configuration;
mod coverage;
mod credentials;
mod deactivations;
mod entitlements;
mod explanations;
mod external_subjects;
mod gateway;
mod grants;
mod identity_providers;
mod locks;
mod lookup;
mod offboarding;
mod relationships;
mod reports;
mod risk_scores;
mod roles;
mod routes;
mod schemas;
mod scim;
mod separations;
mod sessions;
mod shards;
mod signals;
mod stores;
mod subjects;
mod targets;
mod tenant_export;
mod tenants;
mod watch;
mod webhooks;

use std::sync::{Arc, Weak};

use portcullis_call::Readiness;
use portcullis_decisions::Log;
use portcullis_node::Node;
use portcullis_pki::tls::Credentials;

pub use access_requests::queue::{ApprovalStatus, Obstacle, RequestOrder, RequestPage};
pub use access_requests::shown::permissions_digest;
pub use access_reviews::sheet::{ReviewRow, ReviewSheet};
pub use audit::decisions::access as logged_access;
pub use audit::tls_migration::{TlsMigrationError, complete_tls_migration};
pub use auth::gateway_users::UserCredential;
pub use auth::required_permissions::{RequiresPermissions, TENANT_HEADER};
pub use auth::{Callers, NO_CREDENTIAL, Trusted, TrustedError, bearer};
pub use backups::job::{BackupJob, count as count_backup, in_background};
pub use backups::location::{Finding as LocationFinding, Location as BackupLocation};
pub use backups::{BackupSchedule, Backups};
pub use call::{Call, CallContext, node_freshness, requested_deadline};
pub use check::Basis;
pub use check::delegated::DelegatedCheck;
pub use check::denials::{Denials, Denied};
pub use cluster::join_tokens::hosts;
pub use configuration::configuration_command;
pub use error::{Code, Error};
pub use explanations::Explained;
pub use gateway::{CheckRouteRequest, Forwarded, PREFLIGHT_HEADERS, Rejection, SUBJECT_HEADER, is_override};
pub use lookup::ActiveLookup;
pub use lookup::definite::context_missing;
pub use lookup::provenance::{GrantSource, PastAccess};
pub use portcullis_call::Guarded;
pub use portcullis_call::routing::Redirect;
pub use portcullis_eval::{ExplainedGrant, ExplainedStep, Flaw, Statement, Truth, contributing, paths};
pub use portcullis_node::{
    Alternatives, Answer, Beginning, ChangeKind, CheckError, CheckQuery, Commit, Contact, Contextual, Cursor,
    CursorError, CursorKey, Decision, Found, FoundNames, Freshness, HeldAccess, ListedStore, LookupQuery, Reach,
    WatchEvent, WatchFilter, Watched, Who,
};
pub use relationships::Transaction;
pub use relationships::reading::{Cursors, ReadStart, Reading};
pub use request::{Request, Stream, Streamed};
pub use scim::{SCIM_TYPE, ScimOperation, ScimRequest, ScimResponse};
pub use sessions::{SessionId, SessionUser};
pub use shards::routing::{Home, Router};
pub use signals::{SIGNAL_ERROR, SignalRequest};
pub use stores::{ChangePosition, ChangeQuery, TimedChange, TupleChanges};
pub use subjects::Groups;
pub use tenant_export::RECORD_BYTES_MAX;
pub use tenant_export::format::from_line as parse_record;
pub use tenant_export::json::RecordError;
pub use webhooks::post::{Destination, EventSender, Webhooks};

/// The services of one replica.
#[derive(Clone)]
pub struct Service {
    node: auth::Handle,
    backups: Backups,
    callers: Callers,
    gateway_users: Callers,
    credentials: Option<Credentials>,
    decisions: Log,
    denials: Option<Arc<Denials>>,
    post: EventSender,
    receivers: signals::receiver::Receivers,
    readiness: Readiness,
    stopped: tokio::sync::watch::Receiver<bool>,
    router: Option<Weak<dyn Router>>,
    /// See [`Service::pinned`].
    is_pinned: bool,
}

pub struct Dependencies {
    pub backups: Backups,
    pub callers: Callers,
    pub gateway_users: Callers,
    pub credentials: Option<Credentials>,
    pub decisions: Log,
    /// The queue that the detection rules read, if there are any.
    pub denials: Option<Arc<Denials>>,
    pub post: EventSender,
    pub readiness: Readiness,
    /// Whether the listener has stopped. A watch would otherwise keep it open.
    pub stopped: tokio::sync::watch::Receiver<bool>,
}

impl Service {
    pub fn new(node: &Arc<Node>, dependencies: Dependencies) -> Self {
        let Dependencies { backups, callers, gateway_users, credentials, decisions, denials, post, readiness, stopped } =
            dependencies;
        callers.report_alarms_to(node);
        gateway_users.report_alarms_to(node);
        audit::decisions::serve(node, decisions.clone());
        Self {
            node: Arc::clone(node).into(),
            backups,
            callers,
            gateway_users,
            credentials,
            decisions,
            denials,
            post,
            receivers: signals::receiver::Receivers::default(),
            readiness,
            stopped,
            router: None,
            is_pinned: false,
        }
    }
}

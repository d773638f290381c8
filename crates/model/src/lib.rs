//! The domain types of Portcullis, parsed once and valid by construction.
//!
//! A value of a type from this crate never needs to be validated again: every string is checked against its grammar and
//! length limit on construction, including when it is read from disk or the network (`serde` uses the same
//! constructors). The crate uses no clocks, disks, threads or transport.

#![warn(missing_docs)]

pub mod limit;
pub mod parse;
pub mod unicode;

mod access_request;
mod access_review;
mod actor;
mod alert;
mod cluster;
mod contextual;
mod deactivation;
mod entitlement;
mod escape;
mod external;
mod failure;
mod filter;
mod grant;
mod guard;
mod key_id;
mod lock;
mod name;
mod object;
mod path_prefix;
mod permission;
mod quota;
mod relationship;
mod revision;
mod right;
mod risk;
mod role;
mod route;
mod schedule;
mod separation;
mod signing_key;
mod tenant;
mod terms;
mod time;
mod trust;
mod tuple;
mod ulid;
mod value;
mod webhook;
mod witnessed_head;
mod zone;

pub use access_request::{AccessRequest, Close, RequestFilter, RequestId, RequestState, Review, Verdict};
pub use access_review::{
    AccessReview, AccessReviewId, AccessReviewState, ReviewDecision, ReviewOutcome, ReviewedGrant,
};
pub use actor::{Actor, IdempotencyKey, Reason, Verified};
pub use alert::{Alert, AlertRule};
pub use cluster::{ClusterId, GroupId, Member, NodeId, Region};
pub use contextual::Contextual;
pub use deactivation::Deactivation;
pub use entitlement::{
    ApprovalRule, DurationLimits, Entitlement, EntitlementId, Justification, NarrowingPolicy, Policy, Step, StepError,
};
pub use escape::escape_id;
pub use external::External;
pub use failure::{failure_parameter, failure_reason};
pub use filter::{Prefix, RelationshipFilter, SubjectFilter, SubjectIdSelector, TupleFilter};
pub use grant::{Grant, GrantFilter, GrantId, GrantState};
pub use guard::{Guard, GuardError};
pub use key_id::{KeyId, KeyIdError};
pub use lock::{Lock, LockId, LockTarget};
pub use name::{CaveatName, NameError, ObjectKey, PermissionName, RelationName, RoleId, TenantId, TypeName, Ulid};
pub use object::{Object, Subject};
pub use path_prefix::is_path_prefix;
pub use permission::{Permission, PermissionPattern};
pub use quota::{Quota, QuotaError, Quotas};
pub use relationship::{PARENT, Relationship};
pub use revision::{ConsistencyToken, Revision};
pub use right::{BuiltInRole, Right};
pub use risk::{Risk, RiskScore, RiskScoreError, SUBJECT_RISK};
pub use role::Role;
pub use route::{Route, RouteError, RouteId, RouteMatch, RouteRequest, RouteSpec, RouteTable, Routed, Unrouted};
pub use schedule::{Schedule, ScheduleError};
pub use separation::{Separation, SeparationId, SeparationKind};
pub use signing_key::{SigningKey, SigningKeys};
pub use tenant::Tenant;
pub use terms::{GrantConstraints, Label, Renewal};
pub use time::{Clock, Timestamp, Window, WindowError};
pub use trust::{CertificateAuthority, Fingerprint, JoinToken, JoinTokenId, NODE_CERTIFICATE_ALPN, TrustBundle};
pub use tuple::{CaveatUse, KEPT, Qualifier, Tuple, TupleError};
pub use value::{Context, ContextError, Double, Value};
pub use webhook::{DeadLetter, EventKind, EventKindError, EventPlace, Webhook, WebhookId, WebhookProgress, WebhookUrl};
pub use witnessed_head::WitnessedHead;
pub use zone::TimeZone;

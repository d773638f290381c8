//! A running node without any transport: the operations that listeners expose, as async functions.
//!
//! A [`Process`] hosts a [`Node`] for each Raft group that it replicates. Checks and lists are served from the local
//! replica, at a version that meets the requested freshness (`read::view`). Writes are forwarded to the leader.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod admin;
mod auth;
mod config;
mod entropy;
pub mod facets;
mod internal;
mod node;
mod process;
mod quotas;
mod read;
mod shards;
pub mod span;
mod start;
mod tasks;
mod time;
mod type_erased;
mod watch;
mod write;

#[cfg(test)]
mod golden_tests;

pub use admin::address::{Occupant, Replies};
pub use admin::administer::{AdministerError, Newcomer};
pub use admin::bootstrap::{ATTEMPT_LIFETIME, Applicant};
pub use admin::identity::AdoptError;
pub use admin::rebuild::sharded::{Confirmed, ShardPlace};
pub use admin::rebuild::skip::{UnappliedEntry, probe_log};
pub use admin::rebuild::{Contents, Rebuild, RebuildError};
pub use admin::recovery::Recovery;
pub use admin::split::Withheld;
pub use auth::refused_calls::RefusedCall;
pub use auth::rights::{Admission, CachedAdmission, Credential, Holding, Party, Request, RightsError};
pub use config::{ClockSync, Config, Databases};
pub use entropy::{Entropy, SystemEntropy};
pub use node::{Lease, MemberStatus, Node};
pub use portcullis_consensus::Part;
pub use portcullis_model::Contextual;
pub use portcullis_model::Right;
pub use portcullis_storage::ROOT_GROUP;
pub use portcullis_storage::pool::{Pool, PoolLimits};
pub use portcullis_storage::state::{
    AuditMark, Dump, Evidence, GrantSelection, LatestReader, ServeState, StoreError, TupleChange,
};
pub use portcullis_storage::state::{
    CompletedErasure, Erased, ErasureCount, ErasureSubscription, RequestsByAge, erased_digest,
};
pub use portcullis_storage::stats::Stats as DatabaseStats;
pub use process::{Dependencies, Process};
pub use quotas::quota::{Measured, OverQuota};
pub use read::audit_log::{AuditLog, AuditLogError, Since};
pub use read::audit_records::{RecordFilter, SelectedRecord};
pub use read::check::{Answer, CheckError, CheckQuery, Decision, ExplainedDecision, Pair, Permissions};
pub use read::comparison::{AccessChanges, ComparedPage};
pub use read::decide::DecideError;
pub use read::decision_logs::DecisionLogReader;
pub use read::delegated::{Alternatives, Contact, Reach};
pub use read::elevation::{Concern, Origin, Reviewer};
pub use read::export::TenantExport;
pub use read::hypothetical::HeldAccess;
pub use read::list::{Listed, Source};
pub use read::lookup::{
    Access, AccessInterval, Beginning, Cursor, CursorError, CursorKey, Found, Lookback, LookbackError, LookbackQuery,
    Lookup, LookupGuard, LookupQuery, Point, TOKEN_GROUPS, When, Who,
};
pub use read::members::{Members, MembershipRule};
pub use read::names::FoundNames;
pub use read::stores::ListedStore;
pub use read::suspended::Suspension;
pub use read::trace::Traced;
pub use read::view::{Freshness, Served, ServedBy, ViewError};
pub use shards::{
    CallScope, CopyStatus, Directory, Location, MoveStatus, Position, Residence, ShardError, ShardHealth,
    ShardIdentity, Unconfirmed, Upgrading, Whereabouts,
};
pub use start::{ReplicaConfig, StartError};
pub use tasks::certificate_alarms::CertificateTimes;
pub use tasks::erasure::{Blockers, Erasing, ErasureError, ErasureStep};
pub use tasks::health::{Alarm, LowDisk};
pub use tasks::issuer_alarms::IssuerAlarms;
pub use tasks::pruning::HasEvent;
pub use tasks::replication::{ReplicationAlarm, ReplicationReport};
pub use tasks::webhooks::{Confirmation, Confirmations, WebhookStatus};
pub use time::{TimeFinding, TimeReport};
pub use type_erased::TypeErased;
pub use watch::{ChangeKind, CheckWaker, Commit, Records, WatchError, WatchEvent, WatchFilter, Watched, Watcher};
pub use write::fair_queue::Overloaded;
pub use write::propose::{InForce, WriteError, Written};
pub use write::write_request::WriteRequest;

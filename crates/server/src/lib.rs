//! A node's listeners: gRPC for clients, gRPC for peers, and HTTP for monitoring.
//!
//! There is one file per service. A service parses the request, calls the node and converts the result; it makes no
//! decisions itself.
//!
//! This crate is internal: its API may change in any release.

mod access_requests;
mod access_reviews;
mod audit;
mod auth_cache;
mod authorities;
mod authorization;
mod authzed;
mod bulk;
mod call;
mod callers;
mod cluster;
mod connection;
mod credentials;
mod decisions;
pub mod empty;
mod entitlements;
mod erasure;
mod error;
mod external_subjects;
mod grant_holder;
mod grants;
mod hide_existence;
mod http;
mod join_tokens;
mod leader_preference;
mod lease_config;
mod listen;
mod locks;
mod log_limiter;
mod lookback;
mod lookup;
mod meter;
mod paging;
mod peer;
mod reading;
mod ready;
mod relationships;
pub mod renew;
mod replication;
mod required_permissions;
mod response_guard;
mod risk_scores;
mod roles;
mod schema_check;
mod schemas;
mod separations;
mod serving;
mod signals;
mod signing;
mod tenant_metrics;
mod tenants;
mod time;
mod tls;
mod transport;
mod watch;
mod webhooks;
mod witnessing;

pub use callers::{Callers, Trusted, TrustedError};
pub use connection::{Connection, Dial};
pub use listen::{ListenError, Listeners, Running, Serving, check_insecure, serve_peers};
pub use meter::set_dropped_log_lines;
pub use signals::Signals;
pub use transport::GrpcTransport;
pub use webhooks::Webhooks;

//! The cluster's PKI: the certificate authority, node credentials, and mutual TLS between nodes.
//!
//! A cluster has a [certificate authority](authority). Its private key is stored in the replicated state, encrypted
//! with the [cluster key](ClusterKey). The cluster key is not replicated: each node stores it in its data directory and
//! sends it to nodes that join. A copy of the state alone therefore cannot sign anything, and every node can renew its
//! own certificate without contacting another.
//!
//! A certificate only identifies a node. Membership is checked against the state, so a node's certificate is useless
//! once the node has been removed.
//!
//! This crate is internal: its API may change in any release.

pub mod authority;
pub mod tls;

mod cluster_key;
mod join_token;
mod migration;
mod node_credentials;
mod node_name;
mod validity;

pub use cluster_key::{ClusterKey, OpenError};
pub use join_token::{JoinSecret, JoinSecretError};
pub use migration::Migration;
pub use node_credentials::{NodeCredentials, NodeCredentialsError, PendingKey, pem};
pub use node_name::{NodeName, NodeNameError};
pub use validity::Validity;

//! Access to a node's health and metrics that needs no majority.
//!
//! An API key can be accepted only while the node can prove that it has not been revoked. Two other ways in do not depend on
//! replicated state, and therefore never show tenant data: a token in a file, and a local socket. A
//! loopback address is deliberately not one of them, because it may belong to a proxy.

pub(crate) mod help;
pub mod local;
pub(crate) mod recorder;
pub(crate) mod resources;
pub(crate) mod status;
mod token;

use std::path::PathBuf;
use std::time::SystemTime;

pub use recorder::install_recorder;
pub use token::{TokenError, TokenFile};

#[derive(Clone, Debug)]
pub struct Monitoring {
    /// The file with the token that scrapers present, if there is one.
    pub token: Option<TokenFile>,
    /// The node's data folder, which identifies its local socket.
    pub data_dir: PathBuf,
    /// When the process started.
    pub started: SystemTime,
}

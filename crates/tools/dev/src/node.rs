//! A node of the local cluster.

use std::path::PathBuf;

use serde::Serialize;

/// The addresses and files of a node. The ready file of `dev` contains these fields.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct NodeInfo {
    pub id: u64,
    pub client: String,
    pub peer: String,
    pub http: String,
    pub pid: Option<u32>,
    pub data_dir: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// Returns the position of a node in a list that is ordered by id.
pub(super) fn index(id: u64) -> usize {
    usize::try_from(id - 1).expect("INVARIANT: a local cluster has few nodes")
}

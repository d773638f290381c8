//! The idempotency key of a join without TLS, stored so that a restarted node repeats the same request.
//!
//! INVARIANT: the key is deleted once the node has joined, and lies beside the log until then. A node that has lost its log has
//! forgotten its votes, and must not be able to repeat its join.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use portcullis_bootstrap::durable_file;
use portcullis_node::Node;

const FOLDER: &str = "log";
const FILE: &str = "JOIN";

/// Returns the stored key, or stores a new one.
pub(super) fn load_or_create(node: &Node, data_dir: &Path) -> anyhow::Result<String> {
    let path = data_dir.join(FOLDER).join(FILE);
    let key = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let key = node.process().new_key().to_string();
            durable_file::replace(&path, key.as_bytes()).map(|()| key)
        }
        read => read,
    };
    key.with_context(|| format!("cannot read or write `{}`", path.display()))
}

/// Returns whether the node has asked to join a cluster, and has not yet been admitted.
pub(crate) fn is_pending(data_dir: &Path) -> bool {
    data_dir.join(FOLDER).join(FILE).exists()
}

/// Deletes the key, if there is one.
pub(super) fn delete(data_dir: &Path) -> anyhow::Result<()> {
    let path = data_dir.join(FOLDER).join(FILE);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot delete `{}`", path.display())),
    }
}

//! The writes that complete a migration to TLS.

use portcullis_node::{AuditLogError, Node, ViewError, WriteError};
use portcullis_pki::tls::Credentials;
use tokio::time::Instant;

use super::signing::Signing;

/// Key derivation context of the signing key that a migration installs.
const PURPOSE: &str = "portcullis: audit signing key after a migration to TLS";

#[derive(Debug, thiserror::Error)]
pub enum TlsMigrationError {
    #[error("the cluster is not initialised")]
    Uninitialised,
    #[error(transparent)]
    View(#[from] ViewError),
    #[error(transparent)]
    AuditLog(#[from] AuditLogError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Installs the CA that a migrated node holds. It first replaces the audit signing key, which anyone could derive while the
/// cluster had no cluster key. Repeating it after a failure is safe.
pub async fn complete_tls_migration(
    node: &Node,
    credentials: &Credentials,
    deadline: Instant,
) -> Result<(), TlsMigrationError> {
    let own = credentials.node_credentials();
    let trust = node.admin().trust(deadline).await?;
    if !trust.authorities.is_empty() {
        return Ok(());
    }
    let Some(authority) = own.founding else { return Ok(()) };
    let cluster = node.history().original_cluster().ok_or(TlsMigrationError::Uninitialised)?;
    let seed = own.cluster_key.derive(own.name.cluster, PURPOSE);
    let mut rotation = Signing::new(Some(credentials), cluster).rotation(&seed);
    rotation.first = Signing::new(None, cluster).rotation(&seed).first;
    let log = node.history().evidence()?;
    let is_rotated = log.signing_keys().keys.iter().any(|key| key.public == rotation.public);
    Ok(node.admin().complete_tls_migration((!is_rotated).then_some(rotation), authority, deadline).await?)
}

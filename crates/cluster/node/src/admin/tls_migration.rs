//! Completes the migration of a cluster to TLS.

use portcullis_machine::Operation;
use portcullis_machine::command::{InstallAuthority, RotateSigningKey};
use portcullis_model::{CertificateAuthority, Reason};
use tokio::time::Instant;

use crate::facets::Admin;
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

impl Admin<'_> {
    /// Rotates the audit signing key, if `rotation` is given, and then installs the cluster's first CA.
    pub async fn complete_tls_migration(
        self,
        rotation: Option<RotateSigningKey>,
        authority: CertificateAuthority,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        // The CA comes last, because nodes use it to detect completion.
        let install = InstallAuthority { authority }.proposal();
        for command in rotation.map(Operation::proposal).into_iter().chain([install]) {
            let reason = Reason::new("the cluster migrated to TLS").ok();
            let write_request = WriteRequest { reason, ..self.node.writes().internal_write_request(command) };
            self.node.writes().write(write_request, deadline).await?;
        }
        Ok(())
    }
}

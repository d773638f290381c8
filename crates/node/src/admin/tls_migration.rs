//! Completes the migration of a cluster to TLS.

use portcullis_machine::command::RotateSigningKey;
use portcullis_model::{Authority, Reason};
use tokio::time::Instant;

use crate::node::Node;
use crate::write::write_request::{Action, WriteRequest};

impl Node {
    /// Rotates the audit signing key, if `rotation` is given, and then installs the cluster's first CA.
    pub async fn complete_tls_migration(
        &self,
        rotation: Option<RotateSigningKey>,
        authority: Authority,
        deadline: Instant,
    ) -> Result<(), String> {
        // The CA comes last, because nodes use it to detect completion.
        let install = Action::InstallAuthority(Box::new(authority));
        for action in rotation.map(Action::RotateSigningKey).into_iter().chain([install]) {
            let reason = Reason::new("the cluster migrated to TLS").ok();
            let write_request = WriteRequest { reason, ..self.internal_write_request(action) };
            self.write(write_request, deadline).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

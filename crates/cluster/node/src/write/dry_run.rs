//! Decides a write on this node's replica without proposing it.

use portcullis_machine::{Outcome, Refusal, VERSION_SUPPORTED};
use portcullis_model::Revision;
use tokio::time::Instant;

use crate::facets::Writes;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};
use crate::write::write_request::WriteRequest;

impl Writes<'_> {
    /// Returns what the state machine would answer to a write now. Concurrent writes may be partly reflected.
    pub async fn dry_run(
        self,
        request: WriteRequest,
        deadline: Instant,
    ) -> Result<Result<Outcome, Refusal>, ViewError> {
        let next = Revision(self.node.reads().source(Freshness::Linearizable, deadline).await?.revision().0 + 1);
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        let reader = self.node.reader.clone();
        let envelope = request.stamp(version, self.node.wall(), [0; 16], [0; 16]);
        let decided = blocking(move || Ok(reader.dry_run(next, &envelope))).await?;
        decided.map_err(|error| ViewError::failed(&error))
    }
}

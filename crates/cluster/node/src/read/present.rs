//! Reads that combine many rows of the latest state.

use portcullis_storage::state::LatestReader;
use tokio::time::Instant;

use crate::facets::Reads;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};

impl Reads<'_> {
    /// Waits for the requested freshness, and calls `read` with a snapshot on a thread that may block.
    pub async fn read_present<T: Send + 'static>(
        self,
        freshness: Freshness,
        deadline: Instant,
        read: impl FnOnce(LatestReader) -> T + Send + 'static,
    ) -> Result<T, ViewError> {
        self.source(freshness, deadline).await?;
        let reader = self.node.reader.clone();
        blocking(move || Ok(read(reader.present()?))).await
    }
}

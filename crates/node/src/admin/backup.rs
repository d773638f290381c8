//! The node's part of a backup: a fresh dump of its state.

use portcullis_storage::state::Dump;
use tokio::time::Instant;

use crate::node::Node;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};

impl Node {
    /// Opens a dump that includes every write acknowledged before the call.
    pub async fn dump(&self, deadline: Instant) -> Result<Dump, ViewError> {
        self.source(Freshness::Linearizable, deadline).await?;
        let reader = self.reader.clone();
        blocking(move || Ok(reader.dump()?)).await
    }
}

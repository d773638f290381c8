//! Ends the waits of reads once this node has lost [contact](crate::contact) with the majority.

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::error::ReadError;
use crate::group::Group;

impl Group {
    /// Runs one wait of a read, and abandons it as soon as this node is cut off.
    ///
    /// The wait is always polled first, so that a node that is cut off still requests a read index and notices when it
    /// is reconnected.
    pub async fn unless_cut_off<T>(&self, wait: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
        tokio::select! {
            biased;
            result = wait => result,
            error = async { self.until_cut_off().await } => Err(error),
        }
    }

    fn until_cut_off(&self) -> BoxFuture<'_, ReadError> {
        self.leases.contact.until_lost(self.leases.length(), self.timing).boxed()
    }
}

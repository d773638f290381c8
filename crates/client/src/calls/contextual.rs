//! Checks with contextual relationships. `with_relationships` turns an ordinary request into one of these.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Like [`Client::check`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of [`Client::check`].
        check_contextual: ContextualAuthorization, CheckContextualRequest => CheckResponse, tenant
    );
    method!(
        /// Like [`Client::batch_check`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::batch_check`].
        batch_check_contextual: ContextualAuthorization, BatchCheckContextualRequest => BatchCheckResponse, tenant
    );
}

//! Checks and lookups with contextual relationships. `with_relationships` turns an ordinary request into one of these.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use super::Messages;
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
    method!(
        /// Like [`Client::lookup_permissions`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_permissions`].
        lookup_permissions_contextual: ContextualAuthorization,
        LookupPermissionsContextualRequest => LookupPermissionsResponse, tenant
    );
    method!(
        /// Like [`Client::explain`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::explain`].
        explain_contextual: ContextualAuthorization, ExplainContextualRequest => ExplainResponse, tenant
    );
    method!(
        /// Like [`Client::lookup_resources`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_resources`].
        lookup_resources_contextual: ContextualAuthorization,
        LookupResourcesContextualRequest => lookup LookupResourcesResponse
    );
    method!(
        /// Like [`Client::lookup_subjects`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_subjects`].
        lookup_subjects_contextual: ContextualAuthorization,
        LookupSubjectsContextualRequest => lookup LookupSubjectsResponse
    );
}

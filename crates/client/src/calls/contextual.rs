//! Checks and lookups with contextual relationships. `with_relationships` turns an ordinary request into one of these.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_wire::v1;
use portcullis_wire::v1::contextual_authorization_client::ContextualAuthorizationClient;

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
        check_contextual: ContextualAuthorizationClient,
        CheckContextualRequest => CheckResponse, decide, tenant
    );
    method!(
        /// Like [`Client::batch_check`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::batch_check`].
        batch_check_contextual: ContextualAuthorizationClient,
        BatchCheckContextualRequest => BatchCheckResponse, decide, tenant
    );
    method!(
        /// Like [`Client::lookup_permissions`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_permissions`].
        lookup_permissions_contextual: ContextualAuthorizationClient,
        LookupPermissionsContextualRequest => LookupPermissionsResponse, decide, tenant
    );
    method!(
        /// Like [`Client::explain`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::explain`].
        explain_contextual: ContextualAuthorizationClient,
        ExplainContextualRequest => ExplainResponse, decide, tenant
    );
    method!(
        /// Like [`Client::lookup_resources`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_resources`].
        lookup_resources_contextual: ContextualAuthorizationClient,
        LookupResourcesContextualRequest => lookup LookupResourcesResponse
    );
    method!(
        /// Like [`Client::lookup_subjects`], with relationships that hold for this call only.
        ///
        /// # Errors
        ///
        /// `CONTEXTUAL_RELATIONSHIP_INVALID` if the tenant could not store one of them, and those of
        /// [`Client::lookup_subjects`].
        lookup_subjects_contextual: ContextualAuthorizationClient,
        LookupSubjectsContextualRequest => lookup LookupSubjectsResponse
    );
}
